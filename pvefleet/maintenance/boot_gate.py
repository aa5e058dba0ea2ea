"""The boot check in ``node.reboot`` and ``node.update``: a certain failure stops a reboot, and a risk is reported."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from pvefleet.cluster.nodes.health import unread_source_findings
from pvefleet.cluster.verdict import MET, Verdict, failed_permanently, unmet
from pvefleet.core.finding import Finding, Severity
from pvefleet.core.program import PROGRAM
from pvefleet.core.statements import accept_option
from pvefleet.diagnosis.boot_check import checks
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.steps import OnResume, VerificationStep
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.observation import ProblemKind
from pvefleet.findings.output import REQUIRED_SOURCE_UNREAD

READS = checks.READS
_GATE_TIMEOUT = 120.0


def findings(facts: ClusterFacts, nodes: Collection[str]) -> Iterator[Finding]:
    """Yield the findings about the next boot of *nodes*. Certain failures and timeouts are acceptable, so they block.

    The guests are left out, because a reboot by pvefleet brings them back.
    """
    for node in (member for member in facts.responding_nodes if member.name in nodes):
        outcomes = checks.boot_checks(facts, node)
        yield from checks.findings_of(outcomes)
        unread = checks.unread_of(outcomes)
        if timed_out := [seen for seen in unread if seen.kind is ProblemKind.TIMED_OUT]:
            message = f"the boot check of {node.name} depends on {timed_out[0].source}, which timed out"
            yield REQUIRED_SOURCE_UNREAD.finding(f"boot/{node.name}", message)
        failed = unread_source_findings(node, (seen for seen in unread if seen not in timed_out))
        yield from (replace(finding, severity=Severity.WARNING, acceptable=False) for finding in failed)


def has_no_known_boot_failure(facts: ClusterFacts, *, node: str, accepted: Sequence[str]) -> Verdict:
    """Check that the next boot of *node* has no certain failure that the operator has not accepted."""
    if not any(member.name == node and member.sections >= READS for member in facts.responding_nodes):
        return unmet(f"the boot configuration of {node} could not be read")
    blocking = {
        key: finding
        for finding in findings(facts, (node,))
        if finding.acceptable and (key := f"{finding.code}:{finding.subject}") not in accepted
    }
    if not blocking:
        return MET
    options = " ".join(map(accept_option, blocking))
    why = (
        f"{'; '.join(finding.message for finding in blocking.values())}. "
        f"Apply the fixes that {PROGRAM} node.check-boot {node} shows and resume the run, "
        f"or add {options} to run.resume"
    )
    certain = any(finding.severity is Severity.CRITICAL for finding in blocking.values())
    return failed_permanently(why) if certain else unmet(why)


def check_step(node: str, accepted: Sequence[str]) -> VerificationStep:
    """Return the step that checks the next boot after an upgrade, and journals the risks that it finds."""
    passes = partial(has_no_known_boot_failure, node=node, accepted=accepted)
    return VerificationStep(
        id=f"check-boot/{node}",
        title=f"check the next boot of {node}",
        reads=READS,
        gate=(passes,),
        gate_timeout=_GATE_TIMEOUT,
        done=(passes,),
        timeout=_GATE_TIMEOUT,
        on_resume=OnResume.TRUST_JOURNAL,
        note=partial(_remaining_risks, node=node),
    )


def _remaining_risks(facts: ClusterFacts, *, node: str) -> str:
    return "; ".join(f"note: {finding.message} ({finding.code})" for finding in findings(facts, (node,)))


def problems_after_upgrade(outcome: Outcome[Any], nodes: Collection[str]) -> Iterator[tuple[str, Finding]]:
    """Yield each failure and risk of the next boot of *nodes*, with its node."""
    if outcome.observe and not outcome.reverted:
        for node in sorted(nodes):
            found = findings(outcome.observe(READS), (node,))
            yield from ((node, finding) for finding in found if finding.severity is not Severity.INFO)
