"""A host that crashes, freezes or dies, and the verdicts of ``node.why``.

The cause of a crash without a log, or of dead hardware, cannot be named unless a BMC has logged it.
"""

from __future__ import annotations

from pvefleet.core.errors import UnreachableReason
from pvefleet.features.diagnosis.reboot_cause.report import Cause, NodeState
from tests.support.outages import OutageWorld


def test_node_why_reports_a_kernel_oops_as_a_panic() -> None:
    """The oops has reached the journal."""
    lines = (
        "BUG: unable to handle page fault for address: ffff9d41c7e35018",
        "Oops: 0002 [#1] SMP PTI",
        "RIP: 0010:labcard_poll+0x5c/0x1e0 [labcard]",
    )

    verdict = OutageWorld().reboot([(0, "kernel", line) for line in lines]).verdict()

    assert verdict.cause is Cause.PANIC
    assert [event.message for event in verdict.evidence] == [lines[0], lines[2]]


def test_node_why_reports_an_unknown_cause_for_a_hard_lockup_without_a_log() -> None:
    """The host is frozen until it is powered off by hand."""
    verdict = OutageWorld().reboot(back=3000).verdict()

    assert verdict.cause is Cause.UNKNOWN
    assert any("hardlockup_panic" in advice.text for advice in verdict.advice)


def test_node_why_reports_an_unknown_cause_for_an_unlogged_reset() -> None:
    """The journal ends without a message, and the host is back a minute later."""
    assert OutageWorld().reboot(back=60).verdict().cause is Cause.UNKNOWN


def test_node_why_reports_a_member_without_ssh_as_unreachable_and_not_as_down() -> None:
    """Corosync answers, but SSH does not. The cause is not named."""
    world = OutageWorld()
    world["pve02"].unreachable = UnreachableReason.NO_BANNER

    report = world.why()

    assert (report.state, report.boots, report.guests) == (NodeState.UNREACHABLE, (), None)
    assert "has not gone down" in report.next[0].text
