"""Whose /etc/pve wins when nodes that are apart meet, and what the others lose by that."""

from __future__ import annotations

import io

from pvefleet.facts.database import DATABASE
from pvefleet.status.compare import CompareReport, Undone, compare_report
from tests.support.presented import present
from tests.support.world import NOW, World

HOUR = 3600
THEN, LATER, LAST = int(NOW) - 3 * HOUR, int(NOW) - 2 * HOUR, int(NOW) - HOUR
"""Before they parted, and after."""
AT = {LATER: "2026-11-18T09:06:40+00:00", LAST: "2026-11-18T10:06:40+00:00"}
OLD = (("storage.cfg", 10, THEN), ("nodes/pve02/qemu-server/101.conf", 11, THEN), ("jobs.cfg", 12, THEN))
FAILED_OVER = (OLD[0], ("nodes/pve03/qemu-server/101.conf", 13, LATER), OLD[2])


def parted(ours: tuple[tuple[str, int, int], ...], of_pve02: tuple[tuple[str, int, int], ...]) -> World:
    """Three nodes, pve02 away from the others; what each side's copy holds."""
    world = World(3)
    world["pve02"].part = 1
    for name in ("pve01", "pve03"):
        world[name].wrote = list(ours)
    world["pve02"].wrote = list(of_pve02)
    return world


def report(world: World, **how: str) -> CompareReport:
    return compare_report(world.facts(DATABASE, **how))


def codes(found: CompareReport) -> list[tuple[str, str]]:
    return [(one.code, one.subject) for one in found.findings]


def test_a_node_that_wrote_nothing_meanwhile_loses_nothing() -> None:
    found = report(parted(FAILED_OVER, OLD))

    assert [(side.nodes, side.version, side.wins) for side in found.sides] == [
        (("pve01", "pve03"), 13, True),
        (("pve02",), 12, False),
    ]
    assert found.sides[1].undone == ()
    assert (codes(found), found.exit_code) == ([], 0)


def test_a_node_that_was_written_on_alone_would_take_a_failover_back() -> None:
    alone = (*OLD, ("user.cfg", 40, LAST))

    found = report(parted(FAILED_OVER, alone))

    assert found.sides[0].nodes == ("pve02",)
    assert found.sides[1].undone == (Undone("nodes/pve03/qemu-server/101.conf", AT[LATER]),)
    assert (codes(found), found.exit_code) == ([("PMX-E-0005", "pve02")], 5)
    assert (
        found.findings[0].message == "when pve02 reconnects, its /etc/pve would overwrite 1 change made on pve01, pve03"
    )


def test_what_a_node_wrote_alone_is_named_where_it_loses() -> None:
    ours = (*FAILED_OVER, ("sdn/zones.cfg", 40, LAST))

    found = report(parted(ours, (OLD[1], OLD[2], ("user.cfg", 14, LATER))))

    assert found.sides[1].undone == (
        Undone("storage.cfg", None),
        Undone("user.cfg", AT[LATER]),
    ), "what it deleted comes back, what it wrote goes; what the others wrote since is no loss of its"
    assert (codes(found), found.exit_code) == ([("PMX-W-0006", "pve02")], 4)


def test_of_two_writes_to_one_file_the_later_one_is_missed() -> None:
    for ours, its, missed in ((LATER, LAST, True), (LAST, LATER, False)):
        found = report(parted((*OLD, ("user.cfg", 30, ours)), (*OLD, ("user.cfg", 13, its))))
        assert bool(found.sides[1].undone) is missed


def test_between_equal_versions_the_last_write_decides() -> None:
    found = report(parted((*OLD, ("a.cfg", 13, LATER)), (*OLD, ("b.cfg", 13, LAST))))

    assert found.sides[0].nodes == ("pve02",)


def test_what_daemons_write_all_the_time_is_nobodys_loss() -> None:
    passing = ("nodes/pve02/lrm_status", "ha/manager_status", "priv/lock/ha_agent/x", "nodes/pve02/config.tmp.4711")

    found = report(parted((*FAILED_OVER, ("a", 90, LAST)), (*OLD, *((path, 20, LATER) for path in passing))))

    assert found.sides[1].undone == ()


def test_a_node_whose_corosync_is_stopped_is_apart_too() -> None:
    """That is how a node without a cable to pull is compared."""
    world = parted(FAILED_OVER, (*OLD, ("user.cfg", 40, LAST)))
    world["pve02"].part, world["pve02"].corosync = 0, "stopped"

    assert ("PMX-E-0005", "pve02") in codes(report(world))


def test_a_node_that_is_a_write_behind_is_no_other_side() -> None:
    world = parted(FAILED_OVER, OLD)
    world["pve01"].wrote = list(OLD)

    assert [(side.nodes, side.version) for side in report(world).sides] == [(("pve01", "pve03"), 13), (("pve02",), 12)]


def test_a_node_that_was_not_read_is_not_taken_for_compared() -> None:
    world = parted(FAILED_OVER, OLD)
    world.kill("pve02")

    found = report(world)

    assert [side.nodes for side in found.sides] == [("pve01", "pve03")]
    assert (codes(found), found.exit_code) == ([("NOD-E-0001", "pve02")], 5)


def printed(found: CompareReport, *, width: int = 100) -> list[str]:
    out = io.StringIO()
    present(found, as_json=False, out=out, width=width)
    return [line.rstrip() for line in out.getvalue().splitlines()]


def test_the_sides_are_shown_with_what_becomes_of_them() -> None:
    assert printed(report(parted(FAILED_OVER, OLD))) == [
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


def test_which_nodes_it_is_about_can_be_read_on_a_small_terminal() -> None:
    assert any(line.startswith("pve01, pve02, pve03  ") for line in printed(report(World(3)), width=80))


def test_a_node_that_looks_at_itself_says_what_to_compare_with() -> None:
    lines = printed(report(parted(FAILED_OVER, OLD), here="pve02"))

    assert "pve02       12  2026-11-18 08:06:40 UTC  the highest version prevails" in lines
    assert lines[-1] == "To compare this version with that of another node, run on that node: fab cluster.compare"
