"""The prompts that all wizards share. Each goes to standard error, has a help text, and repeats until it is valid."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TypeVar

from pvefleet.cli.views.console import console
from pvefleet.cli.views.prompt import ask_text
from pvefleet.cli.views.translation import _, translator

T = TypeVar("T")

_YES = {"y": True, "yes": True, "o": True, "oui": True, "n": False, "no": False, "non": False, "": False}


class WrongAnswerError(ValueError):
    """An answer is invalid. *text* is the translatable reason, and *names* are the values of its placeholders."""

    def __init__(self, text: str, **names: object) -> None:
        super().__init__(text)
        self.text = text
        self.names = names


@dataclass(frozen=True, slots=True)
class Prompter:
    """Asks a wizard's questions on the terminal, in one language."""

    language: str

    def _print(self, text: str, **names: object) -> None:
        console(sys.stderr).print(translator(self.language)(text).format(**names))

    def _begin(self, text: str) -> None:
        """Print the introduction to the next question."""
        console(sys.stderr).print()
        self._print(text)

    def _ask(
        self, question: str, explained: str, read: Callable[[str], T], *, proposal: str = "", **names: object
    ) -> T:
        """Ask until *read* accepts the answer. An empty answer means *proposal*, and ``?`` prints *explained*."""
        prompt = translator(self.language)(question).format(**names)
        prompt += f" [{proposal}] " if proposal else " "
        while True:
            typed = ask_text(prompt)
            if typed == "?":
                self._print(explained, **names)
                continue
            try:
                return read(typed or proposal)
            except WrongAnswerError as wrong:
                self._print(wrong.text, **wrong.names)

    def _introduce(self, purpose: str, cluster: str) -> None:
        """Print the wizard's purpose and how to answer."""
        self._print(purpose)
        self._print(_("No changes are made until you have seen and confirmed the whole plan."))
        self._print(_("Press Enter to accept the default in brackets, or type ? for help."))
        self._print(_("Cluster: {name}"), name=cluster)

    def confirm_plan(self) -> bool:
        """Ask for the single confirmation that covers all stages."""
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
    """Return whether the answer is yes. An empty answer means no."""
    if typed.lower() not in _YES:
        raise WrongAnswerError(_("Type y for yes or n for no."))
    return _YES[typed.lower()]


def parse_number(typed: str, least: int, most: int) -> int:
    """Parse an integer from *least* to *most*."""
    if not (typed.isascii() and typed.isdecimal() and least <= int(typed) <= most):
        raise WrongAnswerError(_("Enter a number from {least} to {most}."), least=least, most=most)
    return int(typed)


def one_of(typed: str, known: Sequence[str]) -> str:
    """Return the answer if it is one of *known*, else raise WrongAnswerError."""
    if typed not in known:
        raise WrongAnswerError(
            _("{name} is not a valid choice. Choose from: {known}."), name=typed, known=", ".join(known)
        )
    return typed
