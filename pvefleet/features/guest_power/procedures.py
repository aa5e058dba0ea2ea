"""``guest.start``, ``guest.shutdown``, ``guest.stop``, ``guest.reboot`` and ``guest.resume``."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, ClassVar

from pvefleet.core.advice import NextStep, native_step, next_steps, pvefleet_step, remark, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings import guest_power
from pvefleet.core.findings.catalogue import kinds_in
from pvefleet.core.findings.guest_power import GUESTS_NOT_APPLICABLE
from pvefleet.core.findings.guests import IMPORT_PENDING
from pvefleet.core.findings.output import REQUIRED_SOURCE_UNREAD
from pvefleet.core.formatting import listed, named, selector_for
from pvefleet.core.statements import accept_option
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Confirmation, NothingToDo, Procedure, Traits
from pvefleet.engine.special_hosts import SpecialHosts
from pvefleet.facts.base import QUORUM
from pvefleet.facts.demand import if_polled
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.tasks import GUEST_TASKS
from pvefleet.facts.observation import ProblemKind, Seen, polled
from pvefleet.facts.section import STANDBYS, OtherCluster
from pvefleet.features.guest_power import checks, other_site, steps
from pvefleet.features.guest_power.impact import impact_lines, labels
from pvefleet.features.guest_power.obstacles import Assessment, assess, obstacle_findings, offline_nodes
from pvefleet.features.guest_power.premise import Action, BlockedGuest, PowerGuest, Premise
from pvefleet.features.guest_power.sources.instances import GUEST_INSTANCES
from pvefleet.features.guests import rescue, start_checks
from pvefleet.features.guests.backup.other_site import require_not_held
from pvefleet.features.guests.backup.restore_tests import is_test_guest
from pvefleet.features.guests.findings import outside_guest_findings, outside_owner_findings
from pvefleet.features.guests.placement.volume_fit import unlisted_storage_findings
from pvefleet.features.guests.provider_findings import StartRanks, guest_stop_findings, guest_stop_impact
from pvefleet.features.guests.selection import SelectedGuests, select_guests
from pvefleet.features.guests.startup import DEFAULT_SHUTDOWN_TIMEOUT, start_rank
from pvefleet.features.guests.steps import power_tasks
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.features.guests.steps.guest_marks import is_lock_timeout
from pvefleet.features.guests.steps.provider_gate import with_provider_gate
from pvefleet.features.ha.resource_steps import ha_manager_node
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests import owed
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.node import ClusterNode


@dataclass(frozen=True, slots=True)
class ChangePower(Procedure[Premise]):
    """Change the power state of guests in their startup order. A guest that is blocked or fails stops no other guest.

    Attributes:
        guests: the selector.
        on: the nodes to which the selector is restricted; empty for the whole cluster.
        timeout: seconds that a guest without ``down=`` gets to shut down.
        notes: how the guests were chosen. The plan shows these lines above the prompt.
        accepted: the risks that the operator has accepted.
    """

    action: ClassVar[Action]
    extra_reads = frozenset({QUORUM})
    traits = Traits(
        stops_all=False,
        per_guest_codes=frozenset(kind.code for kind in (*kinds_in(guest_power), IMPORT_PENDING)),
        status_task="guest.list",
        step_guard=with_provider_gate,
    )

    guests: str
    on: tuple[str, ...] = ()
    timeout: int = DEFAULT_SHUTDOWN_TIMEOUT
    notes: tuple[str, ...] = ()
    accepted: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        if not self.guests:
            return "start the guests that were running"
        return f"{self.action.verb} {'guest' if self.guests.isdecimal() else 'the guests'} {self.guests}"

    def detailed_summary(self, premise: Premise) -> str:
        guests = (*premise.guests, *(blocked.guest for blocked in premise.blocked))
        return f"{self.action.verb} {named([guest.label for guest in guests], 'guest')}"

    def select(self, cluster: Cluster) -> SelectedGuests:
        """Return the guests that the options select."""
        return select_guests(cluster, self.guests, self.on)

    def findings(self, facts: Cluster) -> Iterator[Finding]:
        selection, cluster = self.select(facts), facts.cluster or "cluster"
        assessment = assess(facts, selection.guests, self.action)
        yield from timeout_findings(facts, selection.guests, self.action)
        yield from outside_owner_findings(selection.on_outside_nodes)
        yield from outside_guest_findings(selection.outside)
        templates = [guest.vmid for guest in selection.templates if not self.action.powers_off]
        for vmids, what in ((templates, "templates"), ([guest.vmid for guest in assessment.stopped], "stopped guests")):
            if vmids:
                message = f"skipping {what}: {listed(vmids)}"
                yield GUESTS_NOT_APPLICABLE.finding(cluster, message, guests=selector_for(vmids))
        yield from obstacle_findings(facts, assessment.blocked, self.action)
        if self.action in (Action.START, Action.REBOOT):
            yield from unlisted_storage_findings(facts, selection.guests)
        pending = assess(facts, selection.guests, self.action, self.accepted) if self.accepted else assessment
        yield from guest_stop_findings(facts, *self._outage(pending.pending))

    def _outage(self, guests: Sequence[PowerGuest]) -> tuple[Collection[int], StartRanks]:
        """Return the guests that go down, and the ranks of those that stay off."""
        if self.action is Action.REBOOT:
            return {guest.vmid for guest in guests}, {}
        ranks = {guest.vmid: start_rank(guest.startup.order) for guest in guests if self.action.powers_off}
        return ranks.keys(), ranks

    def premise(self, cluster: Cluster) -> Premise:
        selection = self.select(cluster)
        assessment = assess(cluster, selection.guests, self.action, self.accepted)
        if not assessment.pending:
            raise self._no_plan(cluster, selection, assessment)
        return self._premise_of(cluster, assessment)

    def _premise_of(self, cluster: Cluster, assessment: Assessment) -> Premise:
        blocked = tuple(
            BlockedGuest(guest, obstacle.kind.code, obstacle.reason)
            for guest, (obstacle, *_) in assessment.blocked.items()
        )
        uses_ha = any(guest.ha_state for guest in assessment.pending)
        recorded = owed.recorded_starts(cluster).or_else({})
        return Premise(
            tuple(assessment.pending),
            blocked,
            ha_manager_node(cluster) if uses_ha else "",
            tuple(
                node.name
                for node in cluster.responding_nodes
                if self.action is Action.STOP and not checks.can_overrule_shutdown(cluster, node.name)
            ),
            # A stop needs no quorum. The task history then shows that the guest has run.
            settled=tuple(
                guest.vmid
                for guest in assessment.pending
                if guest.vmid in recorded and checks.can_start_guests(cluster, node=guest.node).met
            ),
        )

    def _no_plan(self, cluster: Cluster, selection: SelectedGuests, assessment: Assessment) -> Refused:
        """Return why no guest is changed: a refusal, or that the goal already holds."""
        verb = self.action.verb
        if finding := next(obstacle_findings(cluster, assessment.blocked, self.action), None):
            accept = f"; to accept the risk, add {accept_option(finding.code)}"
            return Refused(
                f"blocked by {finding.code}{accept if finding.acceptable else ''}",
                hint=next_steps(finding.advice, finding.code),
            )
        if not cluster.guest_inventory.known:
            return Refused("no node returned the guest list", hint=suggest(TaskCall("cluster.status")))
        if assessment.unchanged:
            state = "stopped" if self.action.powers_off else "running"
            return NothingToDo("; ".join((f"{_are(assessment.unchanged)} already {state}", *self.notes)))
        if assessment.stopped:
            vmids = ",".join(str(guest.vmid) for guest in assessment.stopped)
            message = f"there is nothing to {verb}: {_are(assessment.stopped)} stopped"
            return Refused(message, hint=suggest(TaskCall("guest.start", vmids)))
        if selection.templates and self.action.powers_off:
            return NothingToDo("templates never run")
        return Refused(f"cannot {verb} any of the selected guests", hint=suggest(TaskCall("guest.list")))

    def rescued_guests(self, premise: Premise) -> tuple[int, ...]:
        return tuple(guest.vmid for guest in premise.guests)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        return steps.power_lanes(premise, self.action, self.timeout)

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:
        stalled = guest_stop_impact(cluster, *self._outage(premise.guests))
        return (*self.notes, *impact_lines(cluster, premise, self.action), *stalled)

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        """Name the task that holds a guest's lock file, if a command has timed out waiting for that file."""
        if not (outcome.failed and outcome.observe):
            return
        for guest in outcome.premise.guests:
            if is_lock_timeout(outcome.reasons.get(f"{self.action}/{guest.vmid}", "")):
                for task in power_tasks.power_tasks(
                    outcome.observe(frozenset({GUEST_CONFIGS, GUEST_TASKS})), guest.node, guest.vmid
                ):
                    yield remark(f"{guest.short_label}: {task.description}")
                    yield native_step(f"wait for the task, or end it on {task.node}", task.end_command, node=task.node)


