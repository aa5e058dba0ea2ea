"""``ha.add-group``, ``ha.set-group`` and ``ha.remove-group``: HA groups, which place guests up to Proxmox VE 8."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field, replace
from typing import ClassVar

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.findings.ha import HA_GUEST_IN_ERROR, RULE_LOSES_GUEST
from pvefleet.core.stored_names import stored_as
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.steps import Step
from pvefleet.features.guests.owed_steps import FailbackRecord
from pvefleet.features.guests.steps import guest_state
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.ha import estimate, resource_steps, rule_steps
from pvefleet.features.ha.manage_rules import ManagePlacement, require_existing
from pvefleet.features.ha.resource_steps import HaSettings, ResourceChange, settings_of
from pvefleet.features.ha.rule_request import RuleRequest, requested_group, requested_members
from pvefleet.features.ha.rule_settings import RuleSettings, configured_groups, require_group_support, with_group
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

    group: str

    @property
    def summary(self) -> str:
        return f"{self.verb} HA group {self.group}"

    def new_settings(
        self, cluster: Cluster, ha: HaModel, before: RuleSettings | None, members: Collection[str]
    ) -> tuple[RuleSettings | None, Collection[str]]:
        """Return the group's new settings (None to remove it) and its members. Raise if the change is invalid."""
        raise NotImplementedError

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        ha, premise = self._change(cluster)
        for guest in premise.guests:
            service = ha.services.get(guest.sid)
            if service and service.state == "error":
                message = f"cannot change HA resource {guest.sid}: it is in error state"
                yield HA_GUEST_IN_ERROR.finding(guest.sid, message, guest=guest.sid[3:])
            old = _group_of(guest.before)
            if old not in ("", self.group):
                message = f"{guest.sid} will leave HA group {old}, because a resource can be in only one group"
                yield RULE_LOSES_GUEST.finding(old, message)
        yield from estimate.move_findings(cluster, *self._models(cluster))

    def premise(self, cluster: Cluster) -> Premise:
        return replace(self._change(cluster)[1], promises=rule_steps.promises_for_moves(cluster, self._moves(cluster)))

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

    def _models(self, cluster: Cluster) -> tuple[HaModel, HaModel]:
        ha, premise = self._change(cluster)
        members = {guest.sid: _group_of(guest.after) for guest in premise.guests}
        return ha, with_group(cluster, ha, self.group, premise.after, members)

    def _change(self, cluster: Cluster) -> tuple[HaModel, Premise]:
        ha = cluster.ha
        require_group_support(ha, self.group)
        before = configured_groups(ha, self.typed_comment).get(self.group)
        resources = ha.resources.value
        members = frozenset(sid for sid, resource in resources.items() if resource.group == self.group)
        after, wanted = self.new_settings(cluster, ha, before, members)
        changed = sorted(members.symmetric_difference(wanted))
        guests = tuple(
            _group_change(sid, settings_of(resources[sid]), self.group if sid in wanted else "") for sid in changed
        )
        return ha, Premise(resource_steps.ha_manager_node(cluster), before, after, guests)


def _group_of(settings: HaSettings | None) -> str:
    return dict(settings.options).get("group", "") if settings else ""


def _group_change(sid: str, before: HaSettings, group: str) -> ResourceChange:
    options = dict(before.options) | {"group": group}
    after = replace(before, options=tuple(sorted((name, value) for name, value in options.items() if value)))
    return ResourceChange(sid, sid, before, after)


@dataclass(frozen=True, slots=True)
class _WriteGroup(_ManageGroup):
    """The base class of procedures that create or change a group."""

    request: RuleRequest = field(metadata=stored_as("wish"))

    @property
    def typed_comment(self) -> str:
        return self.request.comment or ""


@dataclass(frozen=True, slots=True)
class AddGroup(_WriteGroup):
    """Create an HA group."""

    name = "ha.add-group"
    verb: ClassVar[str] = "create"

    def new_settings(
        self, cluster: Cluster, ha: HaModel, before: RuleSettings | None, members: Collection[str]
    ) -> tuple[RuleSettings | None, Collection[str]]:
        """Return the new group. If a group of this name exists, it must have the same settings."""
        after = requested_group(cluster, self.request, None)
        if before not in (None, after):
            hint = pvefleet_step("use", TaskCall("ha.set-group", self.group), condition="to change the group")
            raise UsageError(f"HA group {self.group} already exists with different settings", hint=hint)
        return after, requested_members(cluster, ha, self.request, members)


@dataclass(frozen=True, slots=True)
class SetGroup(_WriteGroup):
    """Change an HA group or its members. Settings that are not requested stay unchanged."""

    name = "ha.set-group"
    verb: ClassVar[str] = "change"

    def new_settings(
        self, cluster: Cluster, ha: HaModel, before: RuleSettings | None, members: Collection[str]
    ) -> tuple[RuleSettings | None, Collection[str]]:
        require_existing("group", self.group, configured_groups(ha))
        return requested_group(cluster, self.request, before), requested_members(cluster, ha, self.request, members)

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
    verb: ClassVar[str] = "remove"

    def new_settings(
        self,
        cluster: Cluster,  # noqa: ARG002
        ha: HaModel,
        before: RuleSettings | None,  # noqa: ARG002
        members: Collection[str],  # noqa: ARG002
    ) -> tuple[RuleSettings | None, Collection[str]]:
        require_existing("group", self.group, configured_groups(ha))
        return None, ()
