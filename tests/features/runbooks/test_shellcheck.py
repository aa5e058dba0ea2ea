"""``runbook.lint`` passes the rendered commands to ShellCheck."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from pvefleet.features.runbooks.lint import lint_errors, sample_values
from pvefleet.features.runbooks.lint_command import ShellCheck
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World
from tests.support.runbooks import parse_test_runbook

needs_shellcheck = pytest.mark.skipif(not shutil.which("shellcheck"), reason="ShellCheck is not installed")
VARIABLE_OF_ANOTHER_LINE = '```console\npve01# export disk=/srv\npve01# ls "$disk"\n{}```\n'


def errors(body: str, shellcheck: ShellCheck | None = None) -> list[str]:
    values = sample_values("lab", fleet_of(World(3)).entries)
    check = (shellcheck or ShellCheck(os.environ)).warnings
    return list(lint_errors(parse_test_runbook(f"## Step\n{body}"), values, lambda _: {}, None, check))


@needs_shellcheck
@pytest.mark.parametrize(
    ("body", "code"),
    [
        (VARIABLE_OF_ANOTHER_LINE.format(""), "SC2154"),
        ("```console\n{% for node in nodes %}\n{{ node }}# echo {{ node }} &>/dev/null\n{% endfor %}\n```\n", "SC3020"),
        ("- before: exists: `pve01# [[ -e /etc/pve ]]`\n", "SC3010"),
        ("- after: listed: `pve01# ls /etc/{pve,ceph}` shows `local`\n", "SC3009"),
    ],
)
def test_runbook_lint_reports_a_shellcheck_warning_once_with_the_step_title(body: str, code: str) -> None:
    (error,) = errors(body)

    assert error.startswith(f"own.md: Step: ShellCheck {code}: ")


@needs_shellcheck
def test_shellcheck_disable_comment_in_a_runbook_suppresses_the_warning() -> None:
    assert errors(VARIABLE_OF_ANOTHER_LINE.format("# shellcheck disable=SC2010,SC2154\n")) == []


@needs_shellcheck
def test_runbook_lint_does_not_report_a_rendered_template_value_as_a_shell_constant() -> None:
    line = '[ {{ nodes[0] }} = pve01 ] && for name in {{ nodes[:1] }}; do echo "$name"; done'

    assert errors(f"```console\npve01# {line}\n```\n") == []


@pytest.mark.parametrize(
    ("script", "problem"),
    [("", "ShellCheck is not installed"), ("echo out of memory >&2; exit 1", "ShellCheck failed: out of memory")],
)
def test_missing_or_failing_shellcheck_is_recorded_as_a_problem_instead_of_a_lint_error(
    tmp_path: Path, script: str, problem: str
) -> None:
    if script:
        (tmp_path / "shellcheck").write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / "shellcheck").chmod(0o755)
    shellcheck = ShellCheck({"PATH": str(tmp_path)})

    assert errors(VARIABLE_OF_ANOTHER_LINE.format(""), shellcheck) == []
    assert shellcheck.problem.startswith(problem)