def _are(guests: Sequence[PowerGuest]) -> str:
    return f"{labels(guests)} {'is' if len(guests) == 1 else 'are'}"


@dataclass(frozen=True, slots=True)
class StartGuests(ChangePower):
    """Start guests. An undo shuts them down again. The selector is empty if ``--was-running`` found no guest.

    Attributes:
        off: pairs of a node and the operator's reason for knowing that it is powered off.
    """

    name = "guest.start"
    action: ClassVar[Action] = Action.START
    extra_reads = frozenset({QUORUM, STANDBYS, OtherCluster()})

    off: tuple[tuple[str, str], ...] = ()

    @property
    def special_hosts(self) -> SpecialHosts:
        return SpecialHosts(stated_off=self.off)

    def with_statements(self, off: tuple[tuple[str, str], ...]) -> StartGuests:
        return replace(self, off=(*self.off, *off))

    def confirmation(self, premise: Premise | None) -> Confirmation:  # noqa: ARG002
        return Confirmation(self.special_hosts.off_confirmation)

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        yield from ChangePower.findings(self, cluster)
        guests = self.select(cluster).guests
        yield from other_site.start_findings(cluster, guests)
        startable = assess(cluster, guests, self.action, self.accepted).pending if self._owed(cluster) else ()
        if vmids := self._owed(cluster).intersection(guest.vmid for guest in startable):
            yield from start_checks.data_findings(cluster, vmids)
            yield from start_checks.blocking_doubt_findings(cluster, vmids)

    def _owed(self, cluster: Cluster) -> frozenset[int]:
        """Return the selected guests that are held or owed a start. Their data is compared with their configuration."""
        vmids = frozenset((*owed.held_guests(cluster).or_else(()), *owed.owed_starts(cluster).or_else(())))
        return vmids and vmids.intersection(guest.vmid for guest in self.select(cluster).guests)

    def select(self, cluster: Cluster) -> SelectedGuests:
        selection = ChangePower.select(self, cluster) if self.guests else SelectedGuests((), (), ())
        # The guest of a restore test is started only by its VMID.
        terms = self.guests.split(",")
        guests = tuple(guest for guest in selection.guests if not is_test_guest(guest) or str(guest.vmid) in terms)
        return replace(selection, guests=guests)

    def premise(self, cluster: Cluster) -> Premise:
        if not self.guests:
            raise NothingToDo("; ".join(("no guest needs to be started again", *self.notes)))
        premise = ChangePower.premise(self, cluster)
        return replace(premise, may_be_rescue=bool(premise.settled or offline_nodes(cluster)))

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        """Continue the rescue that a started guest is part of."""
        yield from ChangePower.advice(self, outcome)
        if outcome.done and outcome.premise.may_be_rescue and outcome.observe:
            cluster, started = outcome.observe(rescue.READS), {guest.vmid for guest in outcome.premise.guests}
            if any(guest.vmid in started for guest in rescue.moved_guests(cluster)):
                yield from rescue.rescue_advice(cluster)


