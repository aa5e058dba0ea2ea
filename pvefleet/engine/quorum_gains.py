"""Check the guest starts that follow when a step gives a node quorum.

The engine does so for the plan, and again before the step acts. It polls nothing more while the nodes have quorum.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from pvefleet.core.finding import Finding
from pvefleet.core.findings.standby import STANDBY_NOT_CHECKED
from pvefleet.engine.acceptance import Accept, assess_risks
from pvefleet.engine.consequences import QuorumGain
from pvefleet.engine.reports.runs import TakenRisk
from pvefleet.engine.steps import Step, actions_in
from pvefleet.facts.demand import ask, if_polled
from pvefleet.facts.section import Reads, Section
from pvefleet.model.cluster import Cluster

ACCEPTABLE_CODES: tuple[str, ...] = (STANDBY_NOT_CHECKED,)
"""The risks of a start that the operator can accept, besides a source that has timed out."""


def pending_gains(steps: Iterable[Step], cluster: Cluster) -> tuple[QuorumGain, ...]:
    """Return the distinct gains of the steps whose effect does not exist yet."""
    gains = (step.gives_quorum for step in actions_in(steps) if step.gives_quorum and not step.is_done(cluster))
    return tuple(dict.fromkeys(gains))


def findings_of(gains: Iterable[QuorumGain], cluster: Cluster) -> tuple[Finding, ...]:
    """Return the findings of those *gains* whose sections the facts hold, and ask for the other sections."""
    polled = [gain for gain in gains if _has_sections(gain, cluster)]
    with if_polled():
        found = [finding for gain in polled for finding in gain.findings(cluster)]
    return tuple({(finding.code, finding.subject): finding for finding in found}.values())


@if_polled()
def describe(gains: Iterable[QuorumGain], cluster: Cluster) -> tuple[str, ...]:
    """Return the lines of a plan that name the starts."""
    return tuple(dict.fromkeys(line for gain in gains for line in gain.describe(cluster)))


def _has_sections(gain: QuorumGain, cluster: Cluster) -> bool:
    with if_polled():
        reads = gain.reads(cluster)
    ask(*reads)
    return all(
        item in node.sections for item in reads if isinstance(item, Section) for node in cluster.responding_nodes
    )


def observe_for(gain: QuorumGain, observe: Callable[[Reads], Cluster], latest: Cluster | None = None) -> Cluster:
    """Return the facts that *gain* needs. The *latest* facts suffice if they show that no node gains quorum."""
    polled = Reads()
    cluster = latest or observe(polled)
    while not (reads := gain.reads(cluster)) <= polled:
        polled |= reads
        cluster = observe(polled)
    return cluster


def blockers(gain: QuorumGain, cluster: Cluster, accepted: Iterable[TakenRisk]) -> Sequence[Finding]:
    """Return the findings of *gain* that block its step, although the run has the *accepted* risks."""
    accepts = [Accept(risk.code, risk.subject, risk.reason) for risk in accepted]
    return assess_risks(tuple(gain.findings(cluster)), accepts).blocking
