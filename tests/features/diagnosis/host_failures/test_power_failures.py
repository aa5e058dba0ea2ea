"""Power failures, and the verdicts of ``node.why``.

The cause cannot be named for a host that stays off and has left no record.
"""

from __future__ import annotations

from pvefleet.features.diagnosis.reboot_cause.report import Cause
from tests.support.outages import OutageWorld


def test_a_power_outage_is_named_although_the_bmc_clock_is_five_hours_ahead() -> None:
    lost = (20, "Power Supply Status | Power Supply AC lost | Asserted")

    report = OutageWorld().reboot(back=3000).with_bmc_events(lost, ahead=5 * 3600).why()

    assert (report.boots[0].verdict.cause, report.boots[0].verdict.confirmed) == (Cause.POWER_LOSS, True)
    assert report.notes == ("the clock of the BMC is 5h ahead; its times are corrected",)


def test_node_why_names_the_ups_monitor_as_the_requester_of_a_shutdown() -> None:
    """Power has returned before the monitor shuts the host down."""
    lines = [
        (-70, "nut-monitor", "UPS ups@localhost on battery"),
        (-55, "nut-monitor", "UPS ups@localhost on line power"),
        (-40, "nut-monitor", "Executing automatic power-fail shutdown"),
        (-35, "systemd-logind", "System is powering down."),
        (0, "systemd", "Shutting down."),
    ]

    verdict = OutageWorld().reboot(lines).verdict()

    assert (verdict.cause, verdict.requested_by) == (Cause.SHUTDOWN, "the UPS monitor (nut-monitor)")


def test_all_nodes_stopping_at_once_points_to_a_shared_cause_without_naming_it() -> None:
    """The nodes have no BMC."""
    world = OutageWorld()
    for name in world.nodes:
        world.reboot(node=name, back=600)

    verdict = world.verdict()

    assert verdict.cause is Cause.UNKNOWN
    assert "pve01, pve03 went down at about the same time, which points to a shared cause" in verdict.details[0]


def test_power_loss_of_a_single_host_without_a_bmc_has_an_unknown_cause() -> None:
    """The last message in the journal has nothing to do with the outage."""
    world = OutageWorld().reboot([(0, "kernel", 'audit: apparmor="DENIED" operation="mount"')], back=2400)
    world.ct(101, "pve02", "onboot: 1\n")

    report = world.why()

    assert report.boots[0].verdict.cause is Cause.UNKNOWN
    assert [guest.vmid for guest in report.guests or ()] == [101]
