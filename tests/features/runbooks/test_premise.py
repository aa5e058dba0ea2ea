"""A run tests the runbook's premise after every wait. Without the premise, nothing runs and the advice is to close."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fabfile import ns
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.runbooks.filled import Condition, FilledStep, NativeCommand
from pvefleet.features.runbooks.list_show_print_command import printable_runbook
from pvefleet.features.runbooks.premise import REPORT_TASKS, is_premise_lost
from pvefleet.features.runbooks.print_view import paper_markdown
from tests.support.fleets import fleet_of
from tests.support.paper_runbook import parse_steps
from tests.support.rehearsals import SHIPPED_RUNBOOKS
from tests.support.runbooks import fill_test_runbook, parse_test_runbook, shipped_runbook, with_a_dead_node
from tests.support.scenarios.runbook_environment import FakeRunbookEnvironment

BROKEN = (Condition("broken", NativeCommand("a", "a", "broken")),)
HARM = (NativeCommand("a", "a", "+harm"),)
PROMPTS = {
    "question": FilledStep("1", "a", ask="go on?", pvefleet=(("+harm",),)),
    "approval": FilledStep("1", "a", native=HARM),
}
WITHOUT_PREMISE = {
    "planned work has no fault": (
        *("change-corosync-addresses", "ha-failover-test", "rolling-reboot", "site-power", "site-return"),
        "upgrade-8-to-9",
    ),
    "the fault is an event in the past": ("nodes-rebooted", "power-loss"),
    "the operator decides on a restore, whose commands check their own evidence": (
        *("cluster-lost", "guest-from-backup", "restore-node", "site-lost"),
    ),
    "the fault can only be seen at the console": (
        *("firewall-lockout", "no-network", "node-does-not-boot", "pmxcfs-hangs"),
    ),
    "each step tests its own part of the fault, or does no harm without the fault": (
        *("ceph-full", "ceph-inactive-pgs", "ceph-inconsistent-pgs", "ceph-no-quorum", "certificates"),
        *("corosync-will-not-start", "disk-full", "encrypted-datasets", "guest-locked", "join-failed"),
        *("pmxcfs-will-not-start", "replication-broken", "storage-hangs", "thin-pool-full", "web-interface-down"),
    ),
}


def healing_at_the_prompt() -> FakeRunbookEnvironment:
    environment = FakeRunbookEnvironment({"broken"})
    environment.while_asking = environment.facts.clear
    return environment


def has_lost_its_premise(environment: FakeRunbookEnvironment) -> bool:
    return environment.journal[-1].phase == "refused" and is_premise_lost(environment.journal[-1].why)


@pytest.mark.parametrize("prompt", PROMPTS)
@pytest.mark.parametrize(
    ("item", "phase"), [("premise", "refused"), ("before", "refused"), ("when", "skipped")], ids=lambda text: text
)
def test_no_command_runs_if_a_condition_has_changed_while_a_prompt_was_open(prompt: str, item: str, phase: str) -> None:
    environment = healing_at_the_prompt()

    environment.follow([replace(PROMPTS[prompt], **{item: BROKEN})])

    assert (environment.given, environment.outcomes()["1"][0]) == ([], phase)
    assert has_lost_its_premise(environment) == (item == "premise")


@pytest.mark.parametrize("ends_premise", [False, True])
def test_a_manual_step_is_done_without_its_premise_only_if_it_may_end_the_fault(ends_premise: bool) -> None:
    steps = [FilledStep("1", "a", human="act", premise=BROKEN, ends_premise=ends_premise)]
    at_the_prompt, after_a_pause = healing_at_the_prompt(), healing_at_the_prompt()
    after_a_pause.person = False
    after_a_pause.follow(steps)

    states = {at_the_prompt.follow(steps), after_a_pause.follow(steps, "1 done")}

    assert states == {RunState.DONE if ends_premise else RunState.STOPPED}


@pytest.mark.parametrize(("ends_premise", "given"), [(False, ["-broken"]), (True, ["-broken", "+next"])])
def test_the_premise_is_tested_between_commands_unless_the_step_may_end_the_fault(ends_premise, given) -> None:
    environment = FakeRunbookEnvironment({"broken"})

    environment.follow(
        [FilledStep("1", "a", pvefleet=(("-broken",), ("+next",)), premise=BROKEN, ends_premise=ends_premise)]
    )

    assert environment.given == given


def test_a_premise_that_cannot_be_tested_stops_the_run_but_does_not_count_as_lost() -> None:
    environment = FakeRunbookEnvironment({"?broken"})

    assert environment.follow([FilledStep("1", "a", native=HARM, premise=BROKEN)]) is RunState.STOPPED
    assert (environment.given, has_lost_its_premise(environment)) == ([], False)


def premises(body: str) -> str:
    """Return for each step whether it has a premise (P), may also end it (E), or has none (-)."""
    steps = fill_test_runbook(parse_test_runbook(body)).steps
    return "".join("E" if step.ends_premise else "P" if step.premise else "-" for step in steps)


GONE, REPORT, ACT = "gone(nodes[1])", "```sh\npvefleet cluster.status\n```\n", "```console\npve01# reboot\n```\n"


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (f"## a\n- premise: {GONE}\n## b\n{ACT}## c\n- premise: ends\n## d\n", "PPE-"),
        (f"## a\n- premise: {GONE}\n## b\n- if: false\n- premise: none\n## c\n", "P-"),
        (f"## a\n- premise: {GONE}\n## b\n- each: x in []\n- premise: none\n## c\n", "P-"),
        (f"## a\n- premise: {GONE}\n## b\n- if: false\n- premise: ends\n## c\n", "PP"),
        (f"## a\n- before: {GONE}\n- premise: none\n## b\n{ACT}", "--"),
        (f"## a\n- before: {GONE}\n{REPORT}## b\n- ask: Go on?\n## c\n{ACT}## d\n{ACT}", "PPE-"),
        (f"## a\n- before: {GONE}\n## b\n- after: member(nodes[1])\n## c\n{ACT}", "PE-"),
        (f"## a\n- before: {GONE}\n- human: Unplug it.\n## b\n{ACT}## c\n- before: {GONE}\n{ACT}", "E-E"),
        (f"## a\n- before: quorum(nodes[0])\n{ACT}## b\n- before: quorum(nodes[0])\n{ACT}", "E-"),
        (f"## a\n- Premise: the node is down.\n\n**premise:** it stays down.\n## b\n{ACT}", "--"),
    ],
)
def test_the_steps_that_have_a_premise_follow_from_the_items_or_from_the_first_step(body: str, expected: str) -> None:
    assert premises(body) == expected


def test_the_tasks_that_keep_the_default_premise_are_not_changes() -> None:
    assert [task for task in REPORT_TASKS if ns[task].changes] == []


def test_every_shipped_runbook_declares_its_premise_or_has_a_reason_not_to() -> None:
    without = [name for name in SHIPPED_RUNBOOKS if not any(step.premise for step in shipped_runbook(name).steps)]

    assert without == sorted(name for names in WITHOUT_PREMISE.values() for name in names)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "node"), [("lost-node", "pve02"), ("lost-quorum", "pve01"), ("replace-node", "pve02")]
)
def test_the_printed_page_checks_the_premise_of_each_step_before_its_action(name: str, node: str) -> None:
    report = printable_runbook(fleet_of(with_a_dead_node()), name, settings=[f"node={node}"], language="en")
    steps = report.copies[0].steps

    for step, (_, parts) in zip(steps, parse_steps(paper_markdown(report)), strict=True):
        printed = "; ".join(words for label, words, _ in parts if label in ("Only if", "Premise", "Before"))
        assert [condition.words for condition in step.premise if condition.words not in printed] == []
    assert any(step.further_premise for step in steps)
