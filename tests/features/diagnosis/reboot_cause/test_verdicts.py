"""The verdicts of node.why. The messages are those of systemd, corosync, pve-ha-manager, Linux and ipmitool."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime

import pytest

from pvefleet.features.diagnosis.reboot_cause.report import Cause
from tests.support.outages import END, IDLE, LEFT_WITHOUT_NOTICE, Line, OutageWorld, journal

REBOOT: Sequence[Line] = (
    (-20, "systemd-logind", "System is rebooting."),
    (-19, "systemd", "Stopping session-15.scope - Session 15 of User root..."),
    (0, "systemd", "Shutting down."),
    (0, "systemd-journald", "Journal stopped"),
)
LINK_DOWN: Line = (-66, "corosync", "  [KNET  ] link: host: 1 link: 0 is down")
NO_QUORUM: Line = (
    -60,
    "corosync",
    "  [QUORUM] This node is within the non-primary component and will NOT provide any services.",
)
LOST_LOCK: Line = (-55, "pve-ha-lrm", "status change active => lost_agent_lock")
WARNING: Line = (-10, "watchdog-mux", "client (PID 248) watchdog is about to expire")
EXPIRED: Line = (0, "watchdog-mux", "client watchdog expired - disable watchdog updates")
IO_ERROR = "I/O error, dev sda, sector 2099200 op 0x1:(WRITE) flags 0x800 phys_seg 1 prio class 2"
AC_LOST = "Power Supply #0x51 | Power Supply AC lost | Asserted"
RUN = "run 20261121-031000-ab12: node.reboot on lab started by alice@laptop"
REQUEST = "reboot requested from client PID 4728 ('systemctl') (unit {})..."


def rebooted(*lines: Line) -> OutageWorld:
    return OutageWorld().reboot(sorted(lines or [IDLE], key=lambda line: line[0]))


@pytest.mark.parametrize(
    ("lines", "requester"),
    [
        ([], ""),
        ([(-21, "systemd-logind", "Power key pressed short.")], "the power button"),
        ([(-21, "systemd", "Received SIGINT.")], "Ctrl+Alt+Del"),
        ([(-21, "sudo", "bob : TTY=pts/0 ; PWD=/ ; USER=root ; COMMAND=/sbin/reboot")], "bob with sudo"),
        ([(-21, "CRON", "(root) CMD (/sbin/shutdown -r now)")], "a cron job"),
        ([(-21, "systemd-logind", REQUEST.format("patch.service"))], "systemctl in patch.service"),
        ([(-4000, "pvefleet", RUN)], "node.reboot (run 20261121-031000-ab12, started by alice@laptop)"),
        ([(-4000, "pvefleet", RUN), (-3000, "pvefleet", "run 20261121-031000-ab12: node.reboot done")], ""),
        ([(-900, "sudo", "bob : TTY=pts/0 ; PWD=/ ; USER=root ; COMMAND=/bin/last reboot")], ""),
    ],
)
def test_a_clean_shutdown_names_only_a_requester_that_was_logged(lines: list[Line], requester: str) -> None:
    verdict = rebooted(*lines, *REBOOT).verdict()

    assert (verdict.cause, verdict.confirmed) == (Cause.SHUTDOWN, True)
    assert requester in verdict.requested_by if requester else not verdict.requested_by


def test_reboot_requester_in_the_web_interface_is_taken_from_the_access_log() -> None:
    world, time = rebooted(*REBOOT), f"{datetime.fromtimestamp(END - 22, UTC):%d/%m/%Y:%H:%M:%S %z}"
    line = '::ffff:10.0.0.{} - {}@pve [{}] "POST /api2/extjs/nodes/{}/status HTTP/1.1" 200 25\n'
    world.set_output(
        "pve02", "api-requests", line.format(5, "eve", time, "pve02") + line.format(6, "bob", time, "pve03")
    )

    assert world.verdict().requested_by == "eve@pve from 10.0.0.5 in the web interface or API"


def test_open_ssh_session_is_shown_but_not_reported_as_the_reboot_requester() -> None:
    world = rebooted(*REBOOT)
    accepted = (-9000, "sshd-session", "Accepted publickey for root from 10.0.0.5 port 44300 ssh2: RSA SHA256:z1b")
    world.set_output(
        "pve02", "logins-1", journal([accepted, (-9000, "systemd-logind", "New session 15 of user root.")])
    )

    verdict = world.verdict()

    assert verdict.summary == "reboot while root from 10.0.0.5 was logged in; the requester was not logged"
    assert not verdict.requested_by


@pytest.mark.parametrize(
    ("lines", "reason"),
    [
        ([LINK_DOWN, NO_QUORUM, EXPIRED], "lost quorum: corosync link 0 to pve01 went down"),
        ([LINK_DOWN, NO_QUORUM, WARNING], "lost quorum: corosync link 0 to pve01 went down"),
        (
            [(-67, "kernel", "igb 0000:01:00.0 eno1: igb: eno1 NIC Link is Down"), LINK_DOWN, NO_QUORUM, EXPIRED],
            "carrier",
        ),
        ([(-70, "kernel", "e1000e 0000:0b:00.0 eno1: Detected Hardware Unit Hang:"), NO_QUORUM, EXPIRED], "card hung"),
        ([(-70, "corosync", "  [TOTEM ] Retransmit List: 1a 1b"), NO_QUORUM, EXPIRED], "packet loss"),
        ([(-61, "corosync", "[MAIN  ] Corosync main process was not scheduled for 9 ms"), NO_QUORUM, EXPIRED], "CPU"),
        ([(-60, "corosync", "  [MAIN  ] Corosync Cluster Engine exiting normally"), EXPIRED], "corosync stopped"),
        ([(-60, "corosync in corosync.service", "Engine exiting normally"), EXPIRED], "corosync stopped"),
        ([(-60, "corosync in session-c4.scope", "Engine exiting normally"), EXPIRED], "logged no quorum loss"),
        ([(-50, "kernel", IO_ERROR), EXPIRED], "storage errors"),
        ([(0, "watchdog-mux", "client (PID 2) did not stop watchdog - disable watchdog updates")], "was killed"),
        ([REBOOT[0], EXPIRED], "logged no quorum loss"),
    ],
)
def test_node_why_names_the_failure_that_led_to_a_fence(lines: list[Line], reason: str) -> None:
    verdict = rebooted(*lines).verdict()

    assert (verdict.cause, verdict.confirmed) == (Cause.FENCE, True)
    assert reason in verdict.summary


@pytest.mark.parametrize(
    ("lines", "cause"),
    [
        ([LINK_DOWN, NO_QUORUM, LOST_LOCK], Cause.FENCE),
        ([(-1, "kernel", IO_ERROR), IDLE], Cause.STORAGE_FAILURE),
        ([(0, "kernel", "watchdog: BUG: soft lockup - CPU#3 stuck for 26s! [kvm:2210]")], Cause.PANIC),
        ([(-7000, "nut-monitor", "UPS ups@localhost on battery"), IDLE, IDLE], Cause.POWER_LOSS),
    ],
)
def test_indirect_evidence_gives_only_a_probable_reboot_cause(lines: list[Line], cause: Cause) -> None:
    verdict = rebooted(*lines).verdict()

    assert (verdict.cause, verdict.confirmed) == (cause, False)


@pytest.mark.parametrize(
    "lines",
    [
        [IDLE],
        [LINK_DOWN, NO_QUORUM],
        [WARNING, (-5, "watchdog-mux", "client (PID 248) watchdog was updated before expiring")],
        [(-600, *EXPIRED[1:]), IDLE],
        [LOST_LOCK, (-40, "pve-ha-lrm", "status change lost_agent_lock => active"), IDLE],
        [(0, "systemd[812]", "Reached target shutdown.target - Shutdown."), (0, "systemd[812]", "Shutting down.")],
        [(-600, "kernel", IO_ERROR), IDLE],
        [(-90, "nut-monitor", "UPS ups@localhost on battery"), (-80, "nut-monitor", "UPS ups@localhost on line power")],
    ],
    ids=["idle", "no HA", "near miss", "no reset", "lock regained", "logout", "old I/O error", "power returned"],
)
def test_reboot_cause_is_unknown_if_the_journal_ends_without_evidence(lines: list[Line]) -> None:
    fenced_by_crm = (130, "pve-ha-crm", "fencing: acknowledged - got agent lock for node 'pve02'")

    verdict = rebooted(*lines).with_peer_log([*LEFT_WITHOUT_NOTICE, fenced_by_crm]).verdict()

    assert (verdict.cause, verdict.confirmed) == (Cause.UNKNOWN, False)
    assert any("netconsole" in advice.text for advice in verdict.advice)


def test_a_shutdown_that_never_finishes_is_not_clean() -> None:
    assert rebooted(*REBOOT[:2]).verdict().cause is Cause.INCOMPLETE_SHUTDOWN


@pytest.mark.parametrize(
    ("when", "lines", "cause"),
    [
        (5, ["Kernel panic - not syncing: Fatal exception in interrupt"], Cause.PANIC),
        (
            5,
            [IO_ERROR, "Kernel panic - not syncing: EXT4-fs (device dm-1): panic forced after error"],
            Cause.STORAGE_FAILURE,
        ),
        (5, ["Kernel panic - not syncing: Fatal machine check"], Cause.HARDWARE_FAULT),
        (-90000, ["Kernel panic - not syncing: Fatal exception"], Cause.UNKNOWN),
        (200, ["Kernel panic - not syncing: Fatal exception"], Cause.UNKNOWN),
    ],
)
def test_a_pstore_record_counts_for_the_boot_that_wrote_it(when: float, lines: list[str], cause: Cause) -> None:
    record = (f"<0>[ 917.40261{number}] {line}" for number, line in enumerate(lines))

    assert rebooted().with_pstore_record(when, "Panic#1 Part1", *record).verdict().cause is cause


@pytest.mark.parametrize("ahead", [0, 3 * 3600, -400 * 86400])
@pytest.mark.parametrize(
    ("when", "event", "cause", "confirmed"),
    [
        (0, AC_LOST, Cause.POWER_LOSS, True),
        (170, "Power Unit #0x01 | AC lost | Asserted", Cause.POWER_LOSS, False),
        (0, "Processor #0x60 | IERR | Asserted", Cause.HARDWARE_FAULT, True),
        (0, "OS Critical Stop | Run-time critical stop | Asserted", Cause.PANIC, True),
        (0, "Button #0x02 | Reset Button pressed | Asserted", Cause.FORCED_OFF, False),
        (100, "Button #0x02 | Reset Button pressed | Asserted", Cause.UNKNOWN, False),
        (100, AC_LOST, Cause.UNKNOWN, False),
        (-3 * 3600, AC_LOST, Cause.UNKNOWN, False),
        (0, AC_LOST.replace("Asserted", "Deasserted"), Cause.UNKNOWN, False),
        (0, "Watchdog2 #0x03 | Hard reset | Asserted", Cause.UNKNOWN, False),
    ],
)
def test_bmc_event_is_matched_to_an_outage_by_its_clock_corrected_time(
    when: float, event: str, cause: Cause, confirmed: bool, ahead: float
) -> None:
    verdict = rebooted().with_peer_log().with_bmc_events((when, event), ahead=ahead).verdict()

    assert (verdict.cause, verdict.confirmed) == (cause, confirmed)


@pytest.mark.parametrize(("when", "cause"), [(-1, Cause.FORCED_OFF), (100, Cause.UNKNOWN)])
def test_powering_off_a_node_that_had_already_failed_is_not_the_cause(when: float, cause: Cause) -> None:
    command = (when, "pvefleet", "powering off pve02 through its BMC (node.power, alice@laptop)")

    assert rebooted().with_peer_log([command, *LEFT_WITHOUT_NOTICE]).verdict().cause is cause


def test_the_reset_reason_of_an_amd_processor_is_read_from_the_next_boot() -> None:
    world = rebooted()
    reason = (
        "x86/amd: Previous system reset reason [0x08000800]: an uncorrected error caused a data fabric sync flood event"
    )
    world.set_output("pve02", "reset-reason-1", journal([(180, "kernel", reason)]))

    assert world.verdict().cause is Cause.HARDWARE_FAULT
