"""The report of ``node.why``: how each recent boot of a node ended, with the evidence."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from pvefleet.core.bmc import Power
from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.core.guest_outage import GuestOutage


class Cause(StrEnum):
    """Why a boot ended."""

    SHUTDOWN = "clean-shutdown"
    INCOMPLETE_SHUTDOWN = "incomplete-shutdown"
    """A shutdown began, but the journal ends before it finished."""
    FENCE = "ha-fence"
    PANIC = "kernel-panic"
    STORAGE_FAILURE = "storage-failure"
    HARDWARE_FAULT = "hardware-fault"
    POWER_LOSS = "power-loss"
    FORCED_OFF = "forced-off"
    """An operator cut the power or pressed the reset button."""
    UNKNOWN = "unknown"


class Origin(StrEnum):
    """Where an event was recorded."""

    JOURNAL = "journal"
    PSTORE = "pstore"
    BMC = "bmc"
    PEER = "peer"
    """The journal of another node, or the cluster log."""
    BLACK_BOX = "black-box"


class NodeState(StrEnum):
    """The node's current state."""

    UP = "up"
    DOWN = "down"
    """Unreachable, and not in the membership of any reachable node. An isolated node looks the same."""
    UNREACHABLE = "unreachable"
    """The node could not be read, but it is a member, shows another sign of life, or no peer could be asked."""


@dataclass(frozen=True, slots=True)
class Event:
    """One line of the timeline.

    Attributes:
        when: seconds since the epoch, corrected from the recording clock to the local clock.
        nodes: the nodes that logged the message, by their names in hosts.toml.
        program: the program that logged the message; empty for the BMC and the black box.
    """

    when: float
    origin: Origin
    nodes: tuple[str, ...]
    program: str
    message: str


@dataclass(frozen=True, slots=True)
class Advice:
    """A next step, with the command for it if there is one."""

    text: str
    command: str = ""


@dataclass(frozen=True, slots=True)
class Verdict:
    """The cause of one outage.

    Attributes:
        summary: one sentence with the cause.
        evidence: the events that the verdict rests on.
        confirmed: whether the evidence states the cause. If not, the cause is probable, or unknown.
        requested_by: who asked for a shutdown; empty if that was not logged.
        details: further observations, such as the reason for a quorum loss.
    """

    cause: Cause
    summary: str
    evidence: tuple[Event, ...] = ()
    confirmed: bool = True
    requested_by: str = ""
    details: tuple[str, ...] = ()
    advice: tuple[Advice, ...] = ()


@dataclass(frozen=True, slots=True)
class EndedBoot:
    """A boot that has ended. Times are in seconds since the epoch, by the local clock.

    Attributes:
        number: 1 for the boot that ended last, 2 for the boot before it, and so on.
        boot_id: empty if the node's journal was not read, or does not contain the boot.
        started: the first journal entry of the boot.
        ended: the last journal entry or, if that is later, when the peers lost the node. None if neither is known.
        back_at: when the next boot began; None while the node is down.
        timeline: the events around the end of the boot, oldest first.
        guests: what the outage has cost each guest that the node had, as far as the journals and task logs show.
    """

    number: int
    boot_id: str
    started: float | None
    ended: float | None
    back_at: float | None
    verdict: Verdict
    timeline: tuple[Event, ...]
    guests: tuple[GuestOutage, ...] = ()


@dataclass(frozen=True, slots=True)
class MissingGuest:
    """A guest that has not come back. *node* is its current owner, and *type* is ``qemu`` or ``lxc``."""

    vmid: int
    type: str
    name: str
    node: str
    ha_managed: bool | None


@dataclass(frozen=True, slots=True)
class RebootCauseReport:
    """The report of ``node.why``.

    Attributes:
        node: the node's name in hosts.toml.
        status: the node's current state, as a sentence.
        power: the power state according to the BMC; only read if the node is unreachable.
        boots: the boots that have ended, the most recent first.
        selected: the number of the boot whose timeline a terminal shows.
        guests: the guests that ran before the last outage and are not running now; None if that is unknown.
        guest_note: how the guests were determined, or why they are unknown.
        unread: the sources that failed or timed out. A verdict may differ once they can be read.
        notes: corrected clocks, and sources that do not exist.
        next: what to do now.
        findings: why a node that shows signs of life could not be read.
        exit_code: 0; 4 if the last boot ended unexpectedly within a week, guests are missing or a source was not
            read; 5 if the node is unreachable; 11 if no node is reachable.
    """

    cluster: str
    taken_at: str
    node: str
    state: NodeState
    status: str
    power: Power
    boots: tuple[EndedBoot, ...]
    selected: int
    guests: tuple[MissingGuest, ...] | None
    guest_note: str
    unread: tuple[str, ...]
    notes: tuple[str, ...]
    next: tuple[Advice, ...]
    findings: tuple[Finding, ...]
    exit_code: ExitCode
