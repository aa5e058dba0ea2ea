"""pvefleet accepts an operation if and only if Proxmox VE's own code did. See tests/fixtures/verdicts/guests."""

from __future__ import annotations

import json
import re
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from parsers import storage_cfg
from pvefleet.core.findings.replication import VOLUME_NOT_REPLICABLE
from pvefleet.core.findings.snapshots import ROLLBACK_DELETES_SNAPSHOTS, ROLLBACK_IMPOSSIBLE
from pvefleet.engine.planning import plan_reads
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.features.guests.backup.backups import disks_outside_backup
from pvefleet.features.guests.placement.node_fit import can_migrate
from pvefleet.features.guests.placement.replica_fit import replica_fit_findings
from pvefleet.features.guests.placement.storage_map import StorageMap
from pvefleet.features.migration.migrate_and_failback import Migrate
from pvefleet.features.snapshots.create import CreateSnapshots
from pvefleet.features.snapshots.delete_steps import plan_deletions
from pvefleet.features.snapshots.rollback import RollbackGuest
from pvefleet.features.snapshots.rollback_checks import require_snapshot, rollback_findings
from pvefleet.model.guests.guest import Guest
from pvefleet.model.guests.inventory import guest_inventory
from pvefleet.model.replicas.jobs import JobPlace
from tests.support.in_memory.state.pools import Volume
from tests.support.in_memory.world import World

pytestmark = pytest.mark.slow

VERDICTS = Path(__file__).parents[3] / "fixtures" / "verdicts" / "guests"
VERSIONS = {8: "8.4.21", 9: "9.2.11"}
POOLS = {"local-zfs": "rpool/data", "tank": "tank"}
FIRST_VMID = 1002
"""The last digits of a VMID are the guest's line in the fixture."""


def make_world(release: int, files: dict[str, str]) -> World:
    world = World(2, storages=files["storage.cfg"])
    mappings = (
        f"{kind} {line}\n" for kind in ("pci", "directory") for line in files[f"mapping/{kind}.cfg"].split("\n")
    )
    world.override("room-mappings", (0, "".join(mappings), ""))
    for node in world.nodes.values():
        node.version, rows = VERSIONS[release], "Name Type Status Total Used Available %\n"
        for storage in storage_cfg.read(world.storage_cfg):
            is_enabled = not storage.disabled and node.name in (storage.nodes or world.nodes)
            rows += f"{storage.id} {storage.type} {'active' if is_enabled else 'disabled'} 9 1 8 1%\n"
        node.overrides["room-storages"] = (0, rows, "")
    return world


def add_guest(world: World, vmid: int, case: dict[str, Any]) -> None:
    text = re.sub(r"\b100\b", str(vmid), case["config"])
    add = world.vm if case["type"] == "qemu" else world.ct
    add(vmid, "pve01", text, status="running" if case["running"] else "stopped")
    if case["replicated"]:
        world.job(f"{vmid}-0", "pve02", exists=False)
    for section in text.split("\n["):
        snapshot = section.partition("]")[0] if "snaptime" in section else ""
        for storage, name in re.findall(r" (local-zfs|tank):(?:\S+/)?([\w-]+-disk-\d+)", section.replace("mp=/", "")):
            volume = world.pools.volumes.setdefault("pve01", {}).setdefault(f"{POOLS[storage]}/{name}", Volume())
            if snapshot and snapshot not in volume.names:
                volume.snapshots.append((snapshot, 1, 60))


@cache
def recorded_cases(release: int) -> tuple[ClusterFacts, list[tuple[Guest, dict[str, Any]]]]:
    files, *cases = map(json.loads, (VERDICTS / f"pve-{release}.jsonl").read_text().splitlines())
    world = make_world(release, files)
    for vmid, case in enumerate(cases, FIRST_VMID):
        # Each guest was judged alone, so the guests do not share the volumes of the foreign guest 900.
        add_guest(world, vmid, case | {"config": re.sub(r"\b900\b", f"9{vmid}", case["config"])})
    facts = world.facts(*plan_reads(Migrate) | plan_reads(RollbackGuest))
    return facts, list(zip(guest_inventory(facts).guests, cases, strict=True))


def refusal(facts: ClusterFacts, guest: Guest, case: dict[str, Any], operation: str, snapshot: str = "") -> str:
    """Return why pvefleet would not run the native command as it is; empty if it would."""
    if operation == "migrate":
        return can_migrate(facts, guest, "pve02").why
    if operation == "migrate-storage":
        return can_migrate(facts, guest, "pve02", storage_map=StorageMap.parse(case["target_storage"])).why
    if operation.startswith("snapshot"):
        procedure = CreateSnapshots(str(guest.vmid), "new", ram=operation == "snapshot-ram")
        return dict(procedure.premise_of(facts, [guest]).obstacles).get(guest.vmid, "")
    if operation == "delete":
        return dict(plan_deletions(facts, guest, [snapshot], ()).held).get(snapshot, "")
    if operation == "rollback":
        findings = rollback_findings(facts, guest, require_snapshot(guest, snapshot))
    else:
        findings = replica_fit_findings(facts, [JobPlace(f"{guest.vmid}-0", "pve01", "pve02")])
    blocking = (ROLLBACK_IMPOSSIBLE, ROLLBACK_DELETES_SNAPSHOTS, VOLUME_NOT_REPLICABLE)
    return next((finding.message for finding in findings if finding.code in blocking), "")


@pytest.mark.parametrize(
    "operation", ["migrate", "migrate-storage", "snapshot", "snapshot-ram", "delete", "rollback", "replicate"]
)
@pytest.mark.parametrize("release", VERSIONS)
def test_pvefleet_and_proxmox_ve_accept_the_same_guests(release: int, operation: str) -> None:
    facts, cases = recorded_cases(release)
    verdicts = [
        (guest.vmid, call, accepted, refusal(facts, guest, case, *call.split()))
        for guest, case in cases
        for call, accepted in case["accepted"].items()
        # QEMU itself refuses to save the state of a PCI device, and QEMU did not run.
        if call.split()[0] == operation and not (call == "snapshot-ram" and "hostpci0" in case["config"])
    ]

    assert {accepted for _, _, accepted, _ in verdicts} == {True, False}
    wrong = [f"{vmid} {call}: {why or 'accepted'}" for vmid, call, accepted, why in verdicts if accepted == bool(why)]
    assert not wrong, f"{len(wrong)} of {len(verdicts)} verdicts differ:\n" + "\n".join(wrong)


@pytest.mark.parametrize("release", VERSIONS)
def test_pvefleet_knows_which_disks_vzdump_skips(release: int) -> None:
    for guest, case in recorded_cases(release)[1]:
        # vzdump skips an EFI disk only if the VM does not use it.
        assert set(disks_outside_backup(guest)) == set(case["not_backed_up"]) - {"efidisk0"}, guest.vmid
