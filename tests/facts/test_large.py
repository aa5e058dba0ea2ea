"""Tests for large clusters: identical output is parsed once, and the status of 32 nodes needs little memory."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.replay import recording
from tests.support.in_memory.world import World
from tests.support.waiting import HANG_TIMEOUT_SECONDS

ROOT = Path(__file__).resolve().parents[2]
CMAP = ROOT / "docs/recordings/healthy/pve01/cmap.out"
MAX_MIB = 120
MEASURE = """
import resource, subprocess, sys
done = subprocess.run(sys.argv[1:], stdout=subprocess.PIPE)
sys.stdout.buffer.write(done.stdout)
print(done.returncode, resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss, file=sys.stderr)
"""


def enlarge_cmap(world: World) -> None:
    """Make the cmap output as large as that of a real corosync."""
    common = "".join(
        line
        for line in CMAP.read_text().splitlines(keepends=True)
        if not line.startswith(("nodelist.", "runtime.members.", "totem.config_version", "totem.cluster_name"))
    )
    per_node = "".join(
        f"nodelist.node.{n.nodeid - 1}.name (str) = {n.name}\n"
        f"nodelist.node.{n.nodeid - 1}.nodeid (u32) = {n.nodeid}\n"
        f"nodelist.node.{n.nodeid - 1}.ring0_addr (str) = 10.77.0.{n.nodeid}\n"
        f"nodelist.node.{n.nodeid - 1}.ring1_addr (str) = 10.78.0.{n.nodeid}\n"
        f"runtime.members.{n.nodeid}.config_version (u64) = {n.config_version}\n"
        f"runtime.members.{n.nodeid}.ip (str) = r(0) ip(10.77.0.{n.nodeid}) r(1) ip(10.78.0.{n.nodeid}) \n"
        f"runtime.members.{n.nodeid}.join_count (u32) = 1\nruntime.members.{n.nodeid}.status (str) = joined\n"
        for n in world.nodes.values()
    )
    world.override("cmap", (0, f"{world.answer('pve01', 'cmap')[1]}{common}{per_node}", ""))


def make_large_world(nodes: int, guests: int) -> World:
    world = World(nodes)
    enlarge_cmap(world)
    names = list(world.nodes)
    for index in range(guests):
        world.vm(100 + index, names[index % nodes], "memory: 64\n")
    return world


def test_identical_vmlist_files_are_parsed_once_and_a_different_one_separately() -> None:
    world = make_large_world(4, 400)
    world["pve03"].overrides["vmlist"] = (0, '{\n"version": 1,\n"ids": {}\n}\n', "")

    lists = [node.guests_owned.value for node in world.facts().nodes]

    assert lists[0] is lists[1] is lists[3] is not None
    assert len(lists[0].guests) == 400
    assert lists[2] is not None
    assert lists[2].guests == ()


def test_identical_corosync_conf_files_of_all_nodes_are_parsed_once() -> None:
    facts = World(3).facts()

    files = {id(conf.value) for node in facts.nodes for conf in (node.conf_running_file, node.conf_cluster_file)}

    assert len(files) == 1


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="ru_maxrss is in KiB on Linux alone")
def test_status_of_32_nodes_and_1280_guests_stays_below_the_memory_limit(tmp_path: Path) -> None:
    world = make_large_world(32, 1280)
    recording.save(world.poll(GUESTS, HA, REPLICATION), tmp_path / "rec")
    fab = Path(sys.executable).with_name("fab")

    result = subprocess.run(
        [sys.executable, "-c", MEASURE, fab, "cluster.status", "--json", "--replay", tmp_path / "rec"],
        cwd=ROOT,
        capture_output=True,
        timeout=HANG_TIMEOUT_SECONDS,
        check=True,
    )

    status, kib = map(int, result.stderr.split()[-2:])
    report = json.loads(result.stdout)
    assert (status, report["nodes_read"], len(report["guests"])) == (0, 32, 1280)
    assert kib / 1024 < MAX_MIB
