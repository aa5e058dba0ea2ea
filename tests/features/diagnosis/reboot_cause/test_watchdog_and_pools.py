"""Watchdog resets and suspended pools. The fixtures are journalctl and dmesg output from a VM with softdog and ZFS."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from pvefleet.features.diagnosis.reboot_cause.report import Cause
from tests.support.outages import IDLE, LEFT_WITHOUT_NOTICE, Line, OutageWorld

FIXTURES = Path(__file__).parents[3] / "fixtures/reboot-cause/captured"
SOFTDOG_RESET: list[Line] = [
    (int(second) - 19, program, message)
    for second, program, message in re.findall(r":(\d\d) \S+ (\S+): (.*)", (FIXTURES / "softdog-reset.txt").read_text())
]
NOT_STOPPED = SOFTDOG_RESET[-1][2]
SUSPENDED = (FIXTURES / "pool-suspended.txt").read_text().partition("] ")[2].strip()
LAST_LINES: list[Line] = [(-1, *IDLE[1:]), IDLE]
POWERING_DOWN: Line = (-20, "systemd-logind", "System is powering down.")


def rebooted(*lines: Line) -> OutageWorld:
    return OutageWorld().reboot(sorted(lines, key=lambda line: line[0]), back=600)


def test_a_softdog_reset_is_a_probable_watchdog_reset() -> None:
    verdict = rebooted(*SOFTDOG_RESET).verdict()

    assert (verdict.cause, verdict.confirmed) == (Cause.FENCE, False)
    assert verdict.summary.startswith("the watchdog probably reset pve02")
    assert [event.message for event in verdict.evidence] == ["watchdog: watchdog0: watchdog did not stop!"]


def test_a_killed_watchdog_mux_is_named_although_other_messages_follow() -> None:
    killed = (-9, "systemd", "watchdog-mux.service: Main process exited, code=killed, status=9/KILL")

    assert "watchdog-mux exited" in rebooted((-9, "kernel", NOT_STOPPED), killed, *LAST_LINES).verdict().summary


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ((-1, "systemd", "Shutting down."), Cause.SHUTDOWN),
        ((-20, "systemd-logind", "System is rebooting."), Cause.INCOMPLETE_SHUTDOWN),
        ((1, "systemd-shutdown", "Syncing filesystems and block devices."), Cause.UNKNOWN),
        ((1, "watchdog-mux", "Watchdog driver 'Software Watchdog', version 0"), Cause.UNKNOWN),
        ((1, "kernel", "Kernel panic - not syncing: sysrq triggered crash"), Cause.PANIC),
        ((120, *IDLE[1:]), Cause.UNKNOWN),
    ],
)
def test_the_watchdog_message_is_ignored_if_the_journal_contradicts_a_reset(line: Line, cause: Cause) -> None:
    assert rebooted((0, "kernel", NOT_STOPPED), line).verdict().cause is cause


@pytest.mark.parametrize(("left", "cause"), [(20, Cause.FENCE), (200, Cause.UNKNOWN)])
def test_the_watchdog_message_counts_only_if_the_node_left_the_cluster_soon(left: int, cause: Cause) -> None:
    departure = [(left, program, message) for _, program, message in LEFT_WITHOUT_NOTICE]

    assert rebooted(*SOFTDOG_RESET).with_peer_log(departure).verdict().cause is cause


@pytest.mark.parametrize(
    ("lines", "cause"),
    [
        ([], Cause.UNKNOWN),
        ([POWERING_DOWN], Cause.INCOMPLETE_SHUTDOWN),
        ([POWERING_DOWN, (0, "systemd", "Shutting down.")], Cause.SHUTDOWN),
    ],
)
def test_a_pool_that_was_suspended_earlier_is_reported_but_is_not_the_cause(lines: list[Line], cause: Cause) -> None:
    verdict = rebooted((-120, "kernel", SUSPENDED), *LAST_LINES, *lines).verdict()

    assert verdict.cause is cause
    assert "ZFS pool susp was suspended after I/O failures, 2m before the journal ends" in verdict.details
    assert verdict.evidence[0].message == SUSPENDED
    assert verdict.advice[0].command.endswith("cluster.check")


def test_pool_suspension_at_the_end_of_the_journal_has_no_duplicate_evidence_or_advice() -> None:
    verdict = rebooted((0, "kernel", SUSPENDED)).verdict()

    assert (verdict.cause, len(verdict.evidence), len(verdict.advice)) == (Cause.STORAGE_FAILURE, 1, 1)
