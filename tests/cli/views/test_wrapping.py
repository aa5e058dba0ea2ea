"""Prose wraps at the terminal's width, and everything that an operator copies stays on one line."""

from __future__ import annotations

import io
import sys
from collections.abc import Callable

import pytest
from rich.text import Text

from pvefleet.cli.views.console import console, print_advice, print_error, print_labeled
from pvefleet.cli.views.present import present_note
from pvefleet.cli.views.wrapping import wrap_prose
from pvefleet.core.advice import NextStepKind
from pvefleet.core.findings.catalogue import CATALOGUE
from pvefleet.features.access.discovery.report import DiscoveredNode, DiscoveryReport, DiscoveryState, Listed
from pvefleet.features.access.trust.report import TrustReport, TrustRow, TrustState
from tests.support.report_output import present
from tests.support.terminal import render_screen, stderr_on_terminal

RUN = "20261230-213703-63ad"
FINGERPRINT = "SHA256:" + "x" * 43
MESSAGE = f"refused, no changes were made: the lease belongs to run {RUN}, which stopped midway and can be resumed"
PRINTERS = [print_error, present_note, lambda text: print_advice("note: ", text, console(sys.stderr))]


@pytest.mark.parametrize("show", PRINTERS)
def test_messages_wrap_on_a_terminal_but_not_in_a_log(
    show: Callable[[str], None], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("COLUMNS", "40")
    monkeypatch.setenv("TERM", "xterm")

    show(MESSAGE)
    with stderr_on_terminal(40) as terminal:
        show(MESSAGE)

    lines = render_screen(terminal.written)
    assert max(map(len, lines)) <= 40
    assert " ".join(lines).split()[1:] == MESSAGE.split()
    assert MESSAGE in capsys.readouterr().err


@pytest.mark.parametrize(
    "copied",
    [
        FINGERPRINT,
        "/dev/zvol/rpool/data/vm-100-disk-0-salvaged",
        f"fab run.resume {RUN} --confirm 'pve01 is off, pve02 is off' --yes",
        "qm set 100 --ide2 none,media=cdrom",
        "--off pve02='how you verified it'",
    ],
)
def test_text_to_copy_stays_whole_while_the_prose_around_it_wraps(copied: str) -> None:
    out = io.StringIO()

    print_labeled("note: ", "", Text(f"use this: {copied}, then check the state of the cluster"), console(out, 30))

    lines = [line.strip() for line in out.getvalue().splitlines()]
    assert lines == ["note: use this:", f"{copied},", "then check the state of", "the cluster"]


def test_highlighted_code_stays_whole() -> None:
    lines = wrap_prose(Text.assemble("Type ", ("kill -9 PID", "hint"), " there"), 8)

    assert [line.plain for line in lines] == ["Type", "kill -9 PID", "there"]


def test_every_pvefleet_command_of_the_catalogue_stays_whole_in_a_sentence() -> None:
    commands = {step.command for kind in CATALOGUE for step in kind.generic_fix if step.kind is NextStepKind.PVEFLEET}

    assert {command for command in commands if wrap_prose(Text(f"run {command}"), 10)[1].plain != command} == set()


@pytest.mark.parametrize("width", [60, 80, 120])
def test_tables_of_host_keys_keep_each_fingerprint_on_one_line(width: int) -> None:
    node = DiscoveredNode("pve01", Listed.NEW, "192.168.100.101:22", FINGERPRINT, "")
    key = TrustRow("pve01", TrustState.ADDED, "ssh-ed25519", FINGERPRINT, "")
    out = io.StringIO()

    present(DiscoveryReport("lab", "hosts.toml", DiscoveryState.WOULD, (node,), ()), out=out, width=width)
    present(TrustReport("known_hosts", (key,)), out=out, width=width)

    assert out.getvalue().count(FINGERPRINT) == 2
