"""Adapt a fix to an operator who has only a saved configuration, and perhaps no hosts.toml yet."""

from __future__ import annotations

from dataclasses import replace
from shlex import quote

from pvefleet.core.advice import NextStep, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.cluster_facts import UNKNOWN_HOST
from pvefleet.model.cluster import Cluster


def for_saved_copy(cluster: Cluster, finding: Finding) -> Finding:
    """Return *finding* with commands that work after ``--offline``. A second call changes nothing."""
    if not cluster.saved_copy.path:
        return finding
    steps = [_on_copy(step, cluster.saved_copy.path) for step in finding.advice]
    needs_nodes = any(step.task and "--offline" not in step.arguments for step in steps)
    if needs_nodes and not cluster.saved_copy.has_inventory:
        address = "ADDRESS" if cluster.here == UNKNOWN_HOST else quote(cluster.here)
        discover = pvefleet_step("First create hosts.toml", TaskCall("cluster.discover", address))
        steps = [discover, *(step for step in steps if step != discover)]
    return finding.with_advice(tuple(steps))


def _on_copy(step: NextStep, path: str) -> NextStep:
    if step.task != "runbook.drill" or "--offline" in step.arguments:
        return step
    text = "Then renew the copy, and repeat the drill"
    return replace(step, text=text).map_call(lambda call: call.plus("--offline", path))
