# The developers' chores. `make` alone lists them; `make setup` is all an operator needs.
SHELL := /bin/bash
.DEFAULT_GOAL := help
.PHONY: help setup test test-all test-lowest lint format demo package bundle wheelhouse lock clean

# Tests keep what pytest has made of their files: each further run loads them in a third of the time.
unexport PYTHONDONTWRITEBYTECODE

BIN := .venv/bin
LABS ?= 2
UV := .venv-lock/bin/uv
COMPILE := $(UV) pip compile --quiet --universal --python-version 3.11 --fork-strategy fewest --generate-hashes \
	--custom-compile-command "make lock" pyproject.toml

help: ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "%-12s %s\n", $$1, $$2 }' $(firstword $(MAKEFILE_LIST))

setup: ## make .venv from requirements.lock; as root also install the Debian packages the lab needs
	@setup/setup.sh

lint: setup ## style, types and who may import whom
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/lint-imports --no-logo

test: lint ## lint, every test that needs no lab, and on labs one story for each command that changes something
	LABS=$(LABS) $(BIN)/python -m tests.parts usual

test-all: $(if $(PART),lint,test) ## everything, in parts of ten minutes; one of them: make test-all PART=3
	LABS=$(LABS) $(BIN)/python -m tests.parts $(PART)

# Left out: what looks at the tree alone, files generated with the locked versions, and sweeps over kill points.
test-lowest: ## the tests that need no lab, with the oldest libraries that pyproject.toml admits
	@setup/setup.sh .venv-lowest requirements-lowest.lock
	.venv-lowest/bin/pytest -m "not lab and not alone" -k "not killed" -n auto --dist worksteal \
		--ignore tests/architecture --ignore tests/docs --ignore tests/released/test_offered.py
	.venv-lowest/bin/pytest -m alone --ignore tests/architecture --ignore tests/docs --ignore tests/released/test_offered.py

format: setup ## put the source into shape
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

demo: setup ## a cluster on this machine, broken and mended before your eyes
	$(BIN)/inv demo

package: setup ## the wheel, in dist/: `pip install` takes it on any machine, and gives the command pvefleet
	$(BIN)/python -m pip wheel -qq --no-deps --no-build-isolation --wheel-dir dist .

bundle: setup ## dist/pvefleet.pyz: one file that runs on a node's own python3, without network, pip or API
	$(BIN)/python setup/bundle.py

wheelhouse: setup ## for machines without a network: PIP_NO_INDEX=1 PIP_FIND_LINKS=dist/wheelhouse make setup
	$(BIN)/python -m pip download -qq --require-hashes --only-binary :all: --dest dist/wheelhouse -r requirements.lock

lock: ## resolve pyproject.toml anew into requirements.lock and requirements-lowest.lock
	test -x $(UV) || { python3 -m venv .venv-lock && .venv-lock/bin/pip install -qq 'uv>=0.9,<1'; }
	$(COMPILE) --upgrade --all-extras --group dev --output-file requirements.lock
	$(COMPILE) --upgrade --all-extras --group test --resolution lowest-direct --output-file requirements-lowest.lock

clean: ## remove what was made here: environments, caches, bytecode
	rm -rf .venv .venv-lowest .venv-lock .venv-bench dist .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
	find . -name __pycache__ -type d -not -path './.lab/*' -prune -exec rm -rf {} +
