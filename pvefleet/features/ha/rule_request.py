"""The operator's request for an HA rule or group, and the settings that result from it.

Rules and groups take the same options. ``--prefer pve03,pve01`` becomes node priorities, where higher is preferred. If
a resource affinity rule on one of the guests forbids different priorities, all nodes get the same priority.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.node_name import unknown_node_hint
from pvefleet.core.stored_names import stored_as
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.listing import match_guests
from pvefleet.features.guests.selector import Selector, TermKind, parse
from pvefleet.features.ha.rule_settings import NEGATIVE, RuleSettings
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.ha.rule_kinds import RuleKind
from pvefleet.model.ha.rules import all_constraints
from pvefleet.model.nodes.releases import NEGATIVE_RULES_SINCE, pve_release


@dataclass(frozen=True, slots=True)
class RuleRequest:
    """The requested settings of a rule or group. An empty or None field leaves its setting unchanged.

    Attributes:
        guests: a selector of the guests that replace all current members.
        add_guests, drop_guests: selectors of the guests to add and to remove.
        prefer: tiers of preferred nodes, the best first. The nodes in one tier have equal priority.
        avoid: the nodes on which the guests should not run.
        affinity: ``positive`` keeps the guests together, ``negative`` keeps them apart.
        strict: whether the guests must not run on any other node.
        disabled: whether the rule is disabled.
        failback: whether the guests of a group return to a node with a higher priority.
    """

    guests: str = ""
    add_guests: str = field(default="", metadata=stored_as("more"))
    drop_guests: str = field(default="", metadata=stored_as("fewer"))
    prefer: tuple[tuple[str, ...], ...] = ()
    avoid: tuple[str, ...] = ()
    affinity: str = ""
    strict: bool | None = None
    comment: str | None = None
    disabled: bool | None = field(default=None, metadata=stored_as("off"))
    failback: bool | None = None


def not_an_ha_resource(vmid: int) -> UsageError:
    """Return the error for a guest that a command requires to be an HA resource."""
    return UsageError(
        f"guest {vmid} is not an HA resource", hint=pvefleet_step("add it to HA first", TaskCall("ha.add", vmid))
    )


def select_ha_resources(cluster: Cluster, selector_text: str) -> tuple[str, ...]:
    """Return the IDs of the HA resources that a selector matches. A guest given by VMID or name must be one."""
    selector = parse(selector_text)
    chosen, managed = match_guests(cluster, selector).guests, cluster.ha.resources.or_none
    if managed is None or not chosen:
        raise Refused("the guest list or the HA resource configuration could not be read")
    outside = [guest for guest in chosen if guest.sid not in managed]
    named = [guest for guest in outside if _is_named_explicitly(guest, selector)]
    if named or len(outside) == len(chosen):
        vmids = ",".join(str(guest.vmid) for guest in named or outside)
        hint = pvefleet_step("add them to HA first", TaskCall("ha.add", vmids))
        raise UsageError(f"these guests are not HA resources: {vmids}", hint=hint)
    return tuple(guest.sid for guest in chosen if guest.sid in managed)


def _is_named_explicitly(guest: Guest, selector: Selector) -> bool:
    return any(
        term.first == term.last == guest.vmid if term.kind is TermKind.RANGE else term.value == guest.name.or_none
        for term in selector.terms
        if term.kind in (TermKind.RANGE, TermKind.NAME) and not term.excludes
    )


def requested_rule(cluster: Cluster, name: str, request: RuleRequest, before: RuleSettings | None) -> RuleSettings:
    """Return the settings of a rule after applying *request* to *before*, which is None for a new rule."""
    if before is None:
        kind = RuleKind.RESOURCE_AFFINITY if request.affinity else RuleKind.NODE_AFFINITY
        before = RuleSettings(kind, (), ())
    _require_matching_type(name, request, before)
    settings = replace(before, guests=_members(cluster, request, before))
    if not settings.guests:
        hint = pvefleet_step("remove the rule instead", TaskCall("ha.remove-rule", name))
        raise UsageError(f"HA rule {name} would have no resources left", hint=hint)
    options = {"comment": request.comment, "disable": request.disabled, "strict": request.strict}
    if not (request.prefer or request.avoid):
        return settings.with_options(options | {"affinity": request.affinity or None})
    negative = bool(request.avoid) and _all_support_negative_rules(cluster)
    resource_rules = (rule for rule in all_constraints(cluster.ha) if rule.kind is RuleKind.RESOURCE_AFFINITY)
    in_resource_rules = {sid for rule in resource_rules if not rule.disabled for sid in rule.resources}
    equal_priority = not in_resource_rules.isdisjoint(settings.guests)
    nodes = requested_nodes(cluster, request, equal_priority=equal_priority, negative=negative)
    return replace(settings, nodes=nodes).with_options(options | {"affinity": NEGATIVE if negative else ""})


def requested_group(cluster: Cluster, request: RuleRequest, before: RuleSettings | None) -> RuleSettings:
    """Return the settings of a group after applying *request* to *before*, which is None for a new group."""
    settings = before or RuleSettings(RuleKind.GROUP, (), ())
    if request.prefer or request.avoid:
        settings = replace(settings, nodes=requested_nodes(cluster, request))
    nofailback = None if request.failback is None else not request.failback
    return settings.with_options({"comment": request.comment, "restricted": request.strict, "nofailback": nofailback})


def _require_matching_type(name: str, request: RuleRequest, rule: RuleSettings) -> None:
    if rule.type == RuleKind.RESOURCE_AFFINITY:
        if request.prefer or request.avoid:
            hint = "create a separate node affinity rule"
            raise UsageError(f"HA rule {name} is a resource affinity rule and cannot list nodes", hint=hint)
        if request.strict is not None:
            raise UsageError(f"HA rule {name} is a resource affinity rule, which is always strict")
    elif request.affinity:
        message = f"HA rule {name} is a node affinity rule and cannot keep resources together or apart"
        raise UsageError(message, hint="create a separate resource affinity rule")


def _members(cluster: Cluster, request: RuleRequest, before: RuleSettings) -> tuple[str, ...]:
    """Return the rule's new resources. If they change, non-HA guests are dropped, because ha-manager rejects them."""
    sids = requested_members(cluster, request, before.guests)
    if sids == set(before.guests):
        return before.guests
    return tuple(sorted(sids.intersection(cluster.ha.resources.value)))


