"""One attempt to reach a receiver or run a command: its result, its timeout, and that no error reveals a secret."""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.finding import Finding, Severity
from pvefleet.features.agent.alerts.event import AlertEvent, EventState, event_document
from pvefleet.features.agent.alerts.senders import Attempt, run_hook, send_http
from pvefleet.features.agent.alerts.settings import Hook, HttpTarget
from tests.support.alert_receiver import CANARY, Receiver, local_receiver
from tests.support.tls import write_self_signed
from tests.support.waiting import HANG_TIMEOUT_SECONDS, wait_until

pytestmark = pytest.mark.clocked

FINDING = Finding("NOD-E-0001", Severity.CRITICAL, "pve02", "pve02 is unreachable", fix="Check pve02")
EVENT = AlertEvent(EventState.FIRING, "prod", "pve01", 1_800_000_000, FINDING)
DOCUMENT = event_document(EVENT)


@pytest.fixture
def receiver() -> Iterator[Receiver]:
    with local_receiver() as receiver:
        yield receiver


def test_webhook_body_has_the_chat_text_fields_and_no_fields_with_conflicting_meanings() -> None:
    assert DOCUMENT["title"] == "[CRITICAL] prod: pve02 is unreachable"
    assert DOCUMENT["message"] == "NOD-E-0001, reported by pve01 at 2027-01-15T08:00:00Z\nFix: Check pve02"
    assert DOCUMENT["text"] == DOCUMENT["content"] == f"{DOCUMENT['title']}\n{DOCUMENT['message']}"
    assert not {"id", "priority", "type", "date", "channel", "topic", "nonce"} & set(DOCUMENT)


def test_alert_text_from_a_finding_cannot_mention_chat_users_or_exceed_discords_length_limit() -> None:
    hostile = replace(FINDING, message="<!channel>\0" + "x" * 5000)
    document = event_document(replace(EVENT, finding=hostile, related=(hostile,) * 100))

    assert "<" not in document["text"]
    assert "\0" not in document["title"]
    assert len(document["content"]) <= 2000


def test_webhook_request_posts_the_alert_as_json_with_the_configured_headers(receiver: Receiver) -> None:
    target = HttpTarget(
        receiver.webhook_url + "?m={{.message}}", (("X-Gotify-Key", CANARY),), timeout=HANG_TIMEOUT_SECONDS
    )

    assert send_http(target, DOCUMENT) == Attempt()

    (request,) = receiver.requests()
    assert (request["method"], request["path"]) == ("POST", f"/webhook/{CANARY}?m=%7B%7B.message%7D%7D")
    assert json.loads(request["body"]) == DOCUMENT
    assert request["headers"]["X-Gotify-Key"] == CANARY
    assert request["headers"]["Content-Type"] == "application/json"


def test_credentials_in_an_alert_url_are_sent_as_http_basic_authentication(receiver: Receiver) -> None:
    assert not send_http(
        HttpTarget(receiver.origin.replace("//", "//me:p%40ss@"), timeout=HANG_TIMEOUT_SECONDS), None
    ).error

    (request,) = receiver.requests()
    assert (request["method"], request["headers"]["Authorization"]) == ("GET", "Basic bWU6cEBzcw==")


@pytest.mark.parametrize(
    ("response", "error"),
    [
        ("204", ""),
        ("500", "HTTP 500 Internal Server Error"),
        ("307", "HTTP 307 Temporary Redirect: redirects are not followed; configure the final URL"),
        ("close", "the receiver closed the connection without a response"),
        ("garbage", "the response is not valid HTTP"),
    ],
)
def test_webhook_error_does_not_quote_the_response(receiver: Receiver, response: str, error: str) -> None:
    receiver.respond(response)

    assert send_http(HttpTarget(receiver.webhook_url, timeout=HANG_TIMEOUT_SECONDS), DOCUMENT).error == error
    assert len(receiver.requests()) == 1


def test_webhook_to_a_closed_port_fails_with_a_one_line_error() -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        target = HttpTarget(f"http://127.0.0.1:{closed.getsockname()[1]}/{CANARY}", timeout=HANG_TIMEOUT_SECONDS)

        assert send_http(target, None).error == "connection failed: Connection refused"


def test_webhook_timeout_also_applies_to_a_response_that_arrives_slowly(receiver: Receiver) -> None:
    receiver.respond("trickle")

    assert send_http(HttpTarget(receiver.webhook_url, timeout=0.3), DOCUMENT).error == "no response within 0.3 s"


def test_https_webhook_is_sent_only_if_the_certificate_is_trusted_and_matches_the_host_name(tmp_path: Path) -> None:
    pem = write_self_signed(tmp_path / "server.pem")
    with local_receiver(pem) as receiver:
        untrusted = HttpTarget(receiver.webhook_url, timeout=HANG_TIMEOUT_SECONDS)
        trusted = replace(untrusted, ca_pem=pem.read_text())
        misnamed = replace(trusted, url=trusted.url.replace("127.0.0.1", "localhost"))

        assert send_http(untrusted, DOCUMENT).error.startswith("TLS certificate verification failed: self")
        assert send_http(misnamed, DOCUMENT).error == "TLS certificate is not valid for the host name in the URL"
        assert receiver.requests() == []
        assert send_http(trusted, DOCUMENT) == Attempt()


def test_alert_command_gets_the_alert_document_and_a_clean_environment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("WEBHOOK_URL", CANARY)

    assert (
        run_hook(Hook(("/bin/sh", "-c", f"cd {tmp_path}; cat >input; env >env"), HANG_TIMEOUT_SECONDS), DOCUMENT)
        == Attempt()
    )

    assert json.loads((tmp_path / "input").read_text()) == DOCUMENT
    assert "PVEFLEET_ALERT_CODE=NOD-E-0001\n" in (tmp_path / "env").read_text()
    assert CANARY not in (tmp_path / "env").read_text()


def test_error_of_an_alert_command_reveals_neither_its_arguments_nor_its_output() -> None:
    failed = run_hook(Hook(("/bin/sh", "-c", f"echo {CANARY} >&2; exit 7"), HANG_TIMEOUT_SECONDS), DOCUMENT)

    assert failed == Attempt("/bin/sh exited with code 7", output=CANARY, exit_code=7)
    assert run_hook(Hook(("/missing", CANARY)), DOCUMENT).error == "cannot run /missing: No such file or directory"


def test_hanging_alert_command_is_killed_with_its_children(tmp_path: Path) -> None:
    script = f"trap '' TERM; sleep 60 & echo $! >{tmp_path}/child; wait"

    attempt = run_hook(Hook(("/bin/sh", "-c", script), 1), DOCUMENT)

    def child_has_ended() -> bool:
        try:
            return ") Z " in Path(f"/proc/{int((tmp_path / 'child').read_text())}/stat").read_text()
        except (FileNotFoundError, ProcessLookupError):
            return (tmp_path / "child").exists()

    assert attempt.error == "/bin/sh did not finish within 1 s and was killed"
    wait_until(child_has_ended)
