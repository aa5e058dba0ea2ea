"""Tests for cluster.compare: which partition's /etc/pve prevails on reconnection, and which changes are lost."""

from __future__ import annotations

import io

from pvefleet.features.corosync.compare import CompareReport, Undone, compare_report
from pvefleet.features.corosync.sources.database import DATABASE
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World
from tests.support.report_output import present

HOUR = 3600
BEFORE_PARTITION, LATER, LAST = int(NOW) - 3 * HOUR, int(NOW) - 2 * HOUR, int(NOW) - HOUR
"""One time before the partition and two times after it."""
AT = {LATER: "2026-11-18T09:06:40+00:00", LAST: "2026-11-18T10:06:40+00:00"}
OLD = (
    ("storage.cfg", 10, BEFORE_PARTITION),
    ("nodes/pve02/qemu-server/101.conf", 11, BEFORE_PARTITION),
    ("jobs.cfg", 12, BEFORE_PARTITION),
)
FAILED_OVER = (OLD[0], ("nodes/pve03/qemu-server/101.conf", 13, LATER), OLD[2])


def partitioned(
    majority_writes: tuple[tuple[str, int, int], ...], pve02_writes: tuple[tuple[str, int, int], ...]
) -> World:
    """Return a three-node cluster in which pve02 is isolated, with the given /etc/pve contents on each side."""
    world = World(3)
    world["pve02"].partition = 1
    for name in ("pve01", "pve03"):
        world[name].database_entries = list(majority_writes)
    world["pve02"].database_entries = list(pve02_writes)
    return world


def report(world: World, **options: str) -> CompareReport:
    return compare_report(world.facts(DATABASE, **options))


def codes(comparison: CompareReport) -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in comparison.findings]


def test_an_isolated_node_without_writes_to_etc_pve_loses_nothing_on_reconnection() -> None:
    comparison = report(partitioned(FAILED_OVER, OLD))

    assert [(side.nodes, side.version, side.wins) for side in comparison.sides] == [
        (("pve01", "pve03"), 13, True),
        (("pve02",), 12, False),
    ]
    assert comparison.sides[1].undone == ()
    assert (codes(comparison), comparison.exit_code) == ([], 0)


def test_compare_is_critical_if_an_isolated_nodes_etc_pve_would_revert_a_failover() -> None:
    isolated_writes = (*OLD, ("user.cfg", 40, LAST))

    comparison = report(partitioned(FAILED_OVER, isolated_writes))

    assert comparison.sides[0].nodes == ("pve02",)
    assert comparison.sides[1].undone == (Undone("nodes/pve03/qemu-server/101.conf", AT[LATER]),)
    assert (codes(comparison), comparison.exit_code) == ([("PMX-E-0005", "pve02")], 5)
    assert (
        comparison.findings[0].message
        == "when pve02 reconnects, its /etc/pve would overwrite 1 change made on pve01, pve03"
    )


def test_compare_lists_the_changes_that_an_isolated_node_would_lose() -> None:
    majority_writes = (*FAILED_OVER, ("sdn/zones.cfg", 40, LAST))

    comparison = report(partitioned(majority_writes, (OLD[1], OLD[2], ("user.cfg", 14, LATER))))

    assert comparison.sides[1].undone == (
        Undone("storage.cfg", None),
        Undone("user.cfg", AT[LATER]),
    ), "pve02 loses its deletion and its write; later writes on the other nodes are not losses"
    assert (codes(comparison), comparison.exit_code) == ([("PMX-W-0006", "pve02")], 4)


def test_compare_reports_a_conflicting_write_as_lost_only_if_it_is_the_later_one() -> None:
    for majority_time, pve02_time, is_lost in ((LATER, LAST, True), (LAST, LATER, False)):
        comparison = report(partitioned((*OLD, ("user.cfg", 30, majority_time)), (*OLD, ("user.cfg", 13, pve02_time))))
        assert bool(comparison.sides[1].undone) is is_lost


def test_the_later_write_decides_between_equal_pmxcfs_database_versions() -> None:
    comparison = report(partitioned((*OLD, ("a.cfg", 13, LATER)), (*OLD, ("b.cfg", 13, LAST))))

    assert comparison.sides[0].nodes == ("pve02",)


def test_compare_ignores_status_lock_and_temporary_files_that_daemons_write() -> None:
    transient_paths = (
        "nodes/pve02/lrm_status",
        "ha/manager_status",
        "priv/lock/ha_agent/x",
        "nodes/pve02/config.tmp.4711",
    )

    comparison = report(
        partitioned((*FAILED_OVER, ("a", 90, LAST)), (*OLD, *((path, 20, LATER) for path in transient_paths)))
    )

    assert comparison.sides[1].undone == ()


def test_compare_treats_a_node_with_stopped_corosync_as_a_separate_partition() -> None:
    """Stopping corosync isolates a node for the comparison when its network cable cannot be pulled."""
    world = partitioned(FAILED_OVER, (*OLD, ("user.cfg", 40, LAST)))
    world["pve02"].partition, world["pve02"].corosync = 0, "stopped"

    assert ("PMX-E-0005", "pve02") in codes(report(world))


def test_compare_keeps_a_member_that_is_one_write_behind_in_the_same_partition() -> None:
    world = partitioned(FAILED_OVER, OLD)
    world["pve01"].database_entries = list(OLD)

    assert [(side.nodes, side.version) for side in report(world).sides] == [(("pve01", "pve03"), 13), (("pve02",), 12)]


def test_compare_omits_an_unreachable_node_from_the_partitions_and_reports_it() -> None:
    world = partitioned(FAILED_OVER, OLD)
    world.kill("pve02")

    comparison = report(world)

    assert [side.nodes for side in comparison.sides] == [("pve01", "pve03")]
    assert (codes(comparison), comparison.exit_code) == ([("NOD-E-0001", "pve02")], 5)


def printed(comparison: CompareReport, *, width: int = 100) -> list[str]:
    out = io.StringIO()
    present(comparison, as_json=False, out=out, width=width)
    return [line.rstrip() for line in out.getvalue().splitlines()]


def test_compare_prints_each_partition_with_its_outcome_on_reconnection() -> None:
    assert printed(report(partitioned(FAILED_OVER, OLD))) == [
        "OK  lab: 3 of 3 nodes, no problems found with the copies of /etc/pve",
        "",
        "Read  3 of 3 nodes, 2026-11-21 03:21:04 UTC",
        "",
        "NODES         VERSION  LAST WRITE               ON RECONNECT",
        "pve01, pve03       13  2026-11-18 09:06:40 UTC  prevails",
        "pve02              12  2026-11-18 08:06:40 UTC  loses no changes",
        "",
        "The nodes can be reconnected: no changes to /etc/pve will be lost.",
    ]


def test_compare_prints_the_node_names_in_full_at_80_columns() -> None:
    assert any(line.startswith("pve01, pve02, pve03  ") for line in printed(report(World(3)), width=80))


def test_compare_run_on_one_node_explains_how_to_compare_with_another_node() -> None:
    lines = printed(report(partitioned(FAILED_OVER, OLD), here="pve02"))

    assert "pve02       12  2026-11-18 08:06:40 UTC  the highest version prevails" in lines
    assert lines[-1] == "To compare this version with that of another node, run on that node: fab cluster.compare"
