"""Add the gates that depend on the cluster as it is when a run starts, resumes or is undone."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import TakenRisk
from pvefleet.engine.steps import ActionStep, Step
from pvefleet.model.cluster import Cluster


def with_step_guard(
    procedure: Procedure[Any], lanes: tuple[Lane, ...], accepted: Iterable[TakenRisk], cluster: Cluster
) -> tuple[Lane, ...]:
    """Return *lanes* with the gates of the procedure's ``step_guard``."""
    guard = procedure.traits.step_guard
    if guard is None:
        return lanes
    keys = frozenset(f"{risk.code}:{risk.subject}" for risk in accepted)

    def guarded(step: Step) -> Step:
        return guard(step, cluster, keys) if isinstance(step, ActionStep) else step

    return tuple(replace(lane, steps=tuple(map(guarded, lane.steps))) for lane in lanes)
