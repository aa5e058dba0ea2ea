"""An agent that checks an in-memory cluster on request, and records the alerts that it decides to send."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from pvefleet.core.finding import Finding
from pvefleet.features.agent.alerts.decision import after_delivery, decide
from pvefleet.features.agent.alerts.event import AlertEvent
from pvefleet.features.agent.alerts.run_silence import AnnouncementCopy
from pvefleet.features.agent.alerts.snapshot import Snapshot, take_snapshot
from pvefleet.features.agent.alerts.state import AlertState, parse_state, serialize_state
from pvefleet.features.agent.alerts.stopped_runbooks import RunbookCopy
from pvefleet.features.status.check import check_report, checked_sections
from pvefleet.features.status.check_report import Waiver
from tests.support.in_memory.node import NOW
from tests.support.in_memory.process import facts_of
from tests.support.in_memory.world import World

Summary = tuple[str, str, str]


def summaries(events: Sequence[AlertEvent]) -> list[Summary]:
    """Return the state, code and subject of each event."""
    return [(event.state.value, event.finding.code, event.finding.subject) for event in events]


@dataclass
class Watcher:
    """The agent of the node *observer*. Time passes only in :meth:`check`; *clock* is the error of its wall clock."""

    world: World
    observer: str = "pve01"
    state: AlertState = field(default_factory=AlertState)
    seconds: float = 0.0
    clock: float = 0.0
    boot: str = "first"
    waivers: Sequence[Waiver] = ()
    announcements: Sequence[AnnouncementCopy] = ()
    runbooks: Sequence[RunbookCopy] = ()
    raised: Sequence[Finding] = ()
    events: list[AlertEvent] = field(default_factory=list)
    next_check: float = 0.0

    def snapshot(self) -> Snapshot:
        """Check the cluster now."""
        facts = facts_of(self.world, checked_sections())
        report = check_report(facts, waivers=self.waivers)
        snapshot = take_snapshot(
            facts,
            replace(report, findings=(*report.findings, *self.raised)),
            observer=self.observer,
            at=NOW + self.seconds + self.clock,
            announcements=self.announcements,
            runbooks=self.runbooks,
        )
        return replace(snapshot, uptimes={self.boot: self.seconds})

    def check(self, after: float = 0.0) -> list[Summary]:
        """Check the cluster *after* seconds, deliver the messages and return them."""
        self.seconds += after
        decision = decide(self.state, self.snapshot(), {self.observer: False})
        stored = parse_state(serialize_state(after_delivery(decision.state, self.observer, is_queued=False)))
        assert stored is not None
        self.state, self.next_check = stored, decision.next_check
        self.events += decision.events
        return summaries(decision.events)

    def settle(self) -> list[Summary]:
        """Check three times, a little over a minute apart, and return all messages."""
        return [message for _ in range(3) for message in self.check(61)]


def revive(world: World, name: str) -> None:
    """Undo :meth:`World.kill`."""
    world[name].unreachable, world[name].corosync = None, "running"
