"""A host whose memory or I/O capacity is exhausted."""

from __future__ import annotations

from pvefleet.core.program import PROGRAM
from tests.support.kernel_faults import busy_host, kernel_findings, oom_kill, set_kernel_log, set_pressure


def test_a_vm_that_the_oom_killer_ended_is_named_with_the_command_to_start_it() -> None:
    world = busy_host()
    world.vm(102, "pve01", name="billing")
    set_kernel_log(world, *oom_kill(1200, "/qemu.slice/102.scope", pid=48113))
    (finding,) = kernel_findings(world)

    assert finding.message == "pve01 ran out of memory, and the kernel killed VM 102 (billing)"
    assert "VM 102 (billing) is stopped" in finding.evidence
    assert finding.commands == (f"{PROGRAM} guest.start 102",)


def test_a_saturated_disk_is_named_with_its_guests() -> None:
    """The process that causes the load is not named."""
    world = busy_host()
    set_pressure(world, io=55, latency_ms=400)
    (finding,) = kernel_findings(world)

    assert finding.message == "processes on pve01 are stalled by I/O on sdb"
    assert finding.evidence[1:] == ("sdb: 100% busy, 400 ms per request", "guests at risk: 101 (storage thin)")


def test_oom_kills_name_the_victims_but_not_the_vm_that_took_the_memory() -> None:
    """The VM that has used up the memory survives, and the kernel kills other guests."""
    world = busy_host()
    world.vm(117, "pve01", name="scratch", status="running")
    set_kernel_log(
        world, *oom_kill(600, "/qemu.slice/100.scope"), *oom_kill(60, "/lxc/101/ns/init.scope", "postgres", pid=60417)
    )
    (finding,) = kernel_findings(world)

    assert finding.message.endswith("killed process postgres of CT 101 (ct101), VM 100 (vm100)")
    assert finding.evidence[-1] == "guests at risk: 100, 101, 117"
