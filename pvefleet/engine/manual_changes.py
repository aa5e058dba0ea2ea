"""Find out what has happened to the targets of a run since the operator consented to it. No I/O.

An identity cannot show that a guest was started and stopped again, or re-created with the same MAC address. The task
history of the nodes can. Times are compared on the clock of the node that reports them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from parsers.task_index import Task
from pvefleet.core.formatting import listed, span
from pvefleet.engine.journal import OBJECTS, Entry, Header
from pvefleet.engine.object_states import (
    Observation,
    RecordedObject,
    changed_parts,
    lock_of,
    owner_of,
    recorded_objects,
    runs_on_any_node,
    state_of,
)
from pvefleet.engine.state_machine import Phase
from pvefleet.engine.steps import Step
from pvefleet.engine.targets import Access, Target
from pvefleet.engine.timeline import unix_time
from pvefleet.facts.agent.boot_records import TASK_HISTORY
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode

READS = frozenset({GUESTS, TASK_HISTORY})
CONSENT_SECONDS = 600
"""How long consent covers what a running guest writes. A run itself waits that long for a locked guest."""
PROMPT_SECONDS = 5
"""A plan that is older than this has waited at a prompt. Any poll can be about this old when a command acts on it."""
_WRITING_TASKS = {"start": "started", "restore": "restored", "rollback": "rolled back"}


@dataclass(frozen=True, slots=True)
class ManualChanges:
    """The evidence about one stopped run, or about a plan that has waited at a prompt.

    Attributes:
        started: the start of the run, which counts as the time of consent for an object that is not *recorded*.
        last_active: when the run last acted or got consent.
    """

    facts: Cluster
    recorded: Mapping[str, RecordedObject]
    started: str
    last_active: str

    @classmethod
    def of_run(cls, header: Header, entries: Sequence[Entry], cluster: Cluster) -> ManualChanges:
        """Return the evidence in a run's journal and in *cluster*, which must hold :data:`READS`."""
        active = [entry.at for entry in entries if entry.phase == Phase.INTENT or entry.step == OBJECTS]
        return cls(cluster, recorded_objects(entries), header.started, active[-1] if active else header.started)

    def with_own_changes(self, created: Observation) -> ManualChanges:
        """Return the evidence with the objects that the run has *created* but not journaled."""
        own = {key: RecordedObject(state, {}, self.last_active) for key, state in created.objects.items()}
        return replace(self, recorded={**self.recorded, **own})

    def why_recreated(self, step: Step, target: Target) -> str:
        """Return why the target is known to be newer than the run, or an empty string."""
        now = state_of(self.facts, step, target)
        if target.job or not (now and now.identity):
            return ""
        recreated = not target.snapshot and any(task.succeeded for task in self._tasks(target, "destroy"))
        if target.key not in self.recorded and (node := owner_of(self.facts, target.vmid)):
            recreated |= int(now.identity.get("snaptime") or now.identity.get("ctime") or 0) > self._since(target, node)
        return f"{target.label} has been deleted and created again since the plan" if recreated else ""

    def was_completed(self, target: Target) -> bool:
        """Return whether the task that does a step's work has succeeded on the target."""
        return bool(target.task) and any(task.succeeded for task in self._tasks(target, target.task))

    def why_newer_data(self, target: Target, *, or_running: bool = True) -> str:
        """Return why a guest is known to hold data that the consent did not cover, or an empty string.

        Without *or_running*, a guest that may have been running all the time does not count.
        """
        if target.job or target.snapshot:
            return ""
        for kind, participle in _WRITING_TASKS.items():
            if any(task.succeeded or task.endtime is None for task in self._tasks(target, kind) if kind != target.task):
                return f"{target.label} has been {participle} since the plan"
        if or_running and self.stopped_for > CONSENT_SECONDS and runs_on_any_node(self.facts, target.vmid):
            return f"{target.label} is running {span(self.stopped_for)} after the run last acted"
        return ""

    def why_changed(self, step: Step, target: Target, *, or_unknown: bool = True) -> str:
        """Return why the consent to discard the target's data has expired, or an empty string.

        With *or_unknown*, a state that was not recorded or could not be read counts as changed.
        """
        before, now = self.recorded.get(target.key), state_of(self.facts, step, target, content=True)
        if now and not now.identity:
            return ""
        if newer_data := self.why_newer_data(target):
            return newer_data
        if before is None:
            return f"the run journal does not record the earlier state of {target.label}" if or_unknown else ""
        if before.state.running and self._may_have_kept_running(step, target):
            return f"{target.label} may have kept running for {span(self.stopped_for)} after the run last acted"
        if or_unknown and (now is None or not (target.job or target.snapshot or self._is_history_known(target))):
            return f"it could not be checked whether {target.label} has changed"
        if now is None or before.state.content is None or now.content is None:
            return ""
        parts = changed_parts(before.state.content, now.content)
        return f"{target.label} has changed since the plan: {listed(parts)}" if parts else ""

    @property
    def stopped_for(self) -> int:
        """The seconds since the run last acted or got consent."""
        return seconds_since(self.last_active, self.facts)

    def _may_have_kept_running(self, step: Step, target: Target) -> bool:
        """A guest that powers itself off leaves no task. Only a stop task or the step's lock shows when it stopped."""
        if target.task and (lock_of(self.facts, step, target.vmid) == target.task or self._was_stopped(target)):
            return False
        return self.stopped_for > CONSENT_SECONDS

    def _was_stopped(self, target: Target) -> bool:
        """Check whether ``qm stop`` has ended the VM while the consent was still valid."""
        for node, task in _tasks_by_guest(self.facts).get(str(target.vmid), ()):
            if task.upid.type == "qmstop" and task.succeeded and task.endtime and node.machine.or_none:
                expiry = node.machine.value.clock - self.stopped_for + CONSENT_SECONDS
                if self._since(target, node) <= task.upid.starttime and task.endtime <= expiry:
                    return True
        return False

    def _is_history_known(self, target: Target) -> bool:
        node = owner_of(self.facts, target.vmid)
        if node is None:
            return True  # The gates decide whether a step may act on the guest of an unresponsive node.
        history = seen.or_none if (seen := node.get(TASK_HISTORY)) else None
        has_processes = node.guest_processes.is_read
        return has_processes and history is not None and history.complete_since <= self._since(target, node)

    def _tasks(self, target: Target, kind: str) -> Iterator[Task]:
        """Yield the guest's tasks of this kind that have started since the consent, on any node."""
        for node, task in _tasks_by_guest(self.facts).get(str(target.vmid), ()):
            if task.upid.type in (f"qm{kind}", f"vz{kind}") and task.upid.starttime > self._since(target, node):
                yield task

    def _since(self, target: Target, node: ClusterNode) -> int:
        """Return the time of the consent on the clock of *node*."""
        recorded = self.recorded.get(target.key)
        if recorded and node.name in recorded.clocks:
            return recorded.clocks[node.name]
        now = self.facts.polled_at
        elapsed = now - unix_time(recorded.at if recorded else self.started)
        return (int(node.machine.value.clock) if node.machine.or_none else now) - elapsed


