"""Alerts by mail, on a directory that stands in for a node with Postfix and proxmox-mail-forward."""

from __future__ import annotations

from dataclasses import replace
from email import message_from_bytes
from email.policy import default
from functools import partial
from pathlib import Path

import pytest

from pvefleet.core.finding import Finding, Severity
from pvefleet.features.agent.alert_test_command import try_channels
from pvefleet.features.agent.alerts import mail as mail_module
from pvefleet.features.agent.alerts import outbox as outbox_module
from pvefleet.features.agent.alerts.event import AlertEvent, EventState, event_document
from pvefleet.features.agent.alerts.formats import mail_message
from pvefleet.features.agent.alerts.mail import send_mail
from pvefleet.features.agent.alerts.outbox import Outbox
from pvefleet.features.agent.alerts.settings import AlertSettings, Mail
from tests.support.waiting import HANG_TIMEOUT_SECONDS

FINDING = Finding("DSK-E-0009", Severity.CRITICAL, "pve02", "disk sda on pve02 is dead", ("guests at risk: 101",))
EVENT = AlertEvent(EventState.FIRING, "prod", "pve01", 1_800_000_000, FINDING)
DOCUMENT = event_document(EVENT)
TO_ROOT = Mail(("root",), timeout=HANG_TIMEOUT_SECONDS)
HEADERS = ["From", "To", "Subject", "Date", "Auto-Submitted", "Content-Type", "Content-Transfer-Encoding"]


def write(root: Path, path: str, text: str) -> None:
    (file := root / path).parent.mkdir(parents=True, exist_ok=True)
    file.write_text(f"#!/bin/sh\n{text}\n" if "sbin" in path else text)
    file.chmod(0o755)


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    write(tmp_path, "usr/sbin/sendmail", f'echo "$@" >>{tmp_path}/arguments; cat >{tmp_path}/sent')
    write(tmp_path, "usr/sbin/postfix", "exit 0")
    write(tmp_path, "etc/aliases", "postmaster: root\n")
    write(tmp_path, "etc/pve/.version", "{}")
    write(tmp_path, "root/.forward", "|/usr/libexec/proxmox-mail-forward\n")
    monkeypatch.setattr(outbox_module, "send_mail", partial(send_mail, root=tmp_path))
    monkeypatch.setattr(mail_module, "_PROBE_SECONDS", HANG_TIMEOUT_SECONDS)
    return tmp_path


def test_sending_a_test_alert_by_mail_calls_sendmail_with_the_configured_sender_and_recipients(root: Path) -> None:
    settings = AlertSettings(mail=Mail(("root", "ops@example.net"), "pve@example.net", HANG_TIMEOUT_SECONDS))

    (row,) = try_channels(settings, Outbox(settings, lambda: 1, root), EVENT)

    assert (row.channel, row.state) == ("mail", "delivered")
    assert row.note == "accepted by sendmail; check that the mail arrives"
    assert (root / "arguments").read_text() == "-i -f pve@example.net -- root ops@example.net\n"
    sent = message_from_bytes((root / "sent").read_bytes(), policy=default)
    assert (sent["From"], sent["To"]) == ("pvefleet <pve@example.net>", "root, ops@example.net")
    assert (sent["Subject"], sent["Date"]) == (DOCUMENT["title"], "Fri, 15 Jan 2027 08:00:00 +0000")
    assert "guests at risk: 101" in sent.get_content()


@pytest.mark.parametrize(
    "text",
    [
        *(f"a{line_break}Bcc: x@example.net" for line_break in ("\n", "\r", "\r\n", "\x85", "\u2028", "\n\n")),
        "=?utf-8?q?a=0ABcc:_x@example.net?=",
        "é" * 200 + " Bcc: x@example.net",
        "a\n.\n```",
        "\udcff",
    ],
)
def test_text_from_the_cluster_cannot_add_a_header_to_an_alert_mail(text: str) -> None:
    finding = replace(FINDING, message=text, subject=text, evidence=(text,))
    document = event_document(replace(EVENT, cluster=text, node=text, finding=finding))

    sent = message_from_bytes(mail_message(document, TO_ROOT), policy=default)

    assert (sent.keys(), sent["To"]) == ([*HEADERS, "MIME-Version"], "root")
    assert str(sent["Subject"]).isprintable()
    assert sent.get_content() == f"{document['title']}\n{document['message']}\n".replace("```", "'''")


def test_alert_mail_never_contains_a_line_with_only_a_dot_even_after_line_wrapping() -> None:
    for length in range(70, 82):
        document = {**DOCUMENT, "message": f"{'x' * length}.\n.\nlast line"}
        raw = mail_message(document, TO_ROOT)

        assert b"." not in raw.split(b"\n")
        assert message_from_bytes(raw, policy=default).get_content().endswith(f"{document['message']}\n")


def test_alerts_wait_in_the_outbox_while_postfix_is_stopped(root: Path) -> None:
    outbox = Outbox(AlertSettings(mail=TO_ROOT), lambda: 1, root)
    write(root, "usr/sbin/postfix", "exit 1")
    outbox.enqueue([EVENT])
    (problem,) = outbox.flush()
    assert problem == "alert channel mail: Postfix is not running; run: systemctl restart postfix"
    assert outbox.has_pending()

    write(root, "usr/sbin/postfix", "exit 0")
    (root / "mail.retry").unlink()
    outbox.flush()

    assert ((root / "arguments").read_text(), outbox.has_pending()) == ("-i -- root\n", False)


def test_alert_mail_addressed_only_to_root_is_not_sent_while_pmxcfs_is_unavailable(root: Path) -> None:
    (root / "etc/pve/.version").unlink()

    assert "while /etc/pve is unavailable" in send_mail(TO_ROOT, DOCUMENT, root).error
    assert not (root / "sent").exists()
    assert not send_mail(replace(TO_ROOT, recipients=("root", "ops@example.net")), DOCUMENT, root).error


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("etc/aliases", "postmaster: root\nroot: ops@example.net\n"),
        ("root/.forward", "ops@example.net\n|/usr/bin/proxmox-mail-forward\n"),
        ("root/.forward", ""),
    ],
)
def test_alert_mail_to_root_is_sent_without_pmxcfs_unless_it_goes_only_to_proxmox_mail_forward(
    root: Path, path: str, text: str
) -> None:
    (root / "etc/pve/.version").unlink()
    write(root, path, text)

    assert not send_mail(TO_ROOT, DOCUMENT, root).error


def test_sending_an_alert_mail_returns_an_error_if_sendmail_fails_or_is_missing(root: Path) -> None:
    (root / "usr/sbin/postfix").unlink()
    write(root, "usr/sbin/sendmail", "echo queue file write error >&2; exit 75")
    attempt = send_mail(TO_ROOT, DOCUMENT, root)
    assert (attempt.error, attempt.output) == (
        f"{root}/usr/sbin/sendmail exited with code 75",
        "queue file write error",
    )

    (root / "usr/sbin/sendmail").unlink()

    assert send_mail(TO_ROOT, DOCUMENT, root).error.endswith("does not exist; run: apt install postfix")
