"""``ha.add``, ``ha.set``, ``ha.enable``, ``ha.disable`` and ``ha.remove``: HA resources and their settings."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace

from pvefleet.core.advice import NextStep, pvefleet_step
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.findings.ha import GUEST_BOUND_TO_ITS_NODE, HA_GUEST_IN_ERROR, RULE_LOSES_GUEST
from pvefleet.core.findings.storage import SHARING_UNKNOWN
from pvefleet.core.formatting import count, listed
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.consequences import with_resources
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.facts.base import QUORUM
from pvefleet.features.guests.backup.other_site import require_not_held
from pvefleet.features.guests.listing import match_guests
from pvefleet.features.guests.needs import needs_from_config
from pvefleet.features.guests.owed_steps import FailbackRecord
from pvefleet.features.guests.provider_findings import guest_stop_findings
from pvefleet.features.guests.replicas.coverage import ha_replica_findings
from pvefleet.features.guests.replicas.snapshot_disks import jobs_of
from pvefleet.features.guests.selector import parse
from pvefleet.features.guests.steps import guest_state, pending_imports
from pvefleet.features.guests.steps.provider_gate import with_provider_gate
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.guests.unknown_sharing import unknown_sharing_findings
from pvefleet.features.ha import resource_steps, rule_steps
from pvefleet.features.ha.forced_stop import shutdown_finding, state_change_impact
from pvefleet.features.ha.resource_steps import DISABLED, IGNORED, STARTED, STOPPED, HaSettings, ResourceChange
from pvefleet.features.ha.rule_request import not_an_ha_resource
from pvefleet.features.ha.rule_steps import RuleChange
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.ha.rules import allowed_nodes_by_sid

_RUN_STATE = {GuestState.RUNNING: STARTED, GuestState.STOPPED: STOPPED}


@dataclass(frozen=True, slots=True)
class Premise:
    """The basis of the plan: the node on which ``ha-manager`` runs, and the resources and rules that change."""

    through: str
    guests: tuple[ResourceChange, ...]
    rules: tuple[RuleChange, ...] = ()
    promises: tuple[GuestPromise, ...] = field(default=(), compare=False)
    failback: FailbackRecord = field(default=FailbackRecord(), compare=False)


@dataclass(frozen=True, slots=True)
class _ManageGuests(Procedure[Premise]):
    """The base class of procedures that change HA resources. *guests* is a selector, as for ``guest.list``."""

    extra_reads = frozenset({QUORUM})
    traits = Traits(status_task="ha.status", step_guard=with_provider_gate)

    guests: str

    @property
    def summary(self) -> str:
        return self.title(f"guests {self.guests}")

    @property
    def typed_comment(self) -> str:
        """The comment that the operator wants to give to existing resources."""
        return ""

    def detailed_summary(self, premise: Premise) -> str:
        return self.title(", ".join(guest.shown for guest in premise.guests)) if premise.guests else self.summary

    def new_settings(self, guest: Guest, before: HaSettings | None) -> HaSettings | None:
        """Return the guest's new HA settings, or None to remove it from HA. Raise Refused if that is impossible."""
        raise NotImplementedError

    def title(self, names: str) -> str:
        """Describe the change for the guests called *names*."""
        raise NotImplementedError

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        ha, changes = cluster.ha, self._changes(cluster)
        places = pending_imports.ha_start_places(cluster, resource_steps.started_vmids(changes))
        yield from pending_imports.blocking_import_findings(cluster, places)
        for pending in changes:
            service = ha.services.get(pending.sid)
            if service and service.state == "error" and pending.state not in ("", DISABLED):
                message = f"cannot change HA resource {pending.shown}: it is in error state"
                yield HA_GUEST_IN_ERROR.finding(pending.sid, message, guest=pending.sid[3:])
        stopping = {change.sid for change in changes if change.state in (STOPPED, DISABLED)}
        running = [guest for guest in self._selected_guests(cluster) if guest.state is GuestState.RUNNING]
        if shut_down := [guest for guest in running if guest.sid in stopping]:
            yield shutdown_finding(cluster.name or "cluster", shut_down)
            yield from guest_stop_findings(cluster, {guest.vmid for guest in shut_down})

    def premise(self, cluster: Cluster) -> Premise:
        changes = self._changes(cluster)
        return Premise(
            resource_steps.ha_manager_node(cluster), changes, promises=tuple(self._promises(cluster, changes))
        )

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:
        running = {guest.sid for guest in self._selected_guests(cluster) if guest.state is GuestState.RUNNING}
        states = {guest.sid: guest.state or IGNORED for guest in premise.guests}
        changed = [guest.sid for guest in premise.guests if not guest.before or guest.before.state != states[guest.sid]]
        lines = state_change_impact(
            starting=[sid for sid in changed if states[sid] == STARTED and sid not in running],
            stopping=[sid for sid in changed if states[sid] in (STOPPED, DISABLED) and sid in running],
        )
        if unprotected := [sid for sid in changed if states[sid] == IGNORED]:
            return (*lines, f"no downtime; HA does not restart or recover {listed(unprotected)}")
        return lines

    def _promises(self, cluster: Cluster, changes: Sequence[ResourceChange]) -> Iterator[GuestPromise]:
        """Yield the final state of each guest that stays an HA resource.

        A guest whose state is unknown, such as one on a dead node, is verified only if HA is to start it.
        """
        states = {change.sid: change.state for change in changes}
        starting = {change.sid for change in changes if change.starts}
        for guest in self._selected_guests(cluster):
            state = states.get(guest.sid)
            if state == IGNORED:
                yield from guest_state.promise_unchanged([guest])
            elif guest.sid in starting or (state and guest.state in _RUN_STATE):
                yield GuestPromise(guest.vmid, guest.type, running=state == STARTED)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        if premise.guests:
            names = ", ".join(guest.shown for guest in premise.guests)
            step = resource_steps.change_resources_step(
                premise.guests,
                through=premise.through,
                id=self.name,
                title=self.title(names),
                settled=(*guest_state.ha_error_checks(premise.promises), *resource_steps.state_checks(premise.guests)),
                revert=resource_steps.revert_of(premise.guests, through=premise.through, id=self.name),
                atomic=True,
            )
            yield Lane((step, *guest_state.verification_step(premise.promises)))

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        """Name the command that clears the HA state ``error``, in which a failed start or shutdown ends."""
        managed = [guest.sid for guest in outcome.premise.guests if guest.state not in ("", IGNORED)]
        if managed and outcome.incomplete and self.name in outcome.acted:
            recover = TaskCall("ha.recover", managed[0].partition(":")[2] if len(managed) == 1 else "VMID")
            yield pvefleet_step("recover it", recover, condition="If an HA resource is in error state")

    def _selected_guests(self, cluster: Cluster) -> Sequence[Guest]:
        return match_guests(cluster, parse(self.guests)).guests

    def _changes(self, cluster: Cluster) -> tuple[ResourceChange, ...]:
        ha = cluster.ha
        if not ha.resources.is_read:
            raise Refused("the HA resource configuration could not be read")
        changes = []
        for guest in self._selected_guests(cluster):
            sid = guest.sid
            resource = ha.resources.value.get(sid)
            before = resource_steps.settings_of(resource, self.typed_comment) if resource else None
            change = ResourceChange(sid, f"{sid} {guest.known_name}".rstrip(), before, self.new_settings(guest, before))
            if change.starts:
                require_not_held(cluster, guest.vmid)
            if change.after != before:
                changes.append(change)
        if ha.all_support_rules is False and any(map(_changes_failback, changes)):
            hint = pvefleet_step("set it on the group", TaskCall("ha.set-group GROUP --failback no"))
            raise Refused("Proxmox VE 8 supports failback only for HA groups, not for single resources", hint=hint)
        return tuple(changes)


