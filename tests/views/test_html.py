"""Pages ask no server for anything, and whatever somebody has called a thing stays text there."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from html.parser import HTMLParser
from pathlib import Path

import pytest
from pydantic import TypeAdapter

from pvefleet.app.timeline import spells
from pvefleet.cluster.run import RunReport
from pvefleet.cluster.timeline import NodeQuorum, QuorumSpell, Span, TimelineReport
from pvefleet.engine.journal import Entry
from pvefleet.engine.timeline import moment, spans
from pvefleet.runbooks.drill import READS, Objectives, drill
from pvefleet.runbooks.drill_view import drill_page
from pvefleet.runbooks.paper_view import paper_page
from pvefleet.runbooks.report import NodeAddresses, PaperReport
from pvefleet.status.checks import status_report
from pvefleet.status.page_view import status_page
from pvefleet.views.timeline import timeline_page
from tests.support.runbooks import filled, with_a_dead_node, written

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
    report = status_report(with_a_dead_node().failover())
    return status_page(replace(report, findings=(replace(report.findings[0], message=HOSTILE),)))


def of_drill() -> str:
    report = drill(with_a_dead_node().facts(*READS), "", Objectives(300), {})
    return drill_page(replace(report, guests=tuple(replace(one, name=HOSTILE) for one in report.guests)))


def of_run() -> str:
    kept = Path(__file__).parents[2] / "docs/recordings/rolling-reboot.json"
    run = replace(TypeAdapter(RunReport).validate_json(kept.read_bytes()), owner=HOSTILE)
    quorum = (NodeQuorum(HOSTILE, (QuorumSpell(0, True, 3), QuorumSpell(4, False, 1))),)
    steps = (Span("a", HOSTILE, 0, 1, 9, "done", HOSTILE),)
    return timeline_page(TimelineReport(cluster="lab", run=run, seconds=9, spans=steps, quorum=quorum))


def of_paper() -> str:
    body = f"## {{{{ word }}}}\n{HOSTILE.partition('![')[0]}\n```console\npve01# echo {{{{ word }}}}\n```\n"
    copy = filled(written(body, '[parameters.word]\nabout = "a"\n'), {"word": HOSTILE})
    return paper_page(PaperReport(HOSTILE, "", (NodeAddresses(HOSTILE, "", (), ""),), (copy,), ()))


@pytest.mark.parametrize("made", [of_status, of_drill, of_run, of_paper])
def test_text_stays_text(made: Callable[[], str]) -> None:
    page = Page(made())

    assert HOSTILE in page.text
    assert page.addresses == ["data:,"]
    assert not {"script", "img"} & set(page.tags)


def test_a_picture_in_a_runbook_is_not_fetched() -> None:
    copy = filled(written("## a\n![plan](https://x.invalid/plan.png)\n"))

    assert "img" not in Page(paper_page(PaperReport("lab", "", (), (copy,), ()))).tags


def test_the_map_has_every_link_between_every_two_nodes() -> None:
    page = Page(of_status())

    assert page.tags.count("line") == 6
    assert "link 1, pve01 and pve03: connected" in page.text
    assert "link 0, pve01 and pve02: down" in page.text


def test_a_timeline_has_each_attempt_with_its_gate() -> None:
    said = (
        (0, "", "taken"),
        (2, "a", "refused"),
        (9, "", "taken"),
        (11, "a", "intent"),
        (15, "a", "done"),
        (16, "b", "intent"),
    )
    entries = [Entry(1, 1, f"2026-01-01T00:00:{at:02}Z", step, phase, "") for at, step, phase in said]

    found = spans(entries, {}, moment(entries[0].at))

    assert [(one.begun, one.acted, one.ended, one.phase) for one in found] == [
        (0, None, 2, "refused"),
        (9, 11, 15, "done"),
        (15, 16, 16, "intent"),
    ]


def test_a_node_that_has_lost_its_power_is_not_shown_with_quorum() -> None:
    whole = ("This node is within the primary component", "[QUORUM] Members[3]: 1 2 3")
    said = [(50, whole), (110, ["starting up"]), (112, whole), (120, ["exiting normally"]), (125, ["starting up"])]
    journal = "\n".join(reversed([f"{at}.1 pve03 corosync[1]: {line}" for at, lines in said for line in lines]))

    assert [(one.since, one.quorate, one.members) for one in spells(journal, 100)] == [
        (0, None, None),
        (10, False, 1),
        (12, True, 3),
        (20, None, 0),
        (25, False, 1),
    ]
    assert spells("", 0) == ()
