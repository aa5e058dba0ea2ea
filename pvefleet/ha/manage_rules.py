"""``ha.add-rule``, ``ha.set-rule`` and ``ha.remove-rule``: where guests may be, and which together or apart."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import ClassVar

from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.run import GuestMove
from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.engine.procedure import Lane, Procedure
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.findings.ha import NODES_ALIKE, RULE_WITHOUT_NODE, RULE_WOULD_BE_DROPPED
from pvefleet.guests.guest_state import GuestPromise
from pvefleet.ha import estimate, impact, rule_moves, rule_steps
from pvefleet.ha.guest_steps import writer
from pvefleet.ha.ha_conflicts import shortened
from pvefleet.ha.ha_placement import followed, judge
from pvefleet.ha.ha_rule_findings import rule_findings
from pvefleet.ha.rule_request import RuleWish, wished_rule
from pvefleet.ha.rule_settings import RuleSettings, require_rules, rules, with_rules

_MOST_RULES = 4
READS = frozenset(
    {Section.QUORUM, Section.HA, Section.GUESTS, Section.GUEST_CONFIGS, Section.REPLICATION_CONFIG, Section.ROOM}
)


@dataclass(frozen=True, slots=True)
class Premise:
    """What the plan rests on.

    Attributes:
        through: the node whose ``ha-manager`` is asked.
        before, after: the rule as it is, and as it is to be; None: there is none.
        strange: guests in it that are not under HA.
        promises: the final state of the guests that HA moves because of the change.
    """

    through: str
    before: RuleSettings | None
    after: RuleSettings | None
    strange: tuple[str, ...] = ()
    promises: tuple[GuestPromise, ...] = field(default=(), compare=False)


@dataclass(frozen=True, slots=True)
class _ManageRule(Procedure[Premise]):
    """A change of the one rule that is called so."""

    reads: ClassVar[frozenset[Section]] = READS
    premise_type: ClassVar[type[Premise]] = Premise

    rule: str

    def after(self, facts: ClusterFacts, ha: HaView, before: RuleSettings | None) -> RuleSettings | None:
        """Return what is to be set for the rule; None: there is to be none. Raises where that cannot be."""
        raise NotImplementedError

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield what the HA manager would make of it."""
        ha, _, after = self._change(facts)
        then = with_rules(facts, ha, {self.rule: after})
        yield from conflict_findings(ha, then, self.rule if after else "")
        yield from (
            one
            for one in rule_findings(then, judge(then), membership(facts))
            if one.code == RULE_WITHOUT_NODE and one.subject == self.rule
        )
        yield from estimate.move_findings(facts, ha, then)

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return the rule as it is, and as it is to be."""
        ha, before, after = self._change(facts)
        strange = tuple(sid for sid in (before.guests if before else ()) if sid not in (ha.resources or {}))
        return Premise(
            writer(facts, ha), before, after, strange, rule_moves.promises_of(facts, self.guest_moves(facts))
        )

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield the one step; none where the rule is so already."""
        if premise.before != premise.after:
            step = rule_steps.change(
                self.rule,
                premise.before,
                premise.after,
                through=premise.through,
                strange=premise.strange,
                atomic=True,
            )
            yield Lane(rule_moves.verified((step,), premise.promises))

    def impact(self, premise: Premise, facts: ClusterFacts) -> tuple[str, ...]:  # noqa: ARG002
        """Name the guests that HA moves because of the change."""
        return impact.of_moves(facts, self.guest_moves(facts))

    def guest_moves(self, facts: ClusterFacts) -> tuple[GuestMove, ...]:
        """Return the guests that HA would move because of it."""
        ha, _, after = self._change(facts)
        return estimate.moves(facts, ha, with_rules(facts, ha, {self.rule: after}))

    def _change(self, facts: ClusterFacts) -> tuple[HaView, RuleSettings | None, RuleSettings | None]:
        ha = ha_view(facts, membership(facts))
        require_rules(ha, self.rule)
        before = rules(ha).get(self.rule)
        return ha, before, self.after(facts, ha, before)


