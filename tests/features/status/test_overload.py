"""A slow node is not a hung node: timeouts follow the load, and an overloaded node gets one finding about it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from math import inf
from pathlib import Path

import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import ExitCode, TimedOut
from pvefleet.core.inventory import Policy
from pvefleet.core.node import CommandResult
from pvefleet.core.report import ClusterReport
from pvefleet.facts import cluster
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.host.health import HEALTH
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.replay import recording
from pvefleet.facts.section import all_sections
from pvefleet.features.certificates.checks import certificates_report
from pvefleet.features.certificates.sources.certificates import CERTIFICATES
from pvefleet.features.status.check import check_report
from pvefleet.features.status.report import NodeState
from pvefleet.features.status.reports import links_report, nodes_report, status_report
from pvefleet.model.cluster import reconcile
from pvefleet.transport.waiting import WaitSnapshot
from tests.support.fleets import NetworkedNode, fleet_of
from tests.support.in_memory.world import World
from tests.support.scenarios.guests_on_pve02 import world_with_guests_on_pve02 as cluster_with_guests

SECTIONS = (GUESTS, HEALTH, CERTIFICATES, HA, REPLICATION, ROOM)
OVERLOADED = "2 37.77 36 99.10 0.00"
BUSY = "2 6.00 6 80.00 0.00"
IDLE_WITH_PROCESSES_IN_STATE_D = "2 41.20 0 0.00 0.00"
SLOW_SOURCES = ("pmxcfs", "quorum", "links", "cmap", "certificate-served", "ntp", "room-storages")


def cluster_with(load: str, *, delay: float = 0.0, sources: tuple[str, ...] = SLOW_SOURCES) -> World:
    world = World(3)
    world["pve02"].load = load
    world["pve02"].delays = dict.fromkeys(sources, delay)
    return world


def codes(report: ClusterReport) -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in report.findings]


@dataclass
class Watched(NetworkedNode):
    """A node that logs the timeout of each command, and can stop answering after the first."""

    timeouts: list[float] = field(default_factory=list)
    freezes: bool = False
    on_run: Callable[[], None] = lambda: None

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        self.timeouts.append(timeout)
        self.on_run()
        if self.freezes and len(self.timeouts) > 1:
            raise TimedOut(self.name, "sh did not end", seconds=timeout)
        return super().run(argv, timeout=timeout, stdin=stdin)


def watching(world: World, cap: float = 60.0) -> tuple[Fleet, Watched]:
    fleet, node = fleet_of(world), Watched(world, "pve02")
    # The fleet uses the real clock, and the cluster model uses a fixed clock.
    policy = Policy(slow_node_seconds=cap, clock_skew_seconds=inf)
    return replace(fleet, nodes=(fleet.nodes[0], node, fleet.nodes[2]), policy=policy), node


def test_an_overloaded_node_whose_sources_are_slow_gets_no_finding() -> None:
    report = check_report(cluster_with(OVERLOADED, delay=12).facts(*SECTIONS))

    assert codes(report) == []
    assert report.exit_code is ExitCode.OK


@pytest.mark.parametrize("report_of", [check_report, status_report, nodes_report, links_report, certificates_report])
@pytest.mark.parametrize("sources", [SLOW_SOURCES, ("pmxcfs",), ("quorum",), ("certificate-served",), ("ntp",)])
def test_sources_that_miss_the_extended_timeout_give_one_finding_about_the_load(
    report_of: Callable[[ClusterFacts], ClusterReport], sources: tuple[str, ...]
) -> None:
    report = report_of(cluster_with(OVERLOADED, delay=999, sources=sources).facts(*SECTIONS))

    assert codes(report) == [("NOD-W-0015", "pve02")]
    assert "restart" not in report.findings[0].fix
    assert report.exit_code is ExitCode.WARNING


@pytest.mark.parametrize("names", [("pve01",), ("pve02",), ("pve01", "pve02", "pve03")])
def test_overload_adds_only_the_load_finding_to_a_cluster_with_ha_and_replication(names: tuple[str, ...]) -> None:
    world = cluster_with_guests()
    before = codes(check_report(world.facts(*all_sections().values())))
    for name in names:
        world[name].load = OVERLOADED
        world[name].delays = {source.name: 999 for section in all_sections().values() for source in section.sources}
        world[name].delays["pmxcfs"] = 999

    after = codes(check_report(world.facts(*all_sections().values())))

    assert [code for code in after if code not in before] == [("NOD-W-0015", name) for name in names]


def test_the_overload_finding_lists_the_sources_that_were_not_read() -> None:
    report = status_report(cluster_with(OVERLOADED, delay=999, sources=("pmxcfs", "quorum")).facts())

    assert report.findings[0].evidence == (
        "load average 37.8, 36 runnable tasks on 2 CPUs, CPU pressure 99%",
        "skipped: all commands and files that need /etc/pve",
        "timed out: corosync-quorumtool -s -p",
        "timed out: /etc/pve",
    )
    assert (report.nodes[1].state, report.nodes[1].note) == (NodeState.NOT_SEEN, "overloaded")


def test_a_fault_on_an_overloaded_node_is_reported_without_advice_to_restart() -> None:
    world = cluster_with(OVERLOADED)
    world["pve02"].pmxcfs = "read-only"

    (finding,) = status_report(world.facts()).findings

    assert finding.code == "PMX-W-0003"
    assert finding.fix.startswith("Reduce the load")


@pytest.mark.parametrize("load", ["", IDLE_WITH_PROCESSES_IN_STATE_D, "2 41.20 0 - -"])
def test_a_hung_pmxcfs_on_an_idle_node_is_reported_after_the_normal_timeout(load: str) -> None:
    world = cluster_with(load)
    world["pve02"].pmxcfs = "hung"
    fleet, node = watching(world)

    assert codes(status_report(fleet.facts())) == [("PMX-E-0002", "pve02")]
    assert node.timeouts == [cluster.script_for_sections().seconds]


def test_a_moderate_load_extends_the_timeout_but_does_not_hide_a_hang() -> None:
    assert codes(status_report(cluster_with(BUSY, delay=5, sources=("pmxcfs",)).facts())) == []
    assert codes(status_report(cluster_with(BUSY, delay=7, sources=("pmxcfs",)).facts())) == [("PMX-E-0002", "pve02")]


def test_a_short_burst_of_runnable_tasks_does_not_extend_the_timeouts() -> None:
    world = cluster_with("2 0.30 30 1.50 0.00", delay=3, sources=("pmxcfs",))

    assert codes(status_report(world.facts())) == [("PMX-E-0002", "pve02")]


def test_sources_are_read_again_if_the_load_shows_only_after_they_timed_out() -> None:
    # The test double defers sources only for runnable tasks, so this node starts them with the normal timeouts.
    fleet, node = watching(cluster_with("2 9.00 1 5.00 60.00", delay=10, sources=("pmxcfs",)))

    assert codes(status_report(fleet.facts())) == []
    assert len(node.timeouts) == 2


@pytest.mark.parametrize(("cap", "expected"), [(10.0, [("NOD-W-0015", "pve02")]), (30.0, [])])
def test_slow_node_seconds_caps_the_wait_for_an_overloaded_node(cap: float, expected: list[tuple[str, str]]) -> None:
    fleet, node = watching(cluster_with(OVERLOADED, delay=12, sources=("pmxcfs",)), cap=cap)

    assert codes(status_report(fleet.facts())) == expected
    assert cap < node.timeouts[1] <= cap + 13
    assert sum(node.timeouts) <= cluster.script_for_sections().max_seconds(cap)


def test_an_overloaded_node_whose_whole_script_times_out_gets_the_load_finding() -> None:
    fleet, node = watching(cluster_with(OVERLOADED))
    node.freezes = True

    assert codes(check_report(fleet.facts(*SECTIONS))) == [("NOD-W-0015", "pve02")]


def test_the_extended_wait_for_an_overloaded_node_is_shown_while_it_lasts() -> None:
    fleet, node = watching(cluster_with(OVERLOADED))
    snapshots: list[WaitSnapshot] = []
    node.on_run = lambda: snapshots.append(fleet.waits.now())

    fleet.facts()

    assert [snapshot.busy for snapshot in snapshots] == [(), (("pve02", node.timeouts[1]),)]
    assert fleet.waits.now().busy == ()


def test_replaying_a_recording_reproduces_the_overload_finding(tmp_path: Path) -> None:
    recording.save(cluster_with(OVERLOADED, delay=999).poll(), tmp_path / "recording")

    facts = reconcile(recording.load(tmp_path / "recording", frozenset()))

    assert codes(status_report(facts)) == [("NOD-W-0015", "pve02")]
