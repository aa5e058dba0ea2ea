"""The wizard begins nothing that it could not end: risks are taken first, and what became of each stage is told."""

from __future__ import annotations

import io
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from rich.console import Console

from pvefleet.app.change import ChangeOptions
from pvefleet.cluster.run import PlanReport
from pvefleet.core.errors import ExitCode, Interrupted, PvefleetError, UsageError
from pvefleet.wizards.cluster_command import wizard
from pvefleet.wizards.cluster_report import Stage, WizardReport
from pvefleet.wizards.cluster_view import print_wizard
from pvefleet.wizards.command import confirm_and_run
from pvefleet.wizards.questions_view import Prompter
from pvefleet.wizards.report import StageOutcome
from tests.support.fleets import WorldEnvironment, fleet_of
from tests.support.network import Network
from tests.support.world import World

RISK = "PFL-W-0028:pve02/link0"
"""Packets between the two nodes do not arrive in one piece: cluster.join refuses until that is accepted."""


@pytest.fixture
def lead(tmp_path: Path) -> Callable[..., WizardReport]:
    """Two nodes on their own that are to be a cluster."""
    answers = tmp_path / "answers.toml"
    answers.write_text('nodes = ["pve01", "pve02"]\nfirst = "pve01"\n')

    def run(
        *accept: str, narrow: bool = True, plan: bool = False, links: int = 2, language: str = "en"
    ) -> WizardReport:
        world, network = World(0, links=links), Network()
        world.newcomer("pve01")
        world.newcomer("pve02")
        if narrow:
            network.narrow = {("pve01", "pve02", 0), ("pve02", "pve01", 0)}
        options = ChangeOptions(plan=plan, yes=True, accept=accept, as_json=True)
        return wizard(fleet_of(world, network=network), answers=str(answers), language=language, options=options)

    return run


class Ending:
    """Lets each stage end at once, as if all had been done already, or with an error; notes what it was asked."""

    def __init__(self, *errors: PvefleetError | None) -> None:
        self.errors = iter(errors)
        self.asked: list[ChangeOptions] = []

    def __call__(self, _stage: Stage, options: ChangeOptions) -> PlanReport:
        self.asked.append(options)
        if error := next(self.errors):
            raise error
        return PlanReport("lab", "cluster.create", (), (), (), (), "")


YES = ChangeOptions(yes=True, as_json=True)


def test_a_risk_that_a_later_stage_would_refuse_for_stops_it_before_the_first(
    lead: Callable[..., WizardReport],
) -> None:
    report = lead()

    assert report.exit_code is ExitCode.REFUSED
    assert report.refusals == (RISK,)
    assert [one.outcome for one in report.stages] == [StageOutcome.WOULD] * 2
    shown = io.StringIO()
    print_wizard(report, Console(file=shown, width=200))
    assert f"To accept the risk, add: --accept {RISK}=REASON" in shown.getvalue()


def test_one_that_is_accepted_does_not_and_every_stage_takes_what_is_about_it(
    lead: Callable[..., WizardReport],
) -> None:
    stages = Ending(None, None)

    report = confirm_and_run(lead(f"{RISK}=a test", plan=True), YES, stages)

    assert (report.exit_code, [one.outcome for one in report.stages]) == (ExitCode.OK, [StageOutcome.DONE] * 2)
    assert [one.shared_accepts for one in stages.asked] == [True, True]


@pytest.mark.parametrize(
    ("language", "links", "told"),
    [
        ("en", 2, ["[x] corosync has a redundant link", "NODE   LINKS", "pve01  0: 10.77.0.1, 1: 10.78.0.1"]),
        (
            "en",
            1,
            ["[ ] corosync has a redundant link", "NODE   LINKS", "pve01  0: 10.77.0.1", "corosync has only one link"],
        ),
        ("fr", 1, ["[ ] corosync dispose", "NŒUD   LIENS", "pve01  0: 10.77.0.1", "un seul lien corosync", "solution"]),
    ],
)
def test_the_plan_has_each_nodes_links_and_warns_of_a_single_one(
    lead: Callable[..., WizardReport], language: str, links: int, told: list[str]
) -> None:
    report = lead(narrow=False, plan=True, links=links, language=language)

    assert (report.exit_code, report.refusals) == (ExitCode.OK, ())
    assert [one.code for one in report.findings if one.code.startswith("ARC")] == ["ARC-W-0003"] * (links == 1)
    shown = io.StringIO()
    print_wizard(report, Console(file=shown, width=80))
    places = [shown.getvalue().find(text) for text in told]
    assert -1 not in places
    assert places == sorted(places)


