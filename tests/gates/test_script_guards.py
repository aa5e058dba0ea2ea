"""Every guard in a node script prevents a change under some hazard. Without the guard, the script makes that change."""

from __future__ import annotations

import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from tests.gates.script_guards import TABLE, Row, changing_scripts, read_table
from tests.gates.script_sandbox import can_create_namespaces, run_in_sandbox
from tests.gates.shell_conditions import find_conditions

SECTIONS = read_table(TABLE.read_text())
ROWS = [row for section in SECTIONS.values() for row in section.rows]
MOVE = SECTIONS["features/failover/move_configs.sh"]


@pytest.fixture
def sandbox(tmp_path: Path) -> Path:
    if not can_create_namespaces():
        pytest.skip("needs user, mount, PID and network namespaces")
    return tmp_path


@pytest.mark.slow
@pytest.mark.parametrize("row", ROWS, ids=lambda row: f"{row.source.name}: {row.guards[0][1][:40]}")
def test_script_makes_a_hazardous_change_only_if_its_guard_is_disabled(sandbox: Path, row: Row) -> None:
    found = list(row.problems(sandbox))

    assert not found, "\n".join(found)


def test_every_script_that_changes_something_has_a_section_in_the_guard_table() -> None:
    assert [name for name in changing_scripts() if name not in SECTIONS] == []


@pytest.mark.parametrize("name", SECTIONS)
def test_every_condition_in_a_script_has_a_row_or_a_reason_to_have_none(name: str) -> None:
    found = list(SECTIONS[name].problems())

    assert not found, "\n".join((f"[{name}] in {TABLE.name}:", *found))


@pytest.mark.parametrize(
    ("code", "name"),
    [
        ('[ ! -e "$a;b" ] || exit 1', '[ ! -e "$a;b" ]'),
        ("if ! is_safe 1; then exit; fi", "is_safe 1"),
        ("until is_safe; do sleep 1; done", "is_safe"),
        ("{ true; is_safe; } 2>/dev/null &&\n  rm x", "is_safe"),
        ("list=$(ls | grep x) || refuse", "list=$(ls | grep x)"),
        ("is_safe() { status |\n  grep -q ok; }", "status | grep -q ok"),
        ("case $1 in\n# It's locked.\n*'a b'*) exit ;; *) ;; esac", "*'a b'*)"),
        ("cat <<END\ndon't || exit\nEND\nrequire_quorum", "require_quorum"),
        ("ls | while read -r x; do is_safe || break; done", "is_safe"),
        ("is_offline || exit", "is_offline #2"),
    ],
)
def test_new_guard_without_a_row_is_reported(code: str, name: str) -> None:
    extended = replace(MOVE, source=replace(MOVE.source, text=f"{MOVE.source.text}{code}\n"))

    assert list(extended.problems()) == [f"has neither a row nor an exemption: {name}"]


@pytest.mark.slow
@pytest.mark.parametrize("name", SECTIONS)
def test_scanner_finds_the_boundaries_of_every_condition(name: str) -> None:
    text = SECTIONS[name].source.text
    for condition in reversed(find_conditions(text).values()):
        text = condition.force(text, False)

    assert subprocess.run(("sh", "-n"), input=text, text=True, capture_output=True, check=False).stderr == ""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ({"hazard": ":"}, "the script makes the change despite the hazard"),
        ({"guards": (("false", 'held "$sid"'),)}, "the script does not need this guard under the hazard"),
        ({"change": "false"}, "the script does not make the change even without the hazard"),
    ],
)
def test_row_that_proves_nothing_is_reported(sandbox: Path, fields: dict[str, object], problem: str) -> None:
    assert next(replace(MOVE.rows[0], **fields).problems(sandbox)).startswith(problem)


@pytest.mark.slow
def test_sandbox_has_its_own_files_processes_and_network_and_a_read_only_usr(sandbox: Path) -> None:
    isolated = (
        f"[ ! -e {sandbox} ] && [ ! -w /usr/bin/ ] && contains /proc/1/cmdline /case"
        " && ! grep -q '^[^I]' /proc/net/route"
    )

    assert run_in_sandbox(sandbox, ":", setup="", arguments="", change=isolated).changed
