"""``cluster.check --nagios`` follows the Monitoring Plugins guidelines."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.core.errors import UsageError
from pvefleet.core.findings.links import LINK_DOWN
from pvefleet.features.status.check import check_report
from pvefleet.features.status.check_report import CheckReport
from pvefleet.features.status.nagios import NagiosCode, nagios_report, nagios_unknown
from tests.support.in_memory.world import World


def check(world: World, *dead: str) -> CheckReport:
    for name in dead:
        world.kill(name)
    return check_report(world.facts())


def test_nagios_output_for_a_healthy_cluster_is_a_single_ok_line() -> None:
    report = nagios_report(check(World(3)))

    assert report.line == "PVEFLEET OK - no problems found, 3 of 3 nodes read | critical=0 warning=0 nodes_read=3"
    assert (report.exit_code, report.details) == (NagiosCode.OK, ())


def test_the_nagios_exit_code_follows_the_worst_finding() -> None:
    warning = nagios_report(check(World(2)))
    assert warning.exit_code is NagiosCode.WARNING
    assert warning.line.startswith("PVEFLEET WARNING - ")
    assert warning.line.endswith(" | critical=0 warning=1 nodes_read=2")
    assert "the cluster has two nodes" in warning.details[0]

    critical = nagios_report(check(World(3), "pve02"))
    assert critical.exit_code is NagiosCode.CRITICAL
    assert "pve02" in critical.line
    assert critical.details[0].startswith("[CRITICAL] NOD-E-0001 pve02")


def test_nagios_reports_unknown_with_the_reasons_if_no_node_can_be_read() -> None:
    report = nagios_report(check(World(3), "pve01", "pve02", "pve03"))

    assert report.exit_code is NagiosCode.UNKNOWN
    assert report.line.startswith("PVEFLEET UNKNOWN - no node could be read | ")
    assert report.details


def test_nagios_output_for_many_long_findings_fits_the_size_limits_with_one_pipe() -> None:
    finding = LINK_DOWN.finding("a|b" * 50, "é | x\n" * 200, node="pve01", own="a", address="b")

    report = nagios_report(replace(check(World(3)), findings=(finding,) * 500))

    output = "\n".join((report.line, *report.details))
    status, performance = report.line.split(" | ")
    assert len(status) <= 80
    assert status.endswith("... (and 499 more)")
    assert performance == "critical=0 warning=500 nodes_read=3"
    assert len(output.encode()) < 4096
    assert (output.count("|"), output.count("\n")) == (1, len(report.details))
    assert report.details[-1].startswith(f"{500 - len(report.details) + 1} more not shown")


def test_nagios_reports_an_error_as_unknown_and_repeats_a_long_one_in_the_details() -> None:
    short = nagios_unknown(UsageError("a | b"))
    assert (short.line, short.details, short.exit_code) == ("PVEFLEET UNKNOWN - a / b", (), NagiosCode.UNKNOWN)

    long = nagios_unknown(UsageError("x" * 100, hint="do | this"))
    assert (len(long.line), long.details) == (80, ("x" * 100, "do / this"))
