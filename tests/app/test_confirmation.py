"""Typed confirmations: what is accepted, how often the operator may try, and how the prompt is laid out."""

from __future__ import annotations

import io
import os
import sys

import pytest

from pvefleet.app.consent import require_confirmation_text
from pvefleet.core.errors import Refused
from pvefleet.fleet.environment import Environment
from pvefleet.views.prompt import ask_yes

WANTED = "pve03 is off"


def with_option(confirm: str, *alternatives: str) -> str:
    script = Environment({}, interactive=False)
    return require_confirmation_text(
        WANTED, "fail over", confirm=confirm, environment=script, alternatives=alternatives
    )


def at_the_prompt(monkeypatch: pytest.MonkeyPatch, *answers: str) -> str:
    monkeypatch.setattr(sys, "stdin", io.StringIO("".join(f"{answer}\n" for answer in answers)))
    return require_confirmation_text(WANTED, "fail over", confirm="", environment=Environment({}, interactive=True))


@pytest.mark.parametrize("text", ["pve03 is off", "PVE03 Is Off", " pve03  is\toff ", "pve03isoff"])
def test_spacing_and_case_are_ignored(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    assert with_option(text) == at_the_prompt(monkeypatch, text) == WANTED


@pytest.mark.parametrize("text", ["pve02 is off", "pve03", "yes", " ", "pve03 is off, lose 5 s"])
def test_any_other_text_is_refused(text: str) -> None:
    with pytest.raises(Refused, match="does not match the confirmation text 'pve03 is off'"):
        with_option(text, "pve03 is off, lose 4 s")


def test_text_of_an_older_release_is_accepted() -> None:
    assert with_option("pve03 is off, lose 4s", "pve03 is off, lose 4 s") == WANTED


def test_third_attempt_is_accepted(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    assert at_the_prompt(monkeypatch, "y", "yes", WANTED) == WANTED
    assert "1 attempt left" in capsys.readouterr().err


def test_there_is_no_fourth_attempt(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(Refused, match="'c' does not match"):
        at_the_prompt(monkeypatch, "a", "b", "c", WANTED)


def test_empty_answer_cancels_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(Refused, match="canceled at the prompt"):
        at_the_prompt(monkeypatch, "", WANTED)


class Terminal(io.StringIO):
    def fileno(self) -> int:
        return 2


def test_long_question_is_broken_between_words(monkeypatch: pytest.MonkeyPatch) -> None:
    terminal = Terminal()
    monkeypatch.setattr(sys, "stderr", terminal)
    monkeypatch.setattr(sys, "stdin", io.StringIO("y\n"))
    question = "Restart corosync on " + ", ".join(f"rack-a-node-{number}" for number in range(12)) + " (lab)?"

    with monkeypatch.context() as patch:
        patch.setattr(os, "get_terminal_size", lambda _descriptor: os.terminal_size((80, 24)))
        assert ask_yes(question)

    assert terminal.getvalue().replace("\n", " ") == f"{question} [y/N] "
    assert max(map(len, terminal.getvalue().splitlines())) < 80
