"""A full thin pool has aborted the ext4 journal of a container. The kernel log is that of a real node."""

from __future__ import annotations

import json

import pytest

from tests.support.kernel_faults import kernel_findings, set_kernel_log
from tests.support.real_kernel import default_installation, journal_of


def volume(name: str, number: int, *children: object) -> dict[str, object]:
    return {"name": f"pve-{name}", "kname": f"dm-{number}", "type": "lvm", "children": children}


@pytest.mark.slow
def test_io_errors_on_the_volume_of_a_container_name_only_that_container_and_advise_pct_fsck() -> None:
    world = default_installation()
    # Reconstructed from the tree that lsblk -s printed for dm-6.
    pool = volume("data-tpool", 4, volume("vm--101--disk--0", 6), volume("vm--100--disk--0", 7))
    volumes = [volume("root", 1), volume("data_tmeta", 2, pool), volume("data_tdata", 3, pool)]
    disks = [{"name": "sda", "kname": "sda", "type": "disk", "children": volumes}]
    world["pve01"].overrides["block-devices"] = (0, json.dumps({"blockdevices": disks}), "")
    set_kernel_log(world, *((60, message) for _, _, message in journal_of("thin-data-full", "journalctl -q -k")))

    (finding,) = kernel_findings(world)

    assert finding.message == "the kernel on pve01 reported I/O errors on dm-6 (rootfs of CT 101)"
    assert finding.evidence[-1] == "guests at risk: 101 (storage local-lvm)"
    assert "pct fsck 101 --device rootfs" in [step.command for step in finding.advice]
