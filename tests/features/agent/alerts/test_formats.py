"""The text of an alert, and its format for each chat service."""

from __future__ import annotations

import json
import re
from dataclasses import replace
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest
from markdown_it import MarkdownIt

from pvefleet.core.finding import Finding, Severity
from pvefleet.features.agent.alert_test_command import try_channels
from pvefleet.features.agent.alerts.event import AlertEvent, EventState, event_document
from pvefleet.features.agent.alerts.formats import webhook_body
from pvefleet.features.agent.alerts.outbox import Outbox
from pvefleet.features.agent.alerts.settings import AlertSettings, HttpTarget, WebhookFormat
from pvefleet.features.agent.alerts.settings_file import read_settings_file
from pvefleet.transport.environment import Environment
from tests.support.alert_receiver import CANARY, local_receiver
from tests.support.alerting import Watcher
from tests.support.disk_faults import ata_smart_output, host_with_disks, set_disk_state
from tests.support.in_memory.world import World
from tests.support.waiting import HANG_TIMEOUT_SECONDS

FINDING = Finding("DSK-E-0009", Severity.CRITICAL, "pve02", "disk sda on pve02 is dead", ("serial: Z1",), "Replace it")
EVENT = AlertEvent(EventState.FIRING, "prod", "pve01", 1_800_000_000, FINDING)
MARKUP = (
    *("[log in](https://example.net)", "https://example.net", "**a** _b_ ~~c~~", "`a` @channel", "<!channel>"),
    *("a\n# heading", "```", "> quote", "---", "1. item", "</pre><b>a</b> &lt;", "{{DATE(2027-01-15T08:00:00Z)}}"),
)


def document_with(text: str) -> dict[str, Any]:
    finding = replace(FINDING, message=text, evidence=(text,), fix=text)
    return event_document(replace(EVENT, cluster=text, finding=finding, related=(finding,)))


def test_alert_for_a_failing_disk_names_the_disk_its_serial_number_and_the_guests_at_risk() -> None:
    agent = Watcher(world := host_with_disks())
    set_disk_state(world, "sdf", smart=ata_smart_output(pending=8))
    agent.settle()

    (document,) = (event_document(event) for event in agent.events if event.finding.code == "DSK-W-0008")

    assert "disk sdf on pve01" in document["content"]
    assert "\n  serial number or WWN: LAB-0F42\n  guests at risk: 100 (storage" in document["content"]


def test_alert_for_a_dead_disk_also_lists_a_second_dead_disk_of_the_same_node_and_its_guests() -> None:
    second = replace(FINDING, message="disk sdb on pve02 is dead", affected=("1000", "102"))
    agent = Watcher(World(3), raised=[FINDING, second])
    agent.settle()

    (message,) = (event_document(event)["message"] for event in agent.events)

    assert message.endswith("\nAffected guests: 102, 1000\nFix: Replace it\nAlso: disk sdb on pve02 is dead")


def test_long_evidence_displaces_neither_the_guests_nor_the_fix_from_an_alert() -> None:
    evidence = (*["I/O error " * 100] * 50, "serial: Z1", "guests at risk: 101")
    agent = Watcher(World(3), raised=[replace(FINDING, evidence=evidence, affected=("101", "pve-ha-lrm"))])
    agent.settle()

    assert event_document(agent.events[0])["message"].endswith("\n  serial: Z1\n  guests at risk: 101\nFix: Replace it")


@pytest.mark.parametrize("text", MARKUP)
@pytest.mark.parametrize("key", ["text", "content"])
def test_text_from_the_cluster_is_not_rendered_as_markdown_in_the_default_webhook_body(key: str, text: str) -> None:
    shown = document_with(text)[key]
    blocks = MarkdownIt("commonmark").enable("strikethrough").parse(shown)

    assert [block.type for block in blocks] == ["paragraph_open", "inline", "paragraph_close"]
    assert {token.type for token in blocks[1].children or ()} <= {"text", "softbreak", "code_inline"}
    assert not re.search("[@<*_~]|://", re.sub("`.*`", "", shown))
    assert len(shown.split("\n")) == 5


def test_fix_command_with_special_characters_appears_unescaped_as_inline_code_in_an_alert() -> None:
    assert "\n`Fix: rm /a/* && sync`\n" in document_with("rm /a/* && sync")["text"]


