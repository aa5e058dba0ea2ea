"""How far a node's packages are: read by a real shell from dpkg's own files."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.facts.packages import SOURCES, PackageState, parse_packages
from tests.support.sources import run

pytestmark = pytest.mark.clocked


@pytest.fixture
def node(tmp_path: Path) -> Path:
    for folder in ("dpkg/updates", "pvefleet", "etc/pve"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "dpkg-query").write_text("installed bash\nconfig-files old\n")
    (tmp_path / "dpkg/updates/tmp.i").touch()
    return tmp_path


def look(node: Path) -> PackageState:
    shell = SOURCES[0].shell.replace("/var/lib/", f"{node}/").replace("/etc", f"{node}/etc")
    (node / "bin").mkdir(exist_ok=True)
    (node / "bin/dpkg-query").write_text(f"#!/bin/sh\ncat {node}/dpkg-query\n")
    (node / "bin/dpkg-query").chmod(0o755)
    shell = f"PATH={node}/bin:$PATH\n{shell}"
    found = parse_packages(run(replace(SOURCES[0], shell=shell))).value
    assert found is not None
    return found


def test_a_node_that_we_have_never_upgraded(node: Path) -> None:
    (node / "etc/old.conf.dpkg-dist").touch()

    assert look(node) == PackageState()


def test_what_is_neither_installed_nor_gone_is_half_done(node: Path) -> None:
    (node / "dpkg/updates/0001").touch()
    (node / "dpkg-query").write_text("installed bash\nhalf-configured pve-manager\nunpacked qemu-server\n")

    assert look(node).half_done == ("dpkg", "pve-manager", "qemu-server")


def test_files_that_were_kept_since_the_lists_were_read(node: Path) -> None:
    (node / "pvefleet/package-lists").write_text("4\n")
    (node / "pvefleet/packages-upgraded").write_text("2\n")
    for name in ("vzdump.conf.dpkg-dist", "ssh.ucf-dist", "pve/datacenter.dpkg-dist", "issue"):
        (node / "etc" / name).touch()

    assert look(node) == PackageState(4, 2, kept=(f"{node}/etc/ssh", f"{node}/etc/vzdump.conf"))
