"""Check that every translatable message has a French translation, and that no French translation is obsolete."""

from __future__ import annotations

import re
import string

import pytest
from babel.messages.extract import extract_from_dir
from babel.messages.pofile import read_po

from pvefleet.cli.views.translation import LOCALE, translator
from pvefleet.core.findings import preflight, qdevice
from pvefleet.core.findings.catalogue import kind_by_code, kinds_in
from pvefleet.features.wizards import cluster_plan, ha_checks


def marked_messages() -> set[str]:
    return {str(found[2]) for found in extract_from_dir(LOCALE.parents[2], method_map=[("**.py", "python")])}


def wizard_finding_messages() -> set[str]:
    """Return the names and fixes of the findings that the wizards show: preflight, QDevice and checklist findings."""
    listed = (
        kind_by_code(code) for codes in (*cluster_plan.CODES.values(), *ha_checks.CODES.values()) for code in codes
    )
    kinds = (*kinds_in(preflight), *kinds_in(qdevice), *listed)
    return {text for kind in kinds for text in (kind.name, *(step.sentence for step in kind.fix)) if text}


@pytest.mark.slow
def test_french_catalogue_translates_exactly_the_messages_in_use_with_the_same_placeholders() -> None:
    with (LOCALE / "fr/LC_MESSAGES/pvefleet.po").open("rb") as file:
        texts = {message.id: message.string for message in read_po(file) if message.id}

    assert set(texts) == marked_messages() | wizard_finding_messages()
    assert all(texts.values())
    fields = string.Formatter().parse
    assert all([f[1] for f in fields(english)] == [f[1] for f in fields(french)] for english, french in texts.items())


def test_french_translation_keeps_the_backquoted_commands_of_the_english_message() -> None:
    with (LOCALE / "fr/LC_MESSAGES/pvefleet.po").open("rb") as file:
        texts = {str(message.id): str(message.string) for message in read_po(file) if message.id}

    commands = re.compile(r"`[^`]+`").findall
    assert [english for english, french in texts.items() if commands(english) != commands(french)] == []


def test_translator_returns_the_message_in_the_requested_language() -> None:
    assert translator("fr")("Cluster: {name}") == "Cluster : {name}"
    assert translator("en")("Cluster: {name}") == "Cluster: {name}"
