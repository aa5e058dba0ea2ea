"""Every shipped runbook can be handed to a junior administrator, in English and in French."""

from __future__ import annotations

import re
from functools import cache
from typing import Any

import pytest

from pvefleet.features.runbooks.checks import CHECK
from pvefleet.features.runbooks.filling import fill_runbook, templates_for
from pvefleet.features.runbooks.list_show_print_command import load_runbook_context
from pvefleet.features.runbooks.parameters import resolve_parameters
from pvefleet.features.runbooks.runbook import Runbook
from pvefleet.features.runbooks.step_parts import TEXT_BLOCK_INDENT
from tests.support.drain_stage import make_ceph_world
from tests.support.fleets import fleet_of
from tests.support.rehearsals import SHIPPED_RUNBOOKS
from tests.support.runbooks import shipped_runbook

MAX_CHECK_LENGTH = 120
TEMPLATE = re.compile(r"\{\{.*?\}\}|\{%.*?%\}")
PROGRAM = re.compile(r"grep -\w*q|\b(?:until|while|for \w+ in|awk|perl|python3)\b| \| .* \| ")
"""Matches shell constructs that turn a check into a script, instead of a command whose output a person reads."""
FRENCH_PLACEHOLDERS = {
    "ADRESSE": "ADDRESS",
    "CHEMIN": "PATH",
    "DISQUE": "DISK",
    "DOMAINE": "DOMAIN",
    "FICHIER": "FILE",
    "NOM": "NAME",
    "NŒUD": "NODE",
    "preuve de son extinction": "how you know that it is off",
}
TRANSLATED_TEXT_BLOCKS = {"node-does-not-boot": "the block explains boot messages, and has no command"}

every_runbook = pytest.mark.parametrize("name", SHIPPED_RUNBOOKS)


@cache
def template_values() -> dict[str, Any]:
    world = make_ceph_world()
    world.guest(200, {"pve03": 60})
    return {**load_runbook_context(fleet_of(world), "lost-node", (), "en").templates.values, "on_paper": True}


@every_runbook
@pytest.mark.parametrize("language", ["en", "fr"])
def test_every_shipped_runbook_starts_with_symptoms_impact_duration_and_prerequisites(name: str, language: str) -> None:
    runbook = shipped_runbook(name, language)

    assert all((runbook.when, runbook.touches, runbook.takes, runbook.prerequisites))
    assert runbook.ignored == ()


@every_runbook
def test_every_shipped_runbook_step_states_its_expected_result_and_what_to_do_otherwise(name: str) -> None:
    def has_result(step) -> bool:
        only_checks = step.before and not (step.human or step.pvefleet or step.native)
        return bool(step.after or step.expect or only_checks)

    assert [step.title.text for step in shipped_runbook(name).steps if not (has_result(step) and step.otherwise)] == []


@every_runbook
def test_every_check_in_a_shipped_runbook_is_a_short_command_with_a_stated_result(name: str) -> None:
    runbook = shipped_runbook(name)
    written = [CHECK.fullmatch(item.text) for step in runbook.steps for item in (*step.when, *step.before, *step.after)]
    resolved = resolve_parameters(runbook, templates_for(runbook, template_values(), str), {}, rehearsing=True)
    commands = {
        check.command
        for step in fill_runbook(runbook, resolved, all_steps=True).steps
        for condition in (*step.when, *step.before, *step.after)
        for check in condition.checks
    }
    commands |= {TEMPLATE.sub("X", check["command"]) for check in written if check}

    faults = [check[0] for check in written if check and not check["result"]]
    faults += [command for command in commands if len(command) > MAX_CHECK_LENGTH or PROGRAM.search(command)]
    assert faults == []


@every_runbook
def test_every_step_of_a_shipped_runbook_has_french_prose(name: str) -> None:
    french = shipped_runbook(name, "fr")

    assert french.translation_file
    assert french.translation_gaps == ()


def code_in_prose(runbook: Runbook) -> set[tuple[int, str]]:
    """Return the inline code and the lines of text blocks, each with its step number and with English placeholders."""
    sections = [(*runbook.prerequisites, *runbook.intro)]
    sections += [(*step.prose, step.ask, step.human, step.expect, step.otherwise) for step in runbook.steps]
    pattern = "`[^`]+`" if runbook.name in TRANSLATED_TEXT_BLOCKS else f"^{TEXT_BLOCK_INDENT}.+|`[^`]+`"
    return {
        (number, re.sub("|".join(FRENCH_PLACEHOLDERS), lambda match: FRENCH_PLACEHOLDERS[match[0]], code))
        for number, pieces in enumerate(sections)
        for piece in pieces
        for code in re.findall(pattern, piece.text)
    }


@every_runbook
def test_french_prose_quotes_every_command_that_the_english_prose_quotes(name: str) -> None:
    assert code_in_prose(shipped_runbook(name)) - code_in_prose(shipped_runbook(name, "fr")) == set()
