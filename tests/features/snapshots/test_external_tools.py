"""Snapshots, holds and bookmarks of other tools.

The fixtures were captured on OpenZFS 2.3.9 after running Debian's sanoid and syncoid 2.2.0 and zfs-auto-snapshot 1.2.4.
syncoid copied ``data/vm-100-disk-0`` to ``standby/vm-900-disk-0``, also with ``--use-hold`` and ``--create-bookmark``.
Each file is the output of the source with its name; ``zfs-references.out`` was read during a ``zfs send -R``.
``zfs-list-unfiltered.out`` is that source's ``zfs list`` after the send. Unrelated datasets were removed.
"""

from __future__ import annotations

import subprocess
from io import StringIO
from pathlib import Path

import pytest
from rich.console import Console
from rich.theme import Theme

from pvefleet.core.errors import ExitCode
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.observation import Seen
from pvefleet.facts.probes import MARKER_PREFIX
from pvefleet.facts.replay.older_outputs import current_form
from pvefleet.facts.sources import Answer, Answers
from pvefleet.facts.storage.volumes import VOLUMES
from pvefleet.facts.storage.zfs import SNAPSHOT_SIZES, ZFS
from pvefleet.features.guests.selector import parse
from pvefleet.features.snapshots.external_tools import tool_of_snapshot
from pvefleet.features.snapshots.orphans import find_orphans
from pvefleet.features.snapshots.report import OrphansReport
from pvefleet.features.snapshots.sources.zfs_references import ZFS_REFERENCES, ZfsReferences
from pvefleet.features.snapshots.view import print_orphans
from tests.support.in_memory.world import World, make_storage_world

FIXTURES = Path(__file__).parent / "fixtures"
DATA = "rpool/snapshots/data"


def orphans(cluster: World) -> OrphansReport:
    return find_orphans(cluster.guest_facts(REPLICATION, ZFS, SNAPSHOT_SIZES, VOLUMES), parse("@all"))


def references(output: bytes, status: int = 0) -> Seen[ZfsReferences]:
    return ZFS_REFERENCES.parse(Answers({"zfs-references": Answer(status, output, b"")}, 0.0, 0.0))


@pytest.mark.parametrize("vmid_in_use", [False, True])
def test_snapshot_orphans_never_suggests_destroying_another_tools_restore_point(vmid_in_use: bool) -> None:
    cluster = make_storage_world()
    cluster.vm(100, "pve01", "scsi0: tank:vm-100-disk-0\n")
    if vmid_in_use:
        cluster.vm(900, "pve01")
    for node in cluster.nodes.values():
        node.overrides["replication-storages"] = (0, f"zfspool: tank\n\tpool {DATA}\n\tnodes pve01\n", "")
    for source in ("zfs-datasets", "zfs-snapshots"):
        output = current_form(source, (FIXTURES / f"{source}.out").read_bytes())
        cluster["pve01"].overrides[source] = (0, output.decode(), "")

    report = orphans(cluster)

    tools = ("sanoid", "syncoid", "zfs-auto-snapshot")
    assert [(orphan.vmid, orphan.snapshot, orphan.command, orphan.kept_for) for orphan in report.orphans] == [
        (100, "one", "", ()),
        (100, "old", "", ("sanoid",)),
        (101, "sending", "", ()),
        (900, "one", "", tools),
    ]
    standby = {group.owner: len(group.snapshots) for group in report.external if group.vmid == 900}
    assert standby == dict.fromkeys(tools, 2)
    output = StringIO()
    print_orphans(report, Console(file=output, width=100, theme=Theme({"title": "bold", "hint": "dim"})))
    assert "zfs destroy" not in output.getvalue()
    assert "standby/vm-900-disk-0 syncoid" in " ".join(output.getvalue().split())


@pytest.mark.parametrize(
    ("name", "owner"),
    [
        ("rep_default_2026-11-21_03:00:01", "pve-zsync"),
        ("zrepl_20261121_030001_000", "zrepl"),
        ("zrepl_1795230001", "zrepl"),
    ],
)
def test_snapshots_of_external_tools_on_a_standby_node_are_not_orphans(name: str, owner: str) -> None:
    cluster = make_storage_world()
    cluster.pools.snapshot("vm-900-disk-0", name, 60, "pve03")

    report = orphans(cluster)

    assert (report.orphans, report.exit_code) == ((), ExitCode.OK)
    assert [(group.owner, group.node, group.snapshots) for group in report.external] == [(owner, "pve03", (name,))]


@pytest.mark.parametrize("name", ["rep_test", "before-syncoid_2", "auto-daily-20261121-030000"])
def test_a_snapshot_name_that_only_resembles_a_tools_pattern_has_no_owner(name: str) -> None:
    assert tool_of_snapshot(name) == ""


def test_a_zfs_send_hold_is_temporary_and_a_syncoid_hold_is_permanent() -> None:
    found = references((FIXTURES / "zfs-references.out").read_bytes()).value

    assert found is not None
    (sending,) = found.by_dataset[f"{DATA}/subvol-101-disk-0"]
    cloned, held, bookmark = found.by_dataset[f"{DATA}/vm-100-disk-0"]
    assert [reference.is_permanent for reference in (sending, cloned, held, bookmark)] == [False, True, True, True]
    assert (cloned.clones, held.holds, bookmark.txg) == (("rpool/snapshots/inspect",), ("syncoid_offsite_pve01",), 404)


def test_the_zfs_references_source_filters_the_listing_and_reports_a_zfs_failure(tmp_path: Path) -> None:
    zfs = tmp_path / "zfs"
    zfs.write_text("""#!/bin/sh
[ "$1" = holds ] || { cat "$LISTING"; exit "$STATUS"; }
shift 2
printf '%s\\tkeep\\ttoday\\n' "$@"
""")
    zfs.chmod(0o755)
    script = ZFS_REFERENCES.sources[0].shell.replace(MARKER_PREFIX, f"{tmp_path}/probe.")

    def read(listing: Path, status: int = 0) -> ZfsReferences | None:
        environment = {"PATH": f"{tmp_path}:/usr/bin:/bin", "LISTING": str(listing), "STATUS": str(status)}
        result = subprocess.run(["/bin/sh", "-c", script], capture_output=True, env=environment, check=False)
        return references(result.stdout, result.returncode).or_none

    found = read(FIXTURES / "zfs-list-unfiltered.out")
    assert found is not None
    assert found.pools == {"rpool"}
    holds = [reference.holds for on_dataset in found.by_dataset.values() for reference in on_dataset]
    assert holds == [(), ("keep",), (), ("keep",)]
    assert read(FIXTURES / "zfs-list-unfiltered.out", status=1) is None
    assert read(Path("/dev/null")) == ZfsReferences(frozenset(), {})
