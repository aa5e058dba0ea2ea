"""Test the text output of findings: each is printed separately, unless there are too many with the same code."""

from __future__ import annotations

import io

import pytest

from pvefleet.cli.views.console import console, print_error
from pvefleet.cli.views.findings import print_findings
from pvefleet.cli.views.translation import translator
from pvefleet.core.advice import native_step, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.core.task_call import TaskCall

SIX_LINKS = ", ".join(f"n{node}/link0" for node in range(6))


def render(findings: list[Finding], width: int = 80) -> str:
    out = io.StringIO()
    print_findings(findings, console(out, width), if_none="Nothing wrong was found.")
    return "".join(f"{line.rstrip()}\n" for line in out.getvalue().splitlines())


def distinct_findings(number: int, code: str = "LNK-W-0003") -> list[Finding]:
    """Return *number* findings with the same code and different messages."""
    return [
        kind_by_code(code).finding(f"n{index}/link0", f"link 0 of n{index} is {'very ' * index}slow", ["seen"])
        for index in range(number)
    ]


def test_empty_findings_list_prints_a_single_all_clear_line() -> None:
    assert render([]) == "Nothing wrong was found.\n"


def test_identical_findings_on_several_nodes_are_printed_once_with_the_node_names() -> None:
    hung = [
        kind_by_code("PMX-E-0002").finding(
            name,
            f"pmxcfs on {name} does not answer",
            ["reading /etc/pve hangs"],
            fix=(native_step("On {subject}", "systemctl restart pve-cluster", node="{subject}"),),
        )
        for name in ("pve01", "pve03")
    ]

    assert render(hung) == (
        """\
2 critical findings
CRITICAL  pve01, pve03: pmxcfs is unresponsive  [PMX-E-0002]
          pmxcfs on pve01 does not answer (same for pve03)
          reading /etc/pve hangs
          fix: On pve01:
            systemctl restart pve-cluster
          Do the same for pve03.
"""
    )


def test_four_findings_with_one_code_and_different_messages_are_printed_separately() -> None:
    printed = render(distinct_findings(4))

    assert printed.startswith("4 warnings\nWARNING   link 0 of n0 is slow  [LNK-W-0003]\n          seen\n")
    assert printed.count("[LNK-W-0003]") == printed.count("fix: ") == 4


def test_eight_findings_with_one_code_are_printed_as_one_group_with_their_messages() -> None:
    assert render(distinct_findings(8), 140).startswith(
        f"""\
8 warnings
WARNING   {SIX_LINKS} and 2 more: corosync link has high latency  [LNK-W-0003]
          link 0 of n0 is slow
          link 0 of n1 is very slow
          link 0 of n2 is very very slow
          link 0 of n3 is very very very slow
          link 0 of n4 is very very very very slow
          link 0 of n5 is very very very very very slow
          link 0 of n6 is very very very very very very slow
          link 0 of n7 is very very very very very very very slow
          fix: """
    )


def test_finding_group_is_printed_at_the_position_of_its_first_member() -> None:
    down = kind_by_code("NOD-E-0001").finding("pve02", "pve02 is down")
    other = kind_by_code("CLK-W-0001").finding("pve03", "the clock of pve03 is +4.0 s off")
    slow = distinct_findings(2)
    mixed = [down, slow[0], other, slow[0], slow[1]]

    heads = [line for line in render(mixed).splitlines() if line.endswith("]")]

    assert heads == [
        "CRITICAL  pve02 is down  [NOD-E-0001]",
        "WARNING   link 0 of n0 is slow  [LNK-W-0003]",
        "WARNING   the clock of pve03 is +4.0 s off  [CLK-W-0001]",
        "WARNING   link 0 of n1 is very slow  [LNK-W-0003]",
    ]


def test_identical_findings_are_also_grouped_in_french_output() -> None:
    findings = [kind_by_code("PFL-W-0018").finding(name, f"the clock of {name} is off") for name in ("pve01", "pve03")]
    out = io.StringIO()

    print_findings(findings, console(out, 80), if_none="", translate=translator("fr"))

    assert "pve01, pve03 : les horloges des nœuds diffèrent  [PFL-W-0018]\n" in out.getvalue()
    assert "the clock of pve01 is off" in out.getvalue()
    assert "the clock of pve03 is off" in out.getvalue()


@pytest.mark.slow
def test_thousand_findings_with_one_code_are_summarised_in_a_few_lines() -> None:
    printed = render(distinct_findings(1000), 140)

    assert printed.startswith(
        f"1000 warnings\nWARNING   {SIX_LINKS} and 994 more: corosync link has high latency  [LNK-W-0003]\n"
    )
    assert "and 992 more: --json shows all" in printed


def test_each_command_of_a_fix_is_printed_unwrapped_on_its_own_line() -> None:
    long = f"zfs rename tank/{'a' * 50} tank/{'b' * 50}"
    fix = (
        native_step("Rename the volume on {subject}", long, node="{subject}"),
        pvefleet_step("Then check", TaskCall("cluster.status")),
    )

    assert render([kind_by_code("NOD-E-0001").finding("pve02", "pve02 is down", fix=fix)]).splitlines()[2:] == [
        "          fix: Rename the volume on pve02:",
        f"            {long}",
        "          Then check:",
        "            fab cluster.status",
    ]


@pytest.mark.parametrize(
    ("hint", "printed"),
    [
        (pvefleet_step("resume the run", TaskCall("run.resume r")), "resume the run:\n        fab run.resume r"),
        (
            native_step("on pve02", "systemctl start corosync", node="pve02"),
            "on pve02:\n        systemctl start corosync",
        ),
        (
            pvefleet_step("run", TaskCall("ha.add 1 --comment", "X=no. why")),
            "run:\n        fab ha.add 1 --comment X='no. why'",
        ),
        ("fab cluster.status", "fab cluster.status"),
        ("first: fab run.list, then wait", "first: fab run.list, then wait"),
    ],
)
def test_command_at_the_end_of_an_error_hint_is_printed_on_its_own_line(
    capsys: pytest.CaptureFixture[str], hint: str, printed: str
) -> None:
    print_error("failed", hint)

    assert capsys.readouterr().err == f"error: failed\n  hint: {printed}\n"
