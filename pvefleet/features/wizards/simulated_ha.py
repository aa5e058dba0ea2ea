"""Simulate additional HA resources and rules in the facts, so that the usual checks can evaluate them."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from parsers.ha_resources_cfg import HaResource
from pvefleet.features.ha.rule_request import sid_of
from pvefleet.features.ha.rule_settings import RuleSettings, with_group, with_rules
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.ha.state import HaModel


def with_guests(cluster: Cluster, guests: Iterable[tuple[Guest, str]]) -> Cluster:
    """Return the facts with *guests* added as HA resources, each with its requested state."""
    view = cluster.ha
    new = {
        sid_of(guest): HaResource(sid_of(guest), sid_of(guest)[:2], guest.vmid, state, None, None, None, None, "")
        for guest, state in guests
    }
    return _with_ha_config(
        cluster, replace(view, resources=view.resources.with_value({**view.resources.or_else({}), **new}))
    )


def with_rule(cluster: Cluster, name: str, settings: RuleSettings) -> Cluster:
    """Return the facts with one more rule."""
    return _with_ha_config(cluster, with_rules(cluster, cluster.ha, {name: settings}))


def with_members(cluster: Cluster, name: str, settings: RuleSettings, sids: tuple[str, ...]) -> Cluster:
    """Return the facts with one more group, which contains the resources *sids*."""
    return _with_ha_config(cluster, with_group(cluster, cluster.ha, name, settings, dict.fromkeys(sids, name)))


def _with_ha_config(cluster: Cluster, view: HaModel) -> Cluster:
    """Return the facts with the HA configuration on every node replaced by that of *view*."""
    nodes = []
    for node in cluster.nodes:
        if files := node.ha_files.or_none:
            files = replace(
                files,
                resources=files.resources.with_value(tuple(view.resources.or_else({}).values())),
                rules=files.rules.with_value(tuple(view.rules.or_else(()))),
                groups=files.groups.with_value(tuple(view.groups.or_else({}).values())),
            )
            node = node.with_ha_files(files)
        nodes.append(node)
    return replace(cluster, nodes=tuple(nodes))
