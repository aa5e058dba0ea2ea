"""Test the runbook grammar: valid syntax, the steps that it renders for a cluster, and the error messages."""

from __future__ import annotations

import re
import subprocess
from dataclasses import fields
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pvefleet.core.errors import UsageError
from pvefleet.features.runbooks import grammar
from pvefleet.features.runbooks.conditions import CONDITION_NAMES
from pvefleet.features.runbooks.filled import Check
from pvefleet.features.runbooks.rescue_values import RescueValue
from pvefleet.features.runbooks.runbook import RunbookError
from pvefleet.features.runbooks.values import GuestValue, JobValue, NodeValue
from tests.support.runbooks import FRONT_MATTER, fill_test_runbook, parse_test_runbook

PAGE = (Path(__file__).parents[3] / "docs/writing-runbooks.md").read_text()
NODE = '[parameters.node]\nis = "node"\nabout = "which"\n'
WORD = '[parameters.word]\nabout = "anything"\n'


def test_example_runbook_in_the_manual_renders_the_expected_steps() -> None:
    text = PAGE.partition("````markdown\n")[2].partition("````")[0]

    read_logs, restart, announce = fill_test_runbook(
        grammar.parse_runbook(text, name="a", language="en", file="a.md"), {"node": "pve03"}
    ).steps

    assert ([condition.words for condition in read_logs.before], read_logs.pvefleet) == (
        ["pve03 has quorum"],
        (("cluster.logs", "--since", "15m"),),
    )
    assert [str(command) for command in restart.native] == [
        "pve03# systemctl restart pveproxy",
    ]
    assert restart.after[0].checks == (Check("ss -ltn", ((":8006",),)),)
    assert (announce.follows, announce.human) == ("2", "Say in the chat that pve03 is back.")


def test_manual_documents_every_runbook_condition_and_template_value() -> None:
    named = set(re.findall(r"`(\w+)[`(]", PAGE))
    values = {
        name
        for kind in (NodeValue, GuestValue, JobValue)
        for name in (*(field.name for field in fields(kind)), *vars(kind))
        if not name.startswith("_")
    }
    values |= vars(RescueValue(NodeValue("pve01", "pve01"))).keys()

    assert (values | set(CONDITION_NAMES)) - named == {"pve", "login"}


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ("", "line 1: a runbook must have one title"),
        ("## a\n# Another\n", "line 8: a runbook must have one title"),
        ("- human: go\n## a\n", "line 6: commands and conditions must be inside a step"),
        ("## a\n- befor: quorum(nodes)\n", "line 8: unknown step item befor; did you mean before?"),
        ("## a\n- after:\n", "line 8: step item after has no value"),
        ("## a\n- within: soon\n", "line 8: within: expected a number of seconds"),
        ("## a\n- ask: a?\n- ask: b?\n", "line 9: this item or block may occur only once"),
        ("## a\n```python\nreboot\n```\n", "line 8: mark this code block as ```sh"),
        ("## a\n\n    reboot\n", "line 9: mark this code block as ```sh"),
        ("## a\n```sh\nreboot\n```\n", "line 9: an sh block contains only pvefleet commands"),
        ("## a\n```console\nreboot\n```\n", "line 9: a native command must start with its node"),
        ("## a\n- human: go\n```sh\nfab run.list\n```\n", "both a human: item and an sh block"),
        ("## a\n- before: nodes\n", "is not a condition"),
        ("## a\n- if: nodse\n", "line 8: 'nodse' is undefined"),
        ("## a\n- each: nodes\n", "line 8: each: expected NAME in LIST"),
        ("## a\n{% if %}\n", "line 8: "),
        ("## {{ nodes.__class__.__mro__ }}\n", "unsafe"),
    ],
)
def test_error_in_a_runbook_body_is_reported_with_its_file_and_line(body: str, message: str) -> None:
    with pytest.raises(RunbookError) as raised:
        fill_test_runbook(parse_test_runbook(body))

    assert raised.value.message.startswith("own.md")
    assert message in raised.value.message


@pytest.mark.parametrize(
    ("front", "message"),
    [
        ("fit = []\n", "line 5: fit: unknown key; did you mean fits?"),
        ('fits = "NOD"\n', "line 5: fits: expected a list"),
        ("next =\n", "line 5: the front matter is not valid TOML"),
        ('[parameters.a]\nis = "nod"\nabout = "x"\n', "unknown parameter type nod; did you mean node?"),
        ("[parameters.a]\n", "about: this key is required"),
    ],
)
def test_error_in_the_runbook_front_matter_is_reported_with_its_cause(front: str, message: str) -> None:
    with pytest.raises(RunbookError, match=re.escape(message)):
        parse_test_runbook("## a\n", front)


