"""Predict where HA moves its guests in a drain."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping
from dataclasses import replace

from pvefleet.cluster.ha_model import HaModel
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.ha.estimate import BASIC, STATIC, estimate_placement
from pvefleet.ha.forecast import OutcomeKind, PredictedOutcome
from pvefleet.ha.resource_steps import STOPPED

_BY_LOAD = "HA may choose another node, depending on the current load"


def with_static_scheduler(ha: HaModel) -> HaModel:
    """Return the HA view with ``crs: ha=static``, which is also the best approximation of load-based scheduling."""
    assert ha.files is not None
    return replace(ha, files=replace(ha.files, options=replace(ha.files.options, scheduling=STATIC)))


def forecast_drain(
    facts: ClusterFacts, node: str, ha: HaModel, stopped: Collection[str]
) -> Mapping[str, PredictedOutcome]:
    """Predict what HA does with its guests once *node* is in maintenance and the guests in *stopped* are off."""
    resources = {
        name: replace(resource, state=STOPPED) if name in stopped else resource
        for name, resource in (ha.resources or {}).items()
    }
    by_load = ha.files is not None and ha.files.options.scheduling not in (BASIC, STATIC)
    view = replace(with_static_scheduler(ha) if by_load else ha, resources=resources)
    found = dict(estimate_placement(facts, view, drained=frozenset({node})).outcomes)
    rules_of: dict[str, list[str]] = defaultdict(list)
    for rule in ha.rules or ():
        for name in () if rule.disabled else rule.resources:
            rules_of[name].append(rule.id)
    for name, outcome in found.items():
        if outcome.kind is OutcomeKind.STUCK and (rules := ", ".join(rules_of[name])):
            found[name] = replace(outcome, reason=f"{outcome.reason} (rule {rules})")
        elif outcome.kind is OutcomeKind.MOVES and by_load:
            found[name] = replace(outcome, reason=_BY_LOAD)
    return found
