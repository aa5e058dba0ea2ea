"""The last line of a screen is safe, and a pasted placeholder is no statement: the real command line, in memory."""

from __future__ import annotations

import io
import sys
from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode
from tests.advice.memory_backend import MemoryBackend
from tests.core.findings.change_cases.failover import lost_guest, unreplicated_data

pytestmark = pytest.mark.slow

ENABLE = "fab replication.enable 120-0"
ACCEPT = f"{ENABLE} --accept JOB-E-0005:120-0=REASON"


@pytest.fixture(autouse=True)
def piped_output(monkeypatch: pytest.MonkeyPatch) -> None:
    """pytest-xdist sets a width, at which the last line would be wrapped."""
    monkeypatch.delenv("COLUMNS", raising=False)


@pytest.fixture
def returned_node(tmp_path: Path) -> MemoryBackend:
    return MemoryBackend(tmp_path, unreplicated_data(disable=True)())


@pytest.fixture
def dead_node(tmp_path: Path) -> MemoryBackend:
    return MemoryBackend(tmp_path, lost_guest()())


@pytest.mark.parametrize("option", ["", " --plan", " --json"])
def test_refused_enable_ends_with_the_salvage_below_the_way_to_accept_the_risk(
    returned_node: MemoryBackend, option: str
) -> None:
    exit_code, lines = returned_node.screen(ENABLE + option)

    assert exit_code == ExitCode.REFUSED
    assert lines[-2].endswith("--accept JOB-E-0005:120-0=REASON")
    assert lines[-1].startswith("next: to keep the data: fab guest.salvage --node ")


@pytest.mark.parametrize("option", ["", " --plan"])
def test_command_with_the_operators_own_acceptance_is_repeated_above_the_last_line(
    returned_node: MemoryBackend, option: str
) -> None:
    command = f"{ENABLE} --accept JOB-E-0005:120-0=obsolete"

    _, lines = returned_node.screen(command + option)

    assert lines[-2].strip().removesuffix(" --yes") == command
    assert lines[-1].endswith(": fab explain JOB-E-0005")


def test_pasted_accept_command_is_a_usage_error_and_changes_nothing(returned_node: MemoryBackend) -> None:
    exit_code, lines = returned_node.screen(f"{ACCEPT} --yes")

    assert (exit_code, returned_node.stage.commands_run) == (ExitCode.USAGE, [])
    assert lines == [
        "error: 'REASON' in --accept is a placeholder, not your statement; no changes were made",
        "  hint: repeat the command, and replace 'REASON' with a few words on why you accept the risk JOB-E-0005:120-0",
    ]


def test_pasted_accept_command_asks_for_the_reason_on_a_terminal_and_journals_the_answer(
    returned_node: MemoryBackend, monkeypatch: pytest.MonkeyPatch
) -> None:
    object.__setattr__(returned_node.environment, "interactive", True)
    monkeypatch.setattr(sys, "stdin", io.StringIO("only test data\n"))
    returned_node.stage.may_lose_data.add(120)

    exit_code, lines = returned_node.screen(f"{ACCEPT} --yes")

    assert exit_code == ExitCode.OK
    assert lines[0].startswith("State why you accept the risk JOB-E-0005:120-0 ")
    assert [risk["reason"] for risk in returned_node.pvefleet(["run.show"]).document["accepted"]] == ["only test data"]


def test_pasting_only_last_lines_never_states_that_a_node_is_off(dead_node: MemoryBackend) -> None:
    _, lines = dead_node.screen("pvefleet guest.failover pve02 --yes")

    exit_code, lines = dead_node.screen(lines[-1])

    assert (exit_code, dead_node.stage.commands_run) == (ExitCode.USAGE, [])
    assert lines[0].startswith("error: 'how you verified it' in --off is a placeholder")


def test_evidence_passes_the_operators_statement_on_to_the_failover(dead_node: MemoryBackend) -> None:
    _, lines = dead_node.screen("pvefleet node.evidence pve02 --confirm 'pve02 is off' --reason 'plug pulled'")

    assert lines[-1] == "next: fab guest.failover pve02 --off pve02='plug pulled'"
    assert dead_node.screen(f"{lines[-1].removeprefix('next: ')} --plan")[0] == ExitCode.OK


@pytest.mark.parametrize("option", ["", " --json", " --json --confirm wrong"])
def test_plan_is_shown_before_the_last_line_names_its_confirmation_text(dead_node: MemoryBackend, option: str) -> None:
    exit_code, lines = dead_node.screen(f"pvefleet guest.failover pve02 --off pve02=unplugged{option}")

    assert exit_code == ExitCode.REFUSED
    assert lines[-1].endswith("--confirm 'pve02 is off, accept data loss'")
    assert sum(line.startswith("Impact: ") for line in lines) == 1


def test_stopped_failover_asks_again_whether_the_node_is_off_if_it_is_resumed_days_later(
    dead_node: MemoryBackend,
) -> None:
    hook = dead_node.stage.ignore("^pvesr ")
    dead_node.screen("pvefleet guest.failover pve02 --off pve02=unplugged --confirm 'pve02 is off, accept data loss'")
    hook.remove()
    run = dead_node.pvefleet(["run.show"]).document["id"]
    dead_node.model["pve01"].clock += 2 * 86400

    exit_code, refused = dead_node.screen(f"pvefleet run.resume {run} --yes")

    assert exit_code == ExitCode.REFUSED
    assert refused[-3].endswith("the run assumes that these unreachable nodes are still off: pve02"), "\n".join(refused)
    assert refused[-1].strip() == f"fab run.resume {run} --confirm 'pve02 is off' --yes"
    assert dead_node.screen(refused[-1])[0] == ExitCode.OK
