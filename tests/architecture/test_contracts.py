"""The import contracts of pyproject.toml, tested on a generated source tree that violates each of them."""

from __future__ import annotations

import re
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

VIOLATIONS = {
    "layers": ("pvefleet.engine", "pvefleet.features.snapshots"),
    "features": ("pvefleet.features.guests", "pvefleet.features.snapshots"),
    "io": ("pvefleet.model", "pvefleet.transport"),
    "model": ("pvefleet.features.ha", "pvefleet.facts.cluster_facts"),
    "subpackages": ("pvefleet.features.recovery.backup", "pvefleet.features.recovery.database"),
    "parsers-stand-alone": ("parsers", "pvefleet.core"),
    "parsers-users": ("pvefleet.cli.views", "parsers"),
    "ssh": ("pvefleet.features.failover", "pvefleet.transport.ssh"),
    "lab-stands-alone": ("lab", "pvefleet.core"),
    "lab-users": ("pvefleet.features.runbooks", "lab"),
    "fabfile-users": ("pvefleet.cli", "fabfile"),
    "tasks-independent": ("fabfile", "fabfile"),
}
"""For each contract, an importer and an imported package that break it. ``make lint`` checks the real imports."""


def lint(tree: Path) -> subprocess.CompletedProcess[str]:
    """Run import-linter on *tree* with the contracts in the tree's pyproject.toml."""
    tool = Path(sys.executable).with_name("lint-imports")
    return subprocess.run(
        [tool, "--no-logo", "--no-cache", *(f"--contract={name}" for name in VIOLATIONS)],
        cwd=tree,
        env={"COLUMNS": "300", "PATH": "/usr/bin:/bin"},
        capture_output=True,
        text=True,
        timeout=HANG_TIMEOUT_SECONDS,
        check=False,
    )


def create_tree(tree: Path, imports: list[tuple[str, str]]) -> Path:
    """Create every package of the project in *tree*, with one importing module for each pair in *imports*."""
    settings = (ROOT / "pyproject.toml").read_text()
    (tree / "pyproject.toml").write_text(re.sub(r"(?m)^contract_types = .*", "", settings))
    for package in {*PACKAGES, *(imported for _, imported in imports)}:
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


@pytest.mark.slow
def test_every_import_contract_can_be_broken(tmp_path: Path) -> None:
    """A contract whose modules were renamed would pass on any tree."""
    # The project's own type of contract has its own test.
    contracts = [contract for contract in CONTRACTS["contracts"] if contract["type"] != "shared_sections"]
    output = lint(create_tree(tmp_path, [VIOLATIONS[contract["id"]] for contract in contracts])).stdout

    assert [contract["id"] for contract in contracts if f"{contract['name']} BROKEN" not in output] == []


@pytest.mark.parametrize("name", ["layers", "features"])
def test_every_package_must_be_assigned_to_a_layer(name: str) -> None:
    (layers,) = (contract for contract in CONTRACTS["contracts"] if contract["id"] == name)

    assert layers["exhaustive"]


def test_every_top_level_package_is_covered_by_the_import_contracts() -> None:
    packages = {path.parent.name for path in ROOT.glob("*/__init__.py")}
    assert packages <= {*CONTRACTS["root_packages"]}
