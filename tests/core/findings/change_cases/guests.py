"""Cases for the findings of power changes, restores and snapshots of guests."""

from __future__ import annotations

from tests.core.findings.cases.case import Fault
from tests.core.findings.cases.common import disarm_ha
from tests.core.findings.change_cases.case import answers, command_case, kill, policy
from tests.support.drain_stage import SHARED_DISK_CONF, make_drain_world, make_empty_world
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.backups import BackupStorage, vm_config
from tests.support.in_memory.state.machine_states import machine_states_answer
from tests.support.in_memory.state.pools import DATA
from tests.support.in_memory.state.replication import DAY
from tests.support.in_memory.world import World
from tests.support.trial_stage import restore_test_result, set_restore_test_records

FULL_POOL = "Name Type Status Total Used Available %\nlocal-zfs zfspool active 100 91 9 91.00%\n"


def with_backup(status: str = "stopped") -> World:
    world = make_empty_world()
    world.vm(100, "pve02", vm_config(100), status=status)
    world.pools.volume("pve02", "vm-100-disk-0")
    world.backup(100, age=DAY)
    return world


def add_replica(world: World) -> None:
    world.job("100-0", "pve03", on="pve02")
    world.replicated(100, 0, 60, "pve02", "pve03")


def hold_guest(world: World, by: str = "node.restore") -> None:
    guest = f'{{"by": "{by}", "since": 1, "complete": true, "ha_state": "", "onboot": true, '
    guest += '"replication_jobs": [], "backup_jobs": {}}'
    for name in world.nodes:
        answers(name, "held-guests", f'{{"format": 1, "guests": {{"100": {guest}}}, "disabled_jobs": []}}')(world)
        answers(name, "held-volumes", "storage local-zfs\nvolume local-zfs:vm-100-disk-0\n")(world)


def add_listed_backup(world: World) -> None:
    world.backup_storages["nas"] = BackupStorage("nfs")


def failed_restore_test(world: World) -> None:
    set_restore_test_records(world, {100: [restore_test_result("failed")]})


def locked(lock: str, status: str = "stopped") -> Fault:
    return lambda world: world.vm(101, "pve02", f"{SHARED_DISK_CONF.format(101)}lock: {lock}\n", status=status)


def qemu_state(state: str) -> Fault:
    answer = machine_states_answer({100: state, 103: "running"})
    return lambda world: world["pve02"].overrides.update({"machine-states": answer})


def ha_error(world: World) -> None:
    world.add("vm:100", "pve02", state="error")


def stop_ha_services(world: World) -> None:
    world["pve02"].units |= {"watchdog-mux": "inactive", "pve-ha-crm": "inactive"}
    world.ha.lrm_ages["pve02"] = 600


def with_snapshots(more: str = "") -> World:
    """Return a cluster whose VM 120 on pve01 has the snapshots "old" and "new"."""
    world, disk = make_drain_world(), "scsi0: local-zfs:vm-120-disk-0,size=4G\n"
    old = f"\n[old]\n{disk}snaptime: {int(NOW) - 2 * DAY}\n"
    new = f"\n[new]\nparent: old\n{disk}snaptime: {int(NOW) - DAY}\n"
    world.vm(120, "pve01", f"{more}parent: new\n{disk}{old}{new}")
    world.pools.snapshot("vm-120-disk-0", "old", 2 * DAY, "pve01")
    world.pools.snapshot("vm-120-disk-0", "new", DAY, "pve01")
    for node in world.nodes.values():
        del node.overrides["room-storages"]
    return world


def disable_storage(world: World) -> None:
    world.storage_cfg = world.storage_cfg.replace("zfspool: local-zfs\n", "zfspool: local-zfs\n\tdisable\n")


def add_disabled_job(world: World) -> None:
    world.job("120-0", "pve03", disable=1)


def add_job_with_replica(world: World) -> None:
    world.job("120-0", "pve03")
    world.replicated(120, 0, 60, "pve01", "pve03")


