"""Public reports of a host that fails to boot after an update or a change. The state before the reboot is checked.

The kernel cleanup reports do not say which files were left, so those tests use the most likely state. These cases have
no cause that the check could name: community-scripts/ProxmoxVE#1468 (never explained), tteck/Proxmox#356 (GRUB's own
files) and Tontonjo/proxmox_toolbox#19 (GRUB cannot read the upgraded ZFS pool).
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
    """homeiac/home, docs/runbooks/crucible-mount-dbus-dependency-cycle-rca.md."""
    output = (FIXTURES / f"systemd-{systemd}-mount-cycle.txt").read_text()

    (finding,) = run_boot_check(World(), source_outputs(boot_units=output)).findings

    assert finding.code == "BOT-E-0008"
    assert r"mnt-crucible\x2dstorage.mount" in finding.message
    assert "crucible-nbd-connect.service" in finding.message


def test_boot_check_reports_that_a_cleanup_removed_every_kernel() -> None:
    """tteck/Proxmox#951."""
    files = boot_files(boot_menu("", grub_config(), {}), images={}, modules=[])

    (finding,) = run_boot_check(World(), source_outputs(next_boot=f"running {NEW_KERNEL}\n", boot_files=files)).findings

    assert (finding.code, finding.message) == ("BOT-E-0001", "pve02 has no kernel in /boot")


def test_boot_check_cannot_detect_a_dkms_module_that_is_built_but_harmful() -> None:
    """homeiac/home, docs/incidents/2026-02-06-still-fawn-boot-failure.md: the host then hung in its firmware."""
    cause = source_outputs(boot_dkms=f"vendor-reset/0.1.1, {NEW_KERNEL}, x86_64: installed\n")

    assert run_boot_check(World(), cause).findings == ()
