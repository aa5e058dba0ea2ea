"""Tests for the cluster wizard: risks are accepted before the first stage, and each stage's outcome is reported."""

from __future__ import annotations

import io
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from rich.console import Console

from pvefleet.cli.change import ChangeOptions
from pvefleet.core.errors import ExitCode, Interrupted, PvefleetError, UsageError
from pvefleet.engine.reports.runs import PlanReport
from pvefleet.features.wizards.cluster_command import wizard
from pvefleet.features.wizards.cluster_report import Stage, WizardReport
from pvefleet.features.wizards.cluster_view import print_wizard
from pvefleet.features.wizards.command import confirm_and_run
from pvefleet.features.wizards.questions_view import Prompter
from pvefleet.features.wizards.report import StageOutcome
from tests.support.fleets import WorldEnvironment, fleet_of
from tests.support.in_memory.world import World
from tests.support.network import Network

RISK = "PFL-W-0028:pve02/link0"
"""The finding that full-size packets do not pass between the two nodes. cluster.join refuses until it is accepted."""


@pytest.fixture
def run_wizard(tmp_path: Path) -> Callable[..., WizardReport]:
    """Return a function that runs the wizard with an answers file on two standalone nodes."""
    answers = tmp_path / "answers.toml"
    answers.write_text('nodes = ["pve01", "pve02"]\nfirst = "pve01"\n')

    def run(
        *accept: str, narrow: bool = True, plan: bool = False, links: int = 2, language: str = "en"
    ) -> WizardReport:
        world, network = World(0, links=links), Network()
        world.add_standalone_node("pve01")
        world.add_standalone_node("pve02")
        if narrow:
            network.small_mtu = {("pve01", "pve02", 0), ("pve02", "pve01", 0)}
        options = ChangeOptions(plan=plan, yes=True, accept=accept, as_json=True)
        return wizard(fleet_of(world, network=network), answers=str(answers), language=language, options=options)

    return run


class StageRunnerStub:
    """Records the options of each stage, and either completes the stage immediately or raises the next error."""

    def __init__(self, *errors: PvefleetError | None) -> None:
        self.errors = iter(errors)
        self.asked: list[ChangeOptions] = []

    def __call__(self, _stage: Stage, options: ChangeOptions) -> PlanReport:
        self.asked.append(options)
        if error := next(self.errors):
            raise error
        return PlanReport("lab", "cluster.create", (), (), (), (), "")


YES = ChangeOptions(yes=True, as_json=True)


def test_the_cluster_wizard_refuses_before_the_first_stage_if_a_later_stage_would_refuse(
    run_wizard: Callable[..., WizardReport],
) -> None:
    report = run_wizard()

    assert report.exit_code is ExitCode.REFUSED
    assert report.refusals == (RISK,)
    assert [result.outcome for result in report.stages] == [StageOutcome.WOULD] * 2
    shown = io.StringIO()
    print_wizard(report, Console(file=shown, width=200))
    assert f"To accept the risk, add: --accept {RISK}=REASON" in shown.getvalue()


def test_the_cluster_wizard_runs_with_an_accepted_risk_and_shares_the_accept_with_each_stage(
    run_wizard: Callable[..., WizardReport],
) -> None:
    stages = StageRunnerStub(None, None)

    report = confirm_and_run(run_wizard(f"{RISK}=a test", plan=True), YES, stages)

    assert (report.exit_code, [result.outcome for result in report.stages]) == (ExitCode.OK, [StageOutcome.DONE] * 2)
    assert [options.shared_accepts for options in stages.asked] == [True, True]