def requested_members(cluster: Cluster, request: RuleRequest, before: Collection[str]) -> set[str]:
    """Return the resources of a rule or group after applying *request* to the current ones in *before*."""
    sids = set(select_ha_resources(cluster, request.guests) if request.guests else before)
    sids.update(select_ha_resources(cluster, request.add_guests) if request.add_guests else ())
    return sids.difference(
        [guest.sid for guest in match_guests(cluster, parse(request.drop_guests)).guests] if request.drop_guests else ()
    )


def requested_nodes(
    cluster: Cluster, request: RuleRequest, *, equal_priority: bool = False, negative: bool = False
) -> tuple[tuple[str, int], ...]:
    """Return the nodes that the rule or group must list, with their priorities.

    Args:
        equal_priority: whether to give all nodes the same priority, regardless of their order.
        negative: whether the avoided nodes can be listed in a negative rule. If not, all other nodes are listed.
    """
    if request.avoid:
        avoided = resolve_node_names(cluster, request.avoid)
        others = set(_cluster_nodes(cluster).values()).difference(avoided)
        if not others:
            raise UsageError("--avoid excludes every node of the cluster", hint="allow at least one node")
        return tuple((node, 0) for node in sorted(avoided if negative else others))
    priorities: dict[str, int] = {}
    for priority, names in enumerate(reversed(request.prefer), 1):
        priorities |= dict.fromkeys(
            resolve_node_names(cluster, names), 0 if equal_priority or len(request.prefer) == 1 else priority
        )
    return tuple(sorted(priorities.items()))


def _cluster_nodes(cluster: Cluster) -> dict[str, str]:
    """Map both names of each node, in hosts.toml and in the cluster, to its name in the cluster."""
    names = cluster.names
    peers = [peer.name for peer in cluster.membership.peers] or list(names.cluster_names)
    return {alias: names.in_cluster(peer) for peer in peers for alias in (names.in_cluster(peer), peer)}


def resolve_node_names(cluster: Cluster, names: Sequence[str]) -> list[str]:
    """Return the cluster's names for these nodes. Raise UsageError for a node that is not in the cluster."""
    nodes = _cluster_nodes(cluster)
    unknown = [name for name in names if name not in nodes]
    if unknown:
        raise UsageError(
            f"the cluster has no node {unknown[0]}", hint=unknown_node_hint(unknown[0], sorted(set(nodes.values())))
        )
    return [nodes[name] for name in names]


def _all_support_negative_rules(cluster: Cluster) -> bool:
    peers = {peer.name for peer in cluster.membership.peers}
    return all(pve_release(node) >= NEGATIVE_RULES_SINCE for node in cluster.nodes if node.name in peers)