def conflict_findings(now: HaView, then: HaView, rule: str = "") -> Iterator[Finding]:
    """Yield the rules that the HA manager would begin to drop, and *rule* in any case: ``ha-manager`` refuses that."""
    _, before, _ = followed(now)
    every, dropped, _ = followed(then)
    new = [one for one in every if one.key in dropped and (one.key not in before or one.name == rule)]
    if new:
        names = shortened([one.name for one in new])
        evidence = [f"{one.name}: {reason}" for one in new[:_MOST_RULES] for reason in dropped[one.key]]
        ranked = [one for one in new if len({node.priority for node in one.nodes}) > 1 and one.name != rule]
        evidence += [
            f"give all nodes equal priority: {PROGRAM} ha.set-rule {one.name} "
            f"--prefer {'/'.join(node.node for node in one.nodes)}"
            for one in ranked[:_MOST_RULES]
        ]
        message = f"the CRM would ignore HA {'rule' if len(new) == 1 else 'rules'} {names} because of a conflict"
        yield RULE_WOULD_BE_DROPPED.finding(rule or new[0].name, message, evidence)


@dataclass(frozen=True, slots=True)
class _WriteRule(_ManageRule):
    """A rule made, or changed."""

    wish: RuleWish

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield also that the order of nodes is of no account, where one was given."""
        yield from _ManageRule.findings(self, facts)
        _, _, after = self._change(facts)
        if len(self.wish.prefer) > 1 and after and not any(priority for _, priority in after.nodes):
            message = (
                f"all nodes of HA rule {self.rule} get equal priority, because one of its resources is in a resource "
                "affinity rule"
            )
            yield NODES_ALIKE.finding(self.rule, message)


@dataclass(frozen=True, slots=True)
class AddRule(_WriteRule):
    """Make a rule."""

    name: ClassVar[str] = "ha.add-rule"

    @property
    def summary(self) -> str:
        """What it does."""
        return f"create HA rule {self.rule}"

    def after(self, facts: ClusterFacts, ha: HaView, before: RuleSettings | None) -> RuleSettings | None:
        """Return the new rule; one of this name that is there already has to be just so."""
        after = wished_rule(facts, ha, self.rule, self.wish, None)
        if before not in (None, after):
            hint = f"to change the rule, use: {PROGRAM} ha.set-rule {self.rule}"
            raise UsageError(f"HA rule {self.rule} already exists with different settings", hint=hint)
        return after


@dataclass(frozen=True, slots=True)
class SetRule(_WriteRule):
    """Change a rule; what is not wished for stays."""

    name: ClassVar[str] = "ha.set-rule"

    @property
    def summary(self) -> str:
        """What it does."""
        return f"change HA rule {self.rule}"

    def after(self, facts: ClusterFacts, ha: HaView, before: RuleSettings | None) -> RuleSettings | None:
        """Return the rule with the changes."""
        return wished_rule(facts, ha, self.rule, self.wish, _there(ha, self.rule, before))


@dataclass(frozen=True, slots=True)
class RemoveRule(_ManageRule):
    """Remove a rule; its guests stay under HA."""

    name: ClassVar[str] = "ha.remove-rule"

    @property
    def summary(self) -> str:
        """What it does."""
        return f"remove HA rule {self.rule}"

    def after(self, facts: ClusterFacts, ha: HaView, before: RuleSettings | None) -> RuleSettings | None:  # noqa: ARG002
        """Return none."""
        _there(ha, self.rule, before)
        return None


def _there(ha: HaView, rule: str, before: RuleSettings | None) -> RuleSettings:
    if before is None:
        names = ", ".join(sorted(rules(ha)))
        hint = f"existing rules: {names}" if names else "the cluster has no HA rules"
        raise UsageError(f"HA rule {rule} does not exist", hint=hint)
    return before
