"""The rule that merged findings share a fix only if their fixes differ in nothing but the subject."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from pvefleet.cli.views import finding_groups
from pvefleet.core.finding import Finding

_ONLY_FOR_FIRST = "This fix is for the first finding"


def violations(findings: Sequence[Finding]) -> Iterator[str]:
    """Merge *findings* as text and HTML reports do, and yield each finding that is given the fix of another."""
    for group in finding_groups.group_findings(findings):
        first, *others = group.members
        if not group.finding.advice or _ONLY_FOR_FIRST in group.finding.fix:
            continue
        for other in others:
            if other.fix not in (first.fix, group.finding.fix) and not _differ_only_in_subject(first, other):
                yield f"{other.subject} is given the fix of {first.subject}, {first.fix!r}, but needs {other.fix!r}"


def _differ_only_in_subject(first: Finding, other: Finding) -> bool:
    """Check that each difference between the two fixes is the subject, or the node of a subject like pve02/link1."""
    pattern = "".join(
        f"(?:{'|'.join(map(re.escape, (part, *_names(other))))})" if number % 2 else re.escape(part)
        for number, part in enumerate(re.split(f"({'|'.join(map(re.escape, _names(first)))})", first.fix))
    )
    return re.fullmatch(pattern, other.fix) is not None


def _names(finding: Finding) -> tuple[str, str]:
    return finding.subject, finding.subject.partition("/")[0] or finding.subject
