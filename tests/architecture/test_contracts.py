"""The import contracts of pyproject.toml, held against a made-up tree that breaks each of them."""

from __future__ import annotations

import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.support.waiting import HANGS

ROOT = Path(__file__).parents[2]
CONTRACTS = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]

PACKAGES = (
    "fabfile",
    "lab",
    "parsers",
    *(".".join(path.parent.relative_to(ROOT).parts) for path in ROOT.glob("pvefleet/**/__init__.py")),
)

FORBIDDEN = [
    ("parsers", "pvefleet.core"),
    ("parsers", "lab"),
    ("pvefleet.core", "pvefleet.findings"),
    ("pvefleet.findings", "pvefleet.facts"),
    ("pvefleet.facts", "pvefleet.cluster"),
    ("pvefleet.facts", "pvefleet.fleet"),
    ("pvefleet.cluster", "pvefleet.engine"),
    ("pvefleet.cluster", "pvefleet.views"),
    ("pvefleet.cluster", "pvefleet.guests"),
    ("pvefleet.fleet", "parsers"),
    ("pvefleet.fleet", "pvefleet.views"),
    ("pvefleet.fleet", "pvefleet.engine"),
    ("pvefleet.views", "parsers"),
    ("pvefleet.views", "pvefleet.engine"),
    ("pvefleet.views", "pvefleet.app"),
    ("pvefleet.views", "pvefleet.status"),
    ("pvefleet.engine", "pvefleet.fleet"),
    ("pvefleet.engine", "pvefleet.evidence"),
    ("pvefleet.engine", "pvefleet.snapshots"),
    ("pvefleet.evidence", "pvefleet.app"),
    ("pvefleet.app", "pvefleet.guests"),
    ("pvefleet.app", "lab"),
    ("pvefleet.app", "fabfile"),
    ("pvefleet.guests", "pvefleet.ha"),
    ("pvefleet.ha", "pvefleet.replication"),
    ("pvefleet.replication", "pvefleet.snapshots"),
    ("pvefleet.snapshots", "pvefleet.corosync"),
    ("pvefleet.corosync", "pvefleet.failover"),
    ("pvefleet.failover", "pvefleet.migration"),
    ("pvefleet.migration", "pvefleet.maintenance"),
    ("pvefleet.maintenance", "pvefleet.cluster_power"),
    ("pvefleet.failover", "pvefleet.fleet.ssh"),
    ("pvefleet.certificates", "pvefleet.status"),
    ("pvefleet.diagnosis.logs", "pvefleet.recovery.backup"),
    ("pvefleet.status", "pvefleet.access.discovery"),
    ("pvefleet.access.discovery", "pvefleet.membership"),
    ("pvefleet.membership", "pvefleet.agent.alerts"),
    ("pvefleet.recovery.backup", "pvefleet.recovery.database"),
    ("pvefleet.agent", "pvefleet.wizards"),
    ("pvefleet.wizards", "pvefleet.runbooks"),
    ("pvefleet.runbooks", "lab"),
    ("fabfile", "lab"),
    ("fabfile", "parsers"),
    ("fabfile", "pvefleet.fleet.ssh"),
    ("lab", "pvefleet.core"),
    ("lab", "parsers"),
    ("lab", "fabfile"),
]
"""Importing package, imported package: each room and the next one above it, and all else that the design rules out."""

ALLOWED = [
    ("pvefleet.core", "parsers"),
    ("pvefleet.facts", "parsers"),
    ("pvefleet.fleet", "pvefleet.core"),
    ("pvefleet.fleet.ssh", "pvefleet.fleet"),
    ("pvefleet.engine", "pvefleet.cluster"),
    ("pvefleet.views", "pvefleet.cluster"),
    ("pvefleet.app", "pvefleet.engine"),
    ("pvefleet.app", "pvefleet.fleet.ssh"),
    ("pvefleet.snapshots", "pvefleet.app"),
    ("pvefleet.membership", "pvefleet.corosync"),
    ("fabfile", "pvefleet.app"),
    ("fabfile", "pvefleet.snapshots"),
]


def lint(tree: Path) -> subprocess.CompletedProcess[str]:
    """Hold the contracts of *tree*'s pyproject.toml against it."""
    tool = Path(sys.executable).with_name("lint-imports")
    return subprocess.run(
        [tool, "--no-logo", "--no-cache"],
        cwd=tree,
        env={"COLUMNS": "300", "PATH": "/usr/bin:/bin"},
        capture_output=True,
        text=True,
        timeout=HANGS,
        check=False,
    )


def grow(tree: Path, lines: list[tuple[str, str]]) -> Path:
    """Lay out every package of the design in *tree*; each of *lines* is one module that imports one other."""
    shutil.copy(ROOT / "pyproject.toml", tree)
    for package in PACKAGES:
        folder = tree / package.replace(".", "/")
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "__init__.py").touch()
        if package != "pvefleet":
            (folder / "target.py").touch()
    for module in {one for contract in CONTRACTS["contracts"] for one in contract.get("allowed_importers", ())}:
        if not (tree / module.replace(".", "/")).is_dir():
            (tree / f"{module.replace('.', '/')}.py").touch()
    (tree / "pvefleet/__main__.py").write_text("import fabfile.target, lab.target\n")
    for importer, imported in lines:
        name = "imports_" + imported.replace(".", "_")
        (tree / importer.replace(".", "/") / f"{name}.py").write_text(f"import {imported}.target\n")
    return tree


@pytest.fixture(scope="module")
def verdict(tmp_path_factory: pytest.TempPathFactory) -> str:
    """What the linter says of a tree with every forbidden import in it."""
    return lint(grow(tmp_path_factory.mktemp("broken"), FORBIDDEN)).stdout


@pytest.mark.parametrize(("importer", "imported"), FORBIDDEN, ids=lambda name: name)
def test_a_forbidden_import_is_named(verdict: str, importer: str, imported: str) -> None:
    name = "imports_" + imported.replace(".", "_")
    assert f"{importer}.{name} -> {imported}.target (l.1)" in verdict


def test_every_contract_can_be_broken(tmp_path: Path) -> None:
    tree = grow(tmp_path, FORBIDDEN)
    (tree / "fabfile/one.py").write_text("import fabfile.target\n")
    verdict = lint(tree).stdout
    for contract in CONTRACTS["contracts"]:
        assert f"{contract['name']} BROKEN" in verdict


def test_a_package_without_a_place_in_the_layers_is_refused(tmp_path: Path) -> None:
    tree = grow(tmp_path, [])
    (tree / "pvefleet/helpers").mkdir()
    (tree / "pvefleet/helpers/__init__.py").touch()
    verdict = lint(tree)
    assert verdict.returncode == 1
    assert "pvefleet.helpers" in verdict.stdout


def test_imports_that_the_design_allows_break_nothing(tmp_path: Path) -> None:
    verdict = lint(grow(tmp_path, ALLOWED))
    assert verdict.returncode == 0, verdict.stdout


def test_all_packages_that_exist_are_under_contract() -> None:
    there = {path.parent.name for path in ROOT.glob("*/__init__.py")}
    assert there <= {*CONTRACTS["root_packages"]}
