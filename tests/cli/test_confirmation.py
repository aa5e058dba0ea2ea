"""Typed confirmations: what is accepted, how often the operator may try, and how the prompt is laid out."""

from __future__ import annotations

import io
import os
import sys

import pytest

from pvefleet.cli.consent import require_confirmation_text
from pvefleet.cli.views.prompt import ask_yes
from pvefleet.core.errors import Refused
from pvefleet.transport.environment import Environment

CONFIRMATION_TEXT = "pve03 is off"


def confirm_with_option(confirm: str, *alternatives: str) -> str:
    script = Environment({}, interactive=False)
    return require_confirmation_text(
        CONFIRMATION_TEXT, "fail over", confirm=confirm, environment=script, alternatives=alternatives
    )


def confirm_at_prompt(monkeypatch: pytest.MonkeyPatch, *answers: str) -> str:
    monkeypatch.setattr(sys, "stdin", io.StringIO("".join(f"{answer}\n" for answer in answers)))
    return require_confirmation_text(
        CONFIRMATION_TEXT, "fail over", confirm="", environment=Environment({}, interactive=True)
    )


@pytest.mark.parametrize("text", ["pve03 is off", "PVE03 Is Off", " pve03  is\toff ", "pve03isoff"])
def test_confirmation_text_matches_regardless_of_spacing_and_case(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    assert confirm_with_option(text) == confirm_at_prompt(monkeypatch, text) == CONFIRMATION_TEXT


@pytest.mark.parametrize("text", ["pve02 is off", "pve03", "yes", " ", "pve03 is off, up to 2h"])
def test_confirm_option_is_refused_if_it_does_not_match_the_confirmation_text(text: str) -> None:
    with pytest.raises(Refused, match="does not match the confirmation text 'pve03 is off'"):
        confirm_with_option(text, "pve03 is off, up to 4h")


def test_an_alternative_text_confirms_the_plan() -> None:
    assert confirm_with_option("pve03 is off, up to 4 h", "pve03 is off, up to 4h") == CONFIRMATION_TEXT


def test_confirmation_prompt_accepts_the_correct_text_on_the_third_attempt(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    assert confirm_at_prompt(monkeypatch, "y", "yes", CONFIRMATION_TEXT) == CONFIRMATION_TEXT
    assert "1 attempt left" in capsys.readouterr().err


def test_confirmation_prompt_refuses_after_three_wrong_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(Refused, match="'c' does not match"):
        confirm_at_prompt(monkeypatch, "a", "b", "c", CONFIRMATION_TEXT)


def test_empty_answer_at_the_confirmation_prompt_cancels_immediately(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(Refused, match="canceled at the prompt"):
        confirm_at_prompt(monkeypatch, "", CONFIRMATION_TEXT)


class Terminal(io.StringIO):
    def fileno(self) -> int:
        return 2


def test_long_confirmation_question_wraps_between_words_at_the_terminal_width(monkeypatch: pytest.MonkeyPatch) -> None:
    terminal = Terminal()
    monkeypatch.setattr(sys, "stderr", terminal)
    monkeypatch.setattr(sys, "stdin", io.StringIO("y\n"))
    question = "Restart corosync on " + ", ".join(f"rack-a-node-{number}" for number in range(12)) + " (lab)?"

    with monkeypatch.context() as patch:
        patch.setattr(os, "get_terminal_size", lambda _descriptor: os.terminal_size((80, 24)))
        assert ask_yes(question)

    assert terminal.getvalue().replace("\n", " ") == f"{question} [y/N] "
    assert max(map(len, terminal.getvalue().splitlines())) < 80