def _changes_failback(change: ResourceChange) -> bool:
    before, after = (resource_steps.option_of(settings, "failback") for settings in (change.before, change.after))
    return change.after is not None and before != after


def _run_state(guest: Guest) -> str:
    """Return the requested state that matches the guest's power state, so that HA neither starts nor stops it."""
    if guest.state not in _RUN_STATE:
        hint = "choose the requested HA state with --state"
        raise Refused(f"it is unknown whether guest {guest.vmid} is running", hint=hint)
    return _RUN_STATE[guest.state]


@dataclass(frozen=True, slots=True)
class AddGuests(_ManageGuests):
    """Add guests to HA.

    Attributes:
        state: the requested state. If it is empty, each guest keeps its current power state.
        options: the other options to set.
    """

    name = "ha.add"

    state: str = ""
    options: tuple[tuple[str, str], ...] = ()

    def title(self, names: str) -> str:
        return f"add {names} to HA"

    def new_settings(self, guest: Guest, before: HaSettings | None) -> HaSettings | None:
        """Return the new settings. A guest that is already an HA resource keeps its settings."""
        if before is not None:
            return before
        if guest.is_template:
            raise Refused(f"guest {guest.vmid} is a template and cannot be an HA resource")
        return HaSettings(self.state or _run_state(guest)).with_options(dict(self.options))

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        yield from _ManageGuests.findings(self, cluster)
        changes = self._changes(cluster)
        yield from _missing_replica_findings(cluster, changes)
        new = {change.sid for change in changes}
        added = [guest for guest in self._selected_guests(cluster) if guest.sid in new]
        yield from unknown_sharing_findings(cluster.replication, (guest.vmid for guest in added), SHARING_UNKNOWN)
        storages = cluster.storages.or_none
        for guest in added:
            if guest.conf is None or storages is None:
                continue
            requirements = needs_from_config(guest.vmid, guest.type, guest.conf, storages)
            blockers = [*requirements.node_bound, *requirements.devices]
            if requirements.disks and not jobs_of(cluster, guest):
                blockers.append(f"it has {count(len(requirements.disks), 'disk')} on local ZFS and no replication job")
            if blockers:
                message = f"HA could not start guest {guest.vmid} on another node: {blockers[0]}"
                yield GUEST_BOUND_TO_ITS_NODE.finding(str(guest.vmid), message, blockers[1:])


