"""Labs with real Ceph. The first such lab on a test machine builds its own root file system."""

from __future__ import annotations

import pytest

from lab import ceph_faults
from lab.client import Lab
from lab.launch import free_block
from lab.spec import LabSpec
from tests.support.labs import shared_lab
from tests.system.conftest import FIRST_BLOCK

TIMEOUT = 1200
"""The timeout of a test in seconds. The test may have to build the root file system first."""


def lab_with_ceph(directories: pytest.TempPathFactory, *, osds: int, guests: int = 0) -> Lab:
    """Return a shared lab of three nodes, each with a monitor, a manager and *osds* OSDs. Some guests use HA."""

    def start() -> Lab:
        spec = LabSpec(block=free_block(FIRST_BLOCK), ceph=osds, guests=guests)
        return Lab.of(spec, directories.mktemp("ceph"), tied=True)

    return shared_lab(f"ceph-{osds}-{guests}", start)


def noout(lab: Lab) -> tuple[bool, str]:
    """Return whether the noout flag is set, and its recorded owner."""
    is_set = "noout" in ceph_faults.query(lab, "osd", "dump")["flags_set"]
    return is_set, ceph_faults.query(lab, "config-key", "dump").get("pvefleet/noout", "")
