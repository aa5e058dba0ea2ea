"""Every shipped runbook can be handed to a junior administrator, in English and in French."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from pvefleet.runbooks.checks import CHECK
from pvefleet.runbooks.filling import fill_runbook, templates_for
from pvefleet.runbooks.grammar import parse_runbook
from pvefleet.runbooks.lint import translation_errors
from pvefleet.runbooks.list_show_print_command import load_runbook_context
from pvefleet.runbooks.parameters import resolve_parameters
from pvefleet.runbooks.runbook import Runbook
from tests.support.drain_stage import make_ceph_world
from tests.support.fleets import fleet_of
from tests.support.rehearsals import SHIPPED_RUNBOOKS

DIRECTORY = Path(__file__).parents[2] / "runbooks"
MAX_CHECK_LENGTH = 120
TEMPLATE = re.compile(r"\{\{.*?\}\}|\{%.*?%\}")
PROGRAM = re.compile(r"grep -\w*q|\b(?:until|while|for \w+ in|awk|perl|python3)\b| \| .* \| ")
"""Matches shell constructs that turn a check into a script, instead of a command whose output a person reads."""

every_runbook = pytest.mark.parametrize("name", SHIPPED_RUNBOOKS)


@cache
def parsed(name: str, language: str = "en") -> Runbook:
    file = f"{name}.md" if language == "en" else f"{name}.{language}.md"
    return parse_runbook((DIRECTORY / file).read_text(), name=name, language=language, file=file)


@cache
def template_values() -> dict[str, Any]:
    world = make_ceph_world()
    world.guest(200, {"pve03": 60})
    return {**load_runbook_context(fleet_of(world), "lost-node", (), "en").templates.values, "on_paper": True}


@every_runbook
@pytest.mark.parametrize("language", ["en", "fr"])
def test_every_shipped_runbook_starts_with_symptoms_impact_duration_and_prerequisites(name: str, language: str) -> None:
    runbook = parsed(name, language)

    assert all((runbook.when, runbook.touches, runbook.takes, runbook.prerequisites))
    assert runbook.ignored == ()


@every_runbook
def test_every_shipped_runbook_step_states_its_expected_result_and_what_to_do_otherwise(name: str) -> None:
    def has_result(step) -> bool:
        only_checks = step.before and not (step.human or step.pvefleet or step.native)
        return bool(step.after or step.expect or only_checks)

    assert [step.title.text for step in parsed(name).steps if not (has_result(step) and step.otherwise)] == []


@every_runbook
def test_every_check_in_a_shipped_runbook_is_a_short_command_with_a_stated_result(name: str) -> None:
    runbook = parsed(name)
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
def test_french_version_of_a_shipped_runbook_has_the_same_commands_and_checks(name: str) -> None:
    assert list(translation_errors(parsed(name), parsed(name, "fr"))) == []
