"""Tests for the source that reads a node's package state, run by a real shell on dpkg's files."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.features.maintenance.sources.packages import PACKAGES, SOURCES, PackageState
from tests.support.local_sources import run_sources

pytestmark = pytest.mark.clocked


@pytest.fixture
def node(tmp_path: Path) -> Path:
    for directory in ("dpkg/updates", "pvefleet", "etc/pve"):
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / "dpkg-query").write_text("installed bash\nconfig-files old\n")
    (tmp_path / "dpkg/updates/tmp.i").touch()
    return tmp_path


def read_package_state(node: Path) -> PackageState:
    shell = SOURCES[0].shell.replace("/var/lib/", f"{node}/").replace("/etc", f"{node}/etc")
    (node / "bin").mkdir(exist_ok=True)
    (node / "bin/dpkg-query").write_text(f"#!/bin/sh\ncat {node}/dpkg-query\n")
    (node / "bin/dpkg-query").chmod(0o755)
    shell = f"PATH={node}/bin:$PATH\n{shell}"
    found = PACKAGES.parse(run_sources(replace(SOURCES[0], shell=shell))).value
    assert found is not None
    return found


def test_package_state_is_empty_on_a_node_that_pvefleet_has_never_upgraded(node: Path) -> None:
    (node / "etc/old.conf.dpkg-dist").touch()

    assert read_package_state(node) == PackageState()


def test_package_state_lists_half_configured_and_unpacked_packages_and_an_interrupted_dpkg(node: Path) -> None:
    (node / "dpkg/updates/0001").touch()
    (node / "dpkg-query").write_text("installed bash\nhalf-configured pve-manager\nunpacked qemu-server\n")

    assert read_package_state(node).half_done == ("dpkg", "pve-manager", "qemu-server")


def test_package_state_lists_config_files_kept_since_the_last_apt_get_update(node: Path) -> None:
    (node / "pvefleet/package-lists").write_text("4\n")
    (node / "pvefleet/packages-upgraded").write_text("2\n")
    for name in ("vzdump.conf.dpkg-dist", "ssh.ucf-dist", "pve/datacenter.dpkg-dist", "issue"):
        (node / "etc" / name).touch()

    assert read_package_state(node) == PackageState(4, 2, kept=(f"{node}/etc/ssh", f"{node}/etc/vzdump.conf"))
