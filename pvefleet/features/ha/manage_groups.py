"""``ha.add-group``, ``ha.set-group`` and ``ha.remove-group``: HA groups, which place guests up to Proxmox VE 8."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field, replace

from pvefleet.core.finding import Finding
from pvefleet.core.findings.ha import HA_GUEST_IN_ERROR, RULE_LOSES_GUEST
from pvefleet.core.stored_names import stored_as
from pvefleet.engine.lanes import Lane
from pvefleet.engine.steps import Step
from pvefleet.features.guests.owed_steps import FailbackRecord
from pvefleet.features.guests.steps import guest_state
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.ha import estimate, resource_steps, rule_steps
from pvefleet.features.ha.manage_rules import ManagePlacement
from pvefleet.features.ha.resource_steps import ResourceChange, option_of, settings_of
from pvefleet.features.ha.rule_request import RuleRequest, requested_group, requested_members
from pvefleet.features.ha.rule_settings import RuleSettings, with_group
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.state import HaModel


@dataclass(frozen=True, slots=True)
class Premise:
    """The group and resource settings on which the plan depends.

    Attributes:
        through: the node on which ``ha-manager`` runs.
        before, after: the group's current and new settings; None if the group does not exist.
        guests: the resources that join or leave the group.
        promises: the final state of the guests that HA moves because of the change.
    """

    through: str
    before: RuleSettings | None
    after: RuleSettings | None
    guests: tuple[ResourceChange, ...]
    promises: tuple[GuestPromise, ...] = field(default=(), compare=False)
    failback: FailbackRecord = field(default=FailbackRecord(), compare=False)


@dataclass(frozen=True, slots=True)
class _ManageGroup(ManagePlacement[Premise]):
    """The base class of procedures that change one HA group and its members."""

    noun = "group"

    group: str

    @property
    def subject(self) -> str:
        return self.group

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        for guest in self._change(cluster).guests:
            service = cluster.ha.services.get(guest.sid)
            if service and service.state == "error":
                message = f"cannot change HA resource {guest.sid}: it is in error state"
                yield HA_GUEST_IN_ERROR.finding(guest.sid, message, guest=guest.sid[3:])
            old = option_of(guest.before, "group")
            if old not in ("", self.group):
                message = f"{guest.sid} will leave HA group {old}, because a resource can be in only one group"
                yield RULE_LOSES_GUEST.finding(old, message)
        yield from estimate.move_findings(cluster, cluster.ha, self._changed_model(cluster))

    def premise(self, cluster: Cluster) -> Premise:
        return replace(self._change(cluster), promises=rule_steps.promises_for_moves(cluster, self._moves(cluster)))

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield a step for the group and one for its members, ordered so that no resource refers to a missing group."""
        changes_group, members_come_last = premise.before != premise.after, premise.after is not None
        # A single step that fails leaves nothing half done, so the run releases its lease.
        is_single = not (changes_group and premise.guests)
        through, pause = premise.through, rule_steps.pause_before(premise.promises)
        steps = []
        if changes_group:
            stable_for = pause if is_single or not members_come_last else 0.0
            step = rule_steps.change_rule_step(
                self.group, premise.before, premise.after, through=through, stable_for=stable_for, atomic=is_single
            )
            steps.append(step)
        if premise.guests:
            names, id_ = ", ".join(guest.shown for guest in premise.guests), f"members/{self.group}"
            step = resource_steps.change_resources_step(
                premise.guests,
                through=through,
                id=id_,
                title=f"update the members of HA group {self.group}: {names}",
                stable_for=pause if is_single or members_come_last else 0.0,
                revert=resource_steps.revert_of(premise.guests, through=through, id=id_),
                atomic=is_single,
            )
            steps.insert(len(steps) if members_come_last else 0, step)
        change: tuple[Step, ...] = (*steps, *guest_state.verification_step(premise.promises)) if steps else ()
        if lane := premise.failback.around(change, through):
            yield Lane(lane)

    def _changed_model(self, cluster: Cluster) -> HaModel:
        premise = self._change(cluster)
        members = {guest.sid: option_of(guest.after, "group") for guest in premise.guests}
        return with_group(cluster, cluster.ha, self.group, premise.after, members)

    def _requested_members(self, cluster: Cluster, members: Collection[str]) -> Collection[str]:  # noqa: ARG002
        """Return the resources that are in the group after the change."""
        return ()

    def _change(self, cluster: Cluster) -> Premise:
        before, after = self._settings(cluster)
        resources = cluster.ha.resources.value
        members = frozenset(sid for sid, resource in resources.items() if resource.group == self.group)
        wanted = self._requested_members(cluster, members)
        changes = []
        for sid in sorted(members.symmetric_difference(wanted)):
            settings, group = settings_of(resources[sid]), self.group if sid in wanted else ""
            changes.append(ResourceChange(sid, sid, settings, settings.with_options({"group": group})))
        return Premise(resource_steps.ha_manager_node(cluster), before, after, tuple(changes))


@dataclass(frozen=True, slots=True)
class _WriteGroup(_ManageGroup):
    """The base class of procedures that create or change a group."""

    request: RuleRequest = field(metadata=stored_as("wish"))

    @property
    def typed_comment(self) -> str:
        return self.request.comment or ""

    def _requested(self, cluster: Cluster, before: RuleSettings | None) -> RuleSettings:
        return requested_group(cluster, self.request, before)

    def _requested_members(self, cluster: Cluster, members: Collection[str]) -> Collection[str]:
        return requested_members(cluster, self.request, members)


@dataclass(frozen=True, slots=True)
class AddGroup(_WriteGroup):
    """Create an HA group. If a group of this name exists, it must have the same settings."""

    name = "ha.add-group"
    verb = "create"


@dataclass(frozen=True, slots=True)
class SetGroup(_WriteGroup):
    """Change an HA group or its members. Settings that are not requested stay unchanged."""

    name = "ha.set-group"
    verb = "change"

    def premise(self, cluster: Cluster) -> Premise:
        premise, setting = _WriteGroup.premise(self, cluster), self.request.failback
        if setting is None:
            return premise
        vmids = (resource.vmid for resource in cluster.ha.resources.value.values() if resource.group == self.group)
        return replace(premise, failback=FailbackRecord.for_change(cluster, vmids, is_off=not setting))


@dataclass(frozen=True, slots=True)
class RemoveGroup(_ManageGroup):
    """Remove an HA group. Its members remain HA resources and may then run on any node."""

    name = "ha.remove-group"
    verb = "remove"
