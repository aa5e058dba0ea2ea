"""Merge similar findings about several nodes, guests or jobs into one finding that names them all."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from pvefleet.cli.views.translation import _
from pvefleet.core.advice import Fix, remark
from pvefleet.core.finding import Finding, Severity
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.core.formatting import listed
from pvefleet.core.grouping import grouped
from pvefleet.model.advice.last_line import common_fix

MAX_EVIDENCE_LINES = 8
"""The maximum number of evidence lines shown for a merged finding."""
_MERGE_THRESHOLDS = {Severity.CRITICAL: 10, Severity.WARNING: 5, Severity.INFO: 5}
"""From this number on, even dissimilar findings with the same code are merged. Critical findings are merged later."""
_MAX_NAMES = 6
"""The maximum number of names in a sentence."""
_NAME = "\0"
"""The placeholder for a finding's subject in texts that are compared."""
_NAME_START, _NAME_END = re.compile(r"(?<![\w.-])"), re.compile(r"(?![\w-]|\.\w)")
_NUMBER = re.compile(r"\d+(?:\.\d+)?")


@dataclass(frozen=True, slots=True)
class FindingGroup:
    """A group of findings: the merged finding, the names of its subjects, and the findings that it stands for."""

    finding: Finding
    names: str
    members: tuple[Finding, ...]


def group_findings(
    findings: Sequence[Finding], translate: Callable[[str], str] = _, *, max_names: int = _MAX_NAMES
) -> list[FindingGroup]:
    """Return the findings in their order, with each group of similar findings merged at the place of its first.

    Findings are similar if they have the same code, and their messages differ only in the subject and in numbers.
    Similar findings with different fixes stay apart, unless there are too many fixes to print them all.
    Messages are compared for equality, but never taken apart: a group is headed by its subjects and its kind's name.

    Args:
        translate: translates English text into the operator's language.
        max_names: the maximum number of names in a sentence.
    """
    keys = [_key(finding) for finding in findings]
    different = Counter(code for code, _ in set(keys))
    groups: dict[object, list[Finding]] = {}
    for finding, key in zip(findings, keys, strict=True):
        many = different[finding.code] >= _MERGE_THRESHOLDS[finding.severity]
        groups.setdefault(finding.code if many else key, []).append(finding)
    return [_merged(part, translate, max_names) for group in groups.values() for part in _split_by_fix(group)]


def _split_by_fix(group: list[Finding]) -> list[list[Finding]]:
    """Return the parts of *group* whose fixes differ only in the subject, or all of it if there are too many parts."""
    if len(group) == 1 or common_fix(group) is not None:
        return [group]
    parts = grouped((_masked_fix(finding), finding) for finding in group)
    return list(parts.values()) if len(parts) < _MERGE_THRESHOLDS[group[0].severity] else [group]


def _masked_fix(finding: Finding) -> Fix:
    """Return the fix of *finding* with a placeholder for its subject, so that fixes can be compared."""
    name = _name(finding)
    return tuple(step.map(lambda text: _mask(_mask(text, finding.subject), name)) for step in finding.advice)


def _key(finding: Finding) -> tuple[str, str]:
    return finding.code, _NUMBER.sub("#", _masked(finding.message, finding))


def _merged(group: Sequence[Finding], translate: Callable[[str], str], max_names: int) -> FindingGroup:
    first = group[0]
    if len(group) == 1:
        return FindingGroup(first, _name(first), (first,))
    subjects = list(dict.fromkeys(finding.subject for finding in group))
    names, title = listed(subjects, max_names), translate(kind_by_code(first.code).name)
    messages = {_masked(finding.message, finding) for finding in group}
    suspects = tuple(line for finding in group for line in finding.suspects)
    evidence = _evidence([_without_suspects(finding) for finding in group], subjects)
    message = f"{names}: {title}"
    if len(messages) > 1:
        if len(subjects) == 1:
            message = translate(_("{title}: {number} times")).format(title=title, number=len(group))
        fits = len(group) + len(evidence) <= MAX_EVIDENCE_LINES
        evidence = [*(finding.message for finding in group), *(evidence if fits else ())]
    elif len(subjects) == 1:
        message = first.message
    elif _NAME not in (masked := messages.pop()):
        message = f"{names}: {first.message}"
    elif labeled := _with_all_names(masked, names):
        message = labeled
    else:
        same = translate(_("{message} (same for {names})")).format(
            message=first.message, names=listed(subjects[1:], _MAX_NAMES)
        )
        evidence = [same, *evidence]
    finding = _with_common_fix(group, translate)
    merged = replace(finding, message=message, evidence=(*evidence[:1], *suspects, *evidence[1:]), suspects=suspects)
    return FindingGroup(merged, names, tuple(group))


def _without_suspects(finding: Finding) -> Finding:
    if not finding.suspects:
        return finding
    return replace(finding, evidence=tuple(line for line in finding.evidence if line not in finding.suspects))


def _name(finding: Finding) -> str:
    """Return the name that the message uses for its subject. For ``pve02/link1`` that may be just ``pve02``."""
    names = (finding.subject, finding.subject.partition("/")[0])
    return next((name for name in names if name and _mask(finding.message, name) != finding.message), finding.subject)


def _mask(text: str, name: str) -> str:
    """Replace *name* wherever it is not part of a longer name. Compiling a pattern for each name would be slow."""
    parts, copied, start = [], 0, -1
    while name and (start := text.find(name, max(copied, start + 1))) >= 0:
        if _NAME_START.match(text, start) and _NAME_END.match(text, start + len(name)):
            parts.append(text[copied:start])
            copied = start + len(name)
    return _NAME.join((*parts, text[copied:]))


def _masked(text: str, finding: Finding) -> str:
    """Return *text* with a placeholder for the subject of *finding*, so that texts can be compared."""
    return _mask(text, _name(finding))


def _with_all_names(text: str, names: str) -> str | None:
    """Return a masked *text* for all *names* if its name is only a label in front of it, else None.

    A name inside a sentence is never replaced by a list, because the grammar would no longer fit.
    """
    labeled = text.startswith((f"{_NAME}:", f"{_NAME} :")) and text.count(_NAME) == 1
    return text.replace(_NAME, names) if labeled else None


def _evidence(group: Sequence[Finding], names: Sequence[str]) -> list[str]:
    """Return the evidence of a group: common lines once, and other lines with the name that they belong to."""
    occurrences = Counter(line for finding in group for line in {_masked(line, finding) for line in finding.evidence})
    lines = []
    for finding in group:
        for line in finding.evidence:
            masked = _masked(line, finding)
            if occurrences[masked] == len(group):
                lines.append(_with_all_names(masked, listed(names, _MAX_NAMES)) or line)
            else:
                lines.append(line if masked != line or len(names) == 1 else f"{finding.subject}: {line}")
    return list(dict.fromkeys(lines))


def _with_common_fix(group: Sequence[Finding], translate: Callable[[str], str]) -> Finding:
    """Return the first finding of *group* with a fix that accounts for the others."""
    first = group[0]
    if (fix := common_fix(group)) is not None:
        return first if fix == first.advice else first.with_advice(fix)
    others = list(dict.fromkeys(finding.subject for finding in group if finding.subject != first.subject))
    masked = _masked_fix(first)
    if others and all(_masked_fix(finding) == masked for finding in group):
        rest = translate(_("Do the same for {names}.")).format(names=listed(others, _MAX_NAMES))
    else:
        rest = translate(_("This fix is for the first finding; --json shows the fix for each."))
    return first.with_advice((*first.advice, remark(rest.removesuffix(".")))) if first.advice else first