@pytest.fixture
def asked(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Callable[..., list[str]]:
    """Two nodes on their own, and somebody who types; the commands that it comes to."""

    def run(*lines: str, links: int = 2) -> list[str]:
        world = World(0, links=links)
        world.newcomer("pve01")
        world.newcomer("pve02")
        fleet = replace(fleet_of(world), environment=WorldEnvironment({"PVEFLEET_STATE": str(tmp_path)}, True))
        monkeypatch.setattr("sys.stdin", io.StringIO("".join(f"{line}\n" for line in lines)))
        report = wizard(fleet, answers="", language="en", options=ChangeOptions(plan=True))
        return [one.stage.command for one in report.stages]

    return run


ALL = ""
"""Enter: what is proposed."""


def test_the_networks_and_addresses_of_the_inventory_are_proposed(
    asked: Callable[..., list[str]], capsys: pytest.CaptureFixture[str]
) -> None:
    assert asked(ALL, ALL, ALL, ALL, ALL) == ["fab -H pve01 cluster.create lab", "fab -H pve02 cluster.join"]
    said = capsys.readouterr().err
    assert "How many corosync links (networks) should the cluster use? [2]" in said
    assert "pve02:1=10.78.0.2" in said


def test_one_network_leaves_out_the_second_link(asked: Callable[..., list[str]]) -> None:
    assert asked(ALL, ALL, "1", ALL, ALL) == [
        "fab -H pve01 cluster.create lab --address pve01:0=10.77.0.1 --address pve01:1=none",
        "fab -H pve02 cluster.join --address pve02:0=10.77.0.2 --address pve02:1=none",
    ]


def test_a_second_network_that_the_inventory_does_not_have_is_asked_for(
    asked: Callable[..., list[str]], capsys: pytest.CaptureFixture[str]
) -> None:
    assert asked(ALL, ALL, "2", "10.78.0.1", "10.78.0.2", "pve02:0=10.79.0.2", ALL, links=1) == [
        "fab -H pve01 cluster.create lab --address pve01:0=10.77.0.1 --address pve01:1=10.78.0.1",
        "fab -H pve02 cluster.join --address pve02:0=10.79.0.2 --address pve02:1=10.78.0.2",
    ]
    assert "IP address of pve02 on link 1?" in capsys.readouterr().err


def test_each_question_is_explained_when_asked_and_a_wrong_answer_is_asked_again(
    asked: Callable[..., list[str]], capsys: pytest.CaptureFixture[str]
) -> None:
    typed = (
        *("?", "pve07", "pve01 pve02"),
        *("?", "pve07", "pve02"),
        *("?", "many", "9", "2"),
        *("?", "10.78", "10.78.0.1", ALL),
        *("?", "pve02", "pve07:0=10.79.0.2", "pve02:0=10.79", "pve02:0=10.79.0.2"),
        *("?", "a-name", ALL),
    )

    assert asked(*typed, links=1) == [
        "fab -H pve02 cluster.create lab --address pve02:0=10.79.0.2",
        "fab -H pve01 cluster.join --address pve01:0=10.77.0.1 --address pve01:1=10.78.0.1",
    ]
    said = capsys.readouterr().err
    assert (said.count("Recommended: "), said.count("\nExample: ")) == (6, 6)
    for wrong in (
        "pve07 is not a valid choice. Choose from: pve01, pve02.",
        "a number from 1 to 8",
        "10.78 is not a valid IP address",
        "pve02 is not in the format NODE:LINK=IP",
        "a-name is not a valid IP address",
    ):
        assert wrong in said


@pytest.mark.parametrize(("language", "yes"), [("en", "y"), ("fr", "OUI")])
def test_only_a_yes_is_consent_and_what_is_neither_is_asked_again(
    language: str, yes: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def agrees(*lines: str) -> bool:
        monkeypatch.setattr("sys.stdin", io.StringIO("".join(f"{line}\n" for line in lines)))
        return Prompter(language).confirm_plan()

    assert agrees("?", "yse", yes)
    assert capsys.readouterr().err.count("/N]") == 3
    assert not agrees("n")
    assert not agrees("")
    assert not agrees()


@pytest.mark.parametrize(
    ("line", "says"),
    [
        ('node = ["a"]', 'change line 2 to: nodes = ["a"]'),
        ('nodes = "pve01, pve02"', 'change line 2 to: nodes = ["pve01", "pve02"]'),
        ("qdevice = 192.0.2.9", 'change line 2 to: qdevice = "192.0.2.9"'),
        ("links = 2.0", "change line 2 to: links = 2"),
    ],
)
def test_a_mistake_in_a_file_of_answers_is_shown_with_the_right_line(tmp_path: Path, line: str, says: str) -> None:
    answers = tmp_path / "answers.toml"
    answers.write_text(f"# answers\n{line}\n")

    with pytest.raises(UsageError) as caught:
        wizard(fleet_of(World(1)), answers=str(answers), language="en", options=ChangeOptions(plan=True))
    assert caught.value.hint.endswith(says)


def test_so_they_can_be_said_by_a_file(tmp_path: Path) -> None:
    world, answers = World(0), tmp_path / "answers.toml"
    world.newcomer("pve01")
    answers.write_text('nodes = ["pve01"]\nfirst = "pve01"\nlinks = 1\naddresses = ["pve01:0=10.79.0.1"]\n')

    report = wizard(fleet_of(world), answers=str(answers), language="en", options=ChangeOptions(plan=True))

    given = "--address pve01:0=10.79.0.1 --address pve01:1=none"
    assert [one.stage.command for one in report.stages] == [f"fab -H pve01 cluster.create lab {given}"]
    assert "PFL-E-0011:pve01/link0" in report.refusals


@pytest.mark.parametrize(
    "line", ['links = "two"', "links = 9", 'addresses = ["pve07:0=10.79.0.1"]', 'addresses = ["pve01:0"]']
)
def test_what_no_link_can_be_is_refused(tmp_path: Path, line: str) -> None:
    world, answers = World(0), tmp_path / "answers.toml"
    world.newcomer("pve01")
    answers.write_text(f'nodes = ["pve01"]\nfirst = "pve01"\n{line}\n')

    with pytest.raises(UsageError):
        wizard(fleet_of(world), answers=str(answers), language="en", options=ChangeOptions(plan=True))


def test_an_accept_that_is_about_nothing_is_an_error(lead: Callable[..., WizardReport]) -> None:
    with pytest.raises(UsageError, match="does not match any finding"):
        lead(f"{RISK}=a test", narrow=False, plan=True)
    # Only the join itself can find this one.
    assert lead("JOI-W-0002:pve01=a test", narrow=False, plan=True).exit_code is ExitCode.OK


@pytest.mark.parametrize(
    ("error", "outcome", "code"),
    [
        (UsageError("no such thing"), StageOutcome.REFUSED, ExitCode.STOPPED_MIDWAY),
        (Interrupted("interrupted in the middle"), StageOutcome.BROKEN_OFF, ExitCode.INTERRUPTED),
    ],
)
def test_an_error_in_a_stage_does_not_hide_what_was_done(
    lead: Callable[..., WizardReport], error: PvefleetError, outcome: StageOutcome, code: ExitCode
) -> None:
    report = confirm_and_run(lead(narrow=False, plan=True), YES, Ending(None, error))

    assert [(one.outcome, one.why) for one in report.stages] == [
        (StageOutcome.DONE, ""),
        (outcome, error.message),
    ]
    assert report.exit_code is code
