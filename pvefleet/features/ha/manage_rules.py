"""``ha.add-rule``, ``ha.set-rule`` and ``ha.remove-rule``: node affinity and resource affinity rules."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import ClassVar, Literal, TypeVar

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.findings.ha import NODE_PRIORITIES_EQUALIZED, RULE_WITHOUT_NODE, RULE_WOULD_CONFLICT
from pvefleet.core.formatting import listed
from pvefleet.core.program import PROGRAM
from pvefleet.core.stored_names import stored_as
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import Details, GuestMove
from pvefleet.facts.base import QUORUM
from pvefleet.features.guests.steps import guest_state
from pvefleet.features.guests.steps.copy_estimate import estimate_copy
from pvefleet.features.guests.steps.downtime import LONG_SECONDS, restart_impact
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.ha import estimate, rule_steps
from pvefleet.features.ha.resource_steps import ha_manager_node
from pvefleet.features.ha.rule_compliance import evaluate_rules
from pvefleet.features.ha.rule_findings import rule_findings
from pvefleet.features.ha.rule_request import RuleRequest, requested_rule
from pvefleet.features.ha.rule_settings import RuleSettings, configured_settings, require_support, with_rules
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.rule_conflicts import abbreviate_names
from pvefleet.model.ha.rules import resolve_rules
from pvefleet.model.ha.state import HaModel

_P = TypeVar("_P")
_MAX_RULES = 4


@dataclass(frozen=True, slots=True)
class Premise:
    """The rule settings on which the plan depends.

    Attributes:
        through: the node on which ``ha-manager`` runs.
        before, after: the rule's current and new settings; None if the rule does not exist.
        unmanaged: the guests in the rule that are not HA resources.
        promises: the final state of the guests that HA moves because of the change.
    """

    through: str
    before: RuleSettings | None
    after: RuleSettings | None
    unmanaged: tuple[str, ...] = field(default=(), metadata=stored_as("strange"))
    promises: tuple[GuestPromise, ...] = field(default=(), compare=False)


@dataclass(frozen=True, slots=True)
class ManagePlacement(Procedure[_P]):
    """The base class of procedures that change one HA rule or group, and so may move guests."""

    extra_reads = frozenset({QUORUM})
    verb: ClassVar[Literal["create", "change", "remove"]]
    noun: ClassVar[Literal["rule", "group"]]

    @property
    def subject(self) -> str:
        """The name of the rule or group."""
        raise NotImplementedError

    @property
    def summary(self) -> str:
        return f"{self.verb} HA {self.noun} {self.subject}"

    @property
    def typed_comment(self) -> str:
        """The comment that the operator has asked for."""
        return ""

    def impact(self, premise: _P, cluster: Cluster) -> tuple[str, ...]:  # noqa: ARG002
        moves = self._moves(cluster)
        guests = cluster.guests_by_vmid
        moving = [guests[move.guest] for move in moves if move.target and move.starts]
        targets = {move.guest: move.target for move in moves}
        copies = {
            guest.vmid: estimate_copy(cluster, guest, targets[guest.vmid]) for guest in moving if guest.type != "qemu"
        }
        long = {vmid: copy for vmid, copy in copies.items() if copy.downtime is None or copy.downtime >= LONG_SECONDS}
        templates = {
            "HA live-migrates {} without downtime": [guest for guest in moving if guest.type == "qemu"],
            "HA restarts {} on another node, with a short downtime": [
                guests[vmid] for vmid in copies if vmid not in long
            ],
            "HA cannot move {} to a suitable node": [guests[move.guest] for move in moves if not move.target],
        }
        lines = (
            text.format(listed([guest.sid for guest in affected])) for text, affected in templates.items() if affected
        )
        return (*lines, *restart_impact("", (guests[vmid] for vmid in long), long))

    def plan_details(self, premise: _P | None, cluster: Cluster) -> Details:  # noqa: ARG002
        return Details(guests=self._moves(cluster))

    def _requested(self, cluster: Cluster, before: RuleSettings | None) -> RuleSettings | None:  # noqa: ARG002
        """Return *before* with the requested changes, or None to remove the rule or group."""
        return None

    def _settings(self, cluster: Cluster) -> tuple[RuleSettings | None, RuleSettings | None]:
        """Return the settings before and after the change. Raise if the change is invalid."""
        noun, name = self.noun, self.subject
        require_support(cluster.ha, name, group=noun == "group")
        existing = configured_settings(cluster.ha, self.typed_comment, group=noun == "group")
        before = existing.get(name)
        if self.verb == "create":
            after = self._requested(cluster, None)
            if before not in (None, after):
                hint = pvefleet_step("use", TaskCall(f"ha.set-{noun}", name), condition=f"to change the {noun}")
                raise UsageError(f"HA {noun} {name} already exists with different settings", hint=hint)
            return before, after
        if before is None:
            others = (
                f"existing {noun}s: {', '.join(sorted(existing))}" if existing else f"the cluster has no HA {noun}s"
            )
            raise UsageError(f"HA {noun} {name} does not exist", hint=others)
        return before, self._requested(cluster, before)

    def _moves(self, cluster: Cluster) -> tuple[GuestMove, ...]:
        """Return the guests that HA would move because of the change."""
        return estimate.predicted_moves(cluster, cluster.ha, self._changed_model(cluster))

    def _changed_model(self, cluster: Cluster) -> HaModel:
        """Return the HA model after the change."""
        raise NotImplementedError


@dataclass(frozen=True, slots=True)
class _ManageRule(ManagePlacement[Premise]):
    """The base class of procedures that change one HA rule."""

    noun = "rule"

    rule: str

    @property
    def subject(self) -> str:
        return self.rule

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        ha, changed = cluster.ha, self._changed_model(cluster)
        yield from conflict_findings(ha, changed, "" if self.verb == "remove" else self.rule)
        yield from (
            finding
            for finding in rule_findings(changed, evaluate_rules(changed), cluster.membership)
            if finding.code == RULE_WITHOUT_NODE and finding.subject == self.rule
        )
        yield from estimate.move_findings(cluster, ha, changed)

    def premise(self, cluster: Cluster) -> Premise:
        before, after = self._settings(cluster)
        unmanaged = tuple(sid for sid in (before.guests if before else ()) if sid not in cluster.ha.resources.value)
        promises = rule_steps.promises_for_moves(cluster, self._moves(cluster))
        return Premise(ha_manager_node(cluster), before, after, unmanaged, promises)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        if premise.before != premise.after:
            step = rule_steps.change_rule_step(
                self.rule,
                premise.before,
                premise.after,
                through=premise.through,
                unmanaged=premise.unmanaged,
                stable_for=rule_steps.pause_before(premise.promises),
                atomic=True,
            )
            yield Lane((step, *guest_state.verification_step(premise.promises)))

    def _changed_model(self, cluster: Cluster) -> HaModel:
        _, after = self._settings(cluster)
        return with_rules(cluster, cluster.ha, {self.rule: after})


def conflict_findings(current: HaModel, changed: HaModel, rule: str = "") -> Iterator[Finding]:
    """Yield a finding if the CRM would drop any further rule, or *rule* at all. ``ha-manager`` refuses such changes."""
    _, before, _ = resolve_rules(current)
    all_rules, dropped, _ = resolve_rules(changed)
    conflicting = [
        constraint
        for constraint in all_rules
        if constraint.key in dropped and (constraint.key not in before or constraint.name == rule)
    ]
    if conflicting:
        names = abbreviate_names([constraint.name for constraint in conflicting])
        evidence = [
            f"{constraint.name}: {reason}"
            for constraint in conflicting[:_MAX_RULES]
            for reason in dropped[constraint.key]
        ]
        ranked = [
            constraint
            for constraint in conflicting
            if len({node.priority for node in constraint.nodes}) > 1 and constraint.name != rule
        ]
        evidence += [
            f"give all nodes equal priority: {PROGRAM} ha.set-rule {constraint.name} "
            f"--prefer {'/'.join(node.node for node in constraint.nodes)}"
            for constraint in ranked[:_MAX_RULES]
        ]
        message = (
            f"the CRM would ignore HA {'rule' if len(conflicting) == 1 else 'rules'} {names} because of a conflict"
        )
        yield RULE_WOULD_CONFLICT.finding(rule or conflicting[0].name, message, evidence)


@dataclass(frozen=True, slots=True)
class _WriteRule(_ManageRule):
    """The base class of procedures that create or change a rule."""

    request: RuleRequest = field(metadata=stored_as("wish"))

    @property
    def typed_comment(self) -> str:
        return self.request.comment or ""

    def _requested(self, cluster: Cluster, before: RuleSettings | None) -> RuleSettings:
        return requested_rule(cluster, self.rule, self.request, before)

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        yield from _ManageRule.findings(self, cluster)
        _, after = self._settings(cluster)
        if len(self.request.prefer) > 1 and after and not any(priority for _, priority in after.nodes):
            message = (
                f"all nodes of HA rule {self.rule} get equal priority, because one of its resources is in a resource "
                "affinity rule"
            )
            yield NODE_PRIORITIES_EQUALIZED.finding(self.rule, message)


@dataclass(frozen=True, slots=True)
class AddRule(_WriteRule):
    """Create an HA rule. If a rule of this name exists, it must have the same settings."""

    name = "ha.add-rule"
    verb = "create"


@dataclass(frozen=True, slots=True)
class SetRule(_WriteRule):
    """Change an HA rule. Settings that are not requested stay unchanged."""

    name = "ha.set-rule"
    verb = "change"


@dataclass(frozen=True, slots=True)
class RemoveRule(_ManageRule):
    """Remove an HA rule. Its guests remain HA resources."""

    name = "ha.remove-rule"
    verb = "remove"
