"""The commands that ``ha.wizard`` derives from its answers, and the HA configuration that they would produce."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.consequences import ResourceUpdate, with_resources
from pvefleet.engine.procedure import Procedure
from pvefleet.features.guests.listing import match_guests
from pvefleet.features.guests.selector import parse
from pvefleet.features.ha import resources_command, rules_command
from pvefleet.features.ha.manage_rules import conflict_findings
from pvefleet.features.ha.rule_request import requested_group, requested_rule
from pvefleet.features.ha.rule_settings import (
    RuleSettings,
    configured_settings,
    require_support,
    with_group,
    with_rules,
)
from pvefleet.features.wizards.ha_report import HaAnswers, HaStage, HaStageKind
from pvefleet.features.wizards.replica_nodes import partly_replicated, ranked
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.ha.state import HaModel

POLICIES = ("conditional", "freeze", "failover", "migrate")
"""The HA shutdown policies, which decide what happens to a node's guests on a shutdown or reboot."""
_MAX_IDS_IN_NAME = 3
_ADD, _ADD_RULE, _ADD_GROUP = "ha.add", "ha.add-rule", "ha.add-group"


@dataclass(frozen=True, slots=True)
class HaPlan:
    """The planned stages, and the facts as they would be afterwards."""

    stages: tuple[HaStage, ...]
    projected: Cluster


def selected_guests(cluster: Cluster, text: str) -> tuple[Guest, ...]:
    """Return the guests that match a selector. Raise UsageError for a template, which HA cannot start."""
    guests = match_guests(cluster, parse(text)).guests
    templates = [str(guest.vmid) for guest in guests if guest.is_template]
    if templates:
        raise UsageError(f"templates cannot be HA resources: {', '.join(templates)}")
    return guests


def is_managed(cluster: Cluster, guest: Guest) -> bool:
    """Check whether a guest is already an HA resource."""
    return guest.sid in cluster.ha.resources.or_else({})


def supports_rules(cluster: Cluster) -> bool:
    """Check whether the cluster supports affinity rules. Proxmox VE 8 has only HA groups."""
    return cluster.ha.all_support_rules is not False


def shutdown_policy(cluster: Cluster) -> str:
    """Return the current HA shutdown policy."""
    files = cluster.ha.files
    return files.options.shutdown_policy if files else POLICIES[0]


def plan_ha(cluster: Cluster, answers: HaAnswers) -> HaPlan:
    """Return the stages that remain to be run, in order. Raise UsageError or Refused for invalid answers."""
    if answers.shutdown not in ("", *POLICIES):
        raise UsageError(f"shutdown must be one of {', '.join(POLICIES)}, not {answers.shutdown!r}")
    guests, current = selected_guests(cluster, answers.guests), cluster.ha
    if not current.resources.is_read:
        raise Refused("the HA resource configuration could not be read")
    new = [guest for guest in guests if guest.sid not in current.resources.value]
    planned = [_add_stage(new, answers)] if new else []
    for add_stage in planned:
        stage_procedure(add_stage)
    added = (
        ResourceUpdate(guest.sid, "started" if answers.start or guest.state is GuestState.RUNNING else "stopped")
        for guest in new
    )
    cluster = _with_ha_config(cluster, with_resources(current, added))
    # Resource affinity rules come first, because their guests require all nodes to have the same priority.
    wanted = [(HaStageKind.TOGETHER, text) for text in answers.together]
    wanted += [(HaStageKind.APART, text) for text in answers.apart]
    for kind, selector in wanted:
        cluster, stage = _add_rule(cluster, current, kind, selected_guests(cluster, selector), "")
        planned += [stage] if stage else []
    parsed = (_preferred(text, answers.guests) for text in answers.prefer)
    preferences = [(selected_guests(cluster, selector), nodes) for selector, nodes in parsed]
    cluster, stages, restricted = _restricted(cluster, current, answers.restrict_to_replicas, preferences)
    planned += stages
    for preferring, nodes in preferences:
        # A guest can be in only one node affinity rule, and the strict rule already has its preference.
        if others := [guest for guest in preferring if guest.vmid not in restricted]:
            cluster, stage = _add_rule(cluster, current, HaStageKind.PREFER, others, nodes)
            planned += [stage] if stage else []
    return HaPlan(tuple(planned), cluster)


def restrictable(cluster: Cluster, answers: HaAnswers) -> str:
    """Return a selector for the HA resources that the wizard can restrict to the nodes with their replicas."""
    stages = plan_ha(cluster, replace(answers, restrict_to_replicas="@all")).stages
    return ",".join(dict(stage.options)["guests"] for stage in stages if stage.kind is HaStageKind.REPLICAS)


def _restricted(
    cluster: Cluster, current: HaModel, selector: str, preferences: Sequence[tuple[Sequence[Guest], str]]
) -> tuple[Cluster, list[HaStage], set[int]]:
    """Restrict the selected guests to their replica nodes. Return the new facts, the commands and the guests' IDs.

    A guest that already has another node affinity rule or group is skipped. Its warning stays in the report.
    """
    stages: list[HaStage] = []
    restricted: set[int] = set()
    for guests, nodes in partly_replicated(cluster, match_guests(cluster, parse(selector)).guests) if selector else ():
        preferred = next((text for preferring, text in preferences if any(guest in preferring for guest in guests)), "")
        try:
            updated, stage = _add_rule(
                cluster, current, HaStageKind.REPLICAS, guests, ranked(cluster, nodes, preferred)
            )
        except Refused:
            # Rules and groups cannot be changed during an upgrade from Proxmox VE 8.
            continue
        resources = cluster.ha.resources.or_else({})
        has_group = any(resources[guest.sid].group for guest in guests)
        if stage and (has_group or any(conflict_findings(cluster.ha, updated.ha))):
            continue
        cluster = updated
        stages += [stage] if stage else []
        restricted.update(guest.vmid for guest in guests)
    return cluster, stages, restricted


