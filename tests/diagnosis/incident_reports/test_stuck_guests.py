"""Public reports of a guest that hangs, is locked or does not start.

Not reproduced: osm-fr/infrastructure#502, a VM that started only after a reboot of its host. It has no log or cause.
"""

from __future__ import annotations

from tests.support.in_memory.state.machine_states import failed_start, machine_states_answer
from tests.support.kernel_faults import busy_host, kernel_findings

AREAS = ("KRN", "TSK", "GST")


def test_a_stopped_container_with_a_stale_lock_is_named() -> None:
    """osm-fr/infrastructure#619. The test is based on a summary of that report, and the kind of lock is assumed."""
    world = busy_host()
    world.ct(102, "pve01", "lock: backup\n")

    assert [(finding.code, finding.subject) for finding in kernel_findings(world, AREAS)] == [("GST-W-0004", "102")]


def test_a_container_that_does_not_start_is_named_but_the_failed_mount_is_not() -> None:
    """tteck/Proxmox#1701, with the task log of tteck/Proxmox#1209. LXC logs the hook's error only with --debug."""
    world = busy_host()
    world.ct(112, "pve01", "onboot: 1\n")
    lines = [
        "run_buffer: 322 Script exited with status 255",
        'lxc_init: 844 Failed to run lxc.hook.pre-start for container "112"',
    ]
    failure = failed_start(112, "startup for container '112' failed", kind="lxc") | {"log": lines}
    world["pve01"].overrides["machine-states"] = machine_states_answer({100: "running"}, failed_starts=[failure])
    (finding,) = kernel_findings(world, AREAS)

    assert (finding.code, finding.subject) == ("GST-W-0025", "112")
    assert "lxc.hook.pre-start" in repr(finding)


def test_a_stall_inside_qemu_is_not_detected() -> None:
    """ViktorBarzin/infra, docs/post-mortems/2026-06-11-devvm-qemu-io-stall.md. This is a known limit.

    QEMU reported "running", the host's kernel logged nothing, and its disks were idle. Only the VM's writes had ended.
    """
    assert kernel_findings(busy_host(), AREAS) == ()
