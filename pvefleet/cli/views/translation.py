"""Translate texts. English is in the code; other languages are in locale/ and are compiled by ``inv docs``."""

from __future__ import annotations

import gettext
from collections.abc import Callable
from functools import lru_cache
from importlib.resources import files
from pathlib import Path

from pvefleet.core.program import with_program_name

DOMAIN = "pvefleet"
LOCALE = Path(__file__).with_name("locale")


def _(text: str) -> str:
    """Mark a text for translation; it is looked up when it is printed."""
    return text


@lru_cache
def translator(language: str) -> Callable[[str], str]:
    """Return a function that translates English text into *language*, or keeps it if there is no translation.

    Commands in the result start with the name that the program was started with.
    """
    catalogue = files("pvefleet.cli.views") / f"locale/{language}/LC_MESSAGES/{DOMAIN}.mo"
    if not catalogue.is_file():
        return with_program_name
    with catalogue.open("rb") as file:
        translations = gettext.GNUTranslations(file)
    return lambda text: with_program_name(translations.gettext(text))
