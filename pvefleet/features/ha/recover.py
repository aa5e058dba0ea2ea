"""The procedure of ``ha.recover``, which gets a resource out of ``error`` or ``recovery`` by the chosen method."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from functools import partial

from pvefleet.core.advice import NextStep, pvefleet_step
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.guest_power import GUEST_IS_LOCKED
from pvefleet.core.findings.ha import GUESTS_SHUT_DOWN_BY_HA
from pvefleet.core.stored_names import stored_as
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import NothingToDo, Procedure, Traits
from pvefleet.engine.steps import ActionStep, Revert, Step
from pvefleet.facts.base import QUORUM
from pvefleet.features.guests.locks.kinds import unlock_advice
from pvefleet.features.guests.steps import guest_state, pending_imports
from pvefleet.features.guests.steps.diagnosis import start_diagnosis
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.ha import crm_commands, rule_steps
from pvefleet.features.ha.forced_stop import shutdown_warning, state_change_impact
from pvefleet.features.ha.recover_diagnosis import StuckResource, diagnose_resource, smallest_relaxation
from pvefleet.features.ha.recover_methods import KEEP, RESTART, STOP, WIDEN, recovery_methods, relaxation_impact
from pvefleet.features.ha.resource_steps import (
    DISABLED,
    STARTED,
    STOPPED,
    HaSettings,
    ResourceChange,
    change_resources_step,
    ha_manager_node,
    has_reached_state,
    has_settings,
    revert_of,
    settings_checks,
)
from pvefleet.features.ha.rule_settings import require_support
from pvefleet.features.ha.rule_steps import RuleChange
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.verdict import MET, Check, Verdict, failed_permanently, unmet

_START_TIMEOUT = 300.0
"""Seconds. The CRM picks up a resource within one or two cycles, and then its node has to start the guest."""
_CLEAR_TIMEOUT = 120.0
_SUMMARIES = {
    KEEP: "clear the HA error state of {} and keep the guest running",
    RESTART: "clear the HA error state of {} and start the guest again",
    STOP: "set the HA state of {} to disabled",
    WIDEN: "relax the HA rules so that {} can be recovered on another node",
}
_DISABLE_STEP_ID, _REMOVE_STEP_ID, _START_STEP_ID = "recover/stop", "recover/out", "recover/back"


@dataclass(frozen=True, slots=True)
class Premise:
    """The state of the resource on which the plan depends.

    Attributes:
        through: the node on which ``ha-manager`` runs.
        before: the resource's current settings.
        running: whether the guest is running.
        is_misplaced: whether the guest is on another node than the CRM expects.
        rules: the changes to rules and groups.
    """

    through: str
    sid: str
    shown: str
    vmid: int
    before: HaSettings
    running: bool
    is_misplaced: bool = field(metadata=stored_as("astray"))
    rules: tuple[RuleChange, ...] = ()


@dataclass(frozen=True, slots=True)
class RecoverGuest(Procedure[Premise]):
    """Recover an HA resource.

    *way* is the name of a method from :func:`pvefleet.features.ha.recover_methods.recovery_methods`.
    """

    name = "ha.recover"
    traits = Traits(is_rescue=True, status_task="ha.status")
    extra_reads = frozenset({QUORUM})

    guest: str
    way: str

    @property
    def summary(self) -> str:
        return _SUMMARIES[self.way].format(f"guest {self.guest}")

    def detailed_summary(self, premise: Premise) -> str:
        return _SUMMARIES[self.way].format(premise.shown)

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        if outcome.applied and self.way == STOP:
            start = TaskCall("ha.set", self.guest, "--state", "started")
            yield pvefleet_step("start the guest", start, condition="When the cause is fixed")
        if outcome.stuck:
            yield pvefleet_step("Choose another recovery option", TaskCall("ha.recover", self.guest))

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        resource = diagnose_resource(cluster, self.guest)
        guest = resource.guest
        if self.way == RESTART and guest.known_lock and not guest.has_running_task.is_yes:
            message = f"guest {guest.vmid} is locked ({guest.known_lock}), so HA could not start it"
            yield GUEST_IS_LOCKED.finding(str(guest.vmid), message, fix=unlock_advice(cluster, guest).fix())
        if self.way != STOP:
            places = pending_imports.ha_start_places(cluster, (resource.guest.vmid,))
            yield from pending_imports.blocking_import_findings(cluster, places)
        if self.way in (RESTART, STOP) and resource.guest.state is GuestState.RUNNING:
            keep = TaskCall("ha.recover {guests} --way keep")
            fix = (pvefleet_step("", keep, condition="To keep the guest running instead"),)
            message = f"HA will shut down {resource.label}"
            yield GUESTS_SHUT_DOWN_BY_HA.finding(cluster.name or "cluster", message, fix=fix, guests=guest.vmid)

    def premise(self, cluster: Cluster) -> Premise:
        """Record the resource's state. Raise if it needs no recovery or if the method does not apply to it."""
        resource = diagnose_resource(cluster, self.guest)
        if not resource.is_stuck:
            raise NothingToDo(f"HA resource {resource.label} is not in error or recovery state")
        if self.way not in {method.name for method in recovery_methods(cluster, resource)}:
            hint = pvefleet_step("list the recovery options", TaskCall("ha.recover", self.guest, "--plan"))
            raise Refused(
                f"{self.way} is not a recovery option for {resource.label} in state {resource.state}", hint=hint
            )
        return Premise(
            through=ha_manager_node(cluster),
            sid=resource.sid,
            shown=resource.label,
            vmid=resource.guest.vmid,
            before=resource.settings,
            running=resource.guest.state is GuestState.RUNNING,
            is_misplaced=resource.is_misplaced,
            rules=_relaxed_rule_changes(cluster, resource) if self.way == WIDEN else (),
        )

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:
        sids = [premise.sid]
        if self.way == KEEP:
            return (f"no downtime; {premise.sid} has no HA protection for about 30 s",)
        if self.way == WIDEN:
            resource = diagnose_resource(cluster, self.guest)
            relaxation = smallest_relaxation(cluster, resource)
            return (relaxation_impact(resource, relaxation),) if relaxation else ()
        if self.way == RESTART and premise.running:
            return (f"HA restarts {premise.sid}; expect a minute or more of downtime", shutdown_warning(sids))
        if self.way == RESTART:
            return state_change_impact(starting=sids)
        return state_change_impact(stopping=sids) if premise.running else (f"{premise.sid} stays stopped",)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        if self.way == WIDEN:
            yield Lane((*_relax_rule_steps(premise), *_verification(premise, running=premise.before.state == STARTED)))
        elif self.way == STOP:
            yield Lane((_reset_step(premise),))
        else:
            remove_first = self.way == KEEP or premise.is_misplaced
            start = _start_step(premise, None if remove_first else replace(premise.before, state=DISABLED))
            first = _remove_step(premise, start) if remove_first else _reset_step(premise, start)
            if self.way == RESTART:
                first = first.with_gate(partial(is_guest_unlocked, vmid=premise.vmid))
            yield Lane((first, start, *_verification(premise, running=True)))