@dataclass(frozen=True, slots=True)
class _PowerOff(ChangePower):
    """Switch guests off. With *hold_for*, they are first held for that cluster, even if they are off already."""

    hold_for: str = ""

    @property
    def allowed_in_split_brain(self) -> bool:
        # A hold is stored in /etc/pve, and could be lost when the partitions reconnect.
        return not self.hold_for

    def detailed_summary(self, premise: Premise) -> str:
        if not self.hold_for:
            return ChangePower.detailed_summary(self, premise)
        return f"{self.action.verb} {format_vmids(premise.to_hold)} and hold for {self.hold_for}"

    def premise(self, cluster: Cluster) -> Premise:
        if not self.hold_for:
            return ChangePower.premise(self, cluster)
        selection = self.select(cluster)
        assessment = assess(cluster, selection.guests, self.action, self.accepted)
        premise = other_site.with_holds(
            cluster, self._premise_of(cluster, assessment), assessment.unchanged, self.hold_for
        )
        if not premise.to_hold:
            raise self._no_plan(cluster, selection, assessment)
        return premise

    def rescued_guests(self, premise: Premise) -> tuple[int, ...]:
        return premise.to_hold or ChangePower.rescued_guests(self, premise)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        if not self.hold_for:
            yield from ChangePower.lanes(self, premise)
            return
        yield other_site.hold_lane(premise, by=self.name, site=self.hold_for)
        record_stop = partial(other_site.record_stop_step, node=premise.hold_node, by=self.name, site=self.hold_for)
        for lane in steps.power_lanes(premise, self.action, self.timeout, record_stop=record_stop):
            yield replace(lane, wave=lane.wave + 1)

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:
        held = f"held until guest.start finds that {self.hold_for} cannot run them: {format_vmids(premise.to_hold)}"
        return (
            *(ChangePower.impact(self, premise, cluster) if premise.guests else ()),
            *([held] if self.hold_for else ()),
        )


