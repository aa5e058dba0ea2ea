"""Check that a template value stays literal text in every shell context, and that lint reports a quoted value."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.features.runbooks.lint import lint_errors, sample_values
from pvefleet.features.runbooks.runbook import RunbookError
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World
from tests.support.runbooks import fill_test_runbook, parse_test_runbook

WORD = '[parameters.word]\nabout = "anything"\n'
VALUES = [
    "a b",
    "x; touch MARK; echo y",
    "$(touch MARK)",
    "`touch MARK`",
    "'; touch MARK; '",
    '"; touch MARK; "',
    "a\\",
]


def native_line(template: str, value: str) -> str:
    (step,) = fill_test_runbook(
        parse_test_runbook(f"## a\n```console\npve01# {template}\n```\n", WORD), {"word": value}
    ).steps
    return step.native[0].line


def lint(body: str, front: str = "") -> list[str]:
    values = sample_values("lab", fleet_of(World(3)).entries)
    return list(lint_errors(parse_test_runbook(body, front + WORD), values, lambda _: {}, None))


@pytest.mark.slow
@pytest.mark.parametrize(
    "template",
    [
        "printf %s '<{{ word }}>'",
        'printf %s "<{{ word }}>"',
        'printf %s "<$(printf %s {{ word }})>"',
        'printf %s "$(printf %s "<{{ word }}>")"',
        """printf %s "$(printf %s '<{{ word }}>')\"""",
        r""": \' "it's" '"' '$' $((1 + (2))) ${#0}; printf %s '<{{ word }}>' # it's {{ word }}""",
        "{% for copy in [word] %}printf %s '<{{ copy }}>'{% endfor +%}",
    ],
)
def test_runbook_template_value_inside_shell_quotes_is_not_executed(template: str, tmp_path: Path) -> None:
    for value in VALUES:
        for shell in ("sh", "bash"):
            result = subprocess.run([shell, "-c", native_line(template, value)], cwd=tmp_path, capture_output=True)

            assert (result.stdout.decode(), list(tmp_path.iterdir())) == (f"<{value}>", [])


@pytest.mark.parametrize("quote", ["'", '"'])
def test_quoted_runbook_template_value_stays_one_argument_of_a_pvefleet_command(quote: str) -> None:
    runbook = parse_test_runbook(f"## a\n```sh\nfab explain {quote}<{{{{ word }}}}>{quote}\n```\n", WORD)

    for value in VALUES:
        assert fill_test_runbook(runbook, {"word": value}).steps[0].pvefleet == (("explain", f"<{value}>"),)


@pytest.mark.parametrize(
    "template",
    [
        "echo `echo {{ word }}`",
        'echo "${unset:-{{ word }}}"',
        "echo $(({{ word }}))",
        "echo \\{{ word }}",
        "{{ nodes[1].ssh }} 'echo {{ word }}'",
        'sh -c "echo {{ word }}"',
        "echo 'echo {{ word }}' | /bin/bash",
        "sed 's/a/{{ word }}/' file",
    ],
)
def test_runbook_template_value_that_could_run_as_shell_code_is_refused(template: str) -> None:
    with pytest.raises(RunbookError, match=r"own\.md: line 11: the value"):
        native_line(template, "x; touch MARK")


@pytest.mark.parametrize(
    ("template", "value", "line"),
    [
        ("grep -q ': {{ word }}$' file", "nas-1", "grep -q ': nas-1$' file"),
        ("ssh pve02 'qm start {{ word }}'", "100", "ssh pve02 'qm start 100'"),
        ('ssh pve02 "echo {{ word }}"', "a b", "ssh pve02 \"echo 'a b'\""),
        ("sed 's/a/{{ word }}/' file", " 10.0.0.1", "sed 's/a/ 10.0.0.1/' file"),
    ],
)
def test_harmless_runbook_template_value_inside_shell_quotes_is_still_rendered(
    template: str, value: str, line: str
) -> None:
    assert native_line(template, value) == line


@pytest.mark.parametrize(
    ("body", "front", "line"),
    [
        ("## a\n```console\npve01# true\npve01# grep ': {{ word }}$' file\n```\n", "", 12),
        ('## a\n```console\n{% if false %}\npve01# echo "{{ word }}"\n{% endif %}\n```\n', "", 12),
        ("## a\n```sh\nfab explain '{{ word }}'\n```\n", "", 11),
        ("## a\n- after: it's there: `pve01# test -e '{{ word }}'`\n", "", 10),
        ("## a\n", "next = \"fab explain '{{ word }}'\"\n", 5),
    ],
)
def test_runbook_lint_reports_a_template_value_inside_shell_quotes(body: str, front: str, line: int) -> None:
    (error,) = lint(body, front)

    assert error.startswith(f"own.md: line {line}: a template value is inside quotes")


def test_runbook_lint_accepts_a_template_value_next_to_shell_quotes() -> None:
    command = """{{ nodes[0] }}# grep ': '{{ word }}'$' "$(ls {{ word }})" {{ "it's" }} # it's {{ word }}"""

    assert lint(f"## It's '{{{{ word }}}}'\n```console\n{command}\n```\n") == []
