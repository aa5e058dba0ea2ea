"""How every wizard asks: on standard error, each question with an explanation, until an answer fits."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TypeVar

from pvefleet.views.console import console
from pvefleet.views.prompt import ask_text
from pvefleet.views.translation import _, translator

T = TypeVar("T")

_YES = {"y": True, "yes": True, "o": True, "oui": True, "n": False, "no": False, "non": False, "": False}


class WrongAnswerError(ValueError):
    """What was typed is no answer; the text says why, and *names* fill its gaps."""

    def __init__(self, text: str, **names: object) -> None:
        super().__init__(text)
        self.text = text
        self.names = names


@dataclass(frozen=True, slots=True)
class Voice:
    """A wizard as somebody at a terminal hears it."""

    language: str

    def _say(self, text: str, **names: object) -> None:
        console(sys.stderr).print(translator(self.language)(text).format(**names))

    def _begin(self, text: str) -> None:
        """Say what the next question is about."""
        console(sys.stderr).print()
        self._say(text)

    def _ask(
        self, question: str, explained: str, read: Callable[[str], T], *, proposal: str = "", **names: object
    ) -> T:
        """Ask until *read* takes what was typed; nothing typed is what is proposed, and ``?`` has it *explained*."""
        asked = translator(self.language)(question).format(**names)
        asked += f" [{proposal}] " if proposal else " "
        while True:
            typed = ask_text(asked)
            if typed == "?":
                self._say(explained, **names)
                continue
            try:
                return read(typed or proposal)
            except WrongAnswerError as wrong:
                self._say(wrong.text, **wrong.names)

    def _introduce(self, purpose: str, cluster: str) -> None:
        """Say what this is, and how to answer."""
        self._say(purpose)
        self._say(_("No changes are made until you have seen and confirmed the whole plan."))
        self._say(_("Press Enter to accept the default in brackets, or type ? for help."))
        self._say(_("Cluster: {name}"), name=cluster)

    def agrees(self) -> bool:
        """Ask for the one consent."""
        console(sys.stderr).print()
        return self._ask(
            _("Run these commands? [y/N]"),
            _(
                "Type y to run the commands above in order. If a command fails, start the wizard again to continue "
                "from there. Type n or press Enter to make no changes."
                "\nRecommended: read the plan, then type y.\nExample: y"
            ),
            yes_or_no,
        )


def yes_or_no(typed: str) -> bool:
    """Return whether that was a yes; Enter is a no."""
    if typed.lower() not in _YES:
        raise WrongAnswerError(_("Type y for yes or n for no."))
    return _YES[typed.lower()]


def number(typed: str, least: int, most: int) -> int:
    """Return a number within these bounds."""
    if not (typed.isascii() and typed.isdecimal() and least <= int(typed) <= most):
        raise WrongAnswerError(_("Enter a number from {least} to {most}."), least=least, most=most)
    return int(typed)


def one_of(typed: str, known: Sequence[str]) -> str:
    """Return what was typed, if it is one of those."""
    if typed not in known:
        raise WrongAnswerError(
            _("{name} is not a valid choice. Choose from: {known}."), name=typed, known=", ".join(known)
        )
    return typed
