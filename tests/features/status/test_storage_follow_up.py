"""Tests for the slow sources that ``cluster.status`` reads only when the cheap ones suggest a storage fault."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.core.finding import Finding
from pvefleet.facts.section import Section
from pvefleet.features.status.check_command import run_checks
from pvefleet.features.status.command import cluster_status
from tests.support.disk_faults import host_with_disks, set_thin_pool_usage
from tests.support.fleets import fleet_of
from tests.support.host_storage import mount_share, with_share
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.default_usage import GIB, statistics
from tests.support.in_memory.state.machine_states import machine_states_answer
from tests.support.in_memory.world import World
from tests.support.kernel_faults import add_silent_task
from tests.support.sweep_sampling import SAMPLING
from tests.support.timeouts import Timeouts

TIMEOUT = (124, "", "")
OFFLINE = (0, "Name Type Status Total Used Available %\nnas nfs inactive 0 0 0 0.00%\n", "")
ONLINE = (0, "Name Type Status Total Used Available %\nnas nfs active 100 0 100 0.00%\n", "")
OVERLOADED = "2 36.00 36 99.00 0.00"


def status(world: World, record: Path | None = None) -> list[Finding]:
    return list(cluster_status(replace(fleet_of(world), record=record)).findings)


def keys(world: World) -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in status(world)]


@pytest.fixture
def world() -> World:
    """Return a cluster with a working share. ``pvesm status`` times out on pve01, which exposes a needless call."""
    world = with_share()
    for node in world.nodes.values():
        mount_share(node, result="0 ")
        node.overrides["statistics"] = statistics(node, {"nas": (GIB, 0)})
    world["pve01"].overrides["room-storages"] = TIMEOUT
    return world


def test_status_does_not_run_pvesm_on_a_healthy_cluster(world: World) -> None:
    assert keys(world) == []


def test_a_share_that_blocks_pvestatd_is_reported_with_the_stalled_backup_task(world: World, tmp_path: Path) -> None:
    del world["pve01"].overrides["mounts"]
    world["pve01"].overrides["statistics"] = statistics(world["pve01"], {"nas": (GIB, 0)}, age=200)
    add_silent_task(world, silent=70)

    assert keys(world) == [("STO-W-0006", "nas"), ("TSK-W-0001", "pve01")]
    live = status(world, tmp_path / "recording")
    replayed = cluster_status(replace(fleet_of(World(3)), replay=tmp_path / "recording")).findings
    assert list(replayed) == live


def test_a_hung_mount_is_reported_with_the_stalled_backup_task(world: World) -> None:
    mount_share(world["pve01"])
    add_silent_task(world, silent=70)
    assert keys(world) == [("STO-W-0002", "nas"), ("TSK-W-0001", "pve01")]


def test_a_share_that_pvestatd_omits_is_reported_only_if_pvesm_confirms_the_fault(world: World) -> None:
    del world["pve01"].overrides["room-storages"], world["pve01"].overrides["statistics"]
    add_silent_task(world, silent=70)
    assert keys(world) == []
    world["pve01"].overrides["room-storages"] = OFFLINE
    assert keys(world) == [("STO-W-0002", "nas")]


@pytest.mark.parametrize(("running_for", "expected"), [(5, []), (3600, [("SVC-W-0003", "pve01")])])
def test_pvestatd_without_entries_is_stalled_unless_it_has_just_started(
    world: World, running_for: int, expected: list[tuple[str, str]]
) -> None:
    del world["pve01"].overrides["room-storages"]
    world["pve01"].overrides["statistics"] = (0, f"started {int(NOW) - running_for}\nstarted 1\n", "")
    assert keys(world) == expected


def test_status_does_not_run_pvesm_on_an_overloaded_but_healthy_node(world: World) -> None:
    world["pve01"].load = OVERLOADED
    assert keys(world) == []


@pytest.mark.parametrize(
    ("age", "answer", "expected"),
    [
        (0, OFFLINE, ["STO-W-0002"]),
        (0, TIMEOUT, ["NOD-W-0015"]),
        (60, ONLINE, []),
        (60, OFFLINE, ["STO-W-0002"]),
        (200, ONLINE, ["SVC-W-0003"]),
        (200, OFFLINE, ["STO-W-0002", "SVC-W-0003"]),
        (200, TIMEOUT, ["NOD-W-0015"]),
    ],
)
def test_status_runs_pvesm_if_an_overloaded_node_lacks_storage_statistics(
    world: World, age: int, answer: tuple[int, str, str], expected: list[str]
) -> None:
    node = world["pve01"]
    node.overrides |= {"statistics": statistics(node, {}, age=age), "room-storages": answer}
    node.load = OVERLOADED
    assert [finding.code for finding in status(world)] == expected


@pytest.mark.slow
def test_every_unread_check_of_an_overloaded_node_is_reported(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    for node in world.nodes.values():
        node.load = OVERLOADED
    monkeypatch.setattr(SAMPLING, "complete", True)
    timeouts = Timeouts().install(monkeypatch)
    assert keys(world) == []

    unreported = {timeout.source for timeout in timeouts.each() if timeout.nodes == ("pve01",) and not keys(world)}

    # Either of the first two identifies the cluster, and the user ID is no health check.
    assert unreported == {"authkey", "authority", "uid"}


def test_a_share_is_checked_if_only_the_second_poll_reads_the_statistics(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, poll = world["pve01"], Fleet.poll
    node.overrides |= {"statistics": TIMEOUT, "room-storages": OFFLINE}

    def poll_and_recover(fleet: Fleet, *sections: Section) -> object:
        result = poll(fleet, *sections)
        node.overrides["statistics"] = statistics(node, {})
        return result

    monkeypatch.setattr(Fleet, "poll", poll_and_recover)
    assert [finding.code for finding in status(world, tmp_path / "recording")] == ["STO-W-0002"]


@pytest.mark.parametrize(("answer", "expected"), [(OFFLINE, ("STO-W-0002", "nas")), (TIMEOUT, ("NOD-W-0015", "pve01"))])
def test_an_unmounted_share_of_an_overloaded_node_is_offline_or_unknown(
    world: World, answer: tuple[int, str, str], expected: tuple[str, str]
) -> None:
    del world["pve01"].overrides["mounts"]
    world["pve01"].overrides["room-storages"] = answer
    world["pve01"].load = OVERLOADED
    assert keys(world) == [expected]


def test_status_skips_pvesm_if_the_report_is_already_critical(world: World) -> None:
    del world["pve01"].overrides["mounts"]
    world.kill("pve03")
    assert keys(world) == [("NOD-E-0001", "pve03")]


def test_a_vm_that_a_full_thin_pool_has_paused_names_the_pool() -> None:
    world = host_with_disks()
    set_thin_pool_usage(world, metadata=100, mode="ro")
    assert keys(world) == [("DSK-E-0011", "pve01")]

    world.vm(101, "pve01", "scsi0: thin:vm-101-disk-0\n", status="running")
    world["pve01"].overrides["machine-states"] = machine_states_answer({101: "io-error"})

    pool, paused = status(world)
    assert pool.message == "thin pool vm-ssd/fast-pool on pve01 has run out of metadata space"
    assert pool.affected == ("101",)
    assert paused.message.endswith("; thin pool vm-ssd/fast-pool has run out of metadata space")
    assert run_checks(fleet_of(world), only="GST-E,DSK")[1].findings == (pool, paused)
