"""Test the HTML reports. They load no external resources and escape all untrusted text."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace
from html.parser import HTMLParser
from pathlib import Path

import pytest

from pvefleet.cli.run_timeline import quorum_periods
from pvefleet.cli.views.timeline import timeline_page
from pvefleet.core.advice import remark
from pvefleet.engine.journal import Entry
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.engine.reports.timeline import NodeQuorum, QuorumPeriod, Span, TimelineReport
from pvefleet.engine.timeline import step_spans, unix_time
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.replay.recording import load
from pvefleet.features.drill.predict import DRILL_SECTIONS, Objectives, predict_recovery
from pvefleet.features.drill.report import DrillMethod, GuestDrill
from pvefleet.features.drill.view import drill_page
from pvefleet.features.runbooks.print_view import paper_page
from pvefleet.features.runbooks.report import NodeAddresses, PaperReport
from pvefleet.features.status.html_view import status_page
from pvefleet.features.status.reports import status_report
from pvefleet.features.status.view import node_table, status_lines
from pvefleet.model.cluster import reconcile
from tests.support.failover_world import failover_facts
from tests.support.runbooks import fill_test_runbook, parse_test_runbook, with_a_dead_node

RECORDINGS = Path(__file__).parents[3] / "docs/recordings"
HOSTILE = '"><img src=//x.invalid onerror=a()></title><script>a()</script>![a](//x.invalid)'


class Page(HTMLParser):
    def __init__(self, html: str) -> None:
        super().__init__()
        self.tags: list[str] = []
        self.addresses: list[str | None] = []
        self.text = ""
        self.feed(html)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append(tag)
        self.addresses += [value for name, value in attrs if name in ("href", "src") or name.startswith("on")]

    def handle_data(self, data: str) -> None:
        self.text += data


def of_status() -> str:
    report = status_report(failover_facts(with_a_dead_node()))
    return status_page(replace(report, findings=(replace(report.findings[0], message=HOSTILE),)))


def of_drill() -> str:
    report = predict_recovery(with_a_dead_node().facts(*DRILL_SECTIONS), "", Objectives(300), {})
    return drill_page(replace(report, guests=tuple(replace(guest, name=HOSTILE) for guest in report.guests)))


def of_run() -> str:
    run = RunReport(
        "20260101-000000-abcd", "lab", "node.reboot", RunState.STUCK, HOSTILE, "", (), advice=(remark(HOSTILE),)
    )
    quorum = (NodeQuorum(HOSTILE, (QuorumPeriod(0, True, 3), QuorumPeriod(4, False, 1))),)
    steps = (Span("a", HOSTILE, 0, 1, 9, "done", HOSTILE),)
    return timeline_page(TimelineReport(cluster="lab", run=run, seconds=9, spans=steps, quorum=quorum))


def of_paper() -> str:
    body = f"## {{{{ word }}}}\n{HOSTILE.partition('![')[0]}\n```console\npve01# echo {{{{ word }}}}\n```\n"
    copy = fill_test_runbook(parse_test_runbook(body, '[parameters.word]\nabout = "a"\n'), {"word": HOSTILE})
    return paper_page(PaperReport(HOSTILE, "", (NodeAddresses(HOSTILE, "", (), ""),), (copy,), ()))


@pytest.mark.parametrize("render_page", [of_status, of_drill, of_run, of_paper])
def test_html_pages_escape_hostile_text_and_reference_no_external_resource(render_page: Callable[[], str]) -> None:
    page = Page(render_page())

    assert HOSTILE in page.text
    assert page.addresses == ["data:,"]
    assert not {"script", "img"} & set(page.tags)


def test_image_in_a_runbook_is_not_embedded_in_the_printable_html_page() -> None:
    copy = fill_test_runbook(parse_test_runbook("## a\n![plan](https://x.invalid/plan.png)\n"))

    assert "img" not in Page(paper_page(PaperReport("lab", "", (), (copy,), ()))).tags


def test_status_page_map_draws_every_corosync_link_between_each_pair_of_nodes() -> None:
    page = Page(of_status())

    assert page.tags.count("line") == 6
    assert "link 1, pve01 and pve03: connected" in page.text
    assert "link 0, pve01 and pve02: down" in page.text


@pytest.mark.parametrize("render_page", [of_status, of_drill])
def test_html_page_shows_the_verdict_and_the_findings_before_any_table(render_page: Callable[[], str]) -> None:
    html = render_page()

    assert html.index('class="verdict') < html.index("<h2>Findings") < html.index("<table")


def test_status_page_formats_the_commands_of_a_fix_as_code() -> None:
    assert "<pre><code>fab node.why pve02</code></pre>" in of_status()


def test_status_page_has_every_line_and_table_cell_of_the_terminal_output() -> None:
    report = status_report(reconcile(load(RECORDINGS / "pve02-dead", frozenset({GUESTS}))))
    columns, rows = node_table(report.nodes, detailed=True, qdevice=report.qdevice)
    lines = {title: text.plain for title, text in status_lines(report)}
    cells = [cell if isinstance(cell, str) else cell[0] for row in rows for cell in row]

    text = Page(status_page(report)).text

    assert {"Quorum", "HA", "Replication"} <= lines.keys()
    expected = [*(title + line for title, line in lines.items()), *(column.name for column in columns), *cells]
    assert [part for part in expected if part not in text] == []


def drill_rows(*guests: GuestDrill, rpo: float | None = 600) -> list[str]:
    report = predict_recovery(with_a_dead_node().facts(*DRILL_SECTIONS), "", Objectives(rpo), {})
    return re.findall(r"<tbody class=.*?</tbody>", drill_page(replace(report, guests=guests)), re.DOTALL)


def replicated(vmid: int, age: int) -> GuestDrill:
    return GuestDrill(vmid, "", "pve01", DrillMethod.FAILOVER, "pve02", moment=1, age_seconds=age, recovery_seconds=30)


def test_drill_page_lists_unprotected_guests_first_and_with_a_full_bar() -> None:
    first, second = drill_rows(replicated(100, 60), GuestDrill(101, "", "pve01", DrillMethod.NONE))

    assert first.startswith('<tbody class="guest bad">\n<tr><td><strong>101')
    assert 'class="bad total" style="left: 0.0%; width: 100.0%"' in first
    assert second.startswith('<tbody class="guest good">\n<tr><td><strong>100')


@pytest.mark.parametrize(("age", "style", "width"), [(60, "good", 5.0), (900, "warn", 75.0), (86400, "bad", 100.0)])
def test_drill_page_scales_the_replica_age_bar_with_the_rpo_at_its_midpoint(age: int, style: str, width: float) -> None:
    (row,) = drill_rows(replicated(100, age))

    assert f'class="{style}" style="left: 0.0%; width: {width}%"' in row


def test_drill_page_draws_no_replica_age_bar_without_an_rpo() -> None:
    (row,) = drill_rows(replicated(100, 60), rpo=None)

    assert "track" not in row


def timeline(*periods: QuorumPeriod) -> str:
    run = RunReport("20260101-000000-abcd", "lab", "node.reboot", RunState.DONE, "root@pc", "", ())
    step = Span("a", "reboot pve03", 0, 55, 97, "done", "after 39 s")
    quorum = tuple(NodeQuorum(name, periods) for name in ("pve01", "pve02", "pve03"))
    return timeline_page(TimelineReport(cluster="lab", run=run, seconds=100, spans=(step,), quorum=quorum))


def test_timeline_page_shows_a_single_duration_for_each_step() -> None:
    (row,) = re.findall(r"<tr><td>reboot pve03.*?</tr>", timeline(), re.DOTALL)

    assert re.findall(r"\d+ s", Page(row).text) == ["42 s"]


def test_timeline_page_colors_an_incomplete_membership_as_a_warning() -> None:
    html = timeline(QuorumPeriod(0, True, 3), QuorumPeriod(10, True, 2))

    assert '<span class="good">quorate, 3 members' in html
    assert '<span class="warn">quorate, 2 members' in html


def test_timeline_has_one_span_per_step_attempt_including_its_gate_time() -> None:
    events = (
        (0, "", "taken"),
        (2, "a", "refused"),
        (9, "", "taken"),
        (11, "a", "intent"),
        (15, "a", "done"),
        (16, "b", "intent"),
    )
    entries = [Entry(1, 1, f"2026-01-01T00:00:{at:02}Z", step, phase, "") for at, step, phase in events]

    found = step_spans(entries, {}, unix_time(entries[0].at))

    assert [(span.begun, span.acted, span.ended, span.phase) for span in found] == [
        (0, None, 2, "refused"),
        (9, 11, 15, "done"),
        (15, 16, 16, "intent"),
    ]


def test_quorum_timeline_shows_no_quorum_for_a_node_that_lost_power() -> None:
    quorate_lines = ("This node is within the primary component", "[QUORUM] Members[3]: 1 2 3")
    messages = [
        (50, quorate_lines),
        (110, ["starting up"]),
        (112, quorate_lines),
        (120, ["exiting normally"]),
        (125, ["starting up"]),
    ]
    journal = "\n".join(reversed([f"{at}.1 pve03 corosync[1]: {line}" for at, lines in messages for line in lines]))

    assert [(period.since, period.quorate, period.members) for period in quorum_periods(journal, 100)] == [
        (0, None, None),
        (10, False, 1),
        (12, True, 3),
        (20, None, 0),
        (25, False, 1),
    ]
    assert quorum_periods("", 0) == ()
