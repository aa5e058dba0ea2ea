"""The outbox keeps alerts in order until they are delivered, and ``cluster.check`` reports what it could not do."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.core.finding import Finding, Severity
from pvefleet.facts.agent.alerts import ALERTS_DIRECTORY
from pvefleet.facts.agent.black_box import FOLDER
from pvefleet.facts.sources import Answer, Answers
from pvefleet.features.agent.alert_test_command import try_channels
from pvefleet.features.agent.alerts import outbox as outbox_module
from pvefleet.features.agent.alerts.event import AlertEvent, EventState
from pvefleet.features.agent.alerts.outbox import RETRY_IS_DUE, Outbox
from pvefleet.features.agent.alerts.settings import AlertSettings, Hook, HttpTarget
from pvefleet.features.agent.report import AlertTestReport
from pvefleet.features.status.sources.alert_status import ALERT_STATUS, NodeAlerts, parse_alert_status
from tests.support.alert_receiver import CANARY, Receiver, local_receiver
from tests.support.waiting import HANG_TIMEOUT_SECONDS

pytestmark = pytest.mark.clocked


@dataclass
class Node:
    """A node's settings, disk and clock. Each use of *outbox* is a new process, as after a reboot."""

    receiver: Receiver
    settings: AlertSettings
    directory: Path
    now: int = 1_800_000_000

    @property
    def outbox(self) -> Outbox:
        return Outbox(self.settings, lambda: self.now, self.directory)

    def received(self) -> list[str]:
        return [alert["finding"]["subject"] for alert in self.receiver.alerts()]

    def shell(self, script: str) -> subprocess.CompletedProcess[bytes]:
        script = script.replace(ALERTS_DIRECTORY, str(self.directory)).replace(FOLDER, str(self.directory))
        return subprocess.run(["sh", "-uc", script], capture_output=True, timeout=HANG_TIMEOUT_SECONDS, check=False)

    def timer_would_flush(self) -> bool:
        return self.shell(f"{RETRY_IS_DUE}now={self.now}; retry_is_due").returncode == 0

    def polled(self) -> NodeAlerts:
        (self.directory / "version").write_text("0.3.0\n")
        (self.directory / "channels").write_text(" ".join(self.settings.channels) + "\n")
        ran = self.shell(ALERT_STATUS.sources[0].shell)
        assert CANARY.encode() not in ran.stdout + ran.stderr
        seen = parse_alert_status(Answers({"alert-status": Answer(ran.returncode, ran.stdout, ran.stderr)}, 0, 0))
        assert seen.value, seen
        return seen.value


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    with local_receiver() as receiver:
        yield Node(
            receiver, AlertSettings(webhook=HttpTarget(receiver.webhook_url, timeout=HANG_TIMEOUT_SECONDS)), tmp_path
        )


def events(*subjects: str) -> list[AlertEvent]:
    findings = (Finding("NOD-E-0001", Severity.CRITICAL, subject, "unreachable") for subject in subjects)
    return [AlertEvent(EventState.FIRING, "prod", "pve01", 1, finding) for finding in findings]


def test_queued_alerts_survive_a_webhook_outage_and_a_restart_and_arrive_once_in_order(node: Node) -> None:
    node.receiver.respond("503")
    node.outbox.enqueue(events(*"abcdefghij"))
    problem = "alert channel webhook: HTTP 503 Service Unavailable"
    assert node.outbox.flush() == (problem,)
    assert (node.polled().pending, node.polled().statuses["webhook"].failures) == ({"webhook": 10}, 1)

    node.outbox.enqueue(events("k"))
    node.receiver.respond("200")
    node.now += 15
    while node.outbox.has_pending():
        node.outbox.flush()

    assert node.received() == list("abcdefghijk")
    assert not node.timer_would_flush()
    assert (node.polled().pending, node.polled().statuses["webhook"].failures) == ({"webhook": 0}, 0)


def test_retry_delay_of_a_failed_alert_delivery_doubles_from_15_seconds_up_to_five_minutes(node: Node) -> None:
    node.receiver.respond("500")
    node.outbox.enqueue(events("a"))
    for attempts, delay in enumerate((15, 30, 60, 120, 240, 300, 300), 1):
        assert node.timer_would_flush()
        node.outbox.flush()
        node.now += delay - 1
        node.outbox.flush()
        assert (node.timer_would_flush(), len(node.receiver.requests())) == (False, attempts)
        node.now += 1


