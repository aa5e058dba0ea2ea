"""One more round trip, only where it is needed: for the black boxes, and for guests whose configuration nobody read.

That happens where both speakers (see :mod:`pvefleet.facts.guest_configs`) were not reached and a node besides them
was not either, where a node's map of members is stale, and on a node that looks at itself alone.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from pvefleet.core.node import Outcome
from pvefleet.facts import black_box, guest_configs
from pvefleet.facts.cluster import FactsScript, NodeReading, RawFacts, facts_script
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.sources import Answer

Readings = Sequence[Outcome[NodeReading]]

_ALL, _PLACE = guest_configs.EVERYTHING.name, guest_configs.SOURCES[0].name

QUESTION = facts_script([guest_configs.EVERYTHING])
"""Asks one node for the configuration files of every node."""


def complete(look: RawFacts, facts: ClusterFacts, ask: Callable[[str, FactsScript], Outcome[NodeReading]]) -> RawFacts:
    """Return *look* with the configuration files that were missing in it; *ask* takes a node's name in hosts.toml."""
    teller = _teller(facts) if guest_configs.GUEST_CONFIGS in look.sections else None
    if teller is None:
        return look
    reading = ask(teller.name, QUESTION).value
    return look if reading is None else _with(look, teller.name, {_PLACE: reading.answers.by_name[_ALL]})


def with_black_boxes(
    look: RawFacts, facts: ClusterFacts, ask: Callable[[Sequence[str], FactsScript], Readings]
) -> RawFacts:
    """Return *look* with what the agents have kept of nodes that cannot tell of their guests; *ask* takes names."""
    keepers = [node.name for node in facts.responding_nodes if node.agent]
    silent = [node.pve_name for node in facts.nodes if node.guests_owned.value is None]
    if not keepers or not silent:
        return look
    source = black_box.last_seen_source(silent)
    for one in ask(keepers, facts_script([], source)):
        if one.value is not None:
            look = _with(look, one.node, {source.name: one.value.answers.by_name[source.name]})
    return look


def _with(look: RawFacts, node: str, more: Mapping[str, Answer]) -> RawFacts:
    at = [name for name, _ in look.nodes].index(node)
    before = look.outcomes[at]
    assert before.value is not None
    answers = replace(before.value.answers, by_name={**before.value.answers.by_name, **more})
    patched = replace(before, value=replace(before.value, answers=answers))
    return replace(look, outcomes=(*look.outcomes[:at], patched, *look.outcomes[at + 1 :]))


def _teller(facts: ClusterFacts) -> NodeFacts | None:
    """Return the node to ask, or None where nothing is missing or nobody is left who could know."""
    read = {
        file.vmid
        for node in facts.responding_nodes
        if node.guests and node.guests.files.value
        for file in node.guests.files.value.files
    }

    def missing(node: NodeFacts) -> int:
        files = node.guests.files.value if node.guests else None
        if files is None or files.everything or node.guests_owned.value is None:
            return 0
        return sum(guest.vmid not in read for guest in node.guests_owned.value.guests)

    def rank(node: NodeFacts) -> tuple[bool, int]:
        return bool(node.quorum.value and node.quorum.value.quorate), missing(node)

    able = [node for node in facts.responding_nodes if missing(node)]
    return max(able, key=rank) if able else None
