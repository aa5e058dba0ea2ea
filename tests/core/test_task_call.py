"""A call of a task: its command line, and the changes of its arguments."""

from __future__ import annotations

import copy
import pickle
import shlex

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pvefleet.cli.views.untrusted_text import sanitized
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall


@given(st.lists(st.text("ab ='\"$;*{}~/\\-é", max_size=8), max_size=4))
def test_a_shell_reads_the_command_line_as_the_same_arguments(values: list[str]) -> None:
    assert shlex.split(TaskCall("guest.start --plan", *values)) == ["fab", "guest.start", "--plan", *values]


@pytest.mark.parametrize("value", ["$HOME", "a;b", "*", "{a,b}", "~root", "a b", "", "`id`", "k=$(id)", "$k=v"])
def test_a_value_that_a_shell_would_change_is_quoted(value: str) -> None:
    assert TaskCall("guest.list", value).endswith("'")


def test_only_the_value_of_an_assignment_is_quoted() -> None:
    call = TaskCall("guest.failover", "pve02").stating_off([("pve02", "no power")])

    assert call == "fab guest.failover pve02 --off pve02='no power'"


def test_the_task_follows_the_hosts_and_other_hosts_replace_them() -> None:
    call = TaskCall("cluster.join --plan").on("pve01").on("pve01,pve02")

    assert (call.task, call) == ("cluster.join", "fab -H pve01,pve02 cluster.join --plan")


def test_an_option_is_found_and_removed_in_both_forms_but_not_in_a_remote_command() -> None:
    call = TaskCall("cluster.exec --accept A=1 --accept=B=2 --yes -- tool --accept C=3")

    assert call.values_of("--accept") == ("A=1", "B=2")
    assert call.without("--accept") == "fab cluster.exec --yes -- tool --accept C=3"
    assert call.without("--accept", lambda risk: risk == "B=2").values_of("--accept") == ("A=1",)


def test_a_value_that_mentions_an_option_is_not_that_option() -> None:
    step = pvefleet_step("", TaskCall("snapshot.create --description", "use --accept SNT-W-0026=why"))

    assert step.accepted_codes == ()


def test_a_placeholder_becomes_one_argument_for_each_of_its_values() -> None:
    kind = Kind("XYZ-W-0001", "", "", pvefleet_step("", TaskCall("node.reboot {nodes} {extra} --set key={subject}")))

    (step,) = kind.finding("a b", "", nodes=["pve01", "pve02"], extra="").advice

    assert step.arguments == ("node.reboot", "pve01", "pve02", "--set", "key=a b")


def test_a_copy_keeps_the_arguments() -> None:
    call = TaskCall("guest.list", "a b")

    assert copy.deepcopy(call).arguments == pickle.loads(pickle.dumps(call)).arguments == ("guest.list", "a b")


def test_control_characters_in_an_argument_do_not_reach_the_terminal() -> None:
    assert sanitized(TaskCall("guest.list", "a\x1b[2Jb")).arguments == ("guest.list", "a [2Jb")