def test_setting_the_clock_back_does_not_postpone_the_retry_of_a_failed_alert_delivery(node: Node) -> None:
    node.receiver.respond("500")
    node.outbox.enqueue(events("a"))
    node.outbox.flush()
    node.receiver.respond("200")
    node.now -= 3600

    assert node.timer_would_flush()
    assert node.outbox.flush() == ("",)
    assert (node.received(), node.polled().pending) == (["a"], {"webhook": 0})


def test_failing_alert_channel_does_not_delay_the_other_channel(node: Node) -> None:
    node.settings = replace(node.settings, command=Hook(("/bin/false",), HANG_TIMEOUT_SECONDS))
    node.outbox.enqueue(events("a"))

    assert node.outbox.flush() == ("", "alert channel command: /bin/false exited with code 1")
    assert (node.received(), node.polled().pending) == (["a"], {"webhook": 0, "command": 1})


def test_full_alert_queue_drops_and_counts_its_oldest_alerts(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outbox_module, "MAX_MESSAGES", 2)
    node.outbox.enqueue(events(*"abcde"))
    node.outbox.flush()

    assert (node.received(), node.polled().statuses["webhook"].dropped) == (["d", "e"], 3)


@pytest.mark.parametrize(("response", "remaining"), [("400", ["b"]), ("401", ["a", "b"]), ("429", ["a", "b"])])
def test_queued_alert_is_dropped_after_repeated_http_400_but_kept_after_http_401_or_429(
    node: Node, response: str, remaining: list[str]
) -> None:
    node.receiver.respond(response)
    node.outbox.enqueue(events("a", "b"))
    for _ in range(3):
        node.outbox.flush()
        node.now += 300
    node.receiver.respond("200")
    node.outbox.flush()

    assert node.received() == remaining


def test_alert_queue_drops_a_damaged_message_and_delivers_the_next_one(node: Node) -> None:
    node.outbox.enqueue(events("a", "b"))
    min((node.directory / "webhook").iterdir()).write_bytes(b"\0\xff")
    node.outbox.flush()

    assert (node.received(), node.polled().statuses["webhook"].dropped) == (["b"], 1)


def test_an_alert_is_sent_even_if_the_disk_cannot_be_written(node: Node) -> None:
    (node.directory / "file").touch()
    node.directory /= "file/alerts"
    outbox = node.outbox
    outbox.enqueue(events("a", "b"))

    (problem,) = outbox.flush()

    assert node.received() == ["a", "b"]
    assert problem == f"alert channel webhook: cannot write to {node.directory}: Not a directory"


def test_a_failed_heartbeat_is_tried_twice_and_never_queued(node: Node) -> None:
    node.settings = AlertSettings(heartbeat=HttpTarget(node.receiver.heartbeat_url, timeout=HANG_TIMEOUT_SECONDS))
    node.receiver.respond("404")

    assert node.outbox.heartbeat() == "alert channel heartbeat: HTTP 404 Not Found"
    assert (len(node.receiver.heartbeats()), node.outbox.has_pending()) == (2, False)


def test_sending_a_test_alert_reports_and_stores_the_delivery_result_of_each_channel(node: Node) -> None:
    file = node.directory / "missing/pvefleet.prom"
    hook = Hook(("/bin/sh", "-c", f"echo {CANARY} >&2; exit 1"), HANG_TIMEOUT_SECONDS)
    node.settings = replace(node.settings, command=hook, prometheus_file=str(file))

    rows = try_channels(node.settings, node.outbox, events("a")[0])

    assert [(row.channel, row.state, row.note) for row in rows] == [
        ("webhook", "delivered", ""),
        ("command", "failed", f"/bin/sh exited with code 1: {CANARY}"),
        ("prometheus", "failed", f"cannot write {file}: No such file or directory"),
    ]
    assert [AlertTestReport("prod", part).exit_code for part in (rows[:1], rows, rows[1:])] == [0, 4, 5]
    assert [status.failures for status in node.polled().statuses.values()] == [0, 1, 1]
    assert not node.outbox.has_pending()
