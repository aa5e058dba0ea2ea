"""Test the notations that operators use in runbooks. Each notation either takes effect or is reported as an error."""

from __future__ import annotations

import io
import subprocess

import pytest

from pvefleet.cli.views.console import console as terminal
from pvefleet.features.runbooks.checks import shell_test
from pvefleet.features.runbooks.grammar import parse_runbook
from pvefleet.features.runbooks.print_view import _html, _line_to_type, _result, _step_blocks
from pvefleet.features.runbooks.runbook import RunbookError
from pvefleet.features.runbooks.view import print_step
from tests.support.paper_runbook import output_matches
from tests.support.runbooks import fill_test_runbook, parse_test_runbook

NEW = "prerequisites = []\n"
"""Front matter that release 0.2.0 rejected."""
RESTART = "```console\npve01# systemctl restart pveproxy\n```\n"
TOUCH = "marked: `pve01# touch /root/ran`"
YAML = """---
symptoms: no
impact: "GUI: none"
duration: 10:30
fits: [SVC-W]
parameters:
  node:
    is: node
    about: which node
values:
  rest: node.others | map(attribute="name")
---
# Restart {{ node }}
## Check {{ rest }} and {{ rest }}
"""


def only_step(body: str, front: str = "", **given: str):
    runbook = parse_test_runbook(f"## Step\n{body}", front)
    assert runbook.ignored == ()
    (step,) = fill_test_runbook(runbook, given).steps
    return step


def parse(text: str):
    return parse_runbook(text, name="own", language="en", file="own.md")


@pytest.mark.parametrize("fence", ["console", "bash", "sh", "Shell", "shell-session"])
@pytest.mark.parametrize(
    "text",
    [
        "pve01# systemctl restart pveproxy",
        "root@{{ nodes[0] }}:~# systemctl restart pveproxy",
        "[root@pve01 ~]# systemctl restart pveproxy",
        "# restart the proxy\npve01:~ # systemctl restart pveproxy",
        "pve01# systemctl restart \\\n   pveproxy",
        "pve01# systemctl \\\n> restart pve\\\nproxy",
    ],
)
def test_runbook_parser_reads_a_native_command_with_any_common_shell_prompt(fence: str, text: str) -> None:
    step = only_step(f"```{fence}\n{text}\n```\n")

    assert ([str(command) for command in step.native], step.pvefleet) == (["pve01# systemctl restart pveproxy"], ())


@pytest.mark.parametrize("fence", ["sh", "bash", "console"])
@pytest.mark.parametrize(
    "text", ["pvefleet guest.list 100", "$ fab guest.list \\\n  100", "ops@desk:~$ fab guest.list 100"]
)
def test_runbook_parser_reads_a_pvefleet_command_with_any_common_shell_prompt(fence: str, text: str) -> None:
    assert only_step(f"```{fence}\n{text}\n```\n").pvefleet == (("guest.list", "100"),)


def test_runbook_template_value_on_a_shell_continuation_line_is_quoted_and_not_executed() -> None:
    body = '```console\npve01# printf %s "a \\\n{{ word }}" |\n  cat\n```\n'

    (command,) = only_step(body, '[parameters.word]\nabout = "x"\n', word="$(exit 7)").native

    assert subprocess.run(["sh", "-c", command.line], capture_output=True, text=True).stdout == "a $(exit 7)"


def test_runbook_parser_rejects_a_prompt_that_shows_a_directory_other_than_home() -> None:
    with pytest.raises(RunbookError, match="line 9: commands run in root's home directory"):
        parse_test_runbook("## a\n```console\nroot@pve01:/etc/pve# rm storage.cfg\n```\n")


@pytest.mark.parametrize(
    "form", ["- {}:", "- **{}:**", "- **{}**:", "* _{}:_", "- `{}:`", "{}:", "Text\n{}:", "> **{}:**", "- [ ] {}:"]
)
@pytest.mark.parametrize("case", [str.lower, str.capitalize, str.upper])
def test_runbook_ask_and_before_items_take_effect_in_any_markdown_style_and_letter_case(form: str, case) -> None:
    step = only_step(f"{form.format(case('ask'))} Go on?\n\n{form.format(case('before'))} quorum(through)\n\n{RESTART}")

    assert (step.ask, [condition.words for condition in step.before]) == ("Go on?", ["pve01 has quorum"])


