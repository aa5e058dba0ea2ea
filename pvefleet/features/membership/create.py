"""``cluster.create``: create a cluster on one node, which keeps its guests and its configuration."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from pvefleet.core.advice import NextStep, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import detached
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.engine.steps import ActionStep
from pvefleet.features.membership import join_checks as joining
from pvefleet.features.membership import preflight
from pvefleet.features.membership.join_scripts import member_options
from pvefleet.features.membership.preflight_records import Candidate
from pvefleet.model.cluster import Cluster
from pvefleet.model.runs.detached_tasks import is_not_running

_TASK = "create"
_TIMEOUT = 90.0
"""Timeout of ``pvecm create``. It normally takes 5 s, mostly for restarting corosync and pmxcfs."""


@dataclass(frozen=True, slots=True)
class CreatePremise:
    """The name of the new cluster."""

    cluster: str


@dataclass(frozen=True, slots=True)
class CreateCluster(Procedure[CreatePremise]):
    """Create a cluster whose only member is ``founder``."""

    name = "cluster.create"
    traits = Traits(keeps_backup=True, next_task="cluster.preflight")

    founder: Candidate

    @property
    def summary(self) -> str:
        return f"create a cluster on {self.founder.name}"

    def detailed_summary(self, premise: CreatePremise) -> str:
        return f"create cluster {premise.cluster} on {self.founder.name}"

    def advice(self, outcome: Outcome[CreatePremise]) -> Iterator[NextStep]:
        if outcome.applied:
            yield pvefleet_step("", TaskCall("-H NODE cluster.join"), condition="To add another node to the cluster")

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        yield from preflight.create_findings(cluster, founder=self.founder)

    def premise(self, cluster: Cluster) -> CreatePremise:
        return CreatePremise(cluster.name)

    def lanes(self, premise: CreatePremise) -> Iterator[Lane]:
        node = self.founder.name
        native = ("pvecm", "create", premise.cluster, *member_options(self.founder))
        yield Lane(
            (
                ActionStep(
                    id=f"create/{node}",
                    title=f"create cluster {premise.cluster} on {node}",
                    gate=(partial(is_not_running, node=node, task=_TASK),),
                    # The start command checks again that no earlier task is still running.
                    allow_cached_facts=True,
                    act=(detached.start(node, _TASK, native, seconds=_TIMEOUT),),
                    done=(partial(joining.is_admitted, node=node, task=_TASK),),
                    settled=(
                        partial(joining.is_full_member, node=node),
                        partial(is_not_running, node=node, task=_TASK),
                    ),
                    watch=(detached.watch_task(node, _TASK, writable=True),),
                    timeout=_TIMEOUT,
                ),
            )
        )
