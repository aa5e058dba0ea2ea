"""Test a report's one-line headline and the next step that the report recommends."""

from __future__ import annotations

import io
from dataclasses import replace

import pytest

from pvefleet.cli.views.console import console, print_next_steps
from pvefleet.cli.views.heading import print_headline
from pvefleet.cli.views.headline import headline
from pvefleet.core.advice import Fix, fix_text, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding, Severity
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.core.report import ClusterReport
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.features.status.reports import links_report, status_report
from pvefleet.model.advice.last_line import last_line
from tests.support.in_memory.world import World
from tests.support.report_output import present

HEALTHY = ClusterReport(
    cluster="lab", taken_at="now", here="", nodes_total=3, nodes_read=3, findings=(), exit_code=ExitCode.OK
)


def render_headline(report: ClusterReport, width: int = 200) -> str:
    out = io.StringIO()
    head = headline(report)
    assert head is not None
    print_headline(head, console(out, width))
    return out.getvalue().rstrip("\n")


def render_next_step(findings: list[Finding], width: int = 200) -> str:
    out = io.StringIO()
    head = headline(replace(HEALTHY, findings=tuple(findings)))
    assert head is not None
    print_next_steps(head.next, console(out, width))
    return out.getvalue()


def finding(fix: Fix, severity: Severity = Severity.CRITICAL, message: str = "pve02 is down") -> Finding:
    return replace(kind_by_code("NOD-E-0001").finding("pve02", message, fix=fix), severity=severity)


def down(*names: str) -> tuple[Finding, ...]:
    return tuple(
        kind_by_code("NOD-E-0001").finding(name, f"{name} is down: no answer, and no peer sees it") for name in names
    )


def test_headline_shows_the_most_severe_finding_and_counts_the_others() -> None:
    split = kind_by_code("QUO-E-0002").finding("lab", "the nodes see two parts")
    note = kind_by_code("PRE-I-0001").finding("pve01", "logins on pve01 depend on pmxcfs")
    report = replace(HEALTHY, exit_code=ExitCode.CRITICAL)

    assert render_headline(replace(report, findings=(*down("pve02"), note))) == (
        "CRITICAL  lab: pve02 is down: no answer, and no peer sees it"
    )
    assert render_headline(replace(report, findings=(*down("pve02", "pve03"), split, note))) == (
        "CRITICAL  lab: pve02, pve03: node is down; 1 other problem"
    )
    assert render_headline(replace(report, findings=down("a", "b", "c", "d"))).startswith(
        "CRITICAL  lab: a, b and 2 more: node is down"
    )


def test_headline_is_shortened_to_one_line_on_a_narrow_terminal_and_keeps_the_count() -> None:
    unclear = kind_by_code("OUT-E-0001").finding(
        "pve01", "the output of corosync-quorumtool -s -p on pve01 was not understood"
    )
    report = replace(HEALTHY, findings=(*down("pve02"), unclear))

    assert render_headline(report, 60) == "CRITICAL  lab: pve02 is down: no answer, and 1 more"
    assert render_headline(report, 44) == "CRITICAL  lab: pve02 is down, and 1 more"
    assert render_headline(report, 30) == "CRITICAL  lab: no…, and 1 more"
    assert (
        render_headline(replace(HEALTHY, findings=(unclear,)), 70) == "CRITICAL  lab: pve01: output could not be parsed"
    )


def test_headline_of_merged_findings_names_guests_as_such_and_keeps_whole_words() -> None:
    locks = [kind_by_code("GST-W-0004").finding(vmid, f"guest {vmid} is locked") for vmid in ("100", "103")]
    members = [kind_by_code("NOD-W-0002").finding(name, f"{name} is unreachable") for name in ("pve02", "pve03")]

    assert render_headline(replace(HEALTHY, findings=(*locks, *members))) == (
        "WARNING  lab: guests 100, 103: a guest has a stale lock; 2 other problems"
    )
    assert render_headline(replace(HEALTHY, findings=tuple(members)), 80) == (
        "WARNING  lab: node is unreachable over SSH but still a cluster member"
    )
    assert render_headline(replace(HEALTHY, findings=(*members, *locks)), 80) == (
        "WARNING  lab: node is unreachable over SSH but still a…; 2 other problems"
    )


