"""Test the runbook steps that depend on behavior observed on a real Proxmox VE cluster."""

from __future__ import annotations

import re
import shlex

import pytest

from pvefleet.features.runbooks.filled import FilledStep
from pvefleet.features.runbooks.list_show_print_command import show_runbook
from tests.support.drain_stage import make_drain_world
from tests.support.fleets import fleet_of


def steps(name: str, *settings: str, nodes: int = 3) -> tuple[FilledStep, ...]:
    return show_runbook(fleet_of(make_drain_world(nodes)), name, settings=settings, language="en").runbook.steps


def test_lost_quorum_runbook_sets_qdevice_votes_to_zero_before_it_lowers_expected_votes() -> None:
    """Corosync raises expected votes to the votes of the members plus those of the QDevice, even if it is down."""
    runbook_steps = steps("lost-quorum-qdevice", "node=pve01", nodes=2)
    lines = [command.line for step in runbook_steps for command in step.native]

    assert lines[lines.index("pvecm expected 1") - 1] == "corosync-cmapctl -s quorum.device.votes u32 0"


def test_disk_full_runbook_wraps_its_pmxcfs_write_test_in_a_sigkill_timeout() -> None:
    """The hanging process ignores signals and keeps its output open. Only SIGKILL makes timeout itself return."""
    (step,) = (step for step in steps("disk-full", "node=pve02") if "cluster file system" in step.title)

    assert re.search(r"timeout -s KILL \d+ touch \S+ >/dev/null 2>&1", step.when[0].test.line)


@pytest.mark.parametrize(
    ("message", "is_clue"),
    [
        ("watchdog-mux[68]: client (PID 248) watchdog is about to expire", True),
        ("watchdog-mux[68]: client (PID 248) watchdog expired - disable watchdog updates", True),
        ("corosync[112]:   [KNET  ] link: host: 2 link: 0 is down", True),
        ("watchdog-mux[69]: Watchdog driver 'Software Watchdog', version 0", False),
        ("corosync[114]:   [SERV  ] Service engine loaded: corosync watchdog service [7]", False),
        ("pve-ha-lrm[248]: watchdog closed (disabled)", False),
    ],
)
def test_nodes_rebooted_runbook_log_search_matches_fencing_clues_but_not_routine_messages(
    message: str, *, is_clue: bool
) -> None:
    (step,) = (step for step in steps("nodes-rebooted") if step.title == "Find the cause")
    argv = shlex.split(step.native[0].line)

    assert bool(re.search(argv[argv.index("-E") + 1], message)) is is_clue
