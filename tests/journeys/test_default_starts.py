"""Which guests of a dead node a failover and a restore start without ``--start``."""

from __future__ import annotations

import re

import pytest

from pvefleet.facts.agent.black_box import LastGuest, LastSeen
from tests.journeys.dead_node import CT, GUESTS, VM, Setup, Storage
from tests.journeys.dead_node_prompts import FAILOVER, HOW, IS_OFF, STATED, Site

RESTORE = "pvefleet guest.restore 104,105"
RESET = {IS_OFF: "y", HOW: "plug pulled", "Type 'reset to backup'": "reset to backup"}
RESCUES = [
    pytest.param(Storage.REPLICAS, FAILOVER, STATED, id="failover"),
    pytest.param(Storage.BACKUPS, RESTORE, RESET, id="restore on LVM-thin"),
]


def running(site: Site) -> list[int]:
    return [vmid for vmid in GUESTS if site.model.nodes_running(vmid)]


def record_ct_as_stopped(site: Site, *, age: float) -> None:
    guests = (LastGuest(VM, "", "running", ()), LastGuest(CT, "", "stopped", ()))
    site.black_box = LastSeen(site.home, site.stage.now - age, "", guests).line


@pytest.mark.parametrize(("storage", "command", "answers"), RESCUES)
def test_guests_without_onboot_start_without_an_agent_and_a_bmc(tmp_path, storage, command, answers):
    site = Site(tmp_path, Setup(storage))

    code, text = site.type(command, answers)

    assert (code, running(site)) == (0, [VM, CT]), text
    assert re.search(r"assumed to have been running[^:]*: VM 104, CT 105", text)


@pytest.mark.parametrize(("storage", "command", "answers"), RESCUES)
@pytest.mark.parametrize(("age", "started"), [(120, [VM]), (86400, [VM, CT])], ids=["current record", "stale record"])
def test_a_guest_stays_stopped_only_if_a_current_record_saw_it_stopped(
    tmp_path, storage, command, answers, age, started
):
    site = Site(tmp_path, Setup(storage, has_agent=True, onboot=True))
    record_ct_as_stopped(site, age=age)

    code, text = site.type(command, answers)

    assert (code, running(site)) == (0, started), text
    assert bool(re.search(r"assumed to have been running[^:]*: CT 105", text)) is (CT in started)


@pytest.mark.parametrize(("storage", "command", "answers"), RESCUES)
def test_start_onboot_leaves_the_other_guests_stopped(tmp_path, storage, command, answers):
    site = Site(tmp_path, Setup(storage))

    assert (site.type(f"{command} --start onboot", answers)[0], running(site)) == (0, [])


def test_a_copy_of_a_dead_nodes_guest_stays_stopped(tmp_path):
    site = Site(tmp_path, Setup(has_jobs=False, has_bmc=True))

    code, text = site.type("pvefleet guest.restore 104 --as 900 --yes")

    assert (code, site.model.nodes_running(900)) == (0, []), text


def test_a_guest_that_lacks_a_disk_in_its_backup_stays_stopped(tmp_path):
    site = Site(tmp_path, Setup(has_jobs=False))
    site.model.shared.confs[site.model.place(VM)] += "scsi1: local-zfs:vm-104-disk-1,size=4G\n"

    _, text = site.type(RESTORE, RESET)

    assert running(site) == [CT], text


def test_a_second_restore_does_not_start_the_guest_on_its_live_node(tmp_path):
    site = Site(tmp_path, Setup(has_jobs=False))
    assert site.type(f"{RESTORE} --start none", RESET)[0] == 0

    code, text = site.type(f"{RESTORE} --confirm 'reset to backup'")

    assert (code, running(site)) == (0, []), text


def test_the_retry_of_a_restore_starts_the_guest_that_has_a_new_node_by_then(tmp_path):
    site = Site(tmp_path, Setup(has_jobs=False))
    site.model.obstacles["start", VM] = "bridge 'vmbr0' does not exist"
    (run,) = set(re.findall(r"\b[0-9]{8}-[0-9]{6}-[0-9a-f]{4}\b", site.type(RESTORE, RESET)[1]))
    assert running(site) == [CT]
    site.model.obstacles.clear()

    code, text = site.type(f"pvefleet run.resume {run} --confirm 'pve03 is off, reset to backup'")

    assert (code, running(site)) == (0, [VM, CT]), text
