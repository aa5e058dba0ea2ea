"""A French file with only prose takes its commands, checks and parameters from the English runbook."""

from __future__ import annotations

import os
import re
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.features.runbooks.library_command import named
from pvefleet.features.runbooks.lint import lint_errors, sample_values
from pvefleet.features.runbooks.list_show_print_command import show_runbook
from pvefleet.features.runbooks.runbook import Runbook, RunbookError
from tests.support.fleets import WorldEnvironment, fleet_of
from tests.support.runbooks import FRONT_MATTER, SHIPPED_DIRECTORY, fill_test_runbook, shipped_runbook, with_a_dead_node

HEAD = FRONT_MATTER.format('prerequisites = ["A shell."]\n[parameters.unit]\nabout = "the unit"\ndefault = "cron"\n')
EXISTS = "- before: the unit exists: `pve01# systemctl cat {{ unit }}` succeeds\n"
RUNS = "- before: the unit runs: `pve01# systemctl is-active {{ unit }}` shows `active`\n"
STOP = f"## Stop\n{EXISTS}{RUNS}- ask: Stop now?\n```console\npve01# systemctl stop {{{{ unit }}}}\n```\n"
REPORT = "## Report\nType:\n```text\nmail root\n```\nThen wait.\n"
ENGLISH = HEAD + STOP + REPORT
FRENCH = """\
+++
translates = "own"
symptoms = "maintenant"
impact = "aucun"
duration = "1 minute"
prerequisites = ["Un shell."]
[parameters.unit]
about = "le service"
+++
# Titre
## Arrêter <!-- en: Stop -->
- before: le service existe <!-- en: the unit exists -->
- before: le service tourne <!-- en: the unit runs -->
- ask: Arrêter maintenant ?
## Signaler <!-- en: Report -->
Tapez :

Puis attendez.
"""


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    (tmp_path / "runbooks").mkdir()
    return tmp_path / "runbooks"


def environment(directory: Path) -> WorldEnvironment:
    paths = {"PVEFLEET_HOSTS": directory.with_name("hosts.toml"), "PVEFLEET_STATE": directory.with_name("state")}
    return WorldEnvironment({name: str(path) for name, path in paths.items()}, False)


def read_french(directory: Path, name: str) -> Runbook:
    return named(environment(directory), name)["fr"].read()


def translated(directory: Path, english: str = ENGLISH, french: str = FRENCH) -> Runbook:
    (directory / "own.md").write_text(english)
    (directory / "own.fr.md").write_text(french)
    return read_french(directory, "own")


def lint(runbook: Runbook) -> list[str]:
    return list(lint_errors(runbook, sample_values("lab", fleet_of(with_a_dead_node()).entries), lambda _: {}, None))


def test_french_prose_stays_with_its_commands_when_the_english_steps_and_checks_are_reordered(directory: Path) -> None:
    runbook = translated(directory, HEAD + REPORT + STOP.replace(EXISTS + RUNS, RUNS + EXISTS))

    report, stop = fill_test_runbook(runbook).steps

    assert (report.title, report.prose) == ("Signaler", ("Tapez :", "    mail root", "Puis attendez."))
    assert (stop.title, stop.ask, stop.native[0].line) == ("Arrêter", "Arrêter maintenant ?", "systemctl stop cron")
    assert [(condition.words, condition.checks[0].command) for condition in stop.before] == [
        ("le service tourne", "systemctl is-active cron"),
        ("le service existe", "systemctl cat cron"),
    ]
    assert lint(runbook) == []


@pytest.mark.parametrize(
    ("place", "addition"),
    [
        ("## Report", "## Untranslated\n"),
        ("- ask", "- after: Untranslated: `pve01# true`\n"),
        ("- ask", "- human: Untranslated\n"),
        ("Then wait", "Untranslated\n\n"),
        ('"A shell."', '"Untranslated", '),
        ("[parameters.unit]", '[parameters.other]\nabout = "Untranslated"\n'),
    ],
)
def test_untranslated_text_stays_in_english_and_is_a_lint_error(directory: Path, place: str, addition: str) -> None:
    runbook = translated(directory, ENGLISH.replace(place, addition + place))

    assert "Untranslated" in repr(fill_test_runbook(runbook))
    assert ["is not translated" in error for error in lint(runbook)] == [True]
    assert runbook.ignored == ()


def test_translation_of_a_deleted_step_is_left_out_and_reported(directory: Path) -> None:
    runbook = translated(directory, HEAD + STOP)

    assert ([step.title.text for step in runbook.steps], runbook.ignored) == (["Arrêter"], ())
    assert ['has no step "Report"' in error for error in lint(runbook)] == [True]