def _verification(premise: Premise, *, running: bool) -> tuple[Step, ...]:
    """Return the last step. No node is promised, because HA relocates a guest whose start fails."""
    promise = GuestPromise.for_resource(premise.sid, running=running)
    return guest_state.verification_step((promise,), timeout=_START_TIMEOUT)


def _relaxed_rule_changes(cluster: Cluster, resource: StuckResource) -> tuple[RuleChange, ...]:
    relaxation = smallest_relaxation(cluster, resource)
    changes = relaxation.changes if relaxation else ()
    for rule in changes:
        require_support(cluster.ha, rule.name, group=rule.before.is_group)
    return changes


def _relax_rule_steps(premise: Premise) -> tuple[Step, ...]:
    """Return the steps that change the rules."""

    gate: tuple[Check, ...] = (
        crm_commands.crm_accepts_commands,
        partial(is_not_running_anywhere, vmid=premise.vmid),
        partial(pending_imports.no_import_where_ha_starts, vmids=(premise.vmid,)),
    )
    return rule_steps.change_rule_steps(premise.rules, through=premise.through, gate=gate)


def _reset_step(premise: Premise, start: ActionStep | None = None) -> ActionStep:
    """Return the step that disables the resource, which clears its error or ends its recovery, and stops the guest.

    The later step *start* enables the resource again.
    """
    after = ResourceChange(premise.sid, premise.shown, premise.before, replace(premise.before, state=DISABLED))
    title = f"set HA resource {premise.shown} to disabled to reset its HA state"
    if premise.running:
        title += f"; this shuts the guest down ({shutdown_warning((premise.sid,))})"

    # A guest that was not running may be on a node that is down, where its state cannot be read.
    promises = (GuestPromise.for_resource(premise.sid, running=False),) if premise.running else ()
    return change_resources_step(
        (after,),
        through=premise.through,
        id=_DISABLE_STEP_ID,
        title=title,
        gate=(crm_commands.crm_accepts_commands,),
        settled=(*guest_state.promise_checks(promises), partial(is_resource_reset, sid=premise.sid)),
        revert=Revert.in_lane(start) if start else revert_of((after,), through=premise.through, id=_DISABLE_STEP_ID),
        atomic=start is None,
    )


