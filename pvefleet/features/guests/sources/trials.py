"""The results of ``guest.restore --test``, and the restore test that a node is running or has not cleaned up yet."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

from parsers.errors import ParseError
from pvefleet.facts.runs.held_run import FOLDER as _BASE
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, if_listed

FORMAT = 1
_RECORDS_NAME = "pvefleet-restore-tests"
RECORDS = f"/etc/pve/{_RECORDS_NAME}"
"""Holds ``VMID.json`` for each tested VMID: one line, with each guest's newest test of each outcome, oldest first."""
FOLDER = f"{_BASE}/restore-test"
"""Holds the program and ``state.json`` of a node's restore test, until the test guest is removed."""
UNIT = "pvefleet-restore-test"
"""The name of the cleanup timer and of its service."""


class TrialOutcome(StrEnum):
    """How a restore test has ended."""

    PASSED = "passed"
    FAILED = "failed"
    """The restore failed, the test guest did not run, or its guest agent did not answer."""
    ABORTED = "aborted"
    """The test was interrupted or lacked resources, and proves nothing about the backup."""


@dataclass(frozen=True, slots=True)
class TrialResult:
    """One restore test of one guest.

    Attributes:
        token: identifies the run.
        identity: what distinguishes the guest in the backup from other guests with the same VMID.
        ended: in seconds since the epoch.
        seconds: from the start of the restore until the test guest was started; None if it never was.
        agent_seconds: from then until the guest agent answered; None if there is no agent or it did not answer.
        reason: why the test did not pass.
        leftover: what the cleanup has left behind permanently; empty if nothing.
    """

    token: str
    outcome: TrialOutcome
    identity: tuple[str, ...]
    ended: int
    archive: str
    node: str
    storage: str
    seconds: int | None = None
    agent_seconds: int | None = None
    reason: str = ""
    leftover: str = ""


@dataclass(frozen=True, slots=True)
class TrialRecords:
    """The results by VMID, oldest first. *newer_format* has the guests whose record a newer pvefleet has written."""

    results: Mapping[int, tuple[TrialResult, ...]]
    newer_format: frozenset[int] = frozenset()


@dataclass(frozen=True, slots=True)
class ActiveTrial:
    """A restore test whose cleanup timer is still installed.

    Attributes:
        started: false while only the timer has been armed.
        progress: what the test is doing now.
        problem: why the last attempt to clean up has failed; empty if none has.
    """

    token: str
    vmid: int
    test_id: int
    started: bool
    timer_active: bool
    progress: str = ""
    problem: str = ""


_RESULTS, _ACTIVE = "restore-tests", "active-restore-test"
_READ_RESULTS = if_listed(RECORDS, f"grep -rhs --include='*.json' '' {RECORDS} || [ $? = 1 ]")
_READ_ACTIVE = f"""\
{{ read -r line <{FOLDER}/state.json; }} 2>/dev/null || return 0
printf '%s\\n' "$line"
systemctl is-active {UNIT}.timer || :
"""
_DAMAGED = (ValueError, LookupError, TypeError, RecursionError, OverflowError)


def _records(text: str) -> TrialRecords:
    results, newer_format = {}, set()
    for line in text.splitlines():
        try:
            record = json.loads(line)
            if record["format"] > FORMAT:
                newer_format.add(int(record["vmid"]))
            else:
                results[int(record["vmid"])] = tuple(map(_result, record["tests"]))
        except _DAMAGED:
            continue
    return TrialRecords(results, frozenset(newer_format))


def _result(test: Mapping[str, Any]) -> TrialResult:
    seconds, agent_seconds = (None if test[key] is None else int(test[key]) for key in ("seconds", "agent_seconds"))
    ended = int(test["ended"])
    if not 0 <= ended < 2**35:
        raise ValueError(ended)
    return TrialResult(
        **{key: str(test[key]) for key in ("token", "archive", "node", "storage", "reason", "leftover")},
        outcome=TrialOutcome(test["outcome"]),
        identity=tuple(map(str, test["identity"])),
        ended=ended,
        seconds=seconds,
        agent_seconds=agent_seconds,
    )


def _active(text: str) -> ActiveTrial | None:
    if not text.strip():
        return None
    line, _, timer = text.partition("\n")
    try:
        state = json.loads(line)
        plan = state["plan"]
        return ActiveTrial(
            token=str(plan["token"]),
            vmid=int(plan["vmid"]),
            test_id=int(plan["test_id"]),
            started=bool(state["started"]),
            timer_active=timer.strip() == "active",
            progress=str(state["progress"]),
            problem=str(state["problem"]),
        )
    except _DAMAGED as error:
        raise ParseError(_ACTIVE, "the state of the restore test is damaged", excerpt=line[:80]) from error


RESTORE_TESTS = section_of(Source(_RESULTS, _READ_RESULTS, 6, needs_pmxcfs=True), RECORDS, _records, notes_only=True)
"""The recorded restore tests of all guests. A damaged record counts as no test, and the next test replaces it."""
ACTIVE_RESTORE_TEST = section_of(
    Source(_ACTIVE, _READ_ACTIVE, 3, quick=True, inline=True), f"{FOLDER}/state.json", _active, notes_only=True
)
"""The node's unfinished restore test. Without one, the source starts no process."""