@dataclass(frozen=True, slots=True)
class ShutDownGuests(_PowerOff):
    """Shut guests down cleanly. An undo starts them again."""

    name = "guest.shutdown"
    action: ClassVar[Action] = Action.SHUTDOWN

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        for guest in outcome.premise.guests:
            if f"{self.action}/{guest.vmid}" in outcome.stuck:
                condition = "To cut the power of a guest that does not shut down"
                yield pvefleet_step("", TaskCall("guest.stop", guest.vmid), condition=condition)
        yield from ChangePower.advice(self, outcome)


@dataclass(frozen=True, slots=True)
class StopGuests(_PowerOff):
    """Stop guests at once, and abort their shutdown tasks. An undo starts them again."""

    name = "guest.stop"
    action: ClassVar[Action] = Action.STOP

    def confirmation(self, premise: Premise | None) -> Confirmation:
        vmids = [guest.vmid for guest in premise.guests] if premise else []
        return Confirmation(f"cut power to {named(vmids, 'guest')}" if vmids else "")


@dataclass(frozen=True, slots=True)
class RebootGuests(ChangePower):
    """Reboot guests. The node starts each guest again even if the run is interrupted."""

    name = "guest.reboot"
    action: ClassVar[Action] = Action.REBOOT


@dataclass(frozen=True, slots=True)
class ResumeGuests(ChangePower):
    """Resume paused and hibernated VMs."""

    name = "guest.resume"
    action: ClassVar[Action] = Action.RESUME

    def premise(self, cluster: Cluster) -> Premise:
        premise = ChangePower.premise(self, cluster)
        for guest in (guest for guest in premise.guests if guest.hibernated):
            require_not_held(cluster, guest.vmid)
        return premise


def timeout_findings(cluster: Cluster, guests: Sequence[Guest], action: Action) -> Iterator[Finding]:
    """Yield a finding for each node on which a required source timed out. The engine then retries the poll."""
    for node in cluster.responding_nodes:
        own = [guest for guest in guests if guest.node == node.name]
        with if_polled():
            sources = list(_required_sources(node, own, action) if own else ())
        if seen := next((seen for seen in sources if seen and seen.kind is ProblemKind.TIMED_OUT), None):
            message = f"the plan depends on {seen.source}, which timed out on {node.name}"
            yield REQUIRED_SOURCE_UNREAD.finding(node.name, message)


def _required_sources(node: ClusterNode, guests: Sequence[Guest], action: Action) -> Iterator[Seen[Any] | None]:
    yield from (node.guest_processes, node.pmxcfs, node.get(GUEST_INSTANCES))
    if any(guest.conf is None for guest in guests):
        yield from polled(node.config_files)
    yield None if action.powers_off else node.pending_imports
    if not action.powers_off or any(guest.ha_managed.is_yes for guest in guests):
        yield node.quorum
    if any(guest.type == "qemu" and guest.state is GuestState.RUNNING for guest in guests):
        yield from polled(node.guest_states)