def test_alert_with_many_inline_code_lines_stays_within_discords_2000_character_limit() -> None:
    finding = replace(FINDING, message="*" * 60, evidence=("*",) * 50)

    assert len(event_document(replace(EVENT, finding=finding, related=(finding,) * 99))["content"]) <= 2000


@pytest.mark.parametrize(
    ("state", "severity", "priority"),
    [("firing", "critical", 8), ("firing", "warning", 5), ("test", "info", 5), ("resolved", "critical", 2)],
)
def test_gotify_alert_is_plain_text_with_a_priority_that_depends_on_state_and_severity(
    state: str, severity: str, priority: int
) -> None:
    event = replace(EVENT, state=EventState(state), finding=replace(FINDING, severity=Severity(severity)))
    document = event_document(event)

    assert webhook_body(document, WebhookFormat.GOTIFY) == {
        "title": document["title"],
        "message": document["message"],
        "priority": priority,
        "extras": {"client::display": {"contentType": "text/plain"}},
    }


@pytest.mark.parametrize("text", MARKUP)
def test_microsoft_teams_alert_is_an_adaptive_card_without_markdown(text: str) -> None:
    document = document_with(text)
    body = webhook_body(document, WebhookFormat.TEAMS)
    (attachment,) = body["attachments"]
    card = attachment["content"]
    runs = [run for block in card["body"] for run in block["inlines"]]

    assert (body["type"], attachment["contentType"]) == ("message", "application/vnd.microsoft.card.adaptive")
    assert (card["type"], card["version"], runs[0]["color"]) == ("AdaptiveCard", "1.2", "attention")
    assert {element["type"] for element in (*card["body"], *runs)} == {"RichTextBlock", "TextRun"}
    assert "\n".join(run["text"] for run in runs) == f"{document['title']}\n{document['message']}".replace("{{", "{ {")


@pytest.mark.parametrize("text", MARKUP)
def test_telegram_alert_is_one_preformatted_html_block_with_the_unchanged_text(text: str) -> None:
    document = document_with(text)
    body = webhook_body(document, WebhookFormat.TELEGRAM, "-100123")
    block = ElementTree.fromstring(body["text"])

    assert (body["chat_id"], body["parse_mode"]) == ("-100123", "HTML")
    assert (block.tag, list(block), block.text) == ("pre", [], f"{document['title']}\n{document['message']}")


@pytest.mark.clocked
@pytest.mark.parametrize(
    ("body_format", "response", "note"),
    [
        ("gotify", "200", ""),
        ("teams", "202", "accepted (HTTP 202); check that the message arrives"),
        ("default", "202", 'accepted (HTTP 202); check that the message arrives. Teams needs format = "teams"'),
        ("telegram", "400", "HTTP 400 Bad Request: check chat_id, and that the bot is in that chat"),
    ],
)
def test_a_test_alert_uses_the_configured_webhook_format(
    tmp_path: Path, body_format: str, response: str, note: str
) -> None:
    with local_receiver() as receiver:
        receiver.respond(response)
        target, chosen = HttpTarget(receiver.webhook_url, timeout=HANG_TIMEOUT_SECONDS), WebhookFormat(body_format)
        settings = AlertSettings(webhook=target, webhook_format=chosen, chat_id="7")

        (row,) = try_channels(settings, Outbox(settings, lambda: 1, tmp_path), EVENT)

        assert json.loads(receiver.requests()[0]["body"]) == webhook_body(event_document(EVENT), chosen, "7")
    assert row.note == note
    assert CANARY not in (tmp_path / "webhook.status").read_text()


def test_alert_settings_examples_in_the_manual_are_valid(tmp_path: Path) -> None:
    manual = (Path(__file__).parents[4] / "docs/monitoring.md").read_text()
    (file := tmp_path / "alerts.toml").touch(0o600)
    formats = set()
    for example in re.findall(r"```toml\n(.*?)```", manual, re.DOTALL):
        file.write_text(example)
        settings = read_settings_file(file, "prod", ("prod",), Environment({}, False))
        assert settings
        formats.add(settings.webhook_format)

    assert formats == set(WebhookFormat)
