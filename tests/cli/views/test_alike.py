"""Test that identical findings about several subjects are grouped without losing any subject's own details."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from pvefleet.cli.views.finding_groups import group_findings
from pvefleet.core.advice import Fix, native_step, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.core.task_call import TaskCall


def finding(subject: str, message: str, evidence: Sequence[str] = ()) -> Finding:
    template = kind_by_code("NOD-E-0001").finding(subject, message, evidence)
    return Finding(template.code, template.severity, subject, message, tuple(evidence))


@pytest.mark.parametrize(
    ("message", "heading", "evidence"),
    [
        ("{} is down: no answer", "pve01, pve02: node is down", ("pve01 is down: no answer (same for pve02)",)),
        ("pmxcfs on {} hangs", "pve01, pve02: node is down", ("pmxcfs on pve01 hangs (same for pve02)",)),
        ("{}: maintenance", "pve01, pve02: maintenance", ()),
        ("corosync would refuse these timers", "pve01, pve02: corosync would refuse these timers", ()),
    ],
)
def test_finding_group_heading_lists_the_subjects_without_rewriting_the_message(
    message: str, heading: str, evidence: tuple[str, ...]
) -> None:
    (group,) = group_findings([finding(name, message.format(name)) for name in ("pve01", "pve02")])

    assert (group.finding.message, group.names, len(group.members)) == (heading, "pve01, pve02", 2)
    assert group.finding.evidence == evidence


def test_finding_group_shows_shared_evidence_once_and_other_evidence_by_node() -> None:
    (group,) = group_findings(
        [
            finding("pve01", "pve01 is down", ["pve01: no answer", "no member for pve03", "its guests: 100 (qemu)"]),
            finding("pve02", "pve02 is down", ["pve02: no answer", "no member for pve03"]),
        ]
    )

    assert group.finding.evidence == (
        "pve01 is down (same for pve02)",
        "pve01, pve02: no answer",
        "no member for pve03",
        "pve01: its guests: 100 (qemu)",
    )


def test_finding_group_keeps_each_message_as_evidence_when_the_numbers_differ() -> None:
    (group,) = group_findings(
        [finding(name, f"link 0 of {name} takes {ms} ms") for name, ms in (("pve01", 9.0), ("pve02", 12.5))]
    )

    assert group.finding.message == "pve01, pve02: node is down", "the heading must name the kind of finding"
    assert group.finding.evidence == ("link 0 of pve01 takes 9.0 ms", "link 0 of pve02 takes 12.5 ms")


def test_findings_with_different_messages_or_codes_are_not_grouped() -> None:
    same = finding("pve01", "pve01 is down")
    other = kind_by_code("NOD-W-0010").finding("pve02", "pve02 is down")

    assert len(group_findings([same, finding("pve02", "pve02 hangs"), other])) == 3


@pytest.mark.parametrize(
    ("fix", "for_both", "command"),
    [
        (
            (pvefleet_step("", TaskCall("-H {subject} node.prepare")),),
            "fab -H pve01,pve02 node.prepare",
            "fab -H pve01,pve02 node.prepare",
        ),
        ((pvefleet_step("Check", TaskCall("cluster.links")),), "Check: fab cluster.links", "fab cluster.links"),
        (
            (native_step("On {subject}", "uptime", node="{subject}"),),
            "On pve01: uptime. Do the same for pve02.",
            "uptime",
        ),
        (
            (pvefleet_step("Check", TaskCall("node.evidence {subject}")),),
            "Check: fab node.evidence pve01. Do the same for pve02.",
            "fab node.evidence pve01",
        ),
    ],
)
def test_fix_of_a_finding_group_covers_every_subject(fix: Fix, for_both: str, command: str) -> None:
    (group,) = group_findings(
        [kind_by_code("NOD-E-0001").finding(name, f"{name} is down", fix=fix) for name in ("pve01", "pve02")]
    )

    assert (group.finding.fix, group.finding.commands) == (for_both, (command,))


def drill_finding(guest: int, target: str) -> Finding:
    fix = (pvefleet_step("", TaskCall("replication.create {subject} {node}")),)
    return kind_by_code("NOD-W-0010").finding(str(guest), f"{guest} has no replica", fix=fix, node=target)


def test_similar_findings_stay_apart_if_their_fixes_differ_in_more_than_the_subject() -> None:
    findings = [drill_finding(100, "pve02"), drill_finding(103, "pve03"), drill_finding(104, "pve02")]

    assert [group.finding.fix for group in group_findings(findings)] == [
        "fab replication.create 100 pve02. Do the same for 104.",
        "fab replication.create 103 pve03",
    ]


def test_many_different_fixes_are_merged_without_claiming_the_first_fix_for_all() -> None:
    (group,) = group_findings([drill_finding(100 + number, f"pve0{number}") for number in range(5)])

    assert group.finding.fix.endswith("pve00. This fix is for the first finding; --json shows the fix for each.")


def test_finding_grouping_does_not_match_a_node_name_inside_a_longer_name() -> None:
    (group,) = group_findings([finding(name, f"{name} is apart from pve10") for name in ("pve1", "pve2")])

    assert group.finding.evidence == ("pve1 is apart from pve10 (same for pve2)",)