def test_question_that_only_the_translation_asks_blocks_the_run(directory: Path) -> None:
    runbook = translated(directory, ENGLISH, FRENCH + "- ask: Vraiment ?\n")

    assert ["has no ask item" in error for error in runbook.ignored] == [True]


@pytest.mark.parametrize(
    ("place", "addition"),
    [
        ("## Signaler", "```console\npve01# reboot\n```\n"),
        ("## Signaler", "```sh\npvefleet cluster.status\n```\n"),
        ("## Signaler", "## Nouvelle étape\n"),
        ("- ask", "- before: quorum(nodes)\n"),
        ("- ask", "- each: node in nodes\n"),
        ("- ask", "- within: 5\n"),
        ("<!-- en: the unit runs", ": `pve01# true` "),
        ("about", 'default = "ssh"\n'),
        ("about", 'is = "node"\n'),
        ("impact", 'fits = ["NOD"]\n'),
    ],
)
def test_translation_with_more_than_prose_is_rejected(directory: Path, place: str, addition: str) -> None:
    with pytest.raises(RunbookError, match=r"own\.fr\.md: .*(has only prose|must name its original)"):
        translated(directory, french=FRENCH.replace(place, addition + place))


@pytest.mark.parametrize(
    ("text", "file", "line"), [("tourne", "own.fr.md", 13), ("attendez", "own.fr.md", 18), ("is-active", "own.md", 13)]
)
def test_template_error_names_the_file_that_contains_it(directory: Path, text: str, file: str, line: int) -> None:
    runbook = translated(directory, ENGLISH.replace(text, "{{ typo }}"), FRENCH.replace(text, "{{ typo }}"))

    with pytest.raises(RunbookError, match=f"{file}: line {line}: 'typo' is undefined"):
        fill_test_runbook(runbook)


def test_example_translation_in_the_manual_is_complete(directory: Path) -> None:
    page = (SHIPPED_DIRECTORY.parent / "docs/writing-runbooks.md").read_text()
    english, french = (text for _, text in re.findall(r"(?ms)^(`+)markdown\n(\+\+\+.*?)^\1$", page))

    runbook = translated(directory, english, french)

    assert (runbook.steps[0].title.text, lint(runbook)) == ("Lire les journaux", [])


def test_complete_french_runbook_keeps_its_own_commands(directory: Path) -> None:
    runbook = translated(directory, french=ENGLISH.replace("systemctl stop", "systemctl kill"))

    assert fill_test_runbook(runbook).steps[0].native[0].line == "systemctl kill cron"


@pytest.mark.parametrize("name", ["pmxcfs-hangs", "renamed"])
def test_copied_translation_uses_the_shipped_commands_until_the_original_is_copied(directory: Path, name: str) -> None:
    shutil.copy(SHIPPED_DIRECTORY / "pmxcfs-hangs.fr.md", directory / f"{name}.fr.md")
    alone = read_french(directory, name)
    english = (SHIPPED_DIRECTORY / "pmxcfs-hangs.md").read_text()
    (directory / f"{name}.md").write_text(english.replace("--lines 20", "--lines 99"))

    assert (alone.name, alone.own) == (name, True)
    assert fill_test_runbook(alone).steps == fill_test_runbook(shipped_runbook("pmxcfs-hangs", "fr")).steps
    assert "--lines 99" in read_french(directory, name).steps[0].pvefleet.text


@pytest.mark.parametrize(("file", "message"), [("own.fr.md", "there is no own.md"), ("own.md", "must be named own.fr")])
def test_translation_without_an_original_is_rejected(directory: Path, file: str, message: str) -> None:
    (directory / file).write_text(FRENCH)
    (found,) = named(environment(directory), "own").values()

    with pytest.raises(RunbookError, match=message):
        found.read()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can create a file of another user")
def test_path_of_a_translation_does_not_make_another_users_original_trusted(directory: Path) -> None:
    translated(directory)
    directory.chmod(0o1777)
    os.chown(directory / "own.md", 12345, -1)

    with pytest.raises(UsageError, match=r"own\.md is not trusted"):
        read_french(directory, str(directory / "own.fr.md"))


def test_report_of_an_operators_translation_names_both_files_and_the_untranslated_step(directory: Path) -> None:
    translated(directory, ENGLISH + "## Call\n")
    fleet = replace(fleet_of(with_a_dead_node()), environment=environment(directory))

    report = show_runbook(fleet, "own", settings=(), language="fr")

    assert report.file == str(directory / "own.fr.md")
    assert f"The commands come from {directory / 'own.md'}." in report.notes
    assert 'step "Call" is not translated' in report.notes[-1]
