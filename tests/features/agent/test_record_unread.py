"""``node.record`` does not mistake a node that could not be read for a node without the agent."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import Refused
from pvefleet.core.inventory import Policy
from pvefleet.core.node import CommandResult
from pvefleet.features.agent import black_box_content
from pvefleet.features.agent.record_command import record_black_boxes
from pvefleet.features.agent.report import AgentState
from tests.support.fleets import NetworkedNode, fleet_of
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World, make_storage_world

TIMEOUT = (124, "", "")


class NodeWithBlackBox(NetworkedNode):
    """A node that accepts a black box, and knows nothing about its peers."""

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        if argv[0] == "python3" or b"merged-keys" in stdin:
            return CommandResult(0, b"", b"")
        return super().run(argv, timeout=timeout, stdin=stdin)


def test_node_record_is_refused_and_names_the_nodes_on_which_the_agent_lookup_timed_out() -> None:
    world = World(3)
    for node in world.nodes.values():
        node.overrides["agent"] = TIMEOUT

    with pytest.raises(Refused, match="pve01, pve02, pve03 could not be read") as refused:
        record_black_boxes(fleet_of(world))

    assert "node.install" not in refused.value.hint


def test_node_record_advises_node_install_if_all_nodes_respond_and_none_has_the_agent() -> None:
    with pytest.raises(Refused, match="the agent is not installed") as refused:
        record_black_boxes(fleet_of(World(3)))

    assert refused.value.hint == "install it: fab node.install"


@pytest.mark.parametrize(("tolerated", "limits"), [(32, [32, 32]), (2, [32, 2, 2])])
def test_node_record_polls_a_few_nodes_at_a_time_if_they_slow_each_other_down(tolerated, limits, monkeypatch) -> None:
    world, polled, poll = World(3), [], Fleet.poll

    def poll_on_one_host(fleet: Fleet, *sections):
        polled.append(fleet.policy.parallel)
        world.override("agent", TIMEOUT if polled[-1] > tolerated else (0, f"0.2.0 {NOW:.0f}\n", ""))
        return poll(fleet, *sections)

    monkeypatch.setattr(Fleet, "poll", poll_on_one_host)
    nodes = tuple(NodeWithBlackBox(world, name) for name in world.listed)

    report = record_black_boxes(replace(fleet_of(world), nodes=nodes, policy=Policy()))

    assert ([row.state for row in report.nodes], polled) == ([AgentState.DONE] * 3, limits)


@pytest.mark.parametrize("is_healthy", [True, False])
def test_nodes_are_told_whether_the_status_is_healthy(is_healthy: bool, monkeypatch) -> None:
    world, calls, run = World(3), [], NodeWithBlackBox.run
    world.override("agent", (0, f"0.2.0 {NOW - 86_400:.0f}\n", ""))
    if not is_healthy:
        world["pve02"].units["pvedaemon"] = "failed"

    def note_call(node, argv, **options):
        calls.append((argv, options.get("stdin", b"")))
        return run(node, argv, **options)

    monkeypatch.setattr(NodeWithBlackBox, "run", note_call)

    record_black_boxes(replace(fleet_of(world), nodes=tuple(NodeWithBlackBox(world, name) for name in world.listed)))

    assert sum(argv[-1] == "healthy" for argv, _ in calls) == 3 * is_healthy
    assert sum(b'"is_healthy": true' in stdin for _, stdin in calls) == 3 * is_healthy


def test_node_record_fails_for_a_node_whose_agent_lookup_timed_out_and_still_writes_to_another_node() -> None:
    world = World(3)
    world["pve01"].overrides["agent"] = (0, f"0.2.0 {NOW:.0f}\n", "")
    world["pve02"].overrides["agent"] = TIMEOUT

    report = record_black_boxes(
        replace(fleet_of(world), nodes=tuple(NodeWithBlackBox(world, name) for name in world.listed))
    )

    assert [(row.node, row.state) for row in report.nodes] == [("pve01", AgentState.DONE), ("pve02", AgentState.FAILED)]
    assert report.exit_code != 0


def test_black_box_gets_no_new_summary_of_a_node_whose_replication_state_query_timed_out() -> None:
    world = make_storage_world(3)
    world["pve02"].overrides["replication-state"] = TIMEOUT

    assert [summary.node for summary in black_box_content.node_summaries(world.facts(*black_box_content.SECTIONS))] == [
        "pve01",
        "pve03",
    ]


@pytest.mark.parametrize(("dead", "ahead"), [("pve02 pve04", []), ("pve01 pve03", [1]), ("pve01 pve02", [1, 2])])
def test_only_the_side_without_the_lowest_node_id_waits_for_returning_nodes(dead: str, ahead: list[int]) -> None:
    world = World(5)
    for name in dead.split():
        world.kill(name)

    assert black_box_content.absent_nodes_ahead(world.facts()) == ahead
