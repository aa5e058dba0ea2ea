"""The Ceph sources query Ceph only on nodes with a Ceph daemon. A temporary directory replaces /var/lib/ceph."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.facts.sources import Source
from pvefleet.facts.storage import ceph

CEPH = '#!/bin/sh\necho "$*"\n'
SOURCES_BY_NAME = {source.name: source for source in (*ceph.SOURCES, *ceph.STOP_SOURCES)}


def run_source(source: Source, directory: Path) -> str:
    """Return the output of *source* with a fake ``ceph`` that prints its arguments."""
    (directory / "bin").mkdir(exist_ok=True)
    (directory / "bin" / "ceph").write_text(CEPH)
    (directory / "bin" / "ceph").chmod(0o755)
    text = source.shell.replace("/var/lib/ceph", str(directory / "ceph"))
    environment = {"PATH": f"{directory / 'bin'}:/usr/bin:/bin"}
    result = subprocess.run(["/bin/sh", "-uc", text], env=environment, capture_output=True, text=True, check=True)
    assert result.stderr == ""
    return result.stdout


def create_daemon_files(directory: Path, *files: str) -> None:
    for file in files:
        (directory / "ceph" / file).parent.mkdir(parents=True)
        (directory / "ceph" / file).touch()


@pytest.mark.parametrize("name", SOURCES_BY_NAME)
def test_ceph_sources_run_no_command_on_a_node_without_ceph(tmp_path: Path, name: str) -> None:
    assert run_source(SOURCES_BY_NAME[name], tmp_path) == ""


def test_ceph_sources_query_the_osds_and_the_monitor_of_the_local_node(tmp_path: Path) -> None:
    create_daemon_files(tmp_path, "osd/ceph-3/whoami", "osd/ceph-12/whoami", "mon/ceph-pve-01/store.db")
    (tmp_path / "ceph/osd/ceph-7").mkdir()

    assert run_source(SOURCES_BY_NAME["ceph-daemons"], tmp_path) == "osd 12\nosd 3\nmon pve-01\n"
    assert run_source(SOURCES_BY_NAME["ceph-status"], tmp_path) == "status --format json\n"
    assert run_source(SOURCES_BY_NAME["ceph-stop-osds"], tmp_path) == "osd ok-to-stop 12 3 --format json\n"
    assert run_source(SOURCES_BY_NAME["ceph-stop-monitors"], tmp_path) == "mon ok-to-stop pve-01\n"


def test_ceph_cluster_status_is_not_queried_on_a_node_without_a_monitor(tmp_path: Path) -> None:
    create_daemon_files(tmp_path, "osd/ceph-3/whoami")

    assert {name for name in SOURCES_BY_NAME if run_source(SOURCES_BY_NAME[name], tmp_path)} == {
        "ceph-daemons",
        "ceph-stop-osds",
    }
