"""A cluster as it would look with other guests and rules under HA: for whatever judges one by its facts."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from parsers.ha_resources_cfg import HaResource
from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.membership import membership
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.ha import HA
from pvefleet.guests.guest_inventory import Guest
from pvefleet.ha.rule_request import sid_of
from pvefleet.ha.rule_settings import RuleSettings, with_group, with_rules


def view_of(facts: ClusterFacts) -> HaView:
    """Return HA as one picture."""
    return ha_view(facts, membership(facts))


def with_guests(facts: ClusterFacts, guests: Iterable[tuple[Guest, str]]) -> ClusterFacts:
    """Return the facts with these guests under HA as well, each with the state that is wanted of it."""
    view = view_of(facts)
    new = {
        sid_of(guest): HaResource(sid_of(guest), sid_of(guest)[:2], guest.vmid, state, None, None, None, None, "")
        for guest, state in guests
    }
    return _written(facts, replace(view, resources={**(view.resources or {}), **new}))


def with_rule(facts: ClusterFacts, name: str, settings: RuleSettings) -> ClusterFacts:
    """Return the facts with one more rule."""
    return _written(facts, with_rules(facts, view_of(facts), {name: settings}))


def with_members(facts: ClusterFacts, name: str, settings: RuleSettings, sids: tuple[str, ...]) -> ClusterFacts:
    """Return the facts with one more group, and its guests in it."""
    return _written(facts, with_group(facts, view_of(facts), name, settings, dict.fromkeys(sids, name)))


def _written(facts: ClusterFacts, view: HaView) -> ClusterFacts:
    """Return the facts as if every node's copy of HA's files said what *view* does."""
    nodes = []
    for node in facts.nodes:
        files = node.ha.files.value if node.ha else None
        if node.ha and files:
            files = replace(
                files,
                resources=replace(files.resources, value=tuple((view.resources or {}).values())),
                rules=replace(files.rules, value=tuple(view.rules or ())),
                groups=replace(files.groups, value=tuple((view.groups or {}).values())),
            )
            node = node.with_value(HA, replace(node.ha, files=replace(node.ha.files, value=files)))
        nodes.append(node)
    return replace(facts, nodes=tuple(nodes))
