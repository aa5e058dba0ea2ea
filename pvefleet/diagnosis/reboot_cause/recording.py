"""What ``node.why --record`` adds to a recording of facts.

``DIR/why.json`` holds the node, the time and the BMC's answer. Each round of journal queries is a recording of its own,
in ``DIR/why.rounds/ROUND``.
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
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.replay import file_limits, recording

_FORMAT = 1
_FRAME = "why.json"
_ROUNDS = "why.rounds"
_MAX_TIME = 253_402_300_800
"""The end of the year 9999."""

# These patterns apply to plain text and to JSON, so no match extends beyond the end of a JSON string.
_BINARY_MESSAGE = re.compile(rb'("MESSAGE" ?: ?)\[([\d, ]+)\]')
_COMMAND_LINE = re.compile(rb'(COMMAND=|\bCMD(?:END)? \()([\w/.-]*(?![^\s")]))?((?:[^"\\\n]|\\.)*)')
_POWER_COMMAND = re.compile(rb"\b(?:reboot|poweroff|shutdown|halt)\b")
_SECRET_NAME = rb"(?:pass(?:word|wd|phrase)?|secret|token|ticket|cookie|(?:api|access|private|encryption)[_-]?key)"
_SECRET = re.compile(
    rb"(%b(?:=|: |(?:\\\"|'): ?)|(?<!\S)--?[\w-]*%b "
    rb"|\b(?:Bearer|Basic) (?=[\w+/=.-]{12})|://[^\s/:\"]*:(?=[^\s/\"]*@))"
    rb"(?:\\\"(?:[^\"\\\n]|\\[^\"])*\\\"|'[^'\"\n]*'|(?:[^\s\"\\]|\\.)+)" % (_SECRET_NAME, _SECRET_NAME),
    re.IGNORECASE,
)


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
    try:
        recording.write_file(folder / _FRAME, without_secrets(frame))
    except OSError as error:
        raise UsageError(f"cannot record to {folder}: {error.strerror or error}") from error


def load_inquiry(folder: Path) -> Inquiry:
    """Return what :func:`save_inquiry` saved."""
    if not (folder / _FRAME).exists():
        hint = "pass a directory that was created with node.why --record"
        raise UsageError(f"cannot replay {folder}: {_FRAME} is missing", hint=hint)
    try:
        # A long event log exceeds the limit of other frames.
        frame = file_limits.json_object(file_limits.read_stream(folder / _FRAME))
        if frame["format"] != _FORMAT:
            raise UsageError(f"the recording in {folder} has an unsupported format ({frame['format']})")
        if (node := str(frame["node"])) not in dict(recording.recorded_options(folder).nodes):
            raise ValueError(f"it has no facts of {node[:80]}")
        bmc = None if frame["bmc"] is None else _bmc_answer(frame["bmc"])
        return Inquiry(node, max(1, int(frame["boots"])), bmc, _time(frame["now"]))
    except OSError as error:
        raise UsageError(f"cannot replay {folder}: {error.strerror or error}") from error
    except (ValueError, KeyError, TypeError, AttributeError, OverflowError) as error:
        raise UsageError(f"{folder} is not a valid recording of node.why: {error}") from error


def save_round(folder: Path, name: str, facts: ClusterFacts, outcomes: Sequence[Outcome[NodeReading]]) -> None:
    """Add the nodes' answers in the round *name* to the recording in *folder*."""
    pve_names = {node.name: node.pve_name for node in facts.nodes}
    raw_facts = RawFacts(
        cluster=facts.cluster,
        taken_at=facts.taken_at,
        clock_limit=0.0,
        here="",
        sections=frozenset(),
        nodes=tuple((outcome.node, pve_names[outcome.node]) for outcome in outcomes),
        outcomes=tuple(map(_redacted, outcomes)),
    )
    try:
        (folder / _ROUNDS).mkdir(mode=0o700, exist_ok=True)
    except OSError as error:
        raise UsageError(f"cannot record to {folder}: {error.strerror or error}") from error
    recording.save(raw_facts, folder / _ROUNDS / name)


def load_round(folder: Path, name: str) -> Sequence[Outcome[NodeReading]]:
    """Return what :func:`save_round` saved; nothing if the round was not recorded."""
    place = folder / _ROUNDS / name
    return recording.load(place, frozenset()).outcomes if place.exists() else ()


def without_secrets(log: bytes) -> bytes:
    """Remove named secrets, and the arguments of the commands that sudo and cron log, from text or JSON."""

    def as_text(match: re.Match[bytes]) -> bytes:
        message = bytes(int(byte) & 0xFF for byte in re.findall(rb"\d+", match[2]))
        return match[1] + json.dumps(message.decode("utf-8", "replace")).encode()

    def without_arguments(match: re.Match[bytes]) -> bytes:
        # The verdict names the requester of a shutdown by these words.
        kept = [match[2], *_POWER_COMMAND.findall(match[3])]
        return match[1] + b" ".join(filter(None, (*kept, match[3] and b"<redacted>")))

    log = _COMMAND_LINE.sub(without_arguments, _BINARY_MESSAGE.sub(as_text, log))
    return _SECRET.sub(rb"\1<redacted>", log)


def _redacted(outcome: Outcome[NodeReading]) -> Outcome[NodeReading]:
    if outcome.value is None:
        return outcome
    answers = outcome.value.answers
    by_name = {
        name: replace(answer, stdout=without_secrets(answer.stdout), stderr=without_secrets(answer.stderr))
        for name, answer in answers.by_name.items()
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
