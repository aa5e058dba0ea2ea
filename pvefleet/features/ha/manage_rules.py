"""``ha.add-rule``, ``ha.set-rule`` and ``ha.remove-rule``: node affinity and resource affinity rules."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import ClassVar, TypeVar

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.findings.ha import NODE_PRIORITIES_EQUALIZED, RULE_WITHOUT_NODE, RULE_WOULD_CONFLICT
from pvefleet.core.program import PROGRAM
from pvefleet.core.stored_names import stored_as
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import Details, GuestMove
from pvefleet.facts.base import QUORUM
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.pve.node_logins import TRANSFER_NETWORKS
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.features.guests.sources.bandwidth import BANDWIDTH_LIMITS
from pvefleet.features.guests.steps import guest_state
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.ha import estimate, impact, rule_steps
from pvefleet.features.ha.resource_steps import ha_manager_node
from pvefleet.features.ha.rule_compliance import evaluate_rules
from pvefleet.features.ha.rule_findings import rule_findings
from pvefleet.features.ha.rule_request import RuleRequest, requested_rule
from pvefleet.features.ha.rule_settings import RuleSettings, configured_rules, require_rule_support, with_rules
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

    reads = frozenset({QUORUM, HA, GUESTS, GUEST_CONFIGS, REPLICATION, ROOM, TRANSFER_NETWORKS, ZFS, BANDWIDTH_LIMITS})
    verb: ClassVar[str]

    @property
    def typed_comment(self) -> str:
        """The comment that the operator has asked for."""
        return ""

    def impact(self, premise: _P, cluster: Cluster) -> tuple[str, ...]:  # noqa: ARG002
        return impact.move_impact(cluster, self._moves(cluster))

    def plan_details(self, premise: _P | None, cluster: Cluster) -> Details:  # noqa: ARG002
        return Details(guests=self._moves(cluster))

    def _moves(self, cluster: Cluster) -> tuple[GuestMove, ...]:
        """Return the guests that HA would move because of the change."""
        return estimate.predicted_moves(cluster, *self._models(cluster))

    def _models(self, cluster: Cluster) -> tuple[HaModel, HaModel]:
        """Return the HA model before and after the change."""
        raise NotImplementedError


@dataclass(frozen=True, slots=True)
class _ManageRule(ManagePlacement[Premise]):
    """The base class of procedures that change one HA rule."""

    rule: str

    @property
    def summary(self) -> str:
        return f"{self.verb} HA rule {self.rule}"

    def new_settings(self, cluster: Cluster, ha: HaModel, before: RuleSettings | None) -> RuleSettings | None:
        """Return the rule's new settings, or None to remove it. Raise if the change is invalid."""
        raise NotImplementedError

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        ha, _, after = self._change(cluster)
        changed = with_rules(cluster, ha, {self.rule: after})
        yield from conflict_findings(ha, changed, self.rule if after else "")
        yield from (
            finding
            for finding in rule_findings(changed, evaluate_rules(changed), cluster.membership)
            if finding.code == RULE_WITHOUT_NODE and finding.subject == self.rule
        )
        yield from estimate.move_findings(cluster, ha, changed)

    def premise(self, cluster: Cluster) -> Premise:
        ha, before, after = self._change(cluster)
        unmanaged = tuple(sid for sid in (before.guests if before else ()) if sid not in ha.resources.value)
        return Premise(
            ha_manager_node(cluster),
            before,
            after,
            unmanaged,
            rule_steps.promises_for_moves(cluster, self._moves(cluster)),
        )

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

    def _models(self, cluster: Cluster) -> tuple[HaModel, HaModel]:
        ha, _, after = self._change(cluster)
        return ha, with_rules(cluster, ha, {self.rule: after})

    def _change(self, cluster: Cluster) -> tuple[HaModel, RuleSettings | None, RuleSettings | None]:
        ha = cluster.ha
        require_rule_support(ha, self.rule)
        before = configured_rules(ha, self.typed_comment).get(self.rule)
        return ha, before, self.new_settings(cluster, ha, before)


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

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        yield from _ManageRule.findings(self, cluster)
        _, _, after = self._change(cluster)
        if len(self.request.prefer) > 1 and after and not any(priority for _, priority in after.nodes):
            message = (
                f"all nodes of HA rule {self.rule} get equal priority, because one of its resources is in a resource "
                "affinity rule"
            )
            yield NODE_PRIORITIES_EQUALIZED.finding(self.rule, message)


@dataclass(frozen=True, slots=True)
class AddRule(_WriteRule):
    """Create an HA rule."""

    name = "ha.add-rule"
    verb: ClassVar[str] = "create"

    def new_settings(self, cluster: Cluster, ha: HaModel, before: RuleSettings | None) -> RuleSettings | None:
        """Return the new rule. If a rule of this name exists, it must have the same settings."""
        after = requested_rule(cluster, ha, self.rule, self.request, None)
        if before not in (None, after):
            hint = pvefleet_step("use", TaskCall("ha.set-rule", self.rule), condition="to change the rule")
            raise UsageError(f"HA rule {self.rule} already exists with different settings", hint=hint)
        return after


@dataclass(frozen=True, slots=True)
class SetRule(_WriteRule):
    """Change an HA rule. Settings that are not requested stay unchanged."""

    name = "ha.set-rule"
    verb: ClassVar[str] = "change"

    def new_settings(self, cluster: Cluster, ha: HaModel, before: RuleSettings | None) -> RuleSettings | None:
        require_existing("rule", self.rule, configured_rules(ha))
        return requested_rule(cluster, ha, self.rule, self.request, before)


@dataclass(frozen=True, slots=True)
class RemoveRule(_ManageRule):
    """Remove an HA rule. Its guests remain HA resources."""

    name = "ha.remove-rule"
    verb: ClassVar[str] = "remove"

    def new_settings(self, cluster: Cluster, ha: HaModel, before: RuleSettings | None) -> RuleSettings | None:  # noqa: ARG002
        require_existing("rule", self.rule, configured_rules(ha))
        return None


def require_existing(kind: str, name: str, configured: Mapping[str, RuleSettings]) -> None:
    """Raise a UsageError that lists the existing rules or groups if *name* is not among them."""
    if name not in configured:
        hint = f"existing {kind}s: {', '.join(sorted(configured))}" if configured else f"the cluster has no HA {kind}s"
        raise UsageError(f"HA {kind} {name} does not exist", hint=hint)
