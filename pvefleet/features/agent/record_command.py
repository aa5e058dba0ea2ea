"""``node.record``: poll the cluster once and store the recording in the black box of every node that has the agent."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Sequence
from dataclasses import replace

from pvefleet.cli.fleet import Fleet
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import Refused
from pvefleet.core.formatting import size
from pvefleet.core.node import CommandResult, Node
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.core.task_call import TaskCall
from pvefleet.facts import peers
from pvefleet.facts.agent.black_box import FOLDER, PEERS
from pvefleet.facts.cluster import RawFacts
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.replay import recording
from pvefleet.features.agent import black_box_content, black_box_on_node
from pvefleet.features.agent.report import AgentReport, AgentRow, AgentState
from pvefleet.features.changes.sources.section import PROGRAM_MODULE
from pvefleet.features.status import problems
from pvefleet.features.status.sections import STATUS_SECTIONS
from pvefleet.model.cluster import Cluster
from pvefleet.model.nodes.overload import is_unread_due_to_load

_SECONDS = 30.0
_RETRY_PARALLEL = 2
_EXIT_ON_ERROR = """
import sys
try:
    {}
except (OSError, ValueError) as error:
    sys.exit(getattr(error, "strerror", None) or str(error))
"""
_CALL = _EXIT_ON_ERROR.format("keep(Path(sys.argv[1]), sys.stdin.buffer.read())")
_SCAN_CALL = _EXIT_ON_ERROR.format('record_items(Path("/"), time.time(), is_healthy=bool(sys.argv[1]))')


def record_black_boxes(fleet: Fleet) -> AgentReport:
    """Poll the cluster and send the recording to the nodes that keep a black box. Each also records its changes."""
    raw, cluster, polled_fleet = _poll(fleet)
    if not cluster.responding_nodes and (error := cluster.nodes[0].error):
        raise error
    keepers = black_box_content.black_box_nodes(cluster)
    unread = _nodes_with_unknown_agent(cluster)
    if not keepers and unread:
        message = f"no black box was written: {', '.join(unread)} could not be read ({next(iter(unread.values()))})"
        raise Refused(message, hint=pvefleet_step("check the nodes", TaskCall("cluster.nodes")))
    if not keepers:
        raise Refused(
            "the agent is not installed on any reachable node",
            hint=pvefleet_step("install it", TaskCall("node.install")),
        )
    packed = recording.as_zip(raw, rpo_seconds=fleet.policy.rpo_seconds)
    summaries = {summary.node: summary.line for summary in black_box_content.node_summaries(cluster)}
    is_healthy = _is_healthy(polled_fleet, cluster)
    metadata = {"sha256": hashlib.sha256(packed).hexdigest(), "last_seen": summaries, "is_healthy": is_healthy}
    shared_files = _contacts(fleet, cluster, keepers)
    turns = black_box_content.writing_order(keepers, fleet.origin_node)
    unreached = " ".join(map(str, black_box_content.absent_nodes_ahead(cluster)))
    argv = ("python3", "-ISB", "-c", python_program(black_box_on_node.__name__, _CALL), FOLDER)
    scan_argv = ("python3", "-ISB", "-c", python_program(PROGRAM_MODULE, _SCAN_CALL), "healthy" if is_healthy else "")

    def hand_over(node: Node) -> AgentRow:
        files = {**shared_files, "turn": f"{turns[node.name]}\n", "unreached": f"{unreached}\n" if unreached else ""}
        # Keep the start time that the local timer recorded, so that a later membership change is still recorded.
        files |= {} if node.name == fleet.origin_node else {"begun": ""}
        result = node.run(
            argv, timeout=_SECONDS, stdin=json.dumps(metadata | {"files": files}).encode() + b"\n" + packed
        )
        if result.exit:
            return AgentRow(node.name, AgentState.FAILED, f"cannot write the black box: {failure_reason(result)}")
        if (result := node.run(scan_argv, timeout=_SECONDS)).exit:
            reason = f"the black box was written, but not the record of changes: {failure_reason(result)}"
            return AgentRow(node.name, AgentState.FAILED, reason)
        note = f"recorded the guests of {len(summaries)} of {len(cluster.nodes)} nodes ({size(len(packed))})"
        return AgentRow(node.name, AgentState.DONE, note)

    rows = run_on_nodes(fleet, keepers, hand_over, 2 * _SECONDS)
    rows += tuple(
        AgentRow(node.name, AgentState.FAILED, f"the node could not be read: {unread[node.name]}")
        for node in cluster.responding_nodes
        if node.name in unread
    )
    return AgentReport(fleet.cluster, "write the black boxes", rows)


def _poll(fleet: Fleet) -> tuple[RawFacts, Cluster, Fleet]:
    """Poll all nodes at once. If even a small local file times out without a visible load, poll a few at a time.

    Virtual nodes on one host slow each other down, and their own load figures need not show that. The returned fleet
    has the limit for further polls.
    """
    raw, cluster = fleet.poll(*black_box_content.SECTIONS)
    lookups = ((node, node.agent_lookup) for node in cluster.responding_nodes if node.agent_lookup)
    if any(seen.kind is ProblemKind.TIMED_OUT and not is_unread_due_to_load(node, seen) for node, seen in lookups):
        policy = replace(fleet.policy, parallel=min(fleet.policy.parallel, _RETRY_PARALLEL))
        fleet = replace(fleet, policy=policy)
        raw, cluster = fleet.poll(*black_box_content.SECTIONS)
    return raw, cluster, fleet


def _is_healthy(fleet: Fleet, recorded: Cluster) -> bool:
    """Check the cluster as the status does. The *recorded* facts lack some of its sections, such as the services."""
    if any(not node.responded or node.pmxcfs.problem for node in recorded.nodes):
        return False  # Another poll would wait for the same timeouts and delay the recording.
    return problems.is_healthy(fleet.facts(*STATUS_SECTIONS), rpo_seconds=fleet.policy.rpo_seconds)


def _nodes_with_unknown_agent(cluster: Cluster) -> dict[str, str]:
    """Return the nodes for which it is unknown whether they have the agent, each with the reason."""
    reasons = {}
    for node in cluster.nodes:
        if node.error:
            reasons[node.name] = node.error.message
        elif node.agent_lookup and node.agent_lookup.problem:
            overloaded = is_unread_due_to_load(node, node.agent_lookup)
            reasons[node.name] = f"{node.name} is overloaded" if overloaded else node.agent_lookup.problem.message
    return reasons


def run_on_nodes(
    fleet: Fleet, names: Sequence[str], work: Callable[[Node], AgentRow], seconds: float
) -> tuple[AgentRow, ...]:
    """Run *work* on the nodes in *names* and return their rows. An error becomes a row with the state FAILED."""
    outcomes = fleet.fan_out(work, nodes=[node for node in fleet.nodes if node.name in names], seconds=seconds)
    return tuple(outcome.value or AgentRow(outcome.node, AgentState.FAILED, str(outcome.error)) for outcome in outcomes)


def failure_reason(result: CommandResult) -> str:
    """Return a one-line reason for the failure of a script."""
    return result.error_text.strip().rpartition("\n")[2] or f"exit status {result.exit}"


def _contacts(fleet: Fleet, cluster: Cluster, keepers: Sequence[str]) -> dict[str, str]:
    """Return the name and content of the file with the members' addresses and host keys. Prefer a quorate source."""
    members = cluster.answers(lambda node: node.members)
    is_quorate = {name: view.cluster.quorate for name, view in members.items() if view.cluster and name in keepers}
    sources = (node for node in fleet.nodes if node.name in is_quorate)
    source = max(sources, key=lambda node: is_quorate[node.name], default=None)
    contacts = peers.read_contacts(source, fleet.environment.nonce()) if source else {}
    return {PEERS.rpartition("/")[2]: peers.serialize_contacts(contacts)} if contacts else {}
