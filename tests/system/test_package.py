"""The package as a user gets it: with its libraries, in an environment of its own, far from any checkout."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from lab.rootfs import cache_dir
from tests.support.labs import end
from tests.support.package import ROOT, empty_environment, pip, wheel
from tests.support.scenarios.lab_discover import newcomer

__all__ = ["newcomer"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The interpreter of an environment with the wheel and what it depends on."""
    python = empty_environment(tmp_path_factory.mktemp("environment"))
    pip("--python", python, "install", wheel(tmp_path_factory.mktemp("wheel")))
    return python


def ran(python: Path, inventory: Path, *argv: str) -> subprocess.CompletedProcess[str]:
    """Run ``pvefleet`` beside an inventory, without a variable that says where anything is."""
    environment = {
        "PATH": f"{inventory.parent}/bin:/usr/bin:/bin",
        "HOME": str(inventory.parent),
        "PVEFLEET_LAB_CACHE": str(cache_dir()),
    }
    return subprocess.run(
        [python.with_name("pvefleet"), *argv],
        cwd=inventory.parent,
        env=environment,
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )


@pytest.mark.parametrize("source", ["wheel", "checkout"])
def test_it_shows_the_cluster_of_the_hosts_toml_in_the_current_folder(
    python: Path, inventory: Path, source: str
) -> None:
    if source == "checkout":
        pip("--python", python, "install", "--force-reinstall", "--no-deps", ROOT)

    status = ran(python, inventory, "cluster.status", "--json")

    assert (status.returncode, status.stderr) == (0, "")
    document = json.loads(status.stdout)
    assert (document["cluster"], document["nodes_read"], document["findings"]) == ("lab", 3, [])


def test_the_acceptance_suite_is_there_and_asks_for_its_library(python: Path, inventory: Path) -> None:
    without = ran(python, inventory, "cluster.preflight", "--with-testinfra")
    assert without.returncode == 2
    assert "pipx inject pvefleet pytest-testinfra" in without.stderr

    pip("--python", python, "install", "pvefleet[acceptance]")
    suite = ran(python, inventory, "cluster.preflight", "--with-testinfra", "--json")
    assert (suite.returncode, suite.stderr) == (0, "")
    assert {test["outcome"] for test in json.loads(suite.stdout)["suite"]} == {"passed", "skipped"}


@pytest.mark.usefixtures("newcomer")
def test_a_newcomer_discovers_the_cluster_and_puts_the_agent_on_it(python: Path, lab: Lab, tmp_path: Path) -> None:
    def typed(*argv: str) -> str:
        done = ran(python, tmp_path / "none", *argv)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    typed("cluster.discover", "pve01", "--yes")
    assert (tmp_path / ".config/pvefleet/hosts.toml").exists()
    assert typed("cluster.list", "-o", "name") == "lab\n"
    typed("node.install", "pve01", "--yes")
    assert lab.exec("pve01", ["pvefleet", "cluster.status"], timeout=60)[0] == 0
    typed("node.uninstall", "--yes")


def test_with_its_extra_it_has_the_demo_and_the_lab(python: Path, tmp_path: Path) -> None:
    end()
    home = tmp_path / "none"
    without = ran(python, home, "demo")
    assert (without.returncode, without.stderr.count("\n")) == (3, 1)
    assert "pipx inject pvefleet mfusepy" in without.stderr

    pip("--python", python, "install", "pvefleet[lab]")
    told = ran(python, home, "demo")
    assert told.returncode == 0, told.stdout[-2000:] + told.stderr
    assert "$ pvefleet guest.failover" in told.stdout
    assert [path.name for path in tmp_path.iterdir()] == [".local"]

    try:
        assert ran(python, home, "lab.up", "--guests", "0", "--block", str(free_block(131))).returncode == 0
    finally:
        assert ran(python, home, "lab.down").returncode == 0