def _remove_step(premise: Premise, start: ActionStep) -> ActionStep:
    """Return the step that removes the resource from HA temporarily. In ``error``, HA accepts only this or disabling.

    The rules that list the resource stay. The CRM must have dropped the resource before it is added again, or it would
    return with its error.
    """
    removal = ResourceChange(premise.sid, premise.shown, premise.before, None)
    title = f"temporarily remove {premise.shown} from HA without starting or stopping the guest"
    return change_resources_step(
        (removal,),
        through=premise.through,
        id=_REMOVE_STEP_ID,
        title=title,
        gate=(crm_commands.crm_accepts_commands,),
        revert=Revert.in_lane(start),
    )


def _start_step(premise: Premise, current: HaSettings | None) -> ActionStep:
    """Return the step that sets the resource to ``started``. It has no undo, because that would restore the error."""
    started = replace(premise.before, state=STARTED)
    restored = ResourceChange(premise.sid, premise.shown, current, started)

    # run.undo and run.clean run this step without having waited for the previous one.
    cleared = (
        partial(has_reached_state, sid=premise.sid, state="")
        if current is None
        else partial(_is_error_cleared, sid=premise.sid)
    )
    return change_resources_step(
        (restored,),
        through=premise.through,
        id=_START_STEP_ID,
        title=f"set HA resource {premise.shown} to started",
        gate=(cleared,),
        gate_timeout=_CLEAR_TIMEOUT,
        data_checks=(partial(_has_no_other_settings, sid=premise.sid, wanted=started),) if current is None else (),
        done=(*settings_checks((restored,)), partial(_has_start_begun, sid=premise.sid)),
        settled=(partial(_start_attempt_over, sid=premise.sid),),
        diagnosis=start_diagnosis((premise.vmid,)),
        timeout=_START_TIMEOUT,
    )


def _has_no_other_settings(cluster: Cluster, *, sid: str, wanted: HaSettings) -> Verdict:
    """Check that the operator has not added the removed resource again with other settings, which must be kept."""
    resources = cluster.ha.resources.value
    if sid not in resources or has_settings(cluster, sid=sid, wanted=wanted).met:
        return MET
    return failed_permanently(f"{sid} is an HA resource again, with other settings")


def _start_attempt_over(cluster: Cluster, *, sid: str) -> Verdict:
    """Check that HA has started the guest or has set ``error`` again.

    The verification step reports the error. Failing here would leave the run open and block the next ``ha.recover``.
    """
    verdict = has_reached_state(cluster, sid=sid, state=STARTED)
    return MET if verdict.final else verdict


def _has_start_begun(cluster: Cluster, *, sid: str) -> Verdict:
    service = cluster.ha.services.get(sid)
    return MET if service and service.state != STOPPED else unmet(f"the CRM has not begun to start {sid} yet")


def _is_error_cleared(cluster: Cluster, *, sid: str) -> Verdict:
    service = cluster.ha.services.get(sid)
    return unmet(f"HA resource {sid} is still in error state") if service and service.state == "error" else MET


def is_resource_reset(cluster: Cluster, *, sid: str) -> Verdict:
    """Check that the CRM has cleared the resource's error or has stopped looking for a recovery node."""
    service = cluster.ha.services.get(sid)
    if service is None:
        return unmet(f"the CRM does not manage {sid}")
    return MET if service.state == STOPPED else unmet(f"HA resource {sid} is still in state {service.state}")


def is_not_running_anywhere(cluster: Cluster, *, vmid: int) -> Verdict:
    """Check that no node reports a process of the guest. HA considers its node fenced and would start it again."""
    running_on = cluster.nodes_with_process.get(vmid)
    return unmet(f"guest {vmid} is running on {running_on[0]}") if running_on else MET


def is_guest_unlocked(cluster: Cluster, *, vmid: int) -> Verdict:
    """Check that the guest is not locked. A lock would make the start fail and put the resource in error again."""
    guest = cluster.guests_by_vmid.get(vmid)
    if guest is None or not guest.lock.is_read:
        return unmet(f"the configuration of guest {vmid} could not be read")
    if guest.known_lock:
        return unmet(f"guest {vmid} is locked ({guest.known_lock}); {unlock_advice(cluster, guest).hint}")
    return MET
