"""The way back after a restore from backups, and after HA's recovery on shared storage, where it is not straight."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import patch

import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import ExitCode
from pvefleet.facts.advice_needs import FIND_RECOVERED_GUESTS, RECENT_BOOT_SECONDS
from pvefleet.facts.pve.ha import HA
from pvefleet.features.guests import owed_program
from tests.journeys.dead_node import CT, GUESTS, SETUPS, VM, DeadNode
from tests.journeys.operator import STATUS
from tests.support.in_memory.process import Killed
from tests.support.in_memory.state.storages import LOCAL_LVM

pytestmark = pytest.mark.slow

HOME = "pve03"
FAILED_AT = 1795000090
"""The time of the failure, which the salvaged names have."""
SALVAGE, FAILBACK = f"pvefleet guest.salvage {HOME}", f"pvefleet guest.failback {HOME}"


def returned_node(directory: Path, name: str) -> DeadNode:
    site = DeadNode(directory, SETUPS[name])
    site.rescue()
    site.repair_node()
    return site


@pytest.fixture
def restored(tmp_path: Path) -> DeadNode:
    return returned_node(tmp_path, "backups")


@pytest.fixture
def recovered(tmp_path: Path) -> DeadNode:
    return returned_node(tmp_path, "shared-ha")


def show(site: DeadNode, command: str) -> tuple[int, str]:
    exit_code, lines = site.screen(command)
    return exit_code, " ".join(" ".join(lines).split()).replace("fab ", "pvefleet ")


def volumes_at_home(site: DeadNode) -> set[str]:
    return set(site.model.storage_contents[HOME][LOCAL_LVM] or ())


def guests_at_home(site: DeadNode) -> list[int]:
    return [vmid for vmid in GUESTS if site.model.owner(vmid) == HOME]


def test_status_names_the_old_disks_until_they_are_salvaged(restored: DeadNode) -> None:
    exit_code, text = show(restored, STATUS)
    assert exit_code == ExitCode.WARNING
    assert "guest 104 from after its backup is in local-lvm:vm-104-disk-0 on pve03" in text
    assert text.endswith(SALVAGE)

    assert f"/dev/pve/salvage-{FAILED_AT}-vm-104-disk-0" in show(restored, f"{SALVAGE} --yes")[1]

    text = show(restored, STATUS)[1]
    assert "local-lvm:vm-104-disk-0" not in text
    assert text.endswith(FAILBACK)
    assert show(restored, f"{FAILBACK} --yes")[0] == ExitCode.OK
    assert owed_program.RECORD not in restored.model.shared.files


@pytest.mark.parametrize("command", [FAILBACK, f"pvefleet guest.migrate {VM} {HOME}"])
def test_migration_before_the_salvage_is_refused_and_leads_to_the_salvage(restored: DeadNode, command: str) -> None:
    exit_code, text = show(restored, f"{command} --yes")

    assert (exit_code, guests_at_home(restored)) == (ExitCode.REFUSED, [])
    assert "guest.salvage" in text.rpartition("pvefleet ")[2]


def test_accepted_failback_keeps_the_old_disk_and_says_where_it_is(restored: DeadNode) -> None:
    exit_code, text = show(restored, f"{FAILBACK} --guests {VM} --accept FOV-W-0020:{VM}=copied --yes")

    assert (exit_code, guests_at_home(restored)) == (ExitCode.OK, [VM])
    assert list(restored.model.plain_disks(VM, HOME)) == ["local-lvm:vm-104-disk-1"]
    assert restored.model.plain_volumes[HOME, "local-lvm:vm-104-disk-0"].writes == restored.written[VM]
    assert "copy the old data of guest 104 from local-lvm:vm-104-disk-0 on pve03" in text
    assert "overwritten" not in text


def test_salvage_renames_the_snapshots_too_and_keeps_an_earlier_salvage(restored: DeadNode) -> None:
    others = {f"salvage-{FAILED_AT}-vm-104-disk-0", "vm-104-disk-7", "vm-110-disk-0"}
    restored.model.storage_contents[HOME][LOCAL_LVM] += (*others, "snap_vm-104-disk-0_before")

    assert show(restored, f"{SALVAGE} --yes")[0] == ExitCode.OK

    renamed = {
        f"salvage-{FAILED_AT + 1}-vm-104-disk-0",
        f"salvage-{FAILED_AT + 1}-snap_vm-104-disk-0_before",
        f"salvage-{FAILED_AT}-vm-105-disk-0",
    }
    assert volumes_at_home(restored) == others | renamed


def test_failed_rename_reverts_the_other_renames_of_the_guest(restored: DeadNode) -> None:
    restored.model.storage_contents[HOME][LOCAL_LVM] += ("snap_vm-104-disk-0_before",)
    restored.stage.fail("^lvrename /dev/pve/snap_", "Volume group pve is read-only")

    assert show(restored, f"{SALVAGE} --yes")[0] != ExitCode.OK

    assert volumes_at_home(restored) == {
        "vm-104-disk-0",
        "snap_vm-104-disk-0_before",
        f"salvage-{FAILED_AT}-vm-105-disk-0",
    }
    assert restored.model.plain_volumes[HOME, "local-lvm:vm-104-disk-0"].writes == restored.written[VM]


def kill_salvage_after_its_renames(site: DeadNode) -> None:
    fan_out = Fleet.fan_out

    def fan_out_until_renamed(*arguments, **options):
        if all(map(site.has_old_data, GUESTS)):
            raise Killed
        return fan_out(*arguments, **options)

    with patch.object(Fleet, "fan_out", fan_out_until_renamed), pytest.raises(Killed):
        site.screen(f"{SALVAGE} --yes")
    site.wait(300.0)


def test_undo_of_a_killed_salvage_restores_the_names(restored: DeadNode) -> None:
    kill_salvage_after_its_renames(restored)

    assert show(restored, "pvefleet run.undo --yes")[0] == ExitCode.OK

    assert volumes_at_home(restored) == {"vm-104-disk-0", "vm-105-disk-0"}


def test_undo_of_a_killed_salvage_leaves_a_name_that_is_taken(restored: DeadNode) -> None:
    kill_salvage_after_its_renames(restored)
    restored.model.storage_contents[HOME][LOCAL_LVM] += ("vm-104-disk-0",)

    assert "logical volume /dev/pve/vm-104-disk-0 exists on pve03" in show(restored, "pvefleet run.undo --yes")[1]

    assert restored.has_old_data(VM)


def test_old_datasets_in_a_pool_that_is_not_imported_block_the_failback(tmp_path: Path) -> None:
    site = returned_node(tmp_path, "backups-zfs")
    site.model[HOME].overrides["zfs-datasets"] = (0, "", "")

    assert "may be in local-zfs:vm-104-disk-0 on pve03" in show(site, STATUS)[1]
    assert show(site, f"{SALVAGE} --yes")[0] == show(site, f"{FAILBACK} --yes")[0] == ExitCode.REFUSED


def test_salvage_leaves_an_old_disk_that_another_guest_uses(restored: DeadNode) -> None:
    restored.model.vm(110, HOME, "memory: 128\nscsi0: local-lvm:vm-104-disk-0\n")

    assert show(restored, f"{SALVAGE} --yes")[0] == ExitCode.OK

    assert volumes_at_home(restored) == {"vm-104-disk-0", f"salvage-{FAILED_AT}-vm-105-disk-0"}


def test_salvage_leaves_the_volumes_of_a_guest_that_is_migrating(restored: DeadNode) -> None:
    restored.model.set_lock(VM, "migrate")

    show(restored, f"{SALVAGE} --yes")

    assert volumes_at_home(restored) == {"vm-104-disk-0", f"salvage-{FAILED_AT}-vm-105-disk-0"}


def test_unlisted_storage_is_not_taken_for_a_storage_without_old_disks(restored: DeadNode) -> None:
    restored.model.storage_contents[HOME][LOCAL_LVM] = None

    assert "may be in local-lvm:vm-104-disk-0 on pve03, which could not be listed" in show(restored, STATUS)[1]
    assert show(restored, f"{SALVAGE} --yes")[0] == show(restored, f"{FAILBACK} --yes")[0] == ExitCode.REFUSED


def test_node_with_new_disks_needs_no_salvage(restored: DeadNode) -> None:
    restored.model.storage_contents[HOME][LOCAL_LVM] = ()

    assert show(restored, STATUS)[1].endswith(FAILBACK)


def test_recovery_by_ha_is_a_note_that_ends_while_the_failback_still_finds_the_guests(recovered: DeadNode) -> None:
    exit_code, text = show(recovered, STATUS)
    assert exit_code == ExitCode.OK
    assert "HA has recovered guests 104, 105 from pve03" in text

    recovered.model[HOME].uptime += RECENT_BOOT_SECONDS

    assert "guest.failback" not in show(recovered, STATUS)[1]
    show(recovered, f"pvefleet guest.failback --to {HOME} --yes")
    assert guests_at_home(recovered) == [VM, CT]


@pytest.mark.parametrize("preferred", ["home", "present node"])
def test_guest_that_a_rule_places_is_left_to_ha(recovered: DeadNode, preferred: str) -> None:
    node = HOME if preferred == "home" else recovered.model.owner(VM)
    recovered.stage.ha.is_frozen = True
    recovered.model.node_affinity("place", "vm:104", node)

    assert "HA has recovered guest 105 from pve03" in show(recovered, STATUS)[1]


def test_load_balancer_is_left_to_place_the_guests(recovered: DeadNode) -> None:
    recovered.model.ha.datacenter = "crs: ha=static,ha-auto-rebalance=1\n"

    assert "guest.failback" not in show(recovered, STATUS)[1]


def test_guest_that_has_migrated_since_its_recovery_stays(recovered: DeadNode) -> None:
    recovered.model.finished_task(recovered.model.owner(VM), "qmigrate", VM, at=recovered.stage.now)

    show(recovered, f"{FAILBACK} --yes")

    assert guests_at_home(recovered) == [CT]


def test_failback_without_a_journal_says_how_to_name_the_guests(recovered: DeadNode) -> None:
    recovered.model.journal.clear()

    assert "--guests" in show(recovered, f"{FAILBACK} --yes")[1]
    show(recovered, f"{FAILBACK} --guests 104,105 --yes")
    assert guests_at_home(recovered) == [VM, CT]


def test_status_reads_no_journal_after_a_clean_reboot(recovered: DeadNode) -> None:
    world, occurs = recovered.model, FIND_RECOVERED_GUESTS.occurs
    assert occurs
    assert occurs(world.facts(HA))
    at = int(recovered.stage.now - world[HOME].uptime) - 60

    task = f"UPID:{HOME}:00000BAD:00001234:{at:08X}:stopall::root@pam: 1 {at:08X} OK\n"
    world[HOME].overrides["ha-tasks"] = (0, task, "")

    assert not occurs(world.facts(HA))
