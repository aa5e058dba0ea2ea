"""Follow-up polls, made only when needed: for advice, black boxes, isolated nodes and configurations.

Configurations are missing if neither speaker (see :mod:`pvefleet.facts.guests.configs`) was reached and a third node
was not reached either, if a node's member list is stale, or if a node polls only itself.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace

from pvefleet.core.node import Outcome
from pvefleet.facts import isolation
from pvefleet.facts.advice_needs import NEEDS
from pvefleet.facts.agent import black_box
from pvefleet.facts.cluster import FactsScript, NodeReading, RawFacts, facts_script
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.guests import configs as guest_configs
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.host.network import NETWORK
from pvefleet.facts.section import Section
from pvefleet.facts.sources import Source

Readings = Sequence[Outcome[NodeReading]]
Ask = Callable[[Sequence[str], FactsScript], Readings]
"""Runs a script on the nodes with these names."""

_ALL, _REPLACED_SOURCE = guest_configs.ALL_NODES_SOURCE.name, guest_configs.SOURCES[0].name
_REPLACED_FILE = re.compile(
    rb"/etc/pve/.*Stale file handle|tar: \./.*: (Cannot stat|File removed|File shrank|file changed)"
)

SCRIPT = facts_script([guest_configs.ALL_NODES_SOURCE])
"""The script that reads the configuration files of all nodes from one node."""


def has_met_a_replaced_file(raw_facts: RawFacts) -> bool:
    """Check for a read that has failed because pmxcfs replaced the file at that moment."""
    readings = (outcome.value.answers.by_name.values() for outcome in raw_facts.outcomes if outcome.value)
    errors = (answer.stderr for answers in readings for answer in answers if answer.exit)
    return any(map(_REPLACED_FILE.search, errors))


def with_missing_configs(raw_facts: RawFacts, facts: ClusterFacts, ask: Ask) -> RawFacts:
    """Return *raw_facts* with its missing guest configurations added."""
    source_node = _node_to_poll(facts) if guest_configs.GUEST_CONFIGS in raw_facts.sections else None
    if source_node is None:
        return raw_facts
    reading = ask([source_node.name], SCRIPT)[0].value
    if reading is None:
        return raw_facts
    return raw_facts.with_answers(source_node.name, {_REPLACED_SOURCE: reading.answers.by_name[_ALL]})


def with_sections(raw_facts: RawFacts, sections: Collection[Section], ask: Ask) -> RawFacts:
    """Return *raw_facts* with these further sections from the nodes that have answered. Deferred sections come last."""
    nodes = [outcome.node for outcome in raw_facts.outcomes if outcome.value]
    read = {source.name for section in raw_facts.sections for source in section.sources}
    for is_deferred in (False, True):
        group = (section for section in sorted(sections) if section.is_deferred is is_deferred)
        sources = {source.name: source for section in group for source in section.sources if source.name not in read}
        if sources:
            raw_facts = _with_sources(raw_facts, nodes, list(sources.values()), ask)
    return replace(raw_facts, sections=raw_facts.sections.union(sections))


def with_advice_sections(raw_facts: RawFacts, facts: ClusterFacts, ask: Ask) -> RawFacts:
    """Return *raw_facts* with the sections that the advice for its faults needs."""
    if raw_facts.advice_sections is None:
        return raw_facts
    needed = {section for need in NEEDS if need.occurs and need.occurs(facts) for section in need.sections}
    if not (missing := needed - raw_facts.sections):
        return raw_facts
    return replace(with_sections(raw_facts, missing, ask), advice_sections=raw_facts.advice_sections | missing)


def with_black_boxes(raw_facts: RawFacts, facts: ClusterFacts, ask: Ask) -> RawFacts:
    """Return *raw_facts* with the agents' records of nodes that cannot report their guests."""
    readings = {outcome.node: outcome.value for outcome in raw_facts.outcomes if outcome.value}
    agent_nodes = [name for name, reading in readings.items() if black_box.parse_agent(reading.answers)]
    unresponsive = [node.pve_name for node in facts.nodes if not node.guests_owned.is_read]
    if not agent_nodes or not unresponsive:
        return raw_facts
    source = black_box.last_seen_source(unresponsive)
    for outcome in ask(agent_nodes, facts_script([], source)):
        if outcome.value is not None:
            raw_facts = raw_facts.with_answers(outcome.node, {source.name: outcome.value.answers.by_name[source.name]})
    return raw_facts


def with_isolated_networks(raw_facts: RawFacts, facts: ClusterFacts, ask: Ask) -> RawFacts:
    """Return *raw_facts* with the evidence for why nodes are cut off or split."""
    if isolation.ISOLATION not in raw_facts.sections:
        return raw_facts
    nodes, sources = isolation.follow_up_request(facts, has_network=NETWORK in raw_facts.sections)
    return _with_sources(raw_facts, nodes, sources, ask)


def _with_sources(raw_facts: RawFacts, nodes: Sequence[str], sources: Sequence[Source], ask: Ask) -> RawFacts:
    for outcome in ask(nodes, facts_script(sources)) if nodes else ():
        if outcome.value is not None:
            answers = outcome.value.answers.by_name
            raw_facts = raw_facts.with_answers(outcome.node, {source.name: answers[source.name] for source in sources})
    return raw_facts


def _node_to_poll(facts: ClusterFacts) -> NodeFacts | None:
    """Return the node to poll, or None if no configuration is missing or no node can supply it."""
    answers = filter(None, (node[GUEST_CONFIGS].files.or_none for node in facts.responding_nodes))
    read = {file.vmid for answer in answers for file in answer.files}

    def missing(node: NodeFacts) -> int:
        files = node[GUEST_CONFIGS].files.or_none
        if files is None or files.everything or not node.guests_owned.is_read:
            return 0
        return sum(guest.vmid not in read for guest in node.guests_owned.value.guests)

    candidates = filter(missing, facts.responding_nodes)
    return max(candidates, key=lambda node: (node.is_known_quorate, missing(node)), default=None)
