"""The facts from which advice is chosen; see :mod:`pvefleet.facts.advice_needs`."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.facts.cluster_facts import AnyFacts, NodeFacts
from pvefleet.facts.section import Section
from pvefleet.model.cached_per_facts import cached_per_facts


def with_advice_facts(facts: AnyFacts) -> AnyFacts:
    """Return *facts* with the sections that were read only for advice."""
    return _merged(facts) if any(node.for_advice for node in facts.nodes) else facts


def only_for_advice(facts: AnyFacts, *sections: Section) -> AnyFacts:
    """Return *facts* in which these sections add no findings, but still decide the advice."""

    def hide(node: NodeFacts) -> NodeFacts:
        values = {section: node.values[section.name] for section in sections if section.name in node.values}
        for_advice = None if node.for_advice is None else {**node.for_advice, **values}
        return replace(node.without(*sections), for_advice=for_advice)

    return replace(facts, nodes=tuple(map(hide, facts.nodes)))


@cached_per_facts
def _merged(facts: AnyFacts) -> AnyFacts:
    def merge(node: NodeFacts) -> NodeFacts:
        more = node.for_advice or {}
        values = {**{section.name: value for section, value in more.items()}, **node.values}
        return replace(node, sections=node.sections.union(more), values=values, for_advice={})

    return replace(facts, nodes=tuple(map(merge, facts.nodes)))
