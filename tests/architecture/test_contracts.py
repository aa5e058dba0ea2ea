"""The import contracts of pyproject.toml, tested on a generated source tree that violates each of them."""

from __future__ import annotations

import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.support.waiting import HANG_TIMEOUT_SECONDS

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
"""Pairs of importer and imported package: imports of the next higher layer, and other imports that are forbidden."""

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
    """Run import-linter on *tree* with the contracts in the tree's pyproject.toml."""
    tool = Path(sys.executable).with_name("lint-imports")
    return subprocess.run(
        [tool, "--no-logo", "--no-cache"],
        cwd=tree,
        env={"COLUMNS": "300", "PATH": "/usr/bin:/bin"},
        capture_output=True,
        text=True,
        timeout=HANG_TIMEOUT_SECONDS,
        check=False,
    )


def create_tree(tree: Path, imports: list[tuple[str, str]]) -> Path:
    """Create every package of the project in *tree*, with one importing module for each pair in *imports*."""
    shutil.copy(ROOT / "pyproject.toml", tree)
    for package in PACKAGES:
        directory = tree / package.replace(".", "/")
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "__init__.py").touch()
        if package != "pvefleet":
            (directory / "target.py").touch()
    for module in {allowed for contract in CONTRACTS["contracts"] for allowed in contract.get("allowed_importers", ())}:
        if not (tree / module.replace(".", "/")).is_dir():
            (tree / f"{module.replace('.', '/')}.py").touch()
    (tree / "pvefleet/__main__.py").write_text("import fabfile.target, lab.target\n")
    for importer, imported in imports:
        name = "imports_" + imported.replace(".", "_")
        (tree / importer.replace(".", "/") / f"{name}.py").write_text(f"import {imported}.target\n")
    return tree


@pytest.fixture(scope="module")
def linter_output(tmp_path_factory: pytest.TempPathFactory) -> str:
    """Return the output of import-linter for a tree that contains every forbidden import."""
    return lint(create_tree(tmp_path_factory.mktemp("broken"), FORBIDDEN)).stdout


@pytest.mark.parametrize(("importer", "imported"), FORBIDDEN, ids=lambda name: name)
def test_import_linter_reports_each_forbidden_import(linter_output: str, importer: str, imported: str) -> None:
    name = "imports_" + imported.replace(".", "_")
    assert f"{importer}.{name} -> {imported}.target (l.1)" in linter_output


def test_every_import_contract_is_reported_broken_by_some_forbidden_import(tmp_path: Path) -> None:
    tree = create_tree(tmp_path, FORBIDDEN)
    (tree / "fabfile/one.py").write_text("import fabfile.target\n")
    verdict = lint(tree).stdout
    for contract in CONTRACTS["contracts"]:
        assert f"{contract['name']} BROKEN" in verdict


def test_import_linter_rejects_a_package_that_is_not_assigned_to_a_layer(tmp_path: Path) -> None:
    tree = create_tree(tmp_path, [])
    (tree / "pvefleet/helpers").mkdir()
    (tree / "pvefleet/helpers/__init__.py").touch()
    verdict = lint(tree)
    assert verdict.returncode == 1
    assert "pvefleet.helpers" in verdict.stdout


def test_import_linter_accepts_the_imports_that_the_layers_allow(tmp_path: Path) -> None:
    verdict = lint(create_tree(tmp_path, ALLOWED))
    assert verdict.returncode == 0, verdict.stdout


def test_every_top_level_package_is_covered_by_the_import_contracts() -> None:
    packages = {path.parent.name for path in ROOT.glob("*/__init__.py")}
    assert packages <= {*CONTRACTS["root_packages"]}
