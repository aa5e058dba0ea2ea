"""What ``node.why --record`` adds to a recording of facts.

``DIR/why.json`` holds the node, the time and the BMC's answer. Each round of journal queries is a recording of its own,
in ``DIR/why.rounds/ROUND``. It has only the messages that a verdict can depend on.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import asdict, dataclass, fields, replace
from pathlib import Path
from typing import Any

from pvefleet.core.bmc import BmcEvent, BmcLog, Power
from pvefleet.core.errors import UsageError
from pvefleet.core.node import Outcome
from pvefleet.facts.cluster import NodeReading, RawFacts
from pvefleet.facts.replay import file_limits, recording
from pvefleet.features.diagnosis.reboot_cause import messages, sources
from pvefleet.features.diagnosis.sources.kernel_messages import KEYWORDS
from pvefleet.model.cluster import Cluster

_FORMAT = 1
_FRAME = "why.json"
_ROUNDS = "why.rounds"
_MAX_TIME = 253_402_300_800
"""The end of the year 9999."""

_KERNEL_MESSAGE = re.compile(
    f"{KEYWORDS}|{sources.RESET_REASONS}|RIP: 0010|(?i:link (is )?down)|watchdog did not stop!"
)
_WITHOUT_MESSAGES = {source.name for source in (sources.BOOTS, sources.PSTORE, sources.LOCAL_BMC, sources.API_REQUESTS)}
"""These sources select lines of a known format on the node. All others are filtered as logs."""


@dataclass(frozen=True, slots=True)
class BmcAnswer:
    """The answer of the BMC in hosts.toml.

    Attributes:
        power: the power state; only read if the node is unreachable.
        log: None if the BMC has no event log, or after an *error*.
    """

    power: Power
    log: BmcLog | None
    error: str = ""


@dataclass(frozen=True, slots=True)
class Inquiry:
    """What a report depends on, apart from the nodes' output.

    Attributes:
        boots: how many boots are explained.
        bmc: None if hosts.toml has no BMC for the node.
        now: the local time at which the BMC had been read.
    """

    node: str
    boots: int
    bmc: BmcAnswer | None
    now: float


def save_inquiry(folder: Path, inquiry: Inquiry) -> None:
    """Add *inquiry* to the recording in *folder*."""
    frame = json.dumps({"format": _FORMAT, **asdict(inquiry)}, indent=1).encode() + b"\n"
    with recording.writing_to(folder):
        recording.write_file(folder / _FRAME, frame)


def load_inquiry(folder: Path) -> Inquiry:
    """Return what :func:`save_inquiry` saved."""
    if not (folder / _FRAME).exists():
        hint = "pass a directory that was created with node.why --record"
        raise UsageError(f"cannot replay {folder}: {_FRAME} is missing", hint=hint)
    with recording.replaying(folder, "recording of node.why"):
        # A long event log exceeds the limit of other frames.
        frame = file_limits.json_object(file_limits.read_stream(folder / _FRAME))
        recording.require_format(folder, frame, _FORMAT)
        if (node := str(frame["node"])) not in dict(recording.recorded_options(folder).nodes):
            raise ValueError(f"it has no facts of {node[:80]}")
        bmc = None if frame["bmc"] is None else _bmc_answer(frame["bmc"])
        return Inquiry(node, max(1, int(frame["boots"])), bmc, _time(frame["now"]))


def save_round(folder: Path, name: str, cluster: Cluster, outcomes: Sequence[Outcome[NodeReading]]) -> None:
    """Add the nodes' answers in the round *name* to the recording in *folder*."""
    pve_names = cluster.names.cluster_names
    raw_facts = RawFacts(
        cluster=cluster.name,
        taken_at=cluster.taken_at,
        clock_limit=0.0,
        here="",
        sections=frozenset(),
        nodes=tuple((outcome.node, pve_names[outcome.node]) for outcome in outcomes),
        outcomes=tuple(map(_redacted, outcomes)),
    )
    with recording.writing_to(folder):
        (folder / _ROUNDS).mkdir(mode=0o700, exist_ok=True)
    recording.save(raw_facts, folder / _ROUNDS / name)


def load_round(folder: Path, name: str) -> Sequence[Outcome[NodeReading]]:
    """Return what :func:`save_round` saved; nothing if the round was not recorded."""
    place = folder / _ROUNDS / name
    return recording.load(place, frozenset()).outcomes if place.exists() else ()


def _recorded_part(program: str, message: str) -> str:
    if program == "kernel" and _KERNEL_MESSAGE.search(message):
        return messages.shown_part(program, message)
    return messages.recognized_part(program, message)


def _recorded_output(source: str, output: bytes) -> bytes:
    if source in _WITHOUT_MESSAGES:
        return output
    text = output.decode(errors="replace")
    if source == sources.CLUSTER_LOG.name:
        return messages.filter_cluster_log(text).encode()
    return messages.filter_journal(text, _recorded_part).encode()


def _redacted(outcome: Outcome[NodeReading]) -> Outcome[NodeReading]:
    if outcome.value is None:
        return outcome
    answers = outcome.value.answers
    by_name = {
        name: replace(answer, stdout=_recorded_output(name, answer.stdout)) for name, answer in answers.by_name.items()
    }
    return replace(outcome, value=replace(outcome.value, answers=replace(answers, by_name=by_name)))


def _bmc_answer(frame: dict[str, Any]) -> BmcAnswer:
    log = frame["log"]
    if log is not None:
        events = tuple(
            BmcEvent(_time(event["at"]), **{field.name: str(event[field.name]) for field in fields(BmcEvent)[1:]})
            for event in log["events"]
        )
        log = BmcLog(events, None if log["clock"] is None else _time(log["clock"]), bool(log["is_complete"]))
    return BmcAnswer(Power(frame["power"]), log, str(frame["error"]))


def _time(value: Any) -> float:
    if not abs(seconds := float(value)) < _MAX_TIME:
        raise ValueError(f"{seconds} is not a valid time")
    return seconds