@pytest.mark.parametrize(
    ("language", "links", "expected_texts"),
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
def test_the_cluster_wizard_plan_lists_the_links_of_each_node_and_warns_of_a_single_link(
    run_wizard: Callable[..., WizardReport], language: str, links: int, expected_texts: list[str]
) -> None:
    report = run_wizard(narrow=False, plan=True, links=links, language=language)

    assert (report.exit_code, report.refusals) == (ExitCode.OK, ())
    assert [finding.code for finding in report.findings if finding.code.startswith("ARC")] == ["ARC-W-0003"] * (
        links == 1
    )
    shown = io.StringIO()
    print_wizard(report, Console(file=shown, width=80))
    positions = [shown.getvalue().find(text) for text in expected_texts]
    assert -1 not in positions
    assert positions == sorted(positions)


@pytest.fixture
def answer_prompts(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Callable[..., list[str]]:
    """Return a function that answers the wizard's prompts for two standalone nodes and returns the planned commands."""

    def run(*lines: str, links: int = 2) -> list[str]:
        world = World(0, links=links)
        world.add_standalone_node("pve01")
        world.add_standalone_node("pve02")
        fleet = replace(fleet_of(world), environment=WorldEnvironment({"PVEFLEET_STATE": str(tmp_path)}, True))
        monkeypatch.setattr("sys.stdin", io.StringIO("".join(f"{line}\n" for line in lines)))
        report = wizard(fleet, answers="", language="en", options=ChangeOptions(plan=True))
        return [result.stage.command for result in report.stages]

    return run


ENTER = ""
"""An empty answer, which accepts the default."""


def test_the_cluster_wizard_proposes_the_networks_and_addresses_of_the_inventory(
    answer_prompts: Callable[..., list[str]], capsys: pytest.CaptureFixture[str]
) -> None:
    assert answer_prompts(ENTER, ENTER, ENTER, ENTER, ENTER) == [
        "fab -H pve01 cluster.create lab",
        "fab -H pve02 cluster.join",
    ]
    stderr = capsys.readouterr().err
    assert "How many corosync links (networks) should the cluster use? [2]" in stderr
    assert "pve02:1=10.78.0.2" in stderr


def test_the_cluster_wizard_omits_the_second_link_when_one_network_is_chosen(
    answer_prompts: Callable[..., list[str]],
) -> None:
    assert answer_prompts(ENTER, ENTER, "1", ENTER, ENTER) == [
        "fab -H pve01 cluster.create lab --address pve01:0=10.77.0.1 --address pve01:1=none",
        "fab -H pve02 cluster.join --address pve02:0=10.77.0.2 --address pve02:1=none",
    ]


def test_the_cluster_wizard_asks_for_the_addresses_of_a_link_that_the_inventory_lacks(
    answer_prompts: Callable[..., list[str]], capsys: pytest.CaptureFixture[str]
) -> None:
    assert answer_prompts(ENTER, ENTER, "2", "10.78.0.1", "10.78.0.2", "pve02:0=10.79.0.2", ENTER, links=1) == [
        "fab -H pve01 cluster.create lab --address pve01:0=10.77.0.1 --address pve01:1=10.78.0.1",
        "fab -H pve02 cluster.join --address pve02:0=10.79.0.2 --address pve02:1=10.78.0.2",
    ]
    assert "IP address of pve02 on link 1?" in capsys.readouterr().err


def test_the_cluster_wizard_explains_each_question_on_request_and_repeats_it_after_bad_input(
    answer_prompts: Callable[..., list[str]], capsys: pytest.CaptureFixture[str]
) -> None:
    typed = (
        *("?", "pve07", "pve01 pve02"),
        *("?", "pve07", "pve02"),
        *("?", "many", "9", "2"),
        *("?", "10.78", "10.78.0.1", ENTER),
        *("?", "pve02", "pve07:0=10.79.0.2", "pve02:0=10.79", "pve02:0=10.79.0.2"),
        *("?", "a-name", ENTER),
    )

    assert answer_prompts(*typed, links=1) == [
        "fab -H pve02 cluster.create lab --address pve02:0=10.79.0.2",
        "fab -H pve01 cluster.join --address pve01:0=10.77.0.1 --address pve01:1=10.78.0.1",
    ]
    stderr = capsys.readouterr().err
    assert (stderr.count("Recommended: "), stderr.count("\nExample: ")) == (6, 6)
    for error in (
        "pve07 is not a valid choice. Choose from: pve01, pve02.",
        "a number from 1 to 8",
        "10.78 is not a valid IP address",
        "pve02 is not in the format NODE:LINK=IP",
        "a-name is not a valid IP address",
    ):
        assert error in stderr


@pytest.mark.parametrize(("language", "yes"), [("en", "y"), ("fr", "OUI")])
def test_the_wizard_confirmation_accepts_only_yes_and_asks_again_after_an_invalid_answer(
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
    ("line", "reason"),
    [
        ('node = ["a"]', "node: unknown key"),
        ('nodes = "pve01, pve02"', "nodes: must be a list, not a string"),
        ("qdevice = 192.0.2.9", "invalid TOML"),
        ("links = 2.0", "links: must be an integer"),
    ],
)
def test_a_mistake_in_a_wizard_answers_file_is_reported_with_its_line(tmp_path: Path, line: str, reason: str) -> None:
    answers = tmp_path / "answers.toml"
    answers.write_text(f"# answers\n{line}\n")

    with pytest.raises(UsageError) as caught:
        wizard(fleet_of(World(1)), answers=str(answers), language="en", options=ChangeOptions(plan=True))
    assert caught.value.message.startswith(f"{answers}: line 2: {reason}")


def test_the_cluster_wizard_reads_links_and_addresses_from_an_answers_file(tmp_path: Path) -> None:
    world, answers = World(0), tmp_path / "answers.toml"
    world.add_standalone_node("pve01")
    answers.write_text('nodes = ["pve01"]\nfirst = "pve01"\nlinks = 1\naddresses = ["pve01:0=10.79.0.1"]\n')

    report = wizard(fleet_of(world), answers=str(answers), language="en", options=ChangeOptions(plan=True))

    given = "--address pve01:0=10.79.0.1 --address pve01:1=none"
    assert [result.stage.command for result in report.stages] == [f"fab -H pve01 cluster.create lab {given}"]
    assert "PFL-E-0011:pve01/link0" in report.refusals


@pytest.mark.parametrize(
    "line", ['links = "two"', "links = 9", 'addresses = ["pve07:0=10.79.0.1"]', 'addresses = ["pve01:0"]']
)
def test_the_cluster_wizard_rejects_invalid_link_counts_and_addresses_in_an_answers_file(
    tmp_path: Path, line: str
) -> None:
    world, answers = World(0), tmp_path / "answers.toml"
    world.add_standalone_node("pve01")
    answers.write_text(f'nodes = ["pve01"]\nfirst = "pve01"\n{line}\n')

    with pytest.raises(UsageError):
        wizard(fleet_of(world), answers=str(answers), language="en", options=ChangeOptions(plan=True))


def test_the_cluster_wizard_rejects_an_accept_that_matches_no_finding(run_wizard: Callable[..., WizardReport]) -> None:
    with pytest.raises(UsageError, match="does not match any finding"):
        run_wizard(f"{RISK}=a test", narrow=False, plan=True)
    # Only cluster.join can produce this finding, so the wizard cannot reject the accept in advance.
    assert run_wizard("JOI-W-0002:pve01=a test", narrow=False, plan=True).exit_code is ExitCode.OK


@pytest.mark.parametrize(
    ("error", "outcome", "code"),
    [
        (UsageError("no such thing"), StageOutcome.REFUSED, ExitCode.STOPPED_MIDWAY),
        (Interrupted("interrupted in the middle"), StageOutcome.BROKEN_OFF, ExitCode.INTERRUPTED),
    ],
)
def test_the_cluster_wizard_still_reports_completed_stages_when_a_later_stage_raises(
    run_wizard: Callable[..., WizardReport], error: PvefleetError, outcome: StageOutcome, code: ExitCode
) -> None:
    report = confirm_and_run(run_wizard(narrow=False, plan=True), YES, StageRunnerStub(None, error))

    assert [(result.outcome, result.why) for result in report.stages] == [
        (StageOutcome.DONE, ""),
        (outcome, error.message),
    ]
    assert report.exit_code is code
