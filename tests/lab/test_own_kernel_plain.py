"""The settings and paths of a lab with a real kernel. tests/system/test_real_kernel.py boots that lab."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from lab.errors import LabError
from lab.pve.real import btrfs
from lab.pve.storage import Storage, Volume
from lab.spec import LabSpec

KERNEL_LAB = LabSpec(nodes=1, blank=True, kernel=True)


def test_the_node_boots_systemd_and_has_the_real_ha_timers() -> None:
    assert KERNEL_LAB.boots_systemd
    assert KERNEL_LAB.ha_scale == 1.0
    assert LabSpec.from_json(KERNEL_LAB.to_json()) == KERNEL_LAB


def test_a_raw_image_on_btrfs_is_a_file_in_its_own_subvolume() -> None:
    volume = Volume(Storage("tree", "btrfs", {"path": "/tree"}), "102/vm-102-disk-0.raw")

    assert btrfs.BACKEND.path(volume) == Path("/tree/images/102/vm-102-disk-0/disk.raw")


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"nodes": 2}, "one standalone node"),
        ({"blank": False}, "one standalone node"),
        ({"zfs": True}, "cannot be combined"),
        ({"systemd": True}, "cannot be combined"),
        ({"ceph": 1}, "cannot be combined"),
        ({"pve": "8"}, "cannot emulate Proxmox VE 8"),
        ({"kernel": False}, "2 to 32 nodes"),
    ],
)
def test_a_setting_that_the_node_cannot_have_is_refused(settings: dict[str, Any], message: str) -> None:
    with pytest.raises(LabError, match=message):
        replace(KERNEL_LAB, **settings)