def lose_disk(world: World) -> None:
    del world.pools.volumes["pve01"][f"{DATA}/vm-120-disk-0"]


def add_third_party_guest(world: World) -> None:
    world.storage_cfg += "\nvendor: array\n\tcontent images\n"
    world.vm(100, "pve02", "memory: 512\nscsi0: array:vm-100-disk-0,size=4G\n", status="running")


CASES = (
    command_case("STO-W-0010", "ha.add 100", make_empty_world, add_third_party_guest),
    command_case(
        "GST-E-0041",
        "guest.start 110",
        make_drain_world,
        lambda world: world["pve01"].vms.update({110: "stopped"}),
        kill("pve02", "pve03"),
    ),
    command_case("GST-E-0044", "guest.start 101", make_drain_world, locked("backup")),
    command_case("GST-E-0044", "guest.start 101", make_drain_world, locked("rollback")),
    command_case("GST-E-0044", "guest.shutdown 101", make_drain_world, locked("migrate", "running")),
    command_case("GST-E-0045", "guest.shutdown 100", make_drain_world, qemu_state("paused")),
    command_case("GST-E-0045", "guest.shutdown 100", make_drain_world, qemu_state("internal-error")),
    command_case("GST-E-0046", "guest.shutdown 103", make_drain_world, disarm_ha),
    command_case("GST-E-0046", "guest.shutdown 100", make_drain_world, ha_error),
    command_case("GST-E-0046", "guest.shutdown 103", make_drain_world, stop_ha_services),
    command_case(
        "GST-W-0049",
        "guest.start 120",
        make_drain_world,
        lambda world: world.vm(120, "pve02", "net0: virtio,bridge=vmbr9\n"),
    ),
    command_case(
        "NOD-W-0021",
        "guest.migrate 100 pve01",
        make_drain_world,
        lambda world: world.login_errors.update({("pve02", "pve01"): "Permission denied"}),
    ),
    command_case("HAV-W-0033", "ha.set 103 --state stopped", make_drain_world),
    command_case("GRS-E-0001", "guest.restore 100", lambda: with_backup("running")),
    command_case("GRS-W-0014", "guest.restore 100", with_backup, add_replica),
    command_case("GRS-W-0014", "guest.restore 100", with_backup, add_replica, kill("pve02")),
    command_case("GRS-W-0017", "guest.restore @all --held", with_backup, hold_guest),
    command_case("GRS-I-0020", "guest.restore @all", with_backup, lambda world: world.backup(300)),
    command_case("GRS-I-0021", "guest.restore 100", with_backup, kill("pve03")),
    command_case("JOB-I-0009", "replication.delete 120-0", with_snapshots, add_job_with_replica),
    command_case("GRT-W-0001", "runbook.drill", with_backup, add_listed_backup, failed_restore_test),
    command_case("DRL-W-0005", "runbook.drill", with_backup, add_listed_backup, policy(rto_seconds=5)),
    command_case("SNT-W-0003", "snapshot.create 120 next", lambda: with_snapshots("lock: backup\n")),
    command_case("SNT-W-0009", "snapshot.delete 120 old", with_snapshots, add_disabled_job),
    command_case("SNT-E-0010", "guest.unlock 101", make_drain_world, locked("suspended")),
    command_case("SNT-E-0010", "snapshot.unlock 101", make_drain_world, locked("copy")),
    command_case("SNT-E-0040", "snapshot.delete 120 old", with_snapshots, disable_storage),
    command_case("SNT-W-0016", "snapshot.rollback 120 old", with_snapshots),
    command_case(
        "SNT-W-0021", "snapshot.create 120 next", with_snapshots, answers("pve01", "room-storages", FULL_POOL)
    ),
    command_case("SNT-W-0026", "snapshot.create 120 new", with_snapshots),
    command_case(
        "SNT-W-0030", "snapshot.prune 120 --match '*' --keep-last 1", with_snapshots, add_job_with_replica, lose_disk
    ),
    command_case("SNT-E-0031", "snapshot.rollback 120 old", with_snapshots, add_job_with_replica, lose_disk),
)
