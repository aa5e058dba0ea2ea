"""What a guest is owed, how the status reports it, and how ``guest.start --discard`` ends it."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from pvefleet.core.errors import Refused, UsageError
from pvefleet.facts.guests.held import HeldGuest
from pvefleet.facts.guests.owed_starts import OwedStart
from pvefleet.features.guests.backup import hold_program
from pvefleet.features.guests.owed_findings import owed_guest_findings
from pvefleet.model.guests import owed
from pvefleet.model.guests.identity import is_another_guest
from tests.released.files import releases_with
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.backups import BackupStorage
from tests.support.in_memory.world import World
from tests.support.node_restore_stage import RebuildWorld, make_rebuild_stage
from tests.support.owed_stage import (
    POOL_JOB,
    delete_held_guest,
    destroy,
    hold_pool_member,
    make_plain_world,
    owe_start,
    stage_with_owed_guests,
    vm_conf,
)
from tests.support.stage_operator import StageOperator


@pytest.fixture
def world() -> World:
    return make_plain_world()


def debts(world: World) -> dict[int, type] | None:
    found = owed.owed_guests(world.facts(*owed.READS)).or_none
    return None if found is None else {vmid: type(debt) for vmid, debt in found.items()}


def findings(world: World) -> list:
    return list(owed_guest_findings(world.facts(*owed.READS)))


def test_a_hold_comes_before_a_start(world: World) -> None:
    owe_start(world, 102)
    assert debts(world) == {102: OwedStart}

    hold_pool_member(world)
    assert debts(world) == {102: HeldGuest}


@pytest.mark.parametrize("answer", [(124, "", ""), (0, '{"format": 2, "guests": {}}', "")])
def test_an_unreadable_record_is_unknown(world: World, answer: tuple[int, str, str]) -> None:
    world.override("owed-starts", answer)

    assert debts(world) is None


@pytest.mark.parametrize(
    ("task", "age", "status", "is_owed"),
    [
        ("qmstart", 300, "OK", False),
        ("qmstart", 300, "start failed", True),
        ("qmstart", 900, "OK", True),
        ("qmshutdown", 50, "OK", False),
        ("qmshutdown", 300, "OK", True),
        ("vzdump", 50, "OK", True),
    ],
)
def test_only_a_later_start_or_a_stop_in_this_boot_meets_an_owed_start(
    world: World, task: str, age: int, status: str, is_owed: bool
) -> None:
    owe_start(world)
    world["pve03"].uptime = 100.0
    world.finished_task("pve03", task, 103, at=NOW - age, status=status)

    assert bool(debts(world)) is is_owed


def test_a_start_stays_owed_with_a_stated_doubt_if_the_task_history_is_too_short(world: World) -> None:
    owe_start(world)
    assert findings(world)[0].evidence == ("left out by cluster.start: pve03 was unreachable",)

    world.finished_task("pve03", "vzdump", 101, at=NOW - 60)
    world["pve03"].overrides["task-history"] = (0, f"rotated\n{world.finished_tasks['pve03'][0]}\n", "")

    assert "does not show whether guest 103 ran" in findings(world)[0].evidence[-1]


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_destroyed_guest_is_owed_nothing(world: World, is_replaced: bool) -> None:
    hold_pool_member(world)
    owe_start(world)
    for vmid in (102, 103):
        destroy(world, vmid)
        if is_replaced:
            world.vm(vmid, "pve01", vm_conf(vmid, generation=1))

    assert debts(world) == {}
    assert [(finding.code, finding.affected) for finding in findings(world)] == [("HLD-W-0003", ("102",))]


def test_a_hold_does_not_end_while_the_guest_list_is_unknown(world: World) -> None:
    delete_held_guest(world)
    for source in ("vmlist", "guest-configs", "guest-configs-all"):
        world.override(source, (124, "", ""))

    assert debts(world) == {102: HeldGuest}


@pytest.mark.parametrize("leaves_config", [False, True])
def test_the_hold_of_an_unfinished_restore_leads_to_the_restore(world: World, leaves_config: bool) -> None:
    hold_pool_member(world, "guest.restore")
    destroy(world, 102)
    if leaves_config:
        world.vm(102, "pve02", "memory: 128\n", name="")

    (finding,) = findings(world)

    assert [step.arguments for step in finding.advice if step.command] == [
        ("guest.restore", "102"),
        ("guest.start", "102", "--discard"),
    ]


@pytest.mark.parametrize(
    ("kind", "before", "now", "differs"),
    [
        ("qemu", {"uuid": "1", "name": "web"}, {"uuid": "2", "name": "web"}, True),
        ("qemu", {"uuid": "1", "name": "web"}, {"uuid": "1", "name": "www"}, False),
        ("qemu", {"uuid": "1", "uid": "a"}, {"uuid": "1", "uid": "b"}, False),
        ("lxc", {"macs": "aa", "name": "web"}, {"macs": "bb", "name": "web"}, False),
        ("lxc", {"macs": "aa", "name": "web"}, {"macs": "bb", "name": "dns"}, True),
    ],
)
def test_a_record_survives_ordinary_changes_of_its_guest(kind: str, before: dict, now: dict, differs: bool) -> None:
    assert is_another_guest({"type": kind, **before}, {"type": kind, **now}) is differs


@releases_with("node/etc/pve/pvefleet-held-guests.json")
def test_the_holds_of_an_earlier_release_last_until_their_guests_are_destroyed(release: Path) -> None:
    world, pve = World(), release / "node/etc/pve"
    for file in pve.glob("nodes/*/*/*.conf"):
        add = world.ct if file.parent.name == "lxc" else world.vm
        add(int(file.stem), file.parents[1].name, file.read_text(), name="")
    world.shared.files[hold_program.RECORD] = record = (pve / hold_program.RECORD).read_text()
    held = dict.fromkeys(map(int, json.loads(record)["guests"]), HeldGuest)
    assert debts(world) == held

    destroy(world, 101)

    assert debts(world) == dict.fromkeys(held.keys() - {101}, HeldGuest)


@pytest.mark.slow
@pytest.mark.parametrize("has_identity", [True, False])
def test_the_status_leads_back_the_backup_job_of_a_deleted_guest(
    world: World, has_identity: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    delete_held_guest(world)
    if not has_identity:
        record = json.loads(world.shared.files[hold_program.RECORD])
        del record["guests"]["102"]["identity"]
        world.shared.files[hold_program.RECORD] = json.dumps(record)
        world.shared.files["jobs.cfg"] = POOL_JOB.replace("enabled 1", "enabled 0")
    operator = StageOperator(Stage(tmp_path, world), monkeypatch, confirms=False)

    operator.type(operator.type("fab cluster.status"))

    assert (world.shared.files["jobs.cfg"], hold_program.RECORD in world.shared.files) == (POOL_JOB, False)
    assert (operator.type("fab cluster.status"), operator.last.exit_code) == ("", 0)


@pytest.mark.slow
def test_discarding_the_hold_of_an_existing_guest_needs_the_confirmation_text(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    operator = StageOperator(stage_with_owed_guests(tmp_path), monkeypatch, confirms=False)
    world = operator.stage.world
    operator.type("fab guest.start 102 --discard")
    assert isinstance(operator.last, Refused)

    operator.type("fab guest.start 102 --discard --confirm 'discard the hold'")

    assert (debts(world), world.shared.files["jobs.cfg"]) == ({103: OwedStart}, POOL_JOB)
    assert world.running_on.keys() == {101}


def test_discard_has_nothing_to_do_for_a_vmid_without_a_record(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    operator = StageOperator(stage_with_owed_guests(tmp_path), monkeypatch)

    operator.type("fab guest.start 101,999 --discard")
    assert (operator.last.exit_code, operator.last.steps) == (0, ())

    operator.type("fab guest.start --discard")
    assert isinstance(operator.last, UsageError)


@pytest.mark.slow
@pytest.mark.parametrize(("has_backup", "last"), [(True, "guest.restore 101 --held"), (False, "guest.backups 101")])
def test_the_advice_for_a_held_guest_whose_disk_is_lost_does_not_loop(
    has_backup: bool, last: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = RebuildWorld()
    world.hold(101)
    if has_backup:
        world.backup_storages["nas"] = BackupStorage("nfs")
        world.backup(101)
    operator = StageOperator(make_rebuild_stage(tmp_path, world), monkeypatch)

    advice = operator.type(operator.type("fab cluster.status"))

    assert advice.endswith(last), "\n".join(operator.transcript)