@pytest.mark.parametrize(("key", "value"), [("after", TOUCH), ("if", TOUCH), ("if", "ceph"), ("each", "n in nodes")])
@pytest.mark.parametrize("form", ["- **{}:** {}", "{}: {}"])
def test_item_that_was_prose_in_release_0_2_is_refused_with_its_correction(form: str, key: str, value: str) -> None:
    with pytest.raises(RunbookError, match=rf"own.md: line 8: .* plain list item: - {key}: {value}$"):
        parse_test_runbook(f"## a\n{form.format(key, value)}\n{RESTART}")


@pytest.mark.parametrize(
    ("front", "rest"),
    [
        (NEW, RESTART),
        ("", RESTART.replace("console", "bash")),
        ("", f"- expect: No output.\n{RESTART}"),
        ("", f"- Ask: Go on?\n{RESTART}"),
    ],
)
def test_bold_check_takes_effect_in_a_runbook_with_any_newer_notation(front: str, rest: str) -> None:
    step = only_step(f"- **after:** {TOUCH}\n{rest}", front)

    assert [condition.words for condition in step.after] == ["marked"]


@pytest.mark.parametrize("value", ["quorum(pve01)", "quorum(nodes) must hold"])
def test_bold_condition_that_cannot_be_evaluated_is_an_error(value: str) -> None:
    with pytest.raises(RunbookError, match="line 8: "):
        only_step(f"- **Before:** {value}\n")


@pytest.mark.parametrize(
    ("body", "line"),
    [
        ("- **Before:** make sure that nobody is logged in\n", 8),
        ("- **Before:** look at the log: `journalctl -b`\n", 8),
        ("{% if ceph %}Ceph is installed.\nAsk: is it healthy?{% endif %}\n", 9),
        ("- **befor:** quorum(nodes)\n", 8),
        ("- Precondition: quorum(nodes)\n", 8),
        ("- ask: One?\n- **ask:** Two?\n", 9),
        ("- human: Go there.\n  ask: Really?\n", 9),
        ("- **human:** Go there.\n```sh\nfab run.list\n```\n", 8),
        ("Type this:\npve01# reboot\n", 9),
        ("`systemctl restart pveproxy`\n", 8),
        ("$ pvefleet node.drain pve01\n", 8),
        ("<pre>\npve01# reboot\n</pre>\n", 9),
        ("<!-- lab lab.kill pve01 -->\n", 8),
        ("```console\n# systemctl restart pveproxy\n```\n", 9),
        (f"```sh\nfab guest.list\n```\n{RESTART}", 11),
        (f"{RESTART}### Next\n- ask: Go on?\n", 11),
    ],
)
def test_runbook_text_without_effect_is_reported_but_the_file_still_renders(body: str, line: int) -> None:
    runbook = parse_test_runbook(f"## a\n{body}")

    assert [error.split(": ")[1] for error in runbook.ignored] == [f"line {line}"]
    assert fill_test_runbook(runbook).steps


def test_bold_precondition_can_use_parameters_and_loop_variables() -> None:
    front = '[parameters.node]\nis = "node"\nabout = "x"\n'

    step = only_step("- each: other in nodes[:1]\n- **Before:** member(node, other)\n", front, node="pve03")

    assert [condition.words for condition in step.before] == ["pve03 is in the corosync membership of pve01"]


@pytest.mark.parametrize(
    "line", ["false && true # a comment", "test -e /nonexistent", "[ a = ' #' ]", "! true", "echo a | grep -Fq b"]
)
def test_printed_runbook_command_that_fails_silently_prints_the_word_stop(line: str) -> None:
    (command,) = only_step(f"```console\npve01# {line}\n```\n").native

    printed_line = _line_to_type(command).removeprefix("pve01# ")

    assert subprocess.run(["sh", "-c", printed_line], capture_output=True, text=True).stdout == "STOP\n"


@pytest.mark.parametrize("start", ["Votes:\n", "{% if nodes %}\n"])
def test_markdown_table_in_a_runbook_renders_as_a_table_in_html_and_in_the_terminal(start: str) -> None:
    rows = "| Node | Votes |\n|---|--:|\n{% for node in nodes %}\n| `{{ node }}` | {{ node.votes }} |\n{% endfor %}\n"
    step = only_step(start + rows + ("{% endif %}\n" if "%" in start else "Ask: Go on?\n"))
    console = terminal(io.StringIO(), 60)

    print_step(step, "1. ", console, str, full=True)

    assert bool(step.ask) == ("%" not in start)
    assert ["pve02", "1"] in [line.split() for line in console.file.getvalue().splitlines()]
    assert "<td><code>pve02</code></td>" in _html("\n\n".join(_step_blocks(step, str)))


def test_runbook_parser_does_not_report_ordinary_prose_as_an_ignored_instruction() -> None:
    prose = "- Note: this takes a while\n- Run `qm list` to see ticket # 12.\n\n```text\npve01# reboot\n```\n"

    assert only_step(f"{prose}### Details\n{RESTART}").native


