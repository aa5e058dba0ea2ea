"""Tests for the Python package as users install it: in its own environment, outside a checkout."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from lab.rootfs import cache_dir
from tests.support.labs import stop_shared_labs
from tests.support.package import ROOT, build_wheel, create_empty_environment, pip
from tests.support.scenarios.lab_discover import operator_without_inventory

__all__ = ["operator_without_inventory"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The interpreter of a new environment that contains the wheel and its dependencies."""
    python = create_empty_environment(tmp_path_factory.mktemp("environment"))
    pip("--python", python, "install", build_wheel(tmp_path_factory.mktemp("wheel")))
    return python


def run_pvefleet(python: Path, inventory: Path, *argv: str) -> subprocess.CompletedProcess[str]:
    """Run ``pvefleet`` in the directory of *inventory*, without PVEFLEET_HOSTS or PVEFLEET_STATE."""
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
def test_installed_package_reads_hosts_toml_from_the_current_directory(
    python: Path, inventory: Path, source: str
) -> None:
    if source == "checkout":
        pip("--python", python, "install", "--force-reinstall", "--no-deps", ROOT)

    status = run_pvefleet(python, inventory, "cluster.status", "--json")

    assert (status.returncode, status.stderr) == (0, "")
    document = json.loads(status.stdout)
    assert (document["cluster"], document["nodes_read"], document["findings"]) == ("lab", 3, [])


def test_installed_package_runs_the_acceptance_suite_once_its_extra_is_installed(python: Path, inventory: Path) -> None:
    without = run_pvefleet(python, inventory, "cluster.preflight", "--with-testinfra")
    assert without.returncode == 2
    assert "pipx inject pvefleet pytest-testinfra" in without.stderr

    pip("--python", python, "install", "pvefleet[acceptance]")
    suite = run_pvefleet(python, inventory, "cluster.preflight", "--with-testinfra", "--json")
    assert (suite.returncode, suite.stderr) == (0, "")
    assert {test["outcome"] for test in json.loads(suite.stdout)["suite"]} == {"passed", "skipped"}


@pytest.mark.usefixtures("operator_without_inventory")
def test_installed_package_discovers_a_cluster_and_installs_the_agent(python: Path, lab: Lab, tmp_path: Path) -> None:
    def run_successfully(*argv: str) -> str:
        done = run_pvefleet(python, tmp_path / "none", *argv)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    run_successfully("cluster.discover", "pve01", "--yes")
    assert (tmp_path / ".config/pvefleet/hosts.toml").exists()
    assert run_successfully("cluster.list", "-o", "name") == "lab\n"
    run_successfully("node.install", "pve01", "--yes")
    assert lab.exec("pve01", ["pvefleet", "cluster.status"], timeout=60)[0] == 0
    run_successfully("node.uninstall", "--yes")


def test_installed_package_runs_the_demo_and_a_lab_once_the_lab_extra_is_installed(
    python: Path, tmp_path: Path
) -> None:
    stop_shared_labs()
    home = tmp_path / "none"
    without = run_pvefleet(python, home, "demo")
    assert (without.returncode, without.stderr.count("\n")) == (3, 1)
    assert "pipx inject pvefleet mfusepy" in without.stderr

    pip("--python", python, "install", "pvefleet[lab]")
    demo = run_pvefleet(python, home, "demo")
    assert demo.returncode == 0, demo.stdout[-2000:] + demo.stderr
    assert "$ pvefleet guest.failover" in demo.stdout
    assert [path.name for path in tmp_path.iterdir()] == [".local"]

    try:
        assert run_pvefleet(python, home, "lab.up", "--guests", "0", "--block", str(free_block(131))).returncode == 0
    finally:
        assert run_pvefleet(python, home, "lab.down").returncode == 0
