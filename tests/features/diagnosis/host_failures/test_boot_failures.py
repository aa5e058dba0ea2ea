"""A host that would fail to boot after an update or a change. The state before the reboot is checked.

The check cannot name damage to GRUB's own files, or a ZFS pool that GRUB cannot read after a pool upgrade.
"""

from __future__ import annotations

import pytest

from tests.support.boot_answers import (
    FIXTURES,
    NEW_KERNEL,
    boot_files,
    boot_menu,
    grub_config,
    run_boot_check,
    source_outputs,
)
from tests.support.in_memory.world import World


@pytest.mark.parametrize("systemd", [252, 257])
def test_boot_check_names_a_mount_unit_that_closes_an_ordering_cycle(systemd: int) -> None:
    """A local mount waits for a service with default dependencies, which itself waits for the local mounts."""
    output = (FIXTURES / f"systemd-{systemd}-mount-cycle.txt").read_text()

    (finding,) = run_boot_check(World(), source_outputs(boot_units=output)).findings

    assert finding.code == "BOT-E-0008"
    assert r"srv-tape\x2dspool.mount" in finding.message
    assert "unlock-spool.service" in finding.message


def test_boot_check_reports_that_a_cleanup_removed_every_kernel() -> None:
    files = boot_files(boot_menu("", grub_config(), {}), images={}, modules=[])

    (finding,) = run_boot_check(World(), source_outputs(next_boot=f"running {NEW_KERNEL}\n", boot_files=files)).findings

    assert (finding.code, finding.message) == ("BOT-E-0001", "pve02 has no kernel in /boot")


def test_boot_check_cannot_detect_a_dkms_module_that_is_built_but_harmful() -> None:
    """A module that hangs the hardware looks like any other installed module."""
    cause = source_outputs(boot_dkms=f"capture-card/2.4, {NEW_KERNEL}, x86_64: installed\n")

    assert run_boot_check(World(), cause).findings == ()
