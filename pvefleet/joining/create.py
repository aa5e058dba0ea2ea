"""``cluster.create``: create a cluster on one node, which keeps its guests and its configuration."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from typing import ClassVar

from pvefleet.cluster.detached_tasks import idle
from pvefleet.cluster.preflight import Candidate
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.engine import detached
from pvefleet.engine.procedure import Lane, Procedure, Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.detached import TASKS
from pvefleet.facts.preflight import PREFLIGHT
from pvefleet.facts.section import Section
from pvefleet.joining import checks as joining
from pvefleet.joining import preflight
from pvefleet.joining.join_commands import member_options

_TASK = "create"
_SECONDS = 90.0
"""Timeout of ``pvecm create``. It normally takes 5 s, mostly for restarting corosync and pmxcfs."""


@dataclass(frozen=True, slots=True)
class Premise:
    """The name of the new cluster."""

    cluster: str


@dataclass(frozen=True, slots=True)
class Create(Procedure[Premise]):
    """Create a cluster whose only member is ``founder``."""

    name: ClassVar[str] = "cluster.create"
    reads: ClassVar[frozenset[Section]] = frozenset({PREFLIGHT, TASKS})
    keeps_backup: ClassVar[bool] = True
    premise_type: ClassVar[type[Premise]] = Premise

    founder: Candidate

    @property
    def summary(self) -> str:
        return f"create a cluster on {self.founder.name}"

    def summary_of(self, premise: Premise) -> str:
        return f"create cluster {premise.cluster} on {self.founder.name}"

    @property
    def next_command(self) -> str:
        return f"{PROGRAM} cluster.preflight"

    def follow_up_notes(self, premise: Premise) -> tuple[str, ...]:  # noqa: ARG002
        return (f"To add another node to the cluster: {PROGRAM} -H NODE cluster.join",)

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        yield from preflight.founding(facts, founder=self.founder)

    def premise(self, facts: ClusterFacts) -> Premise:
        return Premise(facts.cluster)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        node = self.founder.name
        native = ("pvecm", "create", premise.cluster, *member_options(self.founder))
        yield Lane(
            (
                Step(
                    id=f"create/{node}",
                    title=f"create cluster {premise.cluster} on {node}",
                    reads=frozenset({TASKS}),
                    gate=(partial(idle, node=node, task=_TASK),),
                    # The start command checks again that no earlier task is still running.
                    allow_cached_facts=True,
                    act=(detached.start(node, _TASK, native, seconds=_SECONDS),),
                    done=(partial(joining.taken_in, node=node, task=_TASK),),
                    settled=(partial(joining.inside, node=node), partial(idle, node=node, task=_TASK)),
                    watch=(detached.ended(node, _TASK, writable=True),),
                    timeout=_SECONDS,
                ),
            )
        )
