"""Exchange the alert state with the nodes on the observer's side of the cluster."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from pvefleet.cli.fleet import Fleet
from pvefleet.core.node import Node
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.engine.codec import decode
from pvefleet.facts.agent.alerts import ALERTS_DIRECTORY
from pvefleet.features.agent.alerts import state_on_node
from pvefleet.features.agent.alerts.announcement import read_announcement
from pvefleet.features.agent.alerts.run_silence import AnnouncementCopy
from pvefleet.features.agent.alerts.state import AlertState, merge_states, parse_state, serialize_state
from pvefleet.features.agent.alerts.stopped_runbooks import RunbookCopy

RUNTIME_DIRECTORY = "/run/pvefleet-alerts"
_SECONDS = 15.0
_CALL = """
import sys
print(json.dumps(serve(Path(sys.argv[1]), Path(sys.argv[2]), json.load(sys.stdin))))
"""
Message = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class SharedState:
    """What the nodes with alert settings have stored.

    Attributes:
        state: the merged state of the nodes on the observer's side. Damaged copies are left out.
        stored: the unparsed copies of each of these nodes.
        outboxes: for the nodes on every side, whether they have undelivered messages.
    """

    state: AlertState
    stored: Mapping[str, Sequence[str]]
    outboxes: Mapping[str, bool]
    announcements: tuple[AnnouncementCopy, ...]
    runbooks: tuple[RunbookCopy, ...] = ()


def read_shared_state(fleet: Fleet, names: Sequence[str], side: Sequence[str]) -> SharedState:
    """Read the nodes in *names*. Only those in *side* contribute to the state."""
    responses = _exchange(fleet, {name: {} for name in names})
    stored = {name: response["states"] for name, response in responses.items() if name in side}
    copies = map(parse_state, dict.fromkeys(line for lines in stored.values() for line in lines))
    announcements = tuple(
        AnnouncementCopy(run, age, announcement)
        for response in responses.values()
        for run, age, text in response["announcements"]
        if (announcement := read_announcement(text))
    )
    outboxes = {name: response["has_pending"] for name, response in responses.items()}
    runbooks = []
    for data in (data for response in responses.values() for data in response["runbooks"]):
        with suppress(ValueError):
            runbooks.append(decode(RunbookCopy, data))
    return SharedState(merge_states(copy for copy in copies if copy), stored, outboxes, announcements, tuple(runbooks))


def write_shared_state(
    fleet: Fleet, shared: SharedState, state: AlertState, schedules: Mapping[str, Message] | None = None
) -> bool | None:
    """Replace *shared* with *state*. Return False if another check has replaced it first, None if no node stored it.

    The first node that can store the state decides between concurrent checks, so that only one of them sends messages.
    """
    line = serialize_state(state)
    requests = {name: {"state": line, **(schedules or {}).get(name, {})} for name in sorted(shared.stored)}
    for name in list(requests):
        response = _exchange(fleet, {name: requests.pop(name) | {"replaces": shared.stored[name]}}).get(name)
        if response is None:
            continue
        if response.get("conflict"):
            return False
        _exchange(fleet, requests)
        return True
    return None


def share_metrics(fleet: Fleet, names: Sequence[str], text: str) -> None:
    """Write *text* to the Prometheus file of the nodes in *names*, so that no node exports an old check."""
    _exchange(fleet, {name: {"metrics": text} for name in names})


def _exchange(fleet: Fleet, requests: Mapping[str, Message]) -> dict[str, Message]:
    """Send each node its request. Return the responses of the nodes that have alert settings and did not fail."""
    argv = ("python3", "-ISB", "-c", python_program(state_on_node.__name__, _CALL), ALERTS_DIRECTORY, RUNTIME_DIRECTORY)

    def ask(node: Node) -> Message | None:
        result = node.run(argv, timeout=_SECONDS, stdin=json.dumps(requests[node.name]).encode())
        return None if result.exit else json.loads(result.stdout)

    outcomes = fleet.fan_out(ask, nodes=[node for node in fleet.nodes if node.name in requests], seconds=_SECONDS)
    return {outcome.node: outcome.value for outcome in outcomes if outcome.value is not None}
