"""Work out what a poll must read from what the checks ask of the cluster. No I/O of its own.

A check is pure, so it can be tried on any poll. If it asks for something that the poll lacks, its verdict does not
count, and the nodes are polled again. A step therefore needs no list of sections, and cannot forget one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import TypeVar

from pvefleet.engine.object_states import sections_to_identify
from pvefleet.engine.steps import Step
from pvefleet.facts.base import BASE, NO_BASE, QUORUM
from pvefleet.facts.demand import asked_by, recording
from pvefleet.facts.section import OtherCluster, ParsedSection, Reads, Section
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import Question

T = TypeVar("T")
_Kind = tuple[str, bool, bool]


def reads_of(questions: Iterable[Question], cluster: Cluster) -> Reads:
    """Return what *questions* ask of *cluster*."""
    return Reads().union(*(asked_by(question, cluster) for question in questions))


def missing_from(polled: Reads, asked: Reads) -> Reads:
    """Return the items of *asked* that a poll of *polled* does not provide."""
    provided: set[Section] = {subset for item in polled if isinstance(item, ParsedSection) for subset in item.subsets}
    if BASE in polled or polled.isdisjoint({QUORUM, NO_BASE}):
        provided |= {BASE, QUORUM}
    if OtherCluster() in polled:
        asked = frozenset(item for item in asked if not isinstance(item, OtherCluster) or item.standbys)
    return asked - polled - provided - {NO_BASE}


def poll_until_complete(poll: Callable[[Reads], Cluster], reads: Reads, needed: Callable[[Cluster], Reads]) -> Cluster:
    """Poll *reads*, and poll again with more for as long as the result lacks something that is *needed*."""
    cluster = poll(reads)
    while missing := missing_from(reads, needed(cluster)):
        reads |= missing
        cluster = poll(reads)
    return cluster


def decide(decision: Callable[[Cluster], T], cluster: Cluster, reads: Reads, poll: Callable[[Reads], Cluster]) -> T:
    """Return the *decision* on *cluster*, a poll of *reads*, or on a new poll if the decision asks for more.

    An error, such as a refusal, counts only if nothing was missing either.
    """
    while True:
        with recording() as asked:
            try:
                result = decision(cluster)
            except Exception:
                if not missing_from(reads, frozenset(asked)):
                    raise
        if not (missing := missing_from(reads, frozenset(asked))):
            return result
        reads |= missing
        cluster = poll(reads)


def answer(question: Callable[[Cluster], T], poll: Callable[[Reads], Cluster], reads: Reads = frozenset()) -> T:
    """Return the result of *question* from a poll of *reads*, and of whatever else it asks."""
    return decide(question, poll(reads), reads, poll)


def poll_for(poll: Callable[[Reads], Cluster], questions: Sequence[Question], reads: Reads = frozenset()) -> Cluster:
    """Return a poll that answers *questions*. The first attempt polls *reads*."""
    return poll_until_complete(poll, reads, lambda cluster: reads_of(questions, cluster))


def serving_from_one_poll(poll: Callable[[Reads], Cluster], expected: Reads) -> Callable[[Reads], Cluster]:
    """Return the cached *poll* so that all requests for parts of *expected* get one poll of the whole."""
    return lambda reads: poll(reads if missing_from(expected, reads) else expected)


@dataclass(frozen=True, slots=True)
class Demand:
    """The questions of a step for one poll: those about its goal, and if *before_action*, its pre-checks too."""

    step: Step
    before_action: bool
    further: tuple[Question, ...] = ()

    @property
    def kind(self) -> _Kind:
        """What the demands of similar steps, such as ``start/100`` and ``start/101``, have in common."""
        return self.step.id.partition("/")[0], self.before_action, bool(self.further)

    def reads(self, cluster: Cluster) -> Reads:
        """Return what the step asks of *cluster*."""
        gate = self.step.preconditions if self.before_action else ()
        return reads_of((*gate, *self.step.questions, *self.further), cluster)


@dataclass
class Forecast:
    """Predicts what the steps of a run will ask, so that one poll is usually enough.

    Attributes:
        first: a poll with many sections, such as that of the plan. It shows what a check asks after its first question.
    """

    first: Cluster
    _by_kind: dict[_Kind, Reads] = field(default_factory=dict)

    def expected(self, demand: Demand) -> Reads:
        """Return what to poll for *demand*."""
        if demand.kind not in self._by_kind:
            return self.asked(demand, self.first)
        return self._complete(demand, self._by_kind[demand.kind])

    def asked(self, demand: Demand, cluster: Cluster) -> Reads:
        """Return what *demand* needs of *cluster*, and expect the same of similar steps."""
        reads = demand.reads(cluster)
        self._by_kind[demand.kind] = self._by_kind.get(demand.kind, Reads()) | reads
        return self._complete(demand, reads)

    def _complete(self, demand: Demand, reads: Reads) -> Reads:
        step = demand.step
        return reads | sections_to_identify(step, reads, before_action=demand.before_action) | {step.base}
