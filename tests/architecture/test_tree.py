"""The layout of the repository, its lock files, and content that no file may have."""

from __future__ import annotations

import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.version import Version

from tests.runner.suites import SUITES
from tests.support.waiting import HANG_TIMEOUT_SECONDS

ROOT = Path(__file__).parents[2]
PRODUCT = ("fabfile", "parsers", "pvefleet", "lab", "tasks.py")

TASK_MODULES = frozenset({"cluster", "ha", "replication", "snapshot", "guest", "node", "run", "runbook"})


def project_files() -> list[Path]:
    """Return the project's files as git lists them, or all files if the tree is not a git repository."""
    listing = subprocess.run(
        ["git", "-c", f"safe.directory={ROOT}", "ls-files", "-z", "--cached", "--others", "--exclude-standard"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=HANG_TIMEOUT_SECONDS,
        check=False,
    )
    if listing.returncode == 0:
        names = [name for name in listing.stdout.split("\0") if name]
        return [path for path in map(ROOT.joinpath, sorted(set(names))) if path.is_file()]
    return [path for path in ROOT.rglob("*") if path.is_file() and not any(p.startswith(".venv") for p in path.parts)]


FILES = project_files()


def product_modules() -> Iterator[Path]:
    return (path for path in FILES if path.suffix == ".py" and path.relative_to(ROOT).parts[0] in PRODUCT)


def relative(path: Path) -> str:
    return path.relative_to(ROOT).as_posix()


def test_every_product_directory_with_modules_is_a_package() -> None:
    directories = {path.parent for path in product_modules() if path.parent != ROOT}
    assert [relative(directory) for directory in directories if not (directory / "__init__.py").exists()] == []


def test_tests_directory_contains_no_init_files() -> None:
    assert [relative(path) for path in FILES if path.name == "__init__.py" and "tests" in path.parts] == []


@pytest.mark.parametrize("marker", ["lab", "smoke"])
def test_lab_tests_are_in_the_paths_that_their_suite_collects(marker: str) -> None:
    paths = [ROOT / path for suite in SUITES if suite.name == marker for path in suite.paths]
    files = (file for file in FILES if file.name.startswith("test_") and not any(map(file.is_relative_to, paths)))

    marked = [relative(file) for file in files if f"pytest.mark.{marker}" in file.read_text()]

    # This file writes such tests into a temporary directory.
    assert marked == ["tests/architecture/test_pytest_setup.py"]


def test_fabfile_holds_the_task_modules_and_nothing_else() -> None:
    inside = {path.relative_to(ROOT / "fabfile").as_posix() for path in FILES if (ROOT / "fabfile") in path.parents}
    nouns = {re.sub(r"(_[a-z]+)?\.py$", "", name) for name in inside - {"__init__.py"}}
    assert nouns == TASK_MODULES


def local_paths(text: str) -> list[str]:
    """Return the workstation-specific paths in *text*: a home directory, this checkout or this interpreter."""
    paths = [str(ROOT), *(p for p in (sys.base_prefix, sys.prefix) if len(Path(p).parts) > 2)]
    return [path for path in paths if path in text] + re.findall(r"(?<![\w.~])/(?:home|Users)/\w+", text)


@pytest.mark.slow
def test_no_file_contains_a_path_of_the_developers_workstation() -> None:
    traces = {relative(path): local_paths(path.read_bytes().decode("utf-8", "replace")) for path in FILES}
    assert {name: found for name, found in traces.items() if found} == {}


@pytest.mark.parametrize("text", [f'see "{ROOT}/x"', "cd /home" + "/anna/src", f"{sys.prefix}/bin/python"])
def test_local_path_check_finds_checkout_home_and_interpreter_paths(text: str) -> None:
    assert local_paths(text)


def test_no_file_in_the_repository_contains_an_openssh_private_key() -> None:
    marker = "-----BEGIN " + "OPENSSH PRIVATE KEY-----"
    assert [relative(path) for path in FILES if marker.encode() in path.read_bytes()] == []


SUPPRESSION = re.compile(r"#\s*(noqa|type:\s*ignore)(.*)")


def test_every_noqa_and_type_ignore_comment_names_its_error_code() -> None:
    blanket = [
        f"{relative(path)}:{number}"
        for path in product_modules()
        for number, line in enumerate(path.read_text().splitlines(), 1)
        if (found := SUPPRESSION.search(line)) and not re.match(r"(:\s*[A-Z]+\d+|\[[a-z-]+)", found[2])
    ]
    assert blanket == []


def test_lint_bans_on_print_clock_and_environment_are_never_suppressed() -> None:
    suppressions = [
        f"{relative(path)}:{number}"
        for path in product_modules()
        for number, line in enumerate(path.read_text().splitlines(), 1)
        if re.search(r"#\s*noqa:.*\b(T20|TID25)", line)
    ]
    assert suppressions == []


PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())


def declared_requirements(*groups: str) -> list[Requirement]:
    """Return the run-time and optional dependencies in pyproject.toml, and those of the dependency *groups*."""

    def expand(name: str) -> Iterator[Requirement]:
        for entry in PYPROJECT["dependency-groups"][name]:
            if isinstance(entry, dict):
                yield from expand(entry["include-group"])
            else:
                yield Requirement(entry)

    project = PYPROJECT["project"]
    always = [
        *project["dependencies"],
        *(entry for extra in project["optional-dependencies"].values() for entry in extra),
    ]
    return [*map(Requirement, always), *(r for group in groups for r in expand(group))]


def locked_versions(name: str) -> dict[str, Version]:
    """Return the pinned version of each package in a lock file."""
    lines = re.findall(r"^([a-z0-9.-]+)==([^ ;\\]+)", (ROOT / name).read_text(), re.MULTILINE)
    return {package: Version(version) for package, version in lines}


def test_lock_file_satisfies_every_requirement_in_pyproject() -> None:
    lock = locked_versions("requirements.lock")
    assert [str(r) for r in declared_requirements("dev") if r.name not in lock or lock[r.name] not in r.specifier] == []


def test_lowest_lock_file_pins_the_lower_bound_of_each_requirement() -> None:
    lock = locked_versions("requirements-lowest.lock")
    floors = {
        r.name: next(Version(s.version) for s in r.specifier if s.operator == ">=")
        for r in declared_requirements("test")
    }
    # A bound such as >=3,<4 is met by 3.0.1 where 3.0.0 was never published.
    assert {name for name, floor in floors.items() if lock[name].release[:2] != (*floor.release, 0)[:2]} == set()


@pytest.mark.parametrize("name", ["requirements.lock", "requirements-lowest.lock"])
def test_lock_file_has_a_hash_for_every_package_and_names_no_index_or_url(name: str) -> None:
    text = (ROOT / name).read_text()
    assert not re.search(r"://|--(extra-)?index|--find-links|--trusted-host| @ ", text)
    blocks = re.split(r"\n(?=[a-z])", text[text.index("\n", text.index("make lock")) + 1 :])
    assert [block for block in blocks if "--hash=sha256:" not in block] == []


def test_test_files_import_helpers_only_from_tests_support() -> None:
    importing = {
        relative(path)
        for path in FILES
        if path.suffix == ".py" and re.search(r"^from tests\.\S*(\.| import )test_", path.read_text(), re.MULTILINE)
    }
    # The first reruns other files' tests on older releases. The second imports itself in a subprocess.
    assert importing == {"tests/system/test_ha_releases.py", "tests/cli/views/test_untrusted_text.py"}
