"""The script that checks each storage separately, run against a stand-in of the storage library."""

from __future__ import annotations

import os
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.facts.cluster import script_for_sections
from pvefleet.facts.guests.room import ROOM, STORAGES, parse_storage_states
from pvefleet.facts.sources import scaled_timeout
from pvefleet.facts.storage.separate_storages import SEPARATE_STORAGES
from pvefleet.features.runbooks.conditions import _storage_status
from tests.support.local_sources import run_sources

pytestmark = pytest.mark.clocked

LIBRARY = """\
package PVE::Storage;
sub PVE::Cluster::cfs_update {}
sub config { { ids => {
  nas => { type => "nfs" }, ceph => { type => "cephfs" }, old => { type => "dir", disable => 1 },
  san => { type => "iscsi" }, vg => { type => "lvm", base => "san:0.0.0.disk" } } } }
sub storage_info {
  my $ids = $_[0]{ids};
  sleep 60 if $ids->{ceph};
  die "base storage is missing" if $ids->{vg} && !$ids->{san};
  return { map { $_ => { enabled => !$ids->{$_}{disable}, active => $_ ne "nas", total => 4096, used => 1024,
    avail => 3072 } } keys %$ids };
}
1;
"""


def states(directory: Path, library: str) -> dict[str, tuple[str, int]]:
    (directory / "PVE").mkdir()
    (directory / "PVE/Storage.pm").write_text(library)
    (directory / "pvesm").write_text(
        "#!/bin/sh\necho 'Name Type Status Total Used Available %\nall dir active 9 1 8 1%'"
    )
    (directory / "pvesm").chmod(0o755)
    (source,) = SEPARATE_STORAGES.sources
    shell = f"export PATH={directory}:$PATH PERL5LIB={directory}\n{source.shell.replace(scaled_timeout(20), '3')}"
    rows = parse_storage_states(run_sources(replace(source, shell=shell))).value
    return {row.name: (row.status, row.available) for row in rows}


def test_a_storage_that_hangs_does_not_hide_the_others(tmp_path: Path) -> None:
    assert states(tmp_path, LIBRARY) == {
        "ceph": ("unresponsive", 0),
        "nas": ("inactive", 3),
        "old": ("disabled", 3),
        "san": ("active", 3),
        "vg": ("active", 3),
    }


def test_runbook_condition_reads_the_status_of_its_storage_while_another_storage_hangs(tmp_path: Path) -> None:
    (tmp_path / "PVE").mkdir()
    (tmp_path / "PVE/Storage.pm").write_text(LIBRARY)
    line = _storage_status("san").replace("' 20 |", "' 2 |")

    output = subprocess.check_output(("sh", "-c", line), env=os.environ | {"PERL5LIB": str(tmp_path)}, text=True)

    assert output.split()[:3] == ["san", "iscsi", "active"]


@pytest.mark.parametrize("library", ["die;", "1;", LIBRARY.replace("sleep 60 if $ids->{ceph}", "return {}")])
def test_pvesm_is_used_if_the_storage_library_has_changed(tmp_path: Path, library: str) -> None:
    assert states(tmp_path, library) == {"all": ("active", 8)}


@pytest.mark.parametrize("section", [ROOM, STORAGES])
def test_separate_storages_section_replaces_the_pvesm_status_source(section) -> None:
    assert set(SEPARATE_STORAGES.sources) <= set(script_for_sections(section, SEPARATE_STORAGES).sources)
