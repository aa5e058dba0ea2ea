"""Public reports of a host that crashes, freezes or dies, and the verdicts of ``node.why``.

The causes of jiangcuo/pxvirt#115 (no log), osm-fr/infrastructure#465 (dead hardware) and #610 (ping, but no SSH) cannot
be named unless a BMC has logged them.
"""

from __future__ import annotations

from pvefleet.core.errors import UnreachableReason
from pvefleet.diagnosis.reboot_cause.report import Cause, NodeState
from tests.support.outages import OutageWorld


def test_node_why_reports_a_kernel_oops_as_a_panic() -> None:
    """blakeblackshear/frigate#3652. The lines were published from a remote log; here they reach the journal."""
    lines = (
        "BUG: unable to handle page fault for address: ffffffffbff8a2a0",
        "Oops: 0010 [#1] PREEMPT SMP NOPTI",
        "RIP: 0010:0xffffffffbff8a2a0",
    )

    verdict = OutageWorld().reboot([(0, "kernel", line) for line in lines]).verdict()

    assert verdict.cause is Cause.PANIC
    assert [event.message for event in verdict.evidence] == [lines[0], lines[2]]


def test_node_why_reports_an_unknown_cause_for_a_hard_lockup_without_a_log() -> None:
    """peteftw.com/~pete/2026/05/ryzen-watchdog.html: the host froze until its power button was held."""
    verdict = OutageWorld().reboot(back=3000).verdict()

    assert verdict.cause is Cause.UNKNOWN
    assert any("hardlockup_panic" in advice.text for advice in verdict.advice)


def test_node_why_reports_an_unknown_cause_for_an_unlogged_pcie_reset() -> None:
    """dnim.dev/blog/gpu-passthrough-host-reboot: the journal stopped, and the host was back a minute later."""
    assert OutageWorld().reboot(back=60).verdict().cause is Cause.UNKNOWN


def test_node_why_reports_a_member_without_ssh_as_unreachable_and_not_as_down() -> None:
    """osm-fr/infrastructure#279: ping and corosync answer, SSH does not. The cause is not named."""
    world = OutageWorld()
    world["pve02"].unreachable = UnreachableReason.NO_BANNER

    report = world.why()

    assert (report.state, report.boots, report.guests) == (NodeState.UNREACHABLE, (), None)
    assert "has not gone down" in report.next[0].text