def why_outdated(
    targets: Iterable[tuple[Step, Target]], shown: Observation, shown_at: str, cluster: Cluster
) -> Iterator[str]:
    """Yield why the consent given just now does not cover the objects that were *shown* at the time *shown_at*.

    A guest that was shown as running and has kept running is covered. An unknown state counts only after a long wait,
    so that the operator can still make the change by confirming a new plan promptly.
    """
    recorded = {key: RecordedObject(state, shown.clocks, shown_at) for key, state in shown.objects.items()}
    evidence = ManualChanges(cluster, recorded, started=shown_at, last_active=cluster.taken_at)
    is_late = seconds_since(shown_at, cluster) > CONSENT_SECONDS
    for step, target in targets:
        if target.key not in recorded:
            continue
        why = evidence.why_recreated(step, target)
        if not why and target.access is Access.DISCARDS:
            why = evidence.why_changed(step, target, or_unknown=is_late)
        if why:
            yield why


def seconds_since(timestamp: str, cluster: Cluster) -> int:
    """Return the seconds between *timestamp* and the poll of *cluster*."""
    return abs(cluster.polled_at - unix_time(timestamp))


@cached_per_facts
def _tasks_by_guest(cluster: Cluster) -> Mapping[str, Sequence[tuple[ClusterNode, Task]]]:
    found: dict[str, list[tuple[ClusterNode, Task]]] = {}
    for node in cluster.responding_nodes:
        history = node.get(TASK_HISTORY)
        for task in history.value.tasks if history and history.or_none else ():
            found.setdefault(task.upid.id, []).append((node, task))
    return found
