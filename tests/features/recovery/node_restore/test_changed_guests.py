"""After a rebuild, the last line of each screen leads every guest to its newest surviving data."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.advice import NextStepKind
from pvefleet.core.errors import Refused
from pvefleet.core.program import PROGRAM
from pvefleet.engine.reports.runs import PlanReport
from pvefleet.facts.guests.held import read_record
from pvefleet.features.guests import owed_program
from pvefleet.features.guests.backup.hold_program import RECORD
from tests.support.fixes import fix_problem
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.backups import HOUR
from tests.support.rebuilt_cluster import LVM, RebuiltWorld, disk, world_with_changed_guests
from tests.support.stage_operator import StageOperator

pytestmark = pytest.mark.slow

RELEASE, STATUS = f"{PROGRAM} node.restore pve01", f"{PROGRAM} cluster.status"


class Operator(StageOperator):
    def follow(self, line: str) -> list[str]:
        """Run each last line until there is none, or a change repeats itself. Return the lines.

        After a command that prints no advice, the operator returns to the status.
        """
        lines: list[str] = []
        while line and lines.count(line) < (10 if "node.restore" in line or line == STATUS else 1):
            lines.append(line)
            if line.startswith("on "):
                node, _, command = line.removeprefix("on ").partition(": ")
                result = self.stage.run_script(node, ["/bin/sh"], command)
                assert result.exit == 0, (line, result.error_text)
                line = STATUS
            else:
                line = self.type(line) or ("" if line == STATUS else STATUS)
                if isinstance(self.last, Refused):
                    line = self.last.advice[-1].command
                assert [problem for finding in self.findings if (problem := fix_problem(finding))] == []
        return lines

    @property
    def findings(self):
        return getattr(self.last, "findings", None) or (self._plan.findings if self._plan else ())

    @property
    def subjects(self) -> set[str]:
        return {f"{finding.code}:{finding.subject}" for finding in self.findings}


@pytest.fixture
def operate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    return lambda world: Operator(Stage(tmp_path, world), monkeypatch)


def held(world: RebuiltWorld) -> set[int]:
    return set(read_record(world.shared.files.get(RECORD, "")))


def disks(world: RebuiltWorld, vmid: int) -> tuple[str, ...]:
    options = world.config(vmid).options
    return (world.owner(vmid), *(value.split(",")[0] for key, value in sorted(options.items()) if "scsi" in key))


def is_job_disabled(world: RebuiltWorld) -> bool:
    return "disable" in world.answer("pve01", "replication-cfg")[1]


def test_guests_that_changed_after_the_configuration_backup_stay_held_and_are_named(operate) -> None:
    operator = operate(world := world_with_changed_guests())

    operator.type(RELEASE)

    assert operator.subjects == {"NRS-W-0011:200", "NRS-W-0011:201", "NRS-W-0011:203", "DAT-W-0002:202"}
    assert (held(world), is_job_disabled(world)) == ({200, 201, 203}, True)
    operator.type(f"{PROGRAM} cluster.check --only DAT")
    assert operator.subjects == {"DAT-W-0001:200", "DAT-W-0001:201", "DAT-W-0001:203", "DAT-W-0002:202"}


@pytest.mark.parametrize("guests", ["@all --held", "203", "202"])
def test_guest_restore_does_not_reset_a_guest_whose_current_disk_has_survived(operate, guests: str) -> None:
    operator = operate(world := world_with_changed_guests())
    before = dict(world.shared.confs)

    operator.type(f"{PROGRAM} guest.restore {guests}")

    assert isinstance(operator.last, Refused)
    assert world.shared.confs == before
    assert ("DAT-W-0001:202" if guests == "202" else "DAT-W-0001:203") in operator.subjects
    assert ("DAT-W-0002:202" in operator.subjects) == ("--held" in guests)


@pytest.mark.parametrize(
    "first",
    [
        "node.restore pve01",
        "cluster.status",
        "replication.enable 200-0",
        "guest.restore @all --held",
        "cluster.check --only DAT",
    ],
)
def test_last_lines_give_each_changed_guest_its_newest_disks(operate, first: str) -> None:
    operator = operate(world := world_with_changed_guests())

    operator.follow(f"{PROGRAM} {first}")

    assert {vmid: disks(world, vmid) for vmid in world.owners} == {
        200: ("pve01", "local-zfs:vm-200-disk-0", "local-zfs:vm-200-disk-1"),
        201: ("pve01", "local-zfs:vm-201-disk-0"),
        202: ("pve01", "local-lvm:vm-202-disk-0"),
        203: ("pve02", "local-lvm:vm-203-disk-0"),
    }, "\n".join(operator.transcript)
    assert (held(world), is_job_disabled(world)) == (set(), False), "\n".join(operator.transcript)
    assert operator.stage.commands("qmrestore|qm create") == []
    assert world.running_on.keys() == world.owners.keys(), "\n".join(operator.transcript)


def world_with_only_volumes() -> RebuiltWorld:
    """Return a rebuilt cluster in which VM 201 is unchanged, and VM 202 has a disk but no backup."""
    world = RebuiltWorld()
    world.restore_config({201: disk(201, "local-zfs")})
    world.add_disks(201)
    world.add_volumes("pve01", "vm-202-disk-0")
    return world


def status_problems(operator: Operator) -> set[str]:
    operator.type(STATUS)
    return {subject for subject in operator.subjects if "-I-" not in subject}


def test_status_warns_about_a_vmid_that_has_only_volumes_after_the_other_guests_are_running(operate) -> None:
    operator = operate(world := world_with_only_volumes())

    operator.type(RELEASE)
    operator.type(f"{PROGRAM} guest.start 201")

    assert (world.running_on.keys(), status_problems(operator)) == ({201}, {"DAT-W-0002:202"})
    operator.type(operator.type(STATUS))
    assert operator.last.next_command == "on pve01: pvesm list local-lvm --vmid 202"


@pytest.mark.parametrize("outcome", ["discarded", "deleted", "configured"])
def test_status_stops_warning_about_a_vmid_that_the_operator_has_dealt_with(operate, outcome: str) -> None:
    operator = operate(world := world_with_only_volumes())
    operator.type(RELEASE)
    operator.type(f"{PROGRAM} guest.start 201")

    if outcome == "discarded":
        operator.type(f"{PROGRAM} guest.start 202 --discard")
    elif outcome == "deleted":
        world.storage_contents["pve01"][LVM] = ()
    else:
        world.vm(202, "pve01", disk(202))
        assert status_problems(operator) == set()
    operator.type(RELEASE)

    assert (status_problems(operator), world.running_on.keys()) == (set(), {201})
    assert "202" not in world.shared.files.get(owed_program.RECORD, "")


def test_status_leads_to_an_owed_start_before_a_guest_that_needs_a_decision(operate) -> None:
    world = RebuiltWorld()
    world.restore_config({200: disk(200, "local-zfs"), 201: disk(201, "local-zfs")})
    world.add_disks(201)
    world.job("200-0", "pve02", exists=False, disable=1)
    world.hold_job("200-0")
    for name in ("vm-200-disk-0", "vm-200-disk-1"):
        world.replicate(name, "pve01", "pve02")
    operator = operate(world)
    operator.type(RELEASE)

    assert operator.type(STATUS) == f"{PROGRAM} guest.start 201"


def test_status_warns_until_a_released_onboot_guest_is_started(operate) -> None:
    world = RebuiltWorld()
    world.restore_config({201: disk(201, "local-zfs"), 203: disk(203)})
    world.add_disks(201)
    operator = operate(world)

    operator.type(RELEASE)
    operator.type(STATUS)

    owed = [finding.affected for finding in operator.findings if finding.code == "HLD-W-0002"]
    assert (owed, held(world)) == ([("201",)], {203})


def test_status_warns_about_an_onboot_guest_that_is_restored_without_one_of_its_disks(operate) -> None:
    world = RebuiltWorld()
    world.restore_config({201: disk(201, "local-zfs") + disk(201, "local-zfs", 1)})
    world.nightly_backup(201, disk(201, "local-zfs"), age=100 * HOUR)
    operator = operate(world)

    operator.type(f"{PROGRAM} guest.restore 201 --held")
    operator.type(STATUS)

    assert world.running_on == {}
    assert [finding.code for finding in operator.findings] == ["HLD-W-0002"]


def test_disk_that_no_backup_explains_needs_a_manual_decision(operate) -> None:
    world = RebuiltWorld()
    world.restore_config({201: disk(201)})
    world.add_volumes("pve01", "vm-201-disk-0", "vm-201-disk-1")
    operator = operate(world)

    operator.type(RELEASE)

    assert operator.last.next_command == "on pve01: pvesm list local-lvm --vmid 201"
    assert operator.last.advice[0].kind is NextStepKind.MANUAL
    assert "--accept NRS-W-0011:201=REASON" in operator.findings[0].fix
    assert "which disks of guest 201 are current" in operator.last.advice[0].text
    assert held(world) == {201}


def test_disks_of_a_backup_are_not_attached_if_a_later_disk_exists(operate) -> None:
    world = RebuiltWorld()
    world.restore_config({201: disk(201)})
    world.add_volumes("pve01", "vm-201-disk-0", "vm-201-disk-1", "vm-201-disk-2")
    backup = world.nightly_backup(201, disk(201, number=1, key="scsi0"))

    assert operate(world).type(RELEASE) == f"on pve01: pvesm extractconfig {backup}"


def test_guest_whose_current_disk_is_lost_is_restored_instead_of_using_the_outdated_disk(operate) -> None:
    world = RebuiltWorld()
    world.restore_config({201: disk(201)})
    world.add_volumes("pve01", "vm-201-disk-0")
    world.nightly_backup(201, disk(201, "local-zfs"))

    assert operate(world).type(RELEASE) == f"{PROGRAM} guest.restore 201"
    assert held(world) == {201}


def test_disk_on_a_storage_that_the_old_configuration_lacks_is_not_taken_as_lost(operate) -> None:
    world = RebuiltWorld()
    world.restore_config({201: disk(201)})
    world.add_volumes("pve01", "vm-201-disk-0")
    world.nightly_backup(201, disk(201, "new-san"))
    operator = operate(world)

    assert operator.type(RELEASE) == RELEASE
    assert "Add storage new-san" in operator.last.advice[0].text


def test_backup_that_is_older_than_the_configuration_does_not_keep_a_guest_held(operate) -> None:
    world = RebuiltWorld()
    world.restore_config({201: disk(201)})
    world.add_volumes("pve01", "vm-201-disk-0")
    world.nightly_backup(201, disk(201) + disk(201, number=1), age=100 * HOUR)

    operate(world).type(RELEASE)

    assert held(world) == set()


def test_guest_whose_vmid_was_reused_after_the_configuration_backup_stays_held(operate) -> None:
    world, uuid = RebuiltWorld(), "smbios1: uuid=00000000-0000-0000-0000-00000000000{}\n"
    world.restore_config({201: disk(201) + uuid.format(1)})
    world.add_volumes("pve01", "vm-201-disk-0")
    world.nightly_backup(201, disk(201) + uuid.format(2))
    operator = operate(world)

    operator.type(RELEASE)

    assert "is of another guest" in operator.findings[0].message
    assert held(world) == {201}


def test_last_lines_restore_the_guests_whose_disks_are_lost(operate) -> None:
    world = RebuiltWorld()
    world.restore_config({201: disk(201, "local-zfs"), 203: disk(203, "local-zfs")})
    for vmid in (201, 202, 203):
        world.nightly_backup(vmid, disk(vmid, "local-zfs"))
    operator = operate(world)

    restores = [line for line in operator.follow(RELEASE) if "guest.restore" in line]

    assert restores == [f"{PROGRAM} guest.restore 202", f"{PROGRAM} guest.restore 201,203 --held"]
    assert (set(world.owners), held(world)) == ({201, 202, 203}, set())
    advice = [line for line in operator.transcript if "next: " in line and "guest.restore" in line]
    assert ["destroyed on purpose" in line for line in advice] == [True, True]


@pytest.mark.parametrize(("age", "command"), [(5 * HOUR, "guest.switchover"), (HOUR // 2, "guest.restore")])
def test_guest_without_its_disk_gets_the_newer_of_replica_and_backup(operate, age: int, command: str) -> None:
    world = RebuiltWorld()
    world.restore_config({200: disk(200, "local-zfs")})
    world.job("200-0", "pve02", exists=False, disable=1)
    world.hold_job("200-0")
    world.replicate("vm-200-disk-0", "pve01", "pve02")
    world.pools.volumes["pve01"].clear()
    world.nightly_backup(200, disk(200, "local-zfs"), age=age)
    operator = operate(world)

    lines = operator.follow(RELEASE)

    assert lines[1].split()[1] == command
    assert world.disks(200), "\n".join(operator.transcript)


def test_lost_guest_without_a_backup_is_named_with_its_way_out(operate) -> None:
    world = RebuiltWorld()
    world.restore_config({201: disk(201)})
    operator = operate(world)

    assert operator.type(RELEASE) == f"{PROGRAM} guest.backups 201"
    assert "guest.start 201 --discard" in operator.last.advice[0].text


def test_unlisted_storage_keeps_the_guests_of_a_rebuild_held_until_the_doubt_is_accepted(operate) -> None:
    world = RebuiltWorld()
    world.restore_config({201: disk(201)})
    world.add_volumes("pve01", "vm-201-disk-0")
    world.storage_contents["pve02"][LVM] = None
    operator = operate(world)

    operator.type(RELEASE)
    assert isinstance(operator.last, PlanReport)
    assert (operator.subjects, held(world)) == ({"DAT-W-0004:local-lvm"}, {201})

    operator.type(f"{RELEASE} --accept 'DAT-W-0004:local-lvm=its disk is destroyed'")
    assert held(world) == set()


def test_unlisted_storage_of_another_node_does_not_hold_the_guests_of_a_running_cluster(operate) -> None:
    world = RebuiltWorld()
    world.set_origin("")
    world.restore_config({201: disk(201)})
    world.add_volumes("pve01", "vm-201-disk-0")
    world.storage_contents["pve02"][LVM] = None

    operate(world).type(RELEASE)

    assert held(world) == set()


def test_accepted_release_keeps_the_job_disabled_that_would_delete_an_additional_disk(operate) -> None:
    operator = operate(world := world_with_changed_guests())

    operator.type(f"{RELEASE} --accept 'NRS-W-0011:200=the second disk is not needed yet'")
    assert (world.config(200).options["onboot"], is_job_disabled(world)) == ("1", True)

    operator.type(RELEASE)
    assert is_job_disabled(world)

    operator.stage.run("pve01", "qm set 200 --scsi1 local-zfs:vm-200-disk-1")
    operator.type(RELEASE)
    assert not is_job_disabled(world)


def test_guest_that_runs_on_another_node_is_not_released_even_if_the_risk_is_accepted(operate) -> None:
    world = RebuiltWorld()
    world.restore_config({201: "scsi0: nas:201/vm-201-disk-0.raw\n"})
    world.nas = ["nas:201/vm-201-disk-0.raw"]
    world["pve02"].vms[201] = "running"
    operator = operate(world)

    line = operator.type(f"{RELEASE} --accept 'NRS-W-0011:201=checked'")

    assert held(world) == {201}
    assert line == "on pve02: mv -n /etc/pve/nodes/pve01/qemu-server/201.conf /etc/pve/local/qemu-server/"