def test_yaml_front_matter_of_a_runbook_keeps_scalars_as_literal_text() -> None:
    runbook = fill_test_runbook(parse(YAML), {"node": "pve02"})

    assert (runbook.when, runbook.touches, runbook.takes) == ("no", "GUI: none", "10:30")
    assert runbook.steps[0].title == "Check pve01, pve03 and pve01, pve03"


@pytest.mark.parametrize(("value", "expected"), [("true", True), ("True", True), ("false", False)])
def test_yaml_front_matter_can_set_a_flag(value: str, expected: bool) -> None:
    assert parse(YAML.replace("fits:", f"rebuilds: {value}\nfits:")).rebuilds is expected


def test_block_scalar_in_yaml_front_matter_has_no_final_newline() -> None:
    assert parse(YAML.replace("symptoms: no", "symptoms: >\n  A slow\n  node.")).when == "A slow node."


def test_toml_between_yaml_delimiters_is_refused_with_the_correct_delimiter() -> None:
    with pytest.raises(RunbookError, match=r"own\.md: line 1: .* TOML belongs between lines of \+\+\+"):
        parse('---\nwhen = "a"\ntouches = "b"\ntakes = "c"\n---\n# Title\n## Step\n')


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("impact: again", "line 5: the front matter is not valid YAML: the key impact occurs twice"),
        ("unless: {a: b, a: c}", "line 5: .* the key a occurs twice"),
        ("when: now", "symptoms: this key means the same as when"),
        ("rebuilds: yes", "line 5: rebuilds: expected true or false"),
        ("next: {{ node }}", "line 5: .* Quote a value that starts with {"),
        ("unless: {{ cluster }} is slow", "line 5: .* Quote a value that starts with {"),
        ("unless: &a [*a]", "line 5: the front matter is not valid YAML: an anchor"),
        ("unless: *a", "line 5: the front matter is not valid YAML: an anchor"),
        ("unless: [a", "the front matter is not valid YAML"),
        ("next: \a", "line 5: .* special characters are not allowed"),
        ('next: "\\UFFFFFFFF"', "an escape sequence is out of range"),
        ("unless: " + "[" * 9 + "]" * 9, "line 5: unless: expected a list of quoted strings"),
        pytest.param("unless:\n" + "- " * 5000, "nested too deeply", id="deep"),
    ],
)
def test_invalid_yaml_front_matter_of_a_runbook_is_reported_with_its_cause(line: str, error: str) -> None:
    with pytest.raises(RunbookError, match=error):
        parse(YAML.replace("fits:", f"{line}\nfits:"))


@pytest.mark.parametrize(
    ("result", "output", "status", "expected"),
    [
        ("shows `Quorate: Yes`", "Quorate:    Yes", 0, 0),
        ("shows `Quorate: No`", "Quorate:    No", 2, 0),
        ("shows `active`", "inactive", 0, 1),
        ("shows `{{ nodes[0] }}`", "pve010 pve01-old", 0, 1),
        ("shows `100 … running`", "100 web running", 0, 0),
        ("shows `100 … running`", "100 running", 0, 0),
        ("shows `100 … running`", "100 web stopped\\n101 db running", 0, 1),
        ("shows `(pve01, a.b)`", "vm (pve01, a.b)", 0, 0),
        ("shows `a.b`", "axb", 0, 1),
        ("shows `a` and `b` or `c` but not `d` or `e`", "a c", 0, 0),
        ("shows `a` and `b` or `c` but not `d` or `e`", "b c", 0, 1),
        ("shows `a` and `b` or `c` but not `d` or `e`", "a b e", 0, 1),
        ("does not show `OSD_DOWN`", "HEALTH_OK", 0, 0),
        ("does not show `OSD_DOWN`", "cannot connect", 1, 125),
        ("prints nothing", "", 0, 0),
        ("prints nothing", "lock: backup", 0, 1),
        ("succeeds", "", 1, 1),
    ],
)
def test_runbook_check_gives_the_same_result_in_an_automated_run_and_on_the_printed_page(
    result: str, output: str, status: int, expected: int
) -> None:
    command = f"printf '{output}'; exit {status}"
    (condition,) = only_step(f"- before: fine: `pve01# {command}` {result}\n").before
    (check,) = condition.checks

    assert condition.test.line == shell_test(check)
    assert subprocess.run(["sh", "-c", condition.test.line], capture_output=True).returncode == expected
    assert output_matches(_result(check, str), status, output.replace("\\n", "\n")) == (expected == 0)
