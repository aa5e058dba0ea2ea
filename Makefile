# Development tasks. `make` lists them. An operator needs only `make setup`.
SHELL := bash
.DEFAULT_GOAL := help
.PHONY: help venv setup test test-ci gate soak test-all test-lowest coverage lint format demo package bundle deb wheelhouse lock clean

# With cached bytecode, pytest collects the tests in a third of the time.
unexport PYTHONDONTWRITEBYTECODE

BIN := .venv/bin
RUNNER := $(BIN)/python -m tests.runner
SHELLCHECK = shellcheck .ci/run setup/*.sh lab/zfs_image/*.sh lab/own_kernel/*.sh && find pvefleet -name '*.sh' -exec shellcheck --shell=dash {} +
UV := .venv-lock/bin/uv
COMPILE := $(UV) pip compile --quiet --universal --python-version 3.11 --fork-strategy fewest --generate-hashes \
	--custom-compile-command "make lock" pyproject.toml

help: ## show this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "%-12s %s\n", $$1, $$2 }' $(firstword $(MAKEFILE_LIST))

venv:
	@setup/setup.sh

setup: venv ## create .venv and download the lab; as root, also install its Debian packages
	@$(if $(PIP_NO_INDEX),,$(BIN)/python -m tests.runner.lab_readiness)

lint: venv ## check style, types, shell scripts and import rules
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(if $(or $(CI),$(shell command -v shellcheck)),$(SHELLCHECK),@echo 'lint: skipping the shell scripts, because shellcheck is not installed')
	$(BIN)/lint-imports --no-logo

test: setup lint ## run lint, the quick in-memory tests and one short lab test
	$(RUNNER) run quick smoke

test-ci: setup ## run the tests that CI adds to make test
	$(RUNNER) ci

gate: setup lint ## run or continue the release gate, which takes up to 2.5 hours
	$(RUNNER) gate

soak: setup ## run the tests outside the gate, the longest waiting first; for another time: MINUTES=30
	$(RUNNER) soak $(or $(MINUTES),120)

test-all: setup $(if $(SHARD),,lint) ## run or continue all tests, which takes hours; for one shard: SHARD=lab-3
	$(RUNNER) $(if $(SHARD),run $(SHARD),all)

test-lowest: venv ## run the in-memory tests with the oldest supported libraries
	$(RUNNER) run lowest

coverage: venv ## measure line and branch coverage in memory; for one package: TESTS=tests/features/failover
	$(BIN)/pytest -m "not lab" -n logical --dist worksteal --timeout 3600 --cov --cov-report term --cov-report html $(TESTS)

format: venv ## format the source code
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

demo: venv ## show a node failure and its recovery on a local lab cluster
	$(BIN)/inv demo

package: venv ## build the wheel in dist/, for pip or pipx
	$(BIN)/python -m pip wheel -qq --no-deps --no-build-isolation --wheel-dir dist .

bundle: venv ## build dist/pvefleet.pyz, a single file that runs on a node
	$(BIN)/python setup/bundle.py

deb: venv ## build the single file as a Debian package in dist/
	$(BIN)/python setup/deb.py

# On the offline workstation: PIP_NO_INDEX=1 PIP_FIND_LINKS=dist/wheelhouse make setup
wheelhouse: venv ## download the libraries to dist/wheelhouse for offline setup
	$(BIN)/python -m pip download -qq --no-deps --require-hashes --only-binary :all: --dest dist/wheelhouse -r requirements.lock

lock: ## update requirements.lock and requirements-lowest.lock
	test -x $(UV) || { python3 -m venv .venv-lock && .venv-lock/bin/pip install -qq 'uv>=0.9,<1'; }
	$(COMPILE) --upgrade --all-extras --group dev --output-file requirements.lock
	$(COMPILE) --upgrade --all-extras --group test --resolution lowest-direct --output-file requirements-lowest.lock

clean: ## remove virtual environments, caches and build output
	rm -rf .venv .venv-lowest .venv-lock .venv-bench dist .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
	rm -rf .test-results .coverage htmlcov
	find . -name __pycache__ -type d -not -path './.lab/*' -prune -exec rm -rf {} +
