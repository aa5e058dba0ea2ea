"""A guest that hangs, is locked or does not start."""

from __future__ import annotations

from tests.support.in_memory.state.machine_states import failed_start, machine_states_answer
from tests.support.kernel_faults import busy_host, kernel_findings

AREAS = ("KRN", "TSK", "GST")


def test_a_stopped_container_with_a_stale_lock_is_named() -> None:
    world = busy_host()
    world.ct(102, "pve01", "lock: backup\n")

    assert [(finding.code, finding.subject) for finding in kernel_findings(world, AREAS)] == [("GST-W-0004", "102")]


def test_a_container_that_does_not_start_is_named_but_the_failed_mount_is_not() -> None:
    """LXC logs the hook's error only with --debug."""
    world = busy_host()
    world.ct(131, "pve01", "onboot: 1\n")
    lines = [
        "run_buffer: 571 Script exited with status 2",
        'lxc_init: 845 Failed to run lxc.hook.pre-start for container "131"',
    ]
    failure = failed_start(131, "startup for container '131' failed", kind="lxc") | {"log": lines}
    world["pve01"].overrides["machine-states"] = machine_states_answer({100: "running"}, failed_starts=[failure])
    (finding,) = kernel_findings(world, AREAS)

    assert (finding.code, finding.subject) == ("GST-W-0025", "131")
    assert "lxc.hook.pre-start" in repr(finding)


def test_a_stall_inside_qemu_is_not_detected() -> None:
    """A known limit: a VM's writes end while QEMU reports "running", and the host's kernel and disks look healthy."""
    assert kernel_findings(busy_host(), AREAS) == ()
