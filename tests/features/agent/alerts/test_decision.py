"""Which alerts the agent sends for the findings of an in-memory cluster, and when."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pvefleet.core.errors import UnreachableReason
from pvefleet.core.findings.backups import BACKUP_OLDER_THAN_RPO, BACKUP_RPO_UNKNOWN
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.core.findings.ha import FENCING_OVERDUE, NO_CRM_MASTER
from pvefleet.core.findings.links import LINK_FLAPPED
from pvefleet.core.findings.replication import REPLICATION_FAILED, REPLICATION_KEEPS_FAILING
from pvefleet.features.agent.alerts.causes import CAUSE_CODES, Located, explains
from pvefleet.features.agent.alerts.decision import CHECK_INTERVAL, after_delivery, decide
from pvefleet.features.agent.alerts.snapshot import is_cluster_readable, side_of
from pvefleet.features.agent.alerts.state import AlertState, merge_states, parse_state, serialize_state
from pvefleet.features.status.check_report import Waiver
from tests.support.alerting import Watcher, revive, summaries
from tests.support.host_network import rename_nics
from tests.support.in_memory.world import World

DOWN, BACK = ("firing", "NOD-E-0001", "pve02"), ("resolved", "NOD-E-0001", "pve02")
TIMEOUT = (124, "", "")


@pytest.fixture
def world() -> World:
    return World(3)


@pytest.fixture
def agent(world: World) -> Watcher:
    return Watcher(world)


@pytest.fixture
def alerted(world: World, agent: Watcher) -> Watcher:
    """An agent that has reported pve02 as down."""
    world.kill("pve02")
    assert agent.settle() == [DOWN]
    return agent


def test_healthy_cluster_sends_no_alert_and_is_checked_every_five_minutes(agent: Watcher) -> None:
    assert agent.settle() == []
    assert (agent.state.tracked, agent.next_check) == ({}, CHECK_INTERVAL)


def test_alert_for_a_dead_node_is_sent_once_after_the_finding_has_persisted_for_20_seconds(
    world: World, agent: Watcher
) -> None:
    world.kill("pve02")

    assert (agent.check(), agent.next_check) == ([], 20)
    assert agent.check(19) == []
    assert agent.check(1) == [DOWN]
    assert agent.settle() == []
    assert agent.events[0].at - agent.events[0].since == 20


def test_alert_for_a_warning_is_sent_only_after_the_finding_has_persisted_for_60_seconds(
    world: World, agent: Watcher
) -> None:
    world.cut.add(("pve02", 1))

    assert agent.check() + agent.check(59) == []
    assert agent.check(1) == [("firing", "LNK-W-0001", "pve02/link1")]


def test_alert_delay_restarts_if_the_finding_disappears_between_checks(world: World, agent: Watcher) -> None:
    for _ in range(3):
        world.kill("pve02")
        agent.check(15)
        revive(world, "pve02")
        agent.check(15)

    assert (agent.events, agent.state.tracked) == ([], {})


def test_delay_of_a_pending_alert_restarts_after_an_outage_of_the_affected_node(world: World, agent: Watcher) -> None:
    world["pve02"].version = "9.0.3"
    agent.check()
    world.kill("pve02")
    agent.check(10)
    revive(world, "pve02")

    assert agent.check(300) == []
    assert len(agent.check(60)) == 1


def test_alert_is_resolved_once_after_its_finding_has_been_absent_for_60_seconds(
    world: World, alerted: Watcher
) -> None:
    revive(world, "pve02")

    assert (alerted.check(300), alerted.next_check) == ([], 60)
    assert alerted.check(60) == [BACK]
    assert alerted.settle() == []


def test_brief_recovery_does_not_resolve_a_firing_alert(world: World, alerted: Watcher) -> None:
    revive(world, "pve02")
    alerted.check(30)
    world.kill("pve02")

    assert alerted.settle() == []


@pytest.mark.slow
def test_flapping_alert_stays_firing_until_its_finding_has_been_absent_for_an_extended_period(
    world: World, alerted: Watcher
) -> None:
    for _ in range(3):
        revive(world, "pve02")
        alerted.settle()
        world.kill("pve02")
        alerted.settle()
    revive(world, "pve02")
    alerted.settle()

    assert summaries(alerted.events) == [DOWN, BACK, DOWN]
    assert alerted.check(900) == [BACK]


@pytest.mark.parametrize("jump", [86400, -86400])
def test_a_clock_jump_neither_hastens_nor_delays_an_alert(world: World, agent: Watcher, jump: float) -> None:
    world.kill("pve02")
    agent.check()
    agent.clock = jump

    assert (agent.check(5), agent.check(15)) == ([], [DOWN])
    assert agent.events[0].since <= agent.events[0].at


def test_alert_is_not_repeated_after_all_nodes_reboot_and_can_still_be_resolved(world: World, alerted: Watcher) -> None:
    alerted.boot, alerted.seconds = "second", 0.0
    assert alerted.settle() == []

    revive(world, "pve02")
    assert alerted.settle() == [BACK]


def test_alert_check_with_older_facts_than_the_last_check_leaves_the_state_unchanged(
    world: World, agent: Watcher
) -> None:
    overtaken = agent.snapshot()
    world.kill("pve02")
    agent.check(5)

    assert decide(agent.state, overtaken, {"pve01": False}).state is agent.state


def test_dead_node_raises_one_alert_that_lists_its_consequences_as_related_findings() -> None:
    world = World(3)
    world.add("vm:100", "pve02")
    world.node_affinity("home", "vm:100", "pve02", strict=True)
    agent = Watcher(world)
    agent.settle()
    world.die("pve02")

    assert agent.settle() == [DOWN]
    assert agent.events[-1].related


def test_overdue_fencing_and_a_missing_crm_master_raise_their_own_alerts_while_a_node_is_down(alerted: Watcher) -> None:
    alerted.raised = [FENCING_OVERDUE.finding("pve02", "not fenced"), NO_CRM_MASTER.finding("lab", "no master")]

    assert alerted.check() + alerted.check(20) == [("firing", FENCING_OVERDUE, "pve02")]
    assert alerted.check(300) + alerted.check(20) == [("firing", NO_CRM_MASTER, "lab")]


def test_lost_quorum_raises_one_alert_and_a_node_still_down_after_quorum_returns_raises_another(
    world: World, agent: Watcher
) -> None:
    world.kill("pve02")
    world.kill("pve03")
    assert agent.settle() == [("firing", "QUO-E-0001", "lab")]
    assert {finding.subject for finding in agent.events[0].related} >= {"pve02", "pve03"}

    revive(world, "pve03")
    assert sorted(agent.settle() + agent.settle()) == [DOWN, ("resolved", "QUO-E-0001", "lab")]


def test_two_dead_nodes_share_one_alert_and_the_second_gets_its_own_when_the_first_recovers() -> None:
    world = World(5)
    agent = Watcher(world)
    world.kill("pve02")
    world.kill("pve03")
    assert agent.settle() == [DOWN]
    assert [finding.subject for finding in agent.events[0].related] == ["pve03"]

    revive(world, "pve02")
    assert agent.settle() == [("firing", "NOD-E-0001", "pve03"), BACK]


def test_no_two_alert_causes_are_each_treated_as_a_consequence_of_the_other() -> None:
    causes = [Located(kind_by_code(code).finding("pve02", ""), frozenset({"pve02"})) for code in CAUSE_CODES]

    assert not any(explains(a, b, cause_age=0) and explains(b, a, cause_age=0) for a in causes for b in causes)


def test_alert_is_not_resolved_when_its_finding_gets_worse(agent: Watcher) -> None:
    agent.raised = [REPLICATION_FAILED.finding("100-0", "failed once")]
    agent.settle()
    agent.raised = [REPLICATION_KEEPS_FAILING.finding("100-0", "failed three times")]

    assert agent.settle() == [("firing", REPLICATION_KEEPS_FAILING, "100-0")]


def test_an_alert_is_sent_again_when_it_spreads_to_another_guest(agent: Watcher) -> None:
    sent = []
    for vmids in ([100], [100, 101], [101], [100, 101]):
        agent.raised = [BACKUP_OLDER_THAN_RPO.finding("lab", "old backups", affected=vmids)]
        sent.append(len(agent.settle()))

    assert sent == [1, 1, 0, 0]


def test_alert_for_an_outdated_backup_is_not_resolved_while_the_backup_age_is_unknown(agent: Watcher) -> None:
    agent.raised = [BACKUP_OLDER_THAN_RPO.finding("lab", "old backups")]
    agent.settle()
    agent.raised = [BACKUP_RPO_UNKNOWN.finding("lab", "unknown age")]

    assert agent.settle() == [("firing", BACKUP_RPO_UNKNOWN, "lab")]


def test_link_flap_log_entries_raise_no_new_alert_for_a_link_that_was_just_repaired(
    world: World, agent: Watcher
) -> None:
    world.cut.add(("pve02", 1))
    agent.settle()
    world.cut.clear()
    agent.raised = [LINK_FLAPPED.finding(f"pve01-{peer}/link1", "flapped") for peer in ("pve02", "pve03")]

    messages = agent.settle() + agent.settle()

    assert sorted(messages) == [
        ("firing", LINK_FLAPPED, "pve01-pve03/link1"),
        ("resolved", "LNK-W-0001", "pve02/link1"),
    ]


@pytest.mark.parametrize("answer", [TIMEOUT, (1, "", "failed"), (0, "nonsense\n", "")])
def test_link_alert_is_not_resolved_while_the_corosync_link_status_cannot_be_read(
    world: World, agent: Watcher, answer: tuple[int, str, str]
) -> None:
    world.cut.add(("pve02", 1))
    agent.settle()
    for node in world.nodes.values():
        node.overrides["links"] = answer
    assert [message for message in agent.settle() if message[0] == "resolved"] == []

    world.cut.clear()
    for node in world.nodes.values():
        node.overrides.clear()
    assert ("resolved", "LNK-W-0001", "pve02/link1") in agent.settle()


@pytest.mark.parametrize("fault", ["read-only pmxcfs", "older version"])
def test_alert_about_a_node_stays_firing_when_that_node_dies(world: World, agent: Watcher, fault: str) -> None:
    if fault == "older version":
        world["pve02"].version = "9.0.3"
    else:
        world["pve02"].pmxcfs = "read-only"
    assert len(agent.settle()) == 1

    world.kill("pve02")
    assert agent.settle() == [DOWN]


def test_alert_for_a_refused_ssh_connection_is_resolved_only_by_a_check_from_another_node(
    world: World, agent: Watcher
) -> None:
    world["pve02"].unreachable = UnreachableReason.REFUSED
    assert agent.settle() == [("firing", "NOD-W-0002", "pve02")]
    world["pve02"].unreachable, agent.observer = None, "pve02"
    assert agent.settle() == []

    agent.observer = "pve03"
    assert agent.settle() == [("resolved", "NOD-W-0002", "pve02")]


def test_waiver_suppresses_the_alert_for_a_finding_until_the_waiver_expires(world: World, agent: Watcher) -> None:
    world.kill("pve02")
    agent.waivers = [Waiver("NOD-E-0001", "pve02", "ops", "in repair", "2026-12-31")]
    assert agent.settle() == []

    agent.waivers = [replace(agent.waivers[0], expires="2026-01-01")]
    assert agent.settle() == [DOWN]


def test_adding_a_waiver_does_not_resolve_an_alert_that_is_already_firing(alerted: Watcher) -> None:
    alerted.waivers = [Waiver("NOD-E-0001", "pve02", "ops", "in repair", "2026-12-31")]

    assert alerted.settle() == []


def test_warning_fires_an_alert_that_is_resolved_when_the_warning_disappears(agent: Watcher) -> None:
    agent.raised = [REPLICATION_FAILED.finding("100-0", "failed once")]
    assert agent.settle() == [("firing", REPLICATION_FAILED, "100-0")]

    agent.raised = []
    assert agent.settle() == [("resolved", REPLICATION_FAILED, "100-0")]


def test_lost_quorum_alert_is_delayed_for_two_minutes_on_a_node_that_has_just_booted_alone(
    world: World, agent: Watcher
) -> None:
    world.kill("pve02")
    world.kill("pve03")
    world["pve01"].uptime = 60
    assert agent.settle() == []

    world["pve01"].uptime = 130
    assert agent.check(10) == [("firing", "QUO-E-0001", "lab")]


def test_node_that_returns_with_an_old_alert_state_repeats_no_alert(world: World, alerted: Watcher) -> None:
    old = replace(alerted.state, generation=1000)
    revive(world, "pve02")
    assert alerted.settle() == [BACK]

    alerted.state = merge_states([old, alerted.state])
    assert alerted.settle() == []


def test_the_alerts_of_both_sides_of_a_partition_are_resolved_once() -> None:
    worlds = World(3), World(3)
    majority, minority = Watcher(worlds[0]), Watcher(worlds[1], observer="pve02")
    worlds[0].kill("pve02")
    worlds[1].kill("pve01")
    worlds[1].kill("pve03")
    assert (majority.settle(), minority.settle()) == ([DOWN], [("firing", "QUO-E-0001", "lab")])

    revive(worlds[0], "pve02")
    majority.state = merge_states([majority.state, minority.state])
    assert sorted(majority.settle()) == [BACK, ("resolved", "QUO-E-0001", "lab")]


def test_only_the_majority_of_a_partition_sends_heartbeats_although_ssh_still_works(world: World) -> None:
    world["pve03"].partition = 1
    facts = world.facts()

    assert (side_of(facts, "pve01"), side_of(facts, "pve03")) == (("pve01", "pve02"), ("pve03",))
    assert [is_cluster_readable(facts, name) for name in world.nodes] == [True, True, False]


def test_node_with_stopped_corosync_does_not_count_as_a_partition_for_alerts(world: World) -> None:
    world["pve03"].corosync = "stopped"

    assert side_of(world.facts(), "pve03") == ("pve01", "pve02", "pve03")


def test_cluster_counts_as_unreadable_for_the_heartbeat_if_all_other_nodes_reject_the_ssh_login(world: World) -> None:
    world["pve02"].unreachable = world["pve03"].unreachable = UnreachableReason.AUTH_REJECTED

    assert not is_cluster_readable(world.facts(), "pve01")


@pytest.mark.parametrize(
    ("is_queued", "outboxes", "after", "is_taken_over", "is_kept"),
    [
        (True, {"pve01": True, "pve03": False}, 600, False, True),
        (True, {"pve01": False, "pve03": False}, 10, False, False),
        (True, {"pve03": False}, 10, True, True),
        (False, {"pve01": False, "pve03": False}, 10, False, True),
        (False, {"pve01": False, "pve03": False}, 130, True, True),
    ],
    ids=["retrying", "delivered", "sending node is down", "being sent", "sender crashed before queuing"],
)
def test_undelivered_alert_is_taken_over_only_if_its_sending_node_has_failed(
    world: World,
    agent: Watcher,
    is_queued: bool,
    outboxes: dict[str, bool],
    after: int,
    is_taken_over: bool,
    is_kept: bool,
) -> None:
    world.kill("pve02")
    agent.check()
    agent.seconds += 20
    first = decide(agent.state, agent.snapshot(), {"pve01": False})
    state = after_delivery(first.state, "pve01", is_queued=True) if is_queued else first.state
    agent.observer, agent.seconds = "pve03", agent.seconds + after

    second = decide(state, agent.snapshot(), outboxes)

    assert summaries(first.events) == [DOWN]
    assert second.events == (first.events if is_taken_over else ())
    assert bool(second.state.in_flight) is is_kept


def test_damaged_alert_state_is_rejected_by_its_parser(alerted: Watcher) -> None:
    line = serialize_state(alerted.state)
    damaged = ["", "\0" * 100, "{}", line[:-20], line.replace('"sent":1', '"sent":2')]

    assert parse_state(line) == alerted.state
    assert [parse_state(text) for text in damaged] == [None] * len(damaged)
    assert merge_states([]) == AlertState()


@pytest.mark.parametrize("is_observer", [True, False])
def test_node_isolated_by_renamed_nics_raises_one_network_alert_whichever_node_runs_the_check(
    is_observer: bool,
) -> None:
    world = World()
    rename_nics(world)
    for name in ("pve02", "pve03") if is_observer else ():
        world[name].unreachable = UnreachableReason.TIMEOUT

    assert Watcher(world, "pve01" if is_observer else "pve02").settle() == [("firing", "NET-E-0001", "pve01")]
