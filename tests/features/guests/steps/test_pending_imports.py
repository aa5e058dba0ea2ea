"""Which processes count as a pending import, and what the status and the agent report about them."""

from __future__ import annotations

import pytest

from pvefleet.core.finding import Finding, Severity
from pvefleet.core.findings.guests import IMPORT_PENDING
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.features.guests.steps import pending_imports
from pvefleet.features.status.command import cluster_status
from pvefleet.model.copies.listing import COPY_READS
from tests.support.alerting import Watcher
from tests.support.fixes import fix_problem
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World, make_storage_world
from tests.support.pending_imports import add_import


@pytest.fixture
def world() -> World:
    world = make_storage_world()
    world.job("100-0", "pve02", on="pve01")
    return world


def import_findings(world: World) -> list[Finding]:
    return [finding for finding in cluster_status(fleet_of(world)).findings if finding.code == IMPORT_PENDING]


@pytest.mark.parametrize(
    ("command", "counts"),
    [
        ("/usr/bin/perl -T /usr/sbin/pvesm import local-zfs:vm-100-disk-0 zfs tcp://10.0.0.0/24", True),
        ("/usr/bin/perl /usr/sbin/pvesm import tank:basevol-900-disk-0/subvol-100-disk-0 zfs -", True),
        ("/usr/bin/perl /usr/sbin/pvesm import local:100/vm-100-disk-0.qcow2 qcow2+size -", True),
        ("zfs recv -F -- rpool/data/vm-100-disk-0", True),
        ("/usr/sbin/zfs receive -s -F rpool/data/vm-100-disk-0@daily", True),
        ("zfs destroy -r -- rpool/data/vm-100-disk-0", True),
        ("/usr/bin/perl /usr/sbin/pvesm import tank:base-100-disk-0/vm-101-disk-0 zfs -", False),
        ("/usr/bin/perl /usr/sbin/pvesm export local-zfs:vm-100-disk-0 zfs -", False),
        ("/usr/bin/ssh root@pve02 -- pvesm import local-zfs:vm-100-disk-0 zfs -", False),
        ("zfs send -Rpv -- rpool/data/vm-100-disk-0@base", False),
        ("zfs recv -F -- backup/vm-100-disk-0", False),
        ("zfs recv -F -- rpool/data/vm-1000-disk-0", False),
        ("", False),
    ],
)
def test_only_a_process_that_writes_to_the_guest_volume_counts_as_a_pending_import(
    world: World, command: str, counts: bool
) -> None:
    world["pve01"].processes[7] = (1, command)

    facts = world.facts(GUESTS, *COPY_READS)

    assert pending_imports.no_import_pending(facts, places=[("pve01", 100)]).met is not counts


@pytest.mark.parametrize("state", ["running", "stopped"])
def test_a_pending_import_on_the_node_that_owns_the_guest_is_critical(world: World, state: str) -> None:
    world["pve01"].vms[100] = state
    add_import(world["pve01"], 100)

    (finding,) = import_findings(world)

    assert (finding.severity, finding.subject, fix_problem(finding)) == (Severity.CRITICAL, "100", "")


@pytest.mark.parametrize(
    ("node", "stream"),
    [("pve02", "-"), ("pve02", "tcp://10.0.0.0/24"), ("pve01", "unix:///run/pve/100.storage"), ("pve01", "/root/disk")],
)
def test_a_healthy_disk_transfer_is_not_reported_as_a_pending_import(world: World, node: str, stream: str) -> None:
    world["pve01"].vms[100] = "stopped"
    add_import(world[node], 100, stream=stream)

    assert import_findings(world) == []


@pytest.mark.parametrize("answer", [(124, "", ""), (1, "", ""), (0, "garbage\n", "")])
def test_an_unreadable_process_list_is_reported_and_fails_the_pending_import_check(
    world: World, answer: tuple[int, str, str]
) -> None:
    world["pve01"].overrides["pending-imports"] = answer

    assert any("pvesm and zfs processes" in finding.message for finding in cluster_status(fleet_of(world)).findings)
    assert not pending_imports.no_import_pending(world.facts(GUESTS), places=[("pve01", 100)]).met


@pytest.mark.parametrize(("pid", "age", "passes"), [(4711, 20, True), (4711, 900, False), (0, 20, False)])
def test_migration_is_blocked_only_by_an_import_without_a_sender(pid: int, age: int, passes: bool) -> None:
    world = make_storage_world()
    world.job("100-0", "pve02", on="pve01", tried=20, pid=pid)
    world.processes["pve01"] = [(4711, 47110)]
    add_import(world["pve02"], 100, age=age)

    assert pending_imports.no_stale_import(world.facts(GUESTS, *COPY_READS), places=[("pve02", 100)]).met is passes


def test_the_agent_alerts_about_a_pending_import_until_the_import_has_ended(world: World) -> None:
    world.add_disks(100)
    watcher = Watcher(world)
    watcher.settle()

    add_import(world["pve01"], 100)
    assert watcher.settle() == [("firing", IMPORT_PENDING, "100")]

    world["pve01"].processes.clear()
    assert watcher.settle() == [("unknown", IMPORT_PENDING, "100")]
