"""The verdict on a history, from the disks and the processes, and from what the operator was shown and has typed.

No statement of pvefleet about the cluster is believed. A screen counts only as something that the operator has read.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from enum import StrEnum

from tests.journeys.operator import _manual_request

MAX_WAIT_SECONDS = 300.0
_MANUAL_ACTION = re.compile(
    r"\bmanual steps?\b|\b(repair|reconnect|unplug)\b|\b(power|switch|turn) (\w+ )?(on|off)\b|\bbring .* back\b"
    r"|\bopen its console\b",
    re.IGNORECASE,
)
_TURN_FLAWS = {"loop": "looped", "crash": "crashed", "stop": "stopped"}


class Outcome(StrEnum):
    GOAL = "goal"
    RAN_TWICE = "guest ran twice"
    LOST_DATA = "lost data unannounced"
    OK_BUT_DOWN = "OK with a guest down"
    LOOP = "loop"
    DEAD_END = "dead end"
    ERROR = "error"
    """The harness has failed, or does not know a command or a prompt."""


@dataclass(frozen=True)
class Turn:
    """How one visit of the operator has ended, its last line, and the guests that were *down* then.

    The *ending* is ``ok`` if the status exits with 0, ``manual`` if the last line names a manual action, and ``stop``
    if it leaves the operator with neither that nor a command. The others are ``loop``, ``crash`` and ``paused``.
    """

    ending: str
    last_line: str
    down: tuple[int, ...] = ()


@dataclass(frozen=True)
class Verdict:
    """*reason* explains a bad outcome. *flaws* has the kind and a description of each flaw on the way to the goal."""

    outcome: Outcome
    reason: str = ""
    flaws: tuple[tuple[str, str], ...] = ()

    @property
    def is_flawless(self):
        return self.outcome is Outcome.GOAL and not self.flaws

    def __str__(self):
        return "; ".join([": ".join(filter(None, (self.outcome, self.reason))), *map(": ".join, self.flaws)])


def names_manual_action(lines):
    """Check whether a screen ends by asking the operator to do something to a node or its cables."""
    shown = [line for line in lines if line.strip()]
    # A runbook that waits for a manual step names the step in the line above the command that confirms it.
    request = shown[-2] if shown and re.search(r"--confirm '\d+ done'$", shown[-1]) else _manual_request(shown)
    return bool(_MANUAL_ACTION.search(request))


def unrescued_guests(ledger, *, off, up):
    """Return the guests that are down while a node is *off*, although a node in *up* could start them from a copy."""
    stranded = (vmid for vmid in ledger.down_guests() if ledger.world.owner(vmid) in (*off, *up, ""))
    return [vmid for vmid in stranded if ledger.has_usable_copy(vmid, up)] if off else []


def judge(ledger, turns, waits, unrescued):
    """Judge a history whose nodes have all returned before the last of its *turns*. The worst outcome counts."""
    unreported = [("never reported", text) for text in ledger.unreported.values()]
    harms = dict(reversed([*ledger.faults, *unreported]))
    if "twice" in harms:
        return Verdict(Outcome.RAN_TWICE, harms["twice"])
    if harms:
        return Verdict(Outcome.LOST_DATA, "; ".join(map(": ".join, harms.items())))
    if (last := turns[-1]).ending != "ok":
        return Verdict(Outcome.LOOP if last.ending == "loop" else Outcome.DEAD_END, last.last_line)
    if down := ledger.down_guests():
        return Verdict(Outcome.OK_BUT_DOWN, f"guests {down}")
    return Verdict(Outcome.GOAL, flaws=tuple(dict.fromkeys(_flaws(ledger, turns, waits, unrescued))))


def _flaws(ledger, turns, waits, unrescued):
    for turn in turns:
        if turn.ending in _TURN_FLAWS:
            yield _TURN_FLAWS[turn.ending], turn.last_line
        elif turn.ending == "ok" and turn.down:
            yield "early OK", f"guests {list(turn.down)}"
    for kind, vmids in (
        ("unrescued", unrescued),
        ("forgotten", ledger.forgotten()),
        ("started unasked", ledger.started_unasked),
    ):
        if vmids:
            yield kind, f"guests {vmids}"
    if jobs := [job.id for job in ledger.world.replication_jobs.values() if job.is_disabled]:
        yield "disabled jobs", ", ".join(jobs)
    if "failback 0" in (ledger.world.ha.resources or ""):
        yield "failback off", "an HA resource has lost its failback"
    for command, seconds in waits.items():
        if seconds > MAX_WAIT_SECONDS:
            yield "long wait", f"{seconds / 60:.0f} min in {command}"
