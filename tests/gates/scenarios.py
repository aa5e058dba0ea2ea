"""The runs whose gates are tested: one for every procedure, and variants for the branches that build other gates."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from pvefleet.core.findings.failover import HA_NOT_RECOVERING, UNREPLICATED_DATA
from pvefleet.features.cluster_power.emergency.procedure import EmergencyShutdown
from pvefleet.features.cluster_power.startup_order import ClusterGuest
from pvefleet.features.guests.replicas.jobs import JobSettings
from pvefleet.features.maintenance.ceph_steps import CephBefore
from pvefleet.features.replication.declared_jobs import Declaration
from tests.gates import faults
from tests.gates.capture import RUN, Scenario
from tests.released import clusters
from tests.released.changes import CHANGES
from tests.support import (
    drain_stage,
    node_restore_stage,
    owed_stage,
    qdevice_stage,
    restore_stage,
    site_stage,
    standby,
    stopped_ha_stage,
    trial_stage,
)
from tests.support.failover_stage import make_failback_stage, make_proof
from tests.support.in_memory.programs import corosync
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.backups import vm_config
from tests.support.providers import add_server_vm
from tests.support.restore_stage import make_restore
from tests.support.scenarios import disarmed_ha, failover, joining_remove_node, joining_remove_with_guests
from tests.support.scenarios.corosync_change_links import RECONNECT, make_dead_link_stage
from tests.support.scenarios.snapshots_rollback_guest import TPM, world_with_chain
from tests.support.site_stage import disarm

Setup = Callable[[Any], object]


def variant(
    name: str, *setups: Setup, on: Callable[[Path], Stage] | None = None, accepted: tuple[str, ...] = (), **options: Any
) -> Scenario:
    """Return the basic scenario of the procedure *name* with other *options*, on a stage that *setups* have changed."""
    change = CHANGES[name]

    def make_stage(directory: Path) -> Stage:
        stage = (on or change.stage)(directory)
        for setup in setups:
            setup(stage)
        return stage

    return Scenario(replace(change.procedure, **options), make_stage, change.typed, accepted)


def _with_pinned_guests(stage: Any) -> None:
    """VM 105 and HA resource vm:106 cannot leave pve02, and VM 107 has a local ISO image."""
    for vmid, line in (
        (105, "hostpci0: 0000:01:00.0"),
        (106, "hostpci0: 0000:02:00.0"),
        (107, "ide2: local:iso/a.iso,media=cdrom"),
    ):
        stage.world.vm(vmid, "pve02", f"{drain_stage.SHARED_DISK_CONF.format(vmid)}{line}\n", status="running")
    stage.world.add("vm:106", "pve02")


def _with_strict_rule(stage: Any) -> None:
    stage.world.node_affinity("home", "vm:103", "pve02", strict=True)


def _with_strict_rule_on_9_1(stage: Any) -> None:
    _with_strict_rule(stage)
    for node in stage.world.nodes.values():
        node.version = "9.1.1"


def _after_drain(stage: Any) -> None:
    """pve02 is in maintenance mode, a rule is suspended, and VM 111 cannot return."""
    stage.world.node_affinity(
        "home", "vm:103", "pve02", strict=True, more="\tdisable 1\n\tcomment [suspended by pvefleet for pve02]\n"
    )
    stage.world.vm(111, "pve01", "memory: 512\nhostpci0: 0000:01:00.0\n", status="running")
    stage.run("pve01", "ha-manager crm-command node-maintenance enable pve02")
    stage.advance_time(60)


def _with_ceph(stage: Any) -> None:
    stage.world.ceph = drain_stage.make_ceph_world().ceph


def _with_leftover_noout(stage: Any) -> None:
    _with_ceph(stage)
    stage.world.ceph.flags.append("noout")
    stage.world.ceph.keys["pvefleet/noout"] = "node.shutdown pve02"


def _with_pinned_guest_on_updated_node(stage: Any) -> None:
    stage.world.vm(105, "pve03", "memory: 512\nhostpci0: 0000:01:00.0\n", status="running")
    stage.world["pve03"].packages.pending = stage.world["pve03"].packages.mirror = ""


def _with_ha_guest_on_dead_node(stage: Any) -> None:
    """No CRM is running, so HA does not recover the guest."""
    stage.world.ha.resources = "vm: 100\n\tstate started\n\n"
    stage.world.stop_crms()


def _stage_with_storage_server(directory: Path) -> Stage:
    """VM 150 serves the storage of the stopped VM 100."""
    world = add_server_vm(drain_stage.make_empty_world())
    world.vm(100, "pve01", drain_stage.SHARED_DISK_CONF.format(100))
    return Stage(directory, world)


def _with_enabled_job(stage: Any) -> None:
    stage.run("pve03", "pvesr enable 101-0")


def _with_failback_over_data(stage: Any) -> None:
    stage.world.add("vm:100", "pve03")
    stage.world.node_affinity("home", "vm:100", "pve02:2,pve03:1")
    stage.world.ha.manager["disarm"] = {"mode": "freeze", "state": "disarmed"}


def _with_ignored_stopped_guest(stage: Any) -> None:
    disarm(stage, "ignore")
    stage.world["pve02"].vms[100] = "stopped"
    stage.run("pve01", "ha-manager set vm:100 --state ignored")


def _with_guest_without_disks(stage: Any) -> None:
    """pve03 owns VM 105, whose disks exist only on pve02. One of them has a snapshot of an interrupted replication."""
    world = stage.world
    world.vm(105, "pve03", "onboot: 1\n" + "".join(f"scsi{n}: local-zfs:vm-105-disk-{n},size=4G\n" for n in (0, 1)))
    world.job("105-0", "pve02", on="pve03", exists=False)
    for disk, age in ((0, 300), (1, 300), (0, 100)):
        world.add_replicas(105, "pve02", disk=disk, age=age)


def _with_resource_without_recovery_node(stage: Any) -> None:
    stage.world.ha.manager["service_status"] = {"vm:103": {"node": "pve02", "state": "recovery", "uid": "uid103"}}
    _with_strict_rule(stage)
    stage.world.die("pve02", seconds=600)


def _with_dead_nodes(*nodes: str) -> Setup:
    def setup(stage: Any) -> None:
        for node in nodes:
            stage.world.kill(node)
        stage.proofs = tuple(map(make_proof, nodes))

    return setup


def _with_snapshot_obstacles(stage: Any) -> None:
    """The oldest snapshot of VM 100 is held, that of VM 101 is being sent, and the holds of VM 102 are unknown."""
    faults.snapshot_is_held(stage, "pve01", 100, "auto-daily-20261118-030000")
    faults.snapshot_is_held(stage, "pve02", 101, "auto-daily-20261118-030000", tag=".send-4242-1")
    stage.world["pve03"].overrides["zfs-references"] = faults.TIMED_OUT


def _with_full_storage(stage: Any) -> None:
    status = "Name Type Status Total Used Available %\nlocal-zfs zfspool active 100 99 1 99%\n"
    stage.world["pve03"].overrides["room-storages"] = (0, status, "")


def _with_unsupported_disk(stage: Any) -> None:
    stage.world.vm(103, "pve01", "scsi0: files:103/vm-103-disk-0.raw,size=4G\n")


def _with_incomplete_join(stage: Any) -> None:
    stage.world.standalone_nodes.discard("pve03")
    corosync.publish_conf(stage, "pve01", stage.world.generate_conf(4), delay=0)


def _removal_with_two_jobs(directory: Path) -> Stage:
    stage: Any = joining_remove_with_guests.make_drain_and_remove_stage(directory)
    stage.world.vm(106, "pve02", "memory: 512\nscsi0: local-zfs:vm-106-disk-0,size=4G\n", status="running")
    stage.world.job("106-0", "pve03", on="pve02", exists=False)
    stage.world.add_replicas(106, "pve02", "pve03")
    return stage


def _restore_from_dead_node() -> Scenario:
    world = restore_stage.damaged_world()
    world.kill("pve02")
    return replace(
        variant("guest.restore", _with_dead_nodes("pve02")), procedure=make_restore(world, "101", to="pve03")
    )


def _without_backup(name: str, make_procedure: Callable[[Any, str], Any]) -> Scenario:
    """Select all guests, of which VM 105 has no backup."""

    def add_guest(world: Any) -> Any:
        world.vm(105, "pve01", vm_config(105))
        return world

    procedure = make_procedure(add_guest(restore_stage.damaged_world()), "101,105")
    return replace(variant(name, lambda stage: add_guest(stage.world)), procedure=procedure)


def _node_restore(*setups: Setup, **options: Any) -> Scenario:
    """Restore the reinstalled pve02 from a backup that has a data disk, and VM 103, which was deleted since."""
    world = node_restore_stage.RebuildWorld()
    world.vm(103, "pve02")
    storages = "dir: files\n\tpath /srv\n\nzfspool: tank\n\tpool tank\n"
    procedure = node_restore_stage.make_node_restore(
        node_restore_stage.make_backup(world, {"storage.cfg": storages}), **options
    )
    return replace(
        variant("node.restore", *setups, on=node_restore_stage.stage_with_reinstalled_node), procedure=procedure
    )


def _with_surviving_replica(stage: Any) -> None:
    stage.world.job("102-0", "pve02", on="pve01")
    stage.world.add_replicas(102, "pve01", "pve02")


def _at_two_sites(make_world: Callable[[], standby.SiteWorld], arguments: str) -> Scenario:
    return Scenario(standby.procedure_of(make_world(), arguments), lambda path: Stage(path, make_world()))


def _stage_with_standby(path: Path) -> Stage:
    """VM 100 is stopped on prod, whose standby has only a backup of that VM."""
    prod = standby.two_clusters().other
    prod.set_status("stopped", 100)
    return Stage(path, prod)


def _with_held_original() -> standby.SiteWorld:
    """Both sites have shut VM 100 down and hold it."""
    world = standby.two_clusters()
    world.take_over(100)
    world.hold(100, site="prod", age=600)
    world.other.hold(100, site="dr")
    return world


def _choice_of_restored_backup() -> Scenario:
    """VM 100 was restored without a start, and the operator now chooses the same backup."""
    command, world = "guest.restore 100 --from prod --start none", standby.site_lost()

    def make_stage(path: Path) -> Stage:
        stage = Stage(path, standby.site_lost())
        standby.run_standby_command(stage.process("earlier"), command)
        stage.commands_run.clear()
        return stage

    return Scenario(standby.procedure_of(world, f"{command} --archive {next(iter(world.archives))}"), make_stage)


SCENARIOS = {name: variant(name) for name in CHANGES} | {
    "cluster.add-link, without quorum": Scenario(RECONNECT, make_dead_link_stage),
    "cluster.join, after an incomplete join": variant("cluster.join", _with_incomplete_join),
    "guest.unlock, after a migration": variant("guest.unlock", on=partial(clusters.snapshots, lock="migrate")),
    "cluster.qdevice-remove --purge-host": variant("cluster.qdevice-remove", purge_host=True),
    "cluster.qdevice-setup --install": variant(
        "cluster.qdevice-setup", on=lambda path: qdevice_stage.make_qdevice_stage(path, lacking={"pve02"}), install=True
    ),
    "cluster.remove --dead, without quorum": Scenario(
        joining_remove_node.REMOVE_TWO_DEAD_NODES,
        partial(joining_remove_node.make_removal_stage, count=3, dead=("pve02", "pve03")),
    ),
    "cluster.remove --drain": Scenario(
        joining_remove_with_guests.DRAIN_AND_REMOVE, joining_remove_with_guests.make_drain_and_remove_stage
    ),
    "cluster.remove --drain, two jobs": Scenario(joining_remove_with_guests.DRAIN_AND_REMOVE, _removal_with_two_jobs),
    "cluster.remove --drain, incoming job": Scenario(
        joining_remove_with_guests.DRAIN_AND_REMOVE, joining_remove_with_guests.make_incoming_job_stage
    ),
    "cluster.renew-certs --authority": variant("cluster.renew-certs", authority=True),
    "cluster.restart-corosync --disarm-ha": variant(
        "cluster.restart-corosync", on=disarmed_ha.stage_with_armed_ha, disarm_ha=True
    ),
    "cluster.shutdown --emergency": Scenario(
        EmergencyShutdown(("pve01", "pve02", "pve03"), 300, run=RUN), site_stage.make_site_stage
    ),
    "cluster.shutdown, HA disarmed, Ceph": variant(
        "cluster.shutdown", lambda stage: disarm(stage, "ignore"), _with_ceph
    ),
    "ha.arm, ignored guest": variant("ha.arm", _with_ignored_stopped_guest, on=disarmed_ha.stage_with_armed_ha),
    "ha.arm, unreplicated data": variant("ha.arm", _with_failback_over_data, on=make_failback_stage),
    "cluster.start, Ceph": variant("cluster.start", _with_leftover_noout, ceph=CephBefore(False, (0, 1), ("pve01",))),
    "cluster.start, standby": variant(
        "cluster.start", on=_stage_with_standby, ran=(ClusterGuest(100, "qemu", "pve01", "web"),), arms=False
    ),
    "cluster.start, owed guests": variant(
        "cluster.start",
        lambda stage: owed_stage.owe_start(stage.world, 100),
        ran=(ClusterGuest(110, "qemu", "pve02"),),
        arms=False,
    ),
    "guest.failback, unreplicated data accepted": variant(
        "guest.failback",
        lambda stage: stage.may_lose_data.add(100),
        guests="100",
        accepted=(f"{UNREPLICATED_DATA}:100",),
    ),
    "guest.failover, HA guest, disks out of step": variant(
        "guest.failover",
        _with_ha_guest_on_dead_node,
        on=failover.make_failover_stage,
        accepted=(f"{HA_NOT_RECOVERING}:100",),
    ),
    "guest.restore, dead node": _restore_from_dead_node(),
    "guest.restore, no backup": _without_backup("guest.restore", restore_stage.make_restore),
    "guest.restore --from": _at_two_sites(standby.site_lost, "guest.restore 100 --from prod"),
    "guest.restore --from, held guest": _at_two_sites(_with_held_original, "guest.restore 100 --from prod"),
    "guest.restore --from, restored guest": _choice_of_restored_backup(),
    "guest.shutdown --hold-for": _at_two_sites(
        lambda: standby.two_clusters().other, "guest.shutdown 100 --hold-for dr"
    ),
    "guest.start, held for another cluster": _at_two_sites(_with_held_original, "guest.start 100"),
    "guest.start, owed guest": variant("guest.start", on=owed_stage.stage_with_owed_guests, guests="103"),
    "guest.stop --hold-for": _at_two_sites(lambda: standby.two_clusters().other, "guest.stop 100 --hold-for dr"),
    "guest.restore --test, no backup": _without_backup("guest.restore --test", trial_stage.make_restore_test),
    "guest.shutdown, HA guest": variant("guest.shutdown", guests="103"),
    "guest.start, HA guest and locked guest": variant(
        "guest.start", partial(faults.guest_is_locked, vmid=101), guests="@all"
    ),
    "guest.stop, provider of a storage": variant("guest.stop", on=_stage_with_storage_server, guests="150"),
    "guest.stop, HA guest": variant("guest.stop", guests="103"),
    "guest.switchover, enabled job": variant("guest.switchover", _with_enabled_job),
    "guest.switchover, disks missing": variant("guest.switchover", _with_guest_without_disks, guests="105"),
    "ha.disarm, before Proxmox VE 9.2": variant("ha.disarm", on=stopped_ha_stage.make_stopped_ha_stage),
    "ha.disarm, dead node": variant("ha.disarm", lambda stage: stage.world.die("pve03"), _with_dead_nodes("pve03")),
    "ha.recover, restart": variant("ha.recover", way="restart"),
    "ha.recover, stop": variant("ha.recover", way="stop"),
    "ha.recover, widen": variant(
        "ha.recover", _with_resource_without_recovery_node, on=drain_stage.make_drain_stage, guest="103", way="widen"
    ),
    "node.drain --stop-rest --eject": variant("node.drain", _with_pinned_guests, stop_rest=True, eject=True),
    "node.drain --suspend-rules": variant("node.drain", _with_strict_rule, suspend_rules=True),
    "node.drain --suspend-rules, 9.1": variant("node.drain", _with_strict_rule_on_9_1, suspend_rules=True),
    "node.reboot --update, Ceph": variant("node.reboot", _with_ceph, on=CHANGES["node.update"].stage, update=True),
    "node.reboot --update --if-needed": variant(
        "node.reboot",
        _with_ceph,
        _with_pinned_guest_on_updated_node,
        nodes=("pve02", "pve03"),
        on=CHANGES["node.update"].stage,
        update=True,
        if_needed=True,
    ),
    "node.repair-db, no peer": variant("node.repair-db", _with_dead_nodes("pve01", "pve03")),
    "node.restore, rejoin": _node_restore(_with_surviving_replica, guests=(103,)),
    "node.restore, rejoin without quorum": _node_restore(_with_dead_nodes("pve03"), off={"pve03": "unplugged"}),
    "node.restore, rebuild": _node_restore(lambda stage: stage.world.reinstall("pve01", "pve03")),
    "node.restore, resumed without the backup": replace(_node_restore(), from_journal=True),
    "node.shutdown, Ceph": variant("node.shutdown", _with_ceph),
    "node.undrain, after a drain": variant("node.undrain", _after_drain, _with_leftover_noout, away=((111, "pve01"),)),
    "replication.apply, disabling": variant(
        "replication.apply",
        entries=(Declaration("100", ("pve01", "pve02"), JobSettings("*/5", disabled=True), comments=False),),
    ),
    "snapshot.apply, held snapshots": variant("snapshot.apply", _with_snapshot_obstacles),
    "snapshot.rollback, volume chain": variant(
        "snapshot.rollback",
        on=lambda directory: Stage(directory, world_with_chain(TPM)),
        accepted=("SNT-W-0016:100",),
        snapshot="one",
    ),
    "snapshot.apply, full storage": variant("snapshot.apply", _with_full_storage),
    "snapshot.create, unsupported disk": variant("snapshot.create", _with_unsupported_disk),
}
INCOMPLETE_SCENARIOS = frozenset(
    {
        "cluster.shutdown --emergency",
        "guest.restore --test, no backup",
        "guest.restore, no backup",
        "guest.start, HA guest and locked guest",
        "ha.recover, widen",
        "node.restore, resumed without the backup",
        "node.undrain, after a drain",
        "snapshot.apply, full storage",
        "snapshot.apply, held snapshots",
        "snapshot.create, unsupported disk",
    }
)
"""The scenarios that only build a gate. Their runs do not succeed in memory even without a failure."""
