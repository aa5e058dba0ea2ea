"""The boot check in ``node.reboot`` and ``node.update``: a certain failure stops a reboot, and a risk is reported."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from pvefleet.core.advice import Fix, accept_step, pvefleet_step
from pvefleet.core.finding import Finding, Severity
from pvefleet.core.findings.output import REQUIRED_SOURCE_UNREAD
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.steps import OnResume, VerificationStep
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.features.diagnosis.boot_check import checks
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.health import unread_source_findings
from pvefleet.model.verdict import MET, Blocker, Verdict, unmet

_GATE_TIMEOUT = 120.0


def findings(cluster: Cluster, nodes: Collection[str]) -> Iterator[Finding]:
    """Yield the findings about the next boot of *nodes*. Certain failures and timeouts are acceptable, so they block.

    The guests are left out, because a reboot by pvefleet brings them back.
    """
    for node in cluster.responding_nodes:
        if node.name in nodes:
            outcomes = checks.boot_checks(cluster, node)
            yield from checks.findings_of(outcomes)
            yield from _unread_findings(node, checks.unread_of(outcomes))


def _unread_findings(node: ClusterNode, unread: Sequence[Seen[Any]]) -> Iterator[Finding]:
    """Yield one blocking finding if any source has timed out, and a warning for each source that has failed."""
    timed_out = [seen for seen in unread if seen.kind is ProblemKind.TIMED_OUT]
    failed = [seen for seen in unread if seen.kind is not ProblemKind.TIMED_OUT]
    if timed_out:
        message = f"the boot check of {node.name} depends on {timed_out[0].source}, which timed out"
        yield REQUIRED_SOURCE_UNREAD.finding(f"boot/{node.name}", message)
    for finding in unread_source_findings(node, failed):
        yield replace(finding, severity=Severity.WARNING, acceptable=False)


def has_no_known_boot_failure(cluster: Cluster, *, node: str, accepted: Sequence[str]) -> Verdict:
    """Check that the next boot of *node* has no certain failure that the operator has not accepted."""
    if cluster.responding_node(node) is None:
        return unmet(f"the boot configuration of {node} could not be read")
    risks = {f"{found.code}:{found.subject}": found for found in findings(cluster, (node,)) if found.acceptable}
    blocking = {risk: finding for risk, finding in risks.items() if risk not in accepted}
    if not blocking:
        return MET
    why = "; ".join(finding.message for finding in blocking.values())
    blocker = Blocker(find_fix=partial(_fix, node=node, risks=tuple(blocking)))
    # A timeout may clear while the gate waits.
    is_certain = any(finding.severity is Severity.CRITICAL for finding in blocking.values())
    return Verdict(False, why, final=is_certain, blocker=blocker)


def _fix(_cluster: Cluster, *, node: str, risks: Sequence[str]) -> Fix:
    accept = accept_step(*risks, condition=f"To reboot {node} without a fix")
    return (
        replace(accept, text=f"{accept.text} to run.resume"),
        pvefleet_step(f"Show the fixes for the next boot of {node}", TaskCall("node.check-boot", node)),
    )


def check_step(node: str, accepted: Sequence[str]) -> VerificationStep:
    """Return the step that checks the next boot after an upgrade, and journals the risks that it finds."""
    passes = partial(has_no_known_boot_failure, node=node, accepted=accepted)
    return VerificationStep(
        id=f"check-boot/{node}",
        title=f"check the next boot of {node}",
        gate=(passes,),
        gate_timeout=_GATE_TIMEOUT,
        done=(passes,),
        timeout=_GATE_TIMEOUT,
        on_resume=OnResume.TRUST_JOURNAL,
        note=partial(_remaining_risks, node=node),
    )


def _remaining_risks(cluster: Cluster, *, node: str) -> str:
    return "; ".join(f"note: {finding.message} ({finding.code})" for finding in findings(cluster, (node,)))


def problems_after_upgrade(outcome: Outcome[Any], nodes: Collection[str]) -> Iterator[tuple[str, Finding]]:
    """Yield each failure and risk of the next boot of *nodes*, with its node."""
    if outcome.observe is None or outcome.reverted:
        return
    for node in sorted(nodes):
        for finding in findings(outcome.observe(checks.READS), (node,)):
            if finding.severity is not Severity.INFO:
                yield node, finding