@pytest.mark.slow
@given(
    st.lists(
        st.sampled_from(["#", "## a", "- if: ", "-", "```", "sh", "\n", "\n\n", "> ", "<!--", " lab", "1. ", "  "])
    )
)
def test_arbitrary_markdown_either_parses_as_a_runbook_or_raises_a_runbook_error(parts: list[str]) -> None:
    try:
        assert grammar.parse_runbook(
            FRONT_MATTER.format("") + "".join(parts), name="a", language="en", file="a.md"
        ).steps
    except RunbookError as error:
        assert error.message.startswith("a.md")  # noqa: PT017


def test_runbook_step_that_does_not_apply_to_the_cluster_is_omitted_with_its_dependent_steps() -> None:
    body = "## a\n- if: ceph\n## b\n- if: previous\n## c\n- if: no_quorum(through)\n## d\n- if: previous\n"

    assert [(step.id, step.title, step.follows) for step in fill_test_runbook(parse_test_runbook(body)).steps] == [
        ("1", "c", ""),
        ("2", "d", "1"),
    ]


def test_runbook_step_can_follow_the_step_before_a_conditional_step() -> None:
    body = "## a\n## b\n- if: previous\n- if: ceph\n## c\n- if: previous(2)\n## d\n- if: previous(2)\n"

    steps = fill_test_runbook(parse_test_runbook(body)).steps

    assert [(step.title, step.follows) for step in steps] == [("a", ""), ("c", "1")]


def test_runbook_parser_treats_a_no_break_space_as_an_ordinary_space() -> None:
    body = "## a\n## b\n- before: quorum(through)\n"

    assert parse_test_runbook(body.replace(" ", "\N{NO-BREAK SPACE}")) == parse_test_runbook(body)


def test_consecutive_runbook_steps_with_the_same_each_loop_are_repeated_as_a_group() -> None:
    body = "## a {{ one }}\n- each: one in nodes[:2]\n## b {{ one }}\n- each: one in nodes[:2]\n## c\n"

    assert [step.title for step in fill_test_runbook(parse_test_runbook(body)).steps] == [
        "a pve01",
        "b pve01",
        "a pve02",
        "b pve02",
        "c",
    ]


@pytest.mark.parametrize("word", ["a b", "$(exit 7)", "'; exit 7; '", "`exit 7`", "*", "#", "{{ nodes }}"])
def test_runbook_parameter_with_shell_syntax_stays_one_argument_in_every_command(word: str) -> None:
    body = "## a\n```sh\nfab explain {{ word }}\n```\n```console\npve01# printf %s {{ word }}\n```\n"

    (step,) = fill_test_runbook(parse_test_runbook(body, WORD), {"word": word}).steps

    assert step.pvefleet == (("explain", word),)
    assert subprocess.run(["sh", "-c", step.native[0].line], capture_output=True, text=True, check=True).stdout == word


def test_newline_in_a_runbook_parameter_cannot_inject_another_command() -> None:
    (step,) = fill_test_runbook(
        parse_test_runbook("## a\n```console\npve01# echo {{ word }}\n```\n", WORD), {"word": "a\npve03# reboot"}
    ).steps

    assert [str(command) for command in step.native] == ["pve01# echo 'a pve03# reboot'"]


@pytest.mark.parametrize(
    ("setting", "message"), [({"node": "pve2"}, "no such node was found"), ({"nod": "pve02"}, "has no parameter nod")]
)
def test_setting_an_unknown_runbook_parameter_or_node_is_a_usage_error(setting: dict[str, str], message: str) -> None:
    with pytest.raises(UsageError, match=message):
        fill_test_runbook(parse_test_runbook("## a\n", NODE), setting)


def test_maximum_timeout_for_a_rehearsal_shortens_only_longer_step_timeouts() -> None:
    runbook = parse_test_runbook("## a\n- human: Wait.\n- within: 86400\n## b\n- human: Look.\n- within: 10\n")

    assert [step.within for step in fill_test_runbook(runbook.with_max_timeout(600)).steps] == [600, 10]
