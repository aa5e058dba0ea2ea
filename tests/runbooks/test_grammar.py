"""What a runbook may say, what that comes to for a cluster, and how a mistake in it is told."""

from __future__ import annotations

import re
import subprocess
from dataclasses import fields
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pvefleet.core.errors import UsageError
from pvefleet.runbooks import grammar
from pvefleet.runbooks.conditions import CONDITION_NAMES
from pvefleet.runbooks.filled import Check
from pvefleet.runbooks.runbook import RunbookError
from pvefleet.runbooks.values import GuestValue, JobValue, NodeValue
from tests.support.runbooks import FRONT, filled, written

PAGE = (Path(__file__).parents[2] / "docs/runbooks.md").read_text()
NODE = '[parameters.node]\nis = "node"\nabout = "which"\n'
WORD = '[parameters.word]\nabout = "anything"\n'


def test_the_example_of_the_manual() -> None:
    text = PAGE.partition("````markdown\n")[2].partition("````")[0]

    look, restart, tell = filled(
        grammar.parse_runbook(text, name="a", language="en", file="a.md"), {"node": "pve03"}
    ).steps

    assert ([one.words for one in look.before], look.ours) == (
        ["pve03 has quorum"],
        (("cluster.logs", "--since", "15m"),),
    )
    assert [str(one) for one in restart.native] == [
        "pve03# systemctl restart pveproxy",
    ]
    assert restart.after[0].checks == (Check("ss -ltn", ((":8006",),)),)
    assert (tell.follows, tell.human) == ("2", "Say in the chat that pve03 is back.")


def test_the_manual_names_every_condition_and_value() -> None:
    named = set(re.findall(r"`(\w+)[`(]", PAGE))
    values = {
        name
        for kind in (NodeValue, GuestValue, JobValue)
        for name in (*(one.name for one in fields(kind)), *vars(kind))
        if not name.startswith("_")
    }

    assert (values | set(CONDITION_NAMES)) - named == {"pve", "login"}


@pytest.mark.parametrize(
    ("body", "said"),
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
def test_a_mistake_is_told_with_its_line(body: str, said: str) -> None:
    with pytest.raises(RunbookError) as raised:
        filled(written(body))

    assert raised.value.message.startswith("own.md")
    assert said in raised.value.message


@pytest.mark.parametrize(
    ("front", "said"),
    [
        ("fit = []\n", "line 5: fit: unknown key; did you mean fits?"),
        ('fits = "NOD"\n', "line 5: fits: expected a list"),
        ("next =\n", "line 5: the front matter is not valid TOML"),
        ('[parameters.a]\nis = "nod"\nabout = "x"\n', "unknown parameter type nod; did you mean node?"),
        ("[parameters.a]\n", "about: this key is required"),
    ],
)
def test_so_is_one_in_the_front_matter(front: str, said: str) -> None:
    with pytest.raises(RunbookError, match=re.escape(said)):
        written("## a\n", front)


@given(
    st.lists(
        st.sampled_from(["#", "## a", "- if: ", "-", "```", "sh", "\n", "\n\n", "> ", "<!--", " lab", "1. ", "  "])
    )
)
def test_any_text_is_a_runbook_or_is_refused(parts: list[str]) -> None:
    try:
        assert grammar.parse_runbook(FRONT.format("") + "".join(parts), name="a", language="en", file="a.md").steps
    except RunbookError as error:
        assert error.message.startswith("a.md")  # noqa: PT017


def test_steps_that_this_cluster_does_not_need_are_left_out_with_those_that_follow_them() -> None:
    body = "## a\n- if: ceph\n## b\n- if: previous\n## c\n- if: no_quorum(through)\n## d\n- if: previous\n"

    assert [(one.id, one.title, one.follows) for one in filled(written(body)).steps] == [
        ("1", "c", ""),
        ("2", "d", "1"),
    ]


def test_a_space_that_does_not_break_is_a_space() -> None:
    body = "## a\n## b\n- before: quorum(through)\n"

    assert written(body.replace(" ", "\N{NO-BREAK SPACE}")) == written(body)


def test_steps_are_repeated_together() -> None:
    body = "## a {{ one }}\n- each: one in nodes[:2]\n## b {{ one }}\n- each: one in nodes[:2]\n## c\n"

    assert [one.title for one in filled(written(body)).steps] == ["a pve01", "b pve01", "a pve02", "b pve02", "c"]


@pytest.mark.parametrize("word", ["a b", "$(exit 7)", "'; exit 7; '", "`exit 7`", "*", "#", "{{ nodes }}"])
def test_a_value_is_one_word_in_every_command(word: str) -> None:
    body = "## a\n```sh\nfab explain {{ word }}\n```\n```console\npve01# printf %s {{ word }}\n```\n"

    (step,) = filled(written(body, WORD), {"word": word}).steps

    assert step.ours == (("explain", word),)
    assert subprocess.run(["sh", "-c", step.native[0].line], capture_output=True, text=True, check=True).stdout == word


def test_a_value_begins_no_other_command() -> None:
    (step,) = filled(
        written("## a\n```console\npve01# echo {{ word }}\n```\n", WORD), {"word": "a\npve03# reboot"}
    ).steps

    assert [str(one) for one in step.native] == ["pve01# echo 'a pve03# reboot'"]


@pytest.mark.parametrize(
    ("setting", "said"), [({"node": "pve2"}, "no such node was found"), ({"nod": "pve02"}, "has no parameter nod")]
)
def test_what_is_set_has_to_exist(setting: dict[str, str], said: str) -> None:
    with pytest.raises(UsageError, match=said):
        filled(written("## a\n", NODE), setting)


def test_in_a_rehearsal_no_step_waits_for_a_day() -> None:
    runbook = written("## a\n- human: Wait.\n- within: 86400\n## b\n- human: Look.\n- within: 10\n")

    assert [one.within for one in filled(runbook.with_max_timeout(600)).steps] == [600, 10]
