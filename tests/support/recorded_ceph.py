"""Answers of Ceph 18.2.7, recorded in several states of a cluster with a monitor and one OSD on each of three nodes."""

from __future__ import annotations

from pathlib import Path

from tests.support.drain_stage import make_ceph_world
from tests.support.in_memory.world import World

_FIXTURES = Path(__file__).parents[1] / "fixtures/ceph-18.2/ok-to-stop"


def ok_to_stop(state: str, daemons: str) -> tuple[int, str, str]:
    """Return exit code, stdout and stderr for pve01. *daemons* is ``osds`` or ``monitors``."""
    paths = (_FIXTURES / f"{state}.stop-{daemons}-pve01.{suffix}" for suffix in ("rc", "out", "err"))
    code, out, err = (path.read_text() if path.exists() else "" for path in paths)
    return int(code), out, err


def world_from_recording(state: str) -> World:
    """Return a cluster whose monitors give the recorded status and OSD map. Every node may stop."""
    world = make_ceph_world()
    assert world.ceph is not None
    world.ceph.osds = {str(osd): name for osd, name in enumerate(world.nodes)}
    for source in ("status", "osds"):
        text = (_FIXTURES.with_name("states") / f"{state}.{source}.json").read_text()
        for node in world.nodes.values():
            node.overrides[f"ceph-{source}"] = (0, text, "")
    if state == "host-dead":
        world.kill("pve03")
    return world


def edit_recording(world: World, source: str, old: str, new: str) -> World:
    """Replace *old* in the recorded answer of *source*, for a state that was not recorded."""
    for node in world.nodes.values():
        code, text, error = node.overrides[source]
        assert old in text
        node.overrides[source] = (code, text.replace(old, new), error)
    return world


def without_quorum() -> World:
    """Return a cluster in which every query times out, as it does while two of the three monitors are stopped."""
    world = world_from_recording("healthy")
    for node in world.nodes.values():
        node.overrides |= dict.fromkeys(("ceph-status", "ceph-osds", "ceph-tree", "ceph-noout"), (124, "", ""))
    return world


def with_other_error() -> World:
    """Return a cluster with a HEALTH_ERR that has no finding of its own."""
    old = '"MGR_MODULE_DEPENDENCY":{"severity":"HEALTH_WARN"'
    return edit_recording(
        world_from_recording("healthy"), "ceph-status", old, '"MON_DISK_CRIT":{"severity":"HEALTH_ERR"'
    )


def degraded_with_all_osds_up() -> World:
    """Return a cluster that is recovering after an OSD has come back."""
    world = edit_recording(world_from_recording("osd-down"), "ceph-status", '"num_up_osds":2', '"num_up_osds":3')
    return edit_recording(world, "ceph-osds", '"up":0', '"up":1')