def validate_answers(cluster: Cluster, answers: HaAnswers) -> None:
    """Raise UsageError or Refused if the answers do not fit the cluster, or lead to rules that HA would ignore."""
    projected = plan_ha(cluster, answers).projected
    for finding in conflict_findings(cluster.ha, projected.ha):
        raise UsageError(finding.message, hint=finding.evidence[0])


def _preferred(text: str, default_selector: str) -> tuple[str, str]:
    """Split a preference into its guest selector, which defaults to *default_selector*, and its nodes."""
    selector, _, nodes = text.rpartition("=")
    return selector or default_selector, nodes


def _add_stage(guests: Sequence[Guest], answers: HaAnswers) -> HaStage:
    options = {"guests": _vmids(guests), "state": "started" if answers.start else ""}
    options["max_restart"] = str(answers.restarts) if answers.restarts != 1 else ""
    return _stage(HaStageKind.ADD, _ADD, "", options)


def _add_rule(
    cluster: Cluster, current: HaModel, kind: HaStageKind, guests: Sequence[Guest], nodes: str
) -> tuple[Cluster, HaStage | None]:
    """Return the facts with a new rule or group, and the stage that adds it, which is None if it already exists."""
    together, apart, strict = kind is HaStageKind.TOGETHER, kind is HaStageKind.APART, kind is HaStageKind.REPLICAS
    if (together or apart) and len(guests) == 1:
        message = f"a resource affinity rule needs at least two guests, but only {guests[0].vmid} was given"
        raise UsageError(message, hint="separate the guests with commas")
    view, named = cluster.ha, [str(guest.vmid) for guest in guests][:_MAX_IDS_IN_NAME]
    name = "-".join((kind, *named))
    request = rules_command.parse_rule_options(
        guests=_vmids(guests), prefer=nodes, together=together, apart=apart, strict=strict
    )
    is_group = not supports_rules(cluster)
    if is_group and request.affinity:
        hint = "omit together and apart until every node runs Proxmox VE 9"
        raise Refused("Proxmox VE 8 does not support resource affinity rules", hint=hint)
    require_support(current, name, group=is_group)
    settings = requested_group(cluster, request, None) if is_group else requested_rule(cluster, name, request, None)
    name, exists = _rule_name(name, settings, configured_settings(current, group=is_group))
    if exists:
        return cluster, None
    if is_group:
        task, view = _ADD_GROUP, with_group(cluster, view, name, settings, {guest.sid: name for guest in guests})
    else:
        task, view = _ADD_RULE, with_rules(cluster, view, {name: settings})
    options: dict[str, str | None] = {"guests": _vmids(guests), "prefer": nodes}
    if strict:
        options["strict"] = None
    elif not nodes:
        options[kind] = None
    return _with_ha_config(cluster, view), _stage(kind, task, name, options)


def _with_ha_config(cluster: Cluster, view: HaModel) -> Cluster:
    """Return the facts with the HA configuration on every node replaced by that of *view*, for the usual checks."""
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


def _rule_name(name: str, settings: RuleSettings, known: Mapping[str, RuleSettings]) -> tuple[str, bool]:
    """Return an unused name or the name of an identical rule, and whether that rule already exists."""
    tried, number = name, 2
    while tried in known and known[tried] != settings:
        tried, number = f"{name}-{number}", number + 1
    return tried, tried in known


def _stage(kind: HaStageKind, task: str, name: str, options: Mapping[str, str | None]) -> HaStage:
    given = [(option, value or "") for option, value in options.items() if value != ""]
    arguments = [name] if name else [given[0][1]]
    for option, value in given if name else given[1:]:
        arguments += [f"--{option.replace('_', '-')}", *([value] if value else [])]
    return HaStage(kind, task, name, tuple(given), TaskCall(task, *arguments))


def _vmids(guests: Sequence[Guest]) -> str:
    return ",".join(str(guest.vmid) for guest in guests)


def stage_procedure(stage: HaStage) -> Procedure[Any]:
    """Return the procedure of a stage's command."""
    options = dict(stage.options)
    if stage.task == _ADD:
        restarts = options.get("max_restart")
        return resources_command.add_resources(options["guests"], state=options.get("state", ""), max_restart=restarts)
    request = rules_command.parse_rule_options(
        guests=options["guests"],
        prefer=options.get("prefer", ""),
        together="together" in options,
        apart="apart" in options,
        strict="strict" in options,
    )
    add = rules_command.add_rule if stage.task == _ADD_RULE else rules_command.add_group
    return add(stage.name, request)


def manual_commands(cluster: Cluster, answers: HaAnswers) -> tuple[str, ...]:
    """Return the native commands that the operator must run, because pvefleet has no command for them."""
    if answers.shutdown in ("", shutdown_policy(cluster)):
        return ()
    return (f"On {cluster.ha.source_node}: pvesh set /cluster/options --ha shutdown_policy={answers.shutdown}",)
