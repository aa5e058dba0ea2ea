"""Test the layout elements that all printed runbooks share."""

from __future__ import annotations

from pvefleet.features.runbooks.print_view import _css_string, paper_markdown, paper_page
from pvefleet.features.runbooks.report import GuestRow, NodeAddresses, PaperReport
from tests.support.runbooks import fill_test_runbook, parse_test_runbook

STOP = "Stop if a command prints an error or STOP: do not type the next line."


def report(body: str) -> PaperReport:
    runbook = fill_test_runbook(
        parse_test_runbook(f"## Step\n{body}", '[parameters.node]\nis = "node"\nabout = "x"\n'), {"node": "pve03"}
    )
    guests = (GuestRow("200", "db", "pve02", False, True, ("pve03",)),)
    return PaperReport("lab", "", (NodeAddresses("pve03", "", (), ""),), (runbook,), (), guests=guests)


def test_printed_runbook_shows_cluster_node_page_number_and_stop_rule_on_every_sheet() -> None:
    page = paper_page(report(""))

    assert f'@top-left {{ content: "{_css_string("lab: Title (pve03)")}"' in page
    assert f'@bottom-center {{ content: "{_css_string(STOP)}"' in page
    assert "counter(page)" in page
    assert "<td>200</td>\n<td>db</td>\n<td>pve02</td>" in page


def test_command_in_a_printed_runbook_wraps_only_at_spaces() -> None:
    page = paper_page(report("Run `ls /a-b`.\n```console\npve01# cat </etc/pve/qemu-server\n```\n"))

    assert "<code>ls <kbd>/a-b</kbd></code>" in page
    assert "<span>pve01# cat <kbd>&lt;/etc/pve/qemu-server</kbd></span>" in page


def test_printed_runbook_merges_conditions_that_use_the_same_command_into_one_line() -> None:
    page = paper_markdown(report("- before: member(nodes[0], node)\n- before: gone(nodes[1], node)\n"))

    assert [line for line in page.splitlines() if "→" in line] == [
        "- `pve03# corosync-quorumtool -l` → shows `pve01`, and `pve03`; does not show `pve02`"
    ]
