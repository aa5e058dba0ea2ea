"""Cases for the findings about Ceph."""

from __future__ import annotations

from collections.abc import Callable

from tests.core.findings.cases.case import Case
from tests.core.findings.cases.common import (
    reboot_findings,
    storage_check_findings,
)
from tests.support import recorded_ceph
from tests.support.drain_stage import make_ceph_world
from tests.support.in_memory.world import World


def ceph_answers(source: Callable[..., World], *state: str) -> Callable[[World], None]:
    def install(world: World) -> None:
        for name, node in source(*state).nodes.items():
            world[name].overrides |= node.overrides

    return install


def leave_noout_set(world: World) -> None:
    assert world.ceph is not None
    world.run_ceph("pve01", ["osd", "set", "noout"])
    world.run_ceph("pve01", ["config-key", "set", "pvefleet/noout", "node.shutdown pve03"])


CASES = (
    Case("CEP-E-0001", reboot_findings, make_ceph_world, lambda world: setattr(world.ceph, "min_size", 3)),
    Case("CEP-W-0002", reboot_findings, make_ceph_world, leave_noout_set),
    Case("CEP-W-0003", storage_check_findings, make_ceph_world, lambda world: world.ceph.down.append(1)),
    Case("CEP-W-0004", storage_check_findings, make_ceph_world, lambda world: world.kill("pve03")),
    Case(
        "CEP-W-0005",
        storage_check_findings,
        make_ceph_world,
        ceph_answers(recorded_ceph.world_from_recording, "nearfull"),
    ),
    Case("CEP-E-0006", storage_check_findings, make_ceph_world, ceph_answers(recorded_ceph.without_quorum)),
    Case(
        "CEP-W-0007",
        storage_check_findings,
        make_ceph_world,
        ceph_answers(recorded_ceph.world_from_recording, "mon-down"),
    ),
    Case(
        "CEP-W-0008",
        storage_check_findings,
        make_ceph_world,
        ceph_answers(recorded_ceph.world_from_recording, "mgr-down"),
    ),
    Case(
        "CEP-E-0009",
        storage_check_findings,
        make_ceph_world,
        ceph_answers(recorded_ceph.world_from_recording, "size1-osd-lost"),
    ),
    Case(
        "CEP-E-0010",
        storage_check_findings,
        make_ceph_world,
        ceph_answers(recorded_ceph.world_from_recording, "inconsistent"),
    ),
    Case("CEP-E-0011", storage_check_findings, make_ceph_world, ceph_answers(recorded_ceph.with_other_error)),
    Case(
        "CEP-E-0012", storage_check_findings, make_ceph_world, ceph_answers(recorded_ceph.world_from_recording, "full")
    ),
    Case("CEP-W-0013", storage_check_findings, make_ceph_world, ceph_answers(recorded_ceph.degraded_with_all_osds_up)),
    Case(
        "CEP-W-0014", reboot_findings, make_ceph_world, ceph_answers(recorded_ceph.world_from_recording, "inconsistent")
    ),
    Case(
        "CEP-W-0015", reboot_findings, make_ceph_world, ceph_answers(recorded_ceph.world_from_recording, "size2-min1")
    ),
    Case("CEP-W-0016", storage_check_findings, make_ceph_world, lambda world: world.ceph.mons.clear()),
)