def test_headline_is_ok_only_when_every_node_was_checked_and_all_output_parsed() -> None:
    assert render_headline(HEALTHY) == "OK  lab: 3 of 3 nodes, no problems found"
    assert (
        render_headline(status_report(World(3).facts()))
        == "OK  lab: 3 of 3 nodes, quorate, no problems found with basic checks"
    )
    assert render_headline(links_report(World(3).facts())) == "OK  lab: 3 of 3 nodes, no problems found with links"
    assert (
        render_headline(replace(HEALTHY, nodes_read=2)) == "UNKNOWN  lab: only 2 of 3 nodes checked: no problems found"
    )
    assert render_headline(replace(HEALTHY, here="pve01", nodes_read=1)) == (
        "UNKNOWN  lab: only the local node pve01 was checked: no problems found"
    )
    assert render_headline(replace(HEALTHY, exit_code=ExitCode.NOT_UNDERSTOOD)).startswith(
        "UNKNOWN  lab: some command output could not be parsed"
    )


def test_headline_is_unknown_when_no_node_could_be_read() -> None:
    world = World(3)
    for name in list(world.nodes):
        world.kill(name)

    assert render_headline(status_report(world.facts())) == "UNKNOWN  lab: no node could be read (0 of 3)"


@pytest.mark.parametrize(
    ("fix", "expected"),
    [
        (
            (manual_step("Check the cable"), pvefleet_step("Then", TaskCall("node.evidence pve02"))),
            "Check the cable. Then: fab node.evidence pve02",
        ),
        (
            (
                pvefleet_step("First", TaskCall("cluster.compare")),
                pvefleet_step("Then", TaskCall("cluster.expected --restore")),
            ),
            "fab cluster.compare",
        ),
        (
            (pvefleet_step("Run", TaskCall("ha.add 100 --comment", "X=it has to, now.")),),
            "fab ha.add 100 --comment X='it has to, now.'",
        ),
        (
            (
                remark("Corosync has stopped"),
                native_step("Start corosync on {subject}", "systemctl start corosync", node="{subject}"),
            ),
            "on pve02: systemctl start corosync",
        ),
        (
            (native_step("reboot {subject}", "reboot", node="{subject}", condition="If this persists"),),
            "If this persists, reboot pve02: reboot",
        ),
        ((native_step("Check on any node", "pvecm status", node=""),), "Check on any node: pvecm status"),
        ((remark("No action is needed"),), ""),
    ],
)
def test_recommended_next_step_is_the_first_command_of_the_findings_fix(fix: Fix, expected: str) -> None:
    assert fix_text(last_line([finding(fix)])) == expected


def test_next_step_comes_from_a_less_severe_finding_when_the_worst_has_no_command() -> None:
    other = replace(
        finding((pvefleet_step("", TaskCall("cluster.links")),)), code="LNK-W-0001", severity=Severity.WARNING
    )

    assert fix_text(last_line([finding((remark("No action is needed"),)), other])) == "fab cluster.links"


def test_recommended_next_command_is_never_wrapped_across_lines() -> None:
    options = " ".join(f"--set interface.{link}.knet_ping_timeout=2000" for link in range(3))

    set_totem = pvefleet_step("", TaskCall("cluster.set-totem", *options.split()))

    assert render_next_step([finding((set_totem,))], 40) == f"next: fab cluster.set-totem {options}\n"
    assert (
        render_next_step(
            [finding((native_step("Read the log on {subject}", "journalctl -u corosync -n 50", node="{subject}"),))], 40
        )
        == "next: on pve02: journalctl -u corosync -n 50\n"
    )


def test_status_report_begins_with_the_headline_and_ends_with_the_next_step() -> None:
    world = World(3)
    world.kill("pve02")
    out = io.StringIO()
    present(status_report(world.facts(REPLICATION)), out=out, width=80)
    lines = out.getvalue().splitlines()

    assert lines[:2] == ["CRITICAL  lab: pve02 appears to be down", ""]
    assert lines[-2] == ""
    assert lines[-1].startswith("next: ")
    assert lines[-1].endswith(last_line(status_report(world.facts(REPLICATION)).findings)[-1].command)