def _missing_replica_findings(cluster: Cluster, changes: Sequence[ResourceChange]) -> Iterator[Finding]:
    """Yield the warnings about replicas that ``ha.status`` will show for the new resources.

    They need no acceptance, because a rule can restrict a guest only after it has become an HA resource.
    """
    ha = with_resources(cluster.ha, (change.update for change in changes))
    added = [ha.resources.value[change.sid] for change in changes]
    for finding in ha_replica_findings(cluster.replication, added, allowed_nodes_by_sid(ha)):
        yield replace(finding, acceptable=False)


@dataclass(frozen=True, slots=True)
class SetGuests(_ManageGuests):
    """Change the settings of HA resources. An empty *state* and options that are not listed stay unchanged."""

    name = "ha.set"

    state: str = ""
    options: tuple[tuple[str, str], ...] = ()

    @property
    def typed_comment(self) -> str:
        return dict(self.options).get("comment", "")

    def title(self, names: str) -> str:
        wanted = [f"state {self.state}"] if self.state else []
        wanted += [f"{name} {value or '(default)'}" for name, value in self.options]
        return f"change the HA settings of {names}: {', '.join(wanted)}"

    def new_settings(self, guest: Guest, before: HaSettings | None) -> HaSettings | None:
        if before is None:
            raise not_an_ha_resource(guest.vmid)
        return replace(before, state=self.state or before.state).with_options(dict(self.options))

    def premise(self, cluster: Cluster) -> Premise:
        premise, setting = _ManageGuests.premise(self, cluster), dict(self.options).get("failback")
        if setting is None:
            return premise
        vmids = (guest.vmid for guest in self._selected_guests(cluster))
        return replace(premise, failback=FailbackRecord.for_change(cluster, vmids, is_off=setting == "0"))

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        change = [step for lane in _ManageGuests.lanes(self, premise) for step in lane.steps]
        if steps := premise.failback.around(change, premise.through):
            yield Lane(steps)

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Also refuse a guest that already has the requested state in its settings, but is in HA state ``error``."""
        yield from _ManageGuests.findings(self, cluster)
        if self.state not in (STARTED, STOPPED):
            return
        ha, changes = cluster.ha, self._changes(cluster)
        changing = {change.sid for change in changes}
        for guest in self._selected_guests(cluster):
            sid = guest.sid
            if sid not in changing and sid in ha.services and ha.services[sid].state == "error":
                message = f"HA resource {sid} is in error state, although its requested state is already {self.state}"
                yield HA_GUEST_IN_ERROR.finding(sid, message, guest=guest.vmid)


@dataclass(frozen=True, slots=True)
class DisableGuests(_ManageGuests):
    """Set HA resources to ``ignored``. The guests keep their power state, options and rules."""

    name = "ha.disable"
    traits = replace(_ManageGuests.traits, depends_on=("guest_processes",))

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        if outcome.applied:
            yield pvefleet_step(
                "HA does not restart or recover these guests until you run", TaskCall("ha.enable", self.guests)
            )

    def title(self, names: str) -> str:
        return f"set the HA state of {names} to ignored"

    def new_settings(self, guest: Guest, before: HaSettings | None) -> HaSettings | None:
        if before is None:
            raise UsageError(f"guest {guest.vmid} is not an HA resource, so there is nothing to disable")
        return replace(before, state=IGNORED)


@dataclass(frozen=True, slots=True)
class EnableGuests(_ManageGuests):
    """Resume HA management of ignored resources. Running guests keep running, and stopped guests stay stopped."""

    name = "ha.enable"
    traits = replace(_ManageGuests.traits, depends_on=("guest_processes",))

    def title(self, names: str) -> str:
        return f"resume HA management of {names}"

    def new_settings(self, guest: Guest, before: HaSettings | None) -> HaSettings | None:
        if before is None:
            raise not_an_ha_resource(guest.vmid)
        return replace(before, state=_run_state(guest)) if before.state == IGNORED else before


@dataclass(frozen=True, slots=True)
class RemoveGuests(_ManageGuests):
    """Remove guests from HA and from the rules that list them. The guests keep their power state."""

    name = "ha.remove"

    def title(self, names: str) -> str:
        return f"remove {names} from HA"

    def new_settings(self, guest: Guest, before: HaSettings | None) -> HaSettings | None:  # noqa: ARG002
        return None

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        yield from _ManageGuests.findings(self, cluster)
        removed = {change.sid for change in self._changes(cluster)}
        changed = {rule_change.name: rule_change.after for rule_change in self._rules(cluster)}
        for rule in cluster.ha.rules.value:
            names = ", ".join(sid for sid in rule.resources if sid in removed)
            if not names:
                continue
            message = f"{names} will be removed from HA rule {rule.id}"
            if rule.id not in changed:
                message = f"HA rule {rule.id} has a conflict and cannot be changed, so it will still list {names}"
            elif changed[rule.id] is None:
                message += "; the rule will be deleted because too few resources remain"
            yield RULE_LOSES_GUEST.finding(rule.id, message)

    def premise(self, cluster: Cluster) -> Premise:
        return replace(_ManageGuests.premise(self, cluster), rules=self._rules(cluster))

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Change the rules first, because ``ha-manager`` refuses to change a rule that lists a non-HA guest."""
        rule_changes = rule_steps.change_rule_steps(premise.rules, through=premise.through, together=True)
        for lane in _ManageGuests.lanes(self, premise):
            yield Lane((*rule_changes, *lane.steps))

    def _rules(self, cluster: Cluster) -> tuple[RuleChange, ...]:
        return rule_steps.rule_changes_for_removal(cluster, [change.sid for change in self._changes(cluster)])
