"""Faults that can occur between a plan and one of its steps. ``hazards.txt`` refers to these functions by name.

A fault changes what the nodes report. It never looks at the gate.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from pvefleet.core.errors import UnreachableReason
from pvefleet.features.certificates.sources.key_pairs import CA_KEY
from tests.gates.capture import State
from tests.support import certificates
from tests.support.boot_answers import MISSING_DISK
from tests.support.failover_stage import make_proof
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.guests import Copy
from tests.support.in_memory.state.pools import DATA
from tests.support.in_memory.world import World
from tests.support.pending_imports import add_import
from tests.support.task_logs import add_task

TIMED_OUT = (124, "", "")


def _answer(state: State, source: str, text: str, *nodes: str) -> None:
    """Set the output of *source* on *nodes*, or on all nodes."""
    for node in nodes or state.world.nodes:
        state.world[node].overrides[source] = (0, text, "")


def _edit(state: State, source: str, pattern: str, replacement: str, *nodes: str) -> None:
    """Edit the output of *source* on *nodes*, or on all nodes."""
    for node in nodes or state.world.nodes:
        status, text, error = state.world.answer(node, source)
        state.world[node].overrides[source] = (status, re.sub(pattern, replacement, text), error)


def unchanged(state: State) -> None:
    """Change nothing, for a hazard that is already part of the scenario."""


# Nodes


def node_dies(state: State, node: str) -> None:
    state.world.kill(node)


def ssh_fails(state: State, node: str) -> None:
    state.world[node].unreachable = UnreachableReason.TIMEOUT


def new_login_fails(state: State, node: str) -> None:
    state.logins = tuple((dict(state.logins) | {node: "Permission denied (publickey)"}).items())


def unlisted_node_joins(state: State) -> None:
    """corosync.conf gets a node that hosts.toml does not have."""
    nodelist_gains(state, "pve09")


def all_nodes_return(state: State) -> None:
    for node in state.world.nodes.values():
        node.unreachable, node.corosync = None, "running"


def returns_isolated(state: State, node: str) -> None:
    state.world[node].unreachable = None
    corosync_starts(state, node)
    loses_quorum(state, node)


def shows_sign_of_life(state: State, node: str) -> None:
    state.proofs = (*(other for other in state.proofs if other.node != node), make_proof(node, suffices=False))


def other_site_runs_guest(state: State, vmid: int) -> None:
    state.world.other.power_on_node()
    state.world.other.set_status("running", vmid)


def standby_takes_over(state: State, vmid: int) -> None:
    state.world.other.take_over(vmid)


def corosync_starts(state: State, node: str) -> None:
    state.world[node].corosync = "running"


def dead_node_was_back_briefly(state: State) -> None:
    state.world.changed_at = int(NOW)


def disk_is_full(state: State, node: str) -> None:
    _answer(state, "corosync-room", "4096\n", node)


def memory_is_full(state: State, node: str) -> None:
    state.world[node].memory = 2**20


def address_is_lost(state: State, node: str) -> None:
    _edit(state, "interfaces", r"10\.77\.0\.", "10.99.0.", node)


def fstab_names_missing_disk(state: State) -> None:
    MISSING_DISK(state.world)


def pvefleet_runs_on(state: State, node: str) -> None:
    _edit(state, "next-boot", r"\Z", "here\n", node)


def task_is_running(state: State, node: str, task: str) -> None:
    _edit(state, "detached-tasks", rf"task {task}\n(?:(?!task ).*\n)*", "", node)
    _edit(state, "detached-tasks", r"\Z", f"task {task}\nunit active\nsaid working\n", node)


def source_times_out(state: State, node: str, source: str) -> None:
    state.world[node].overrides[source] = TIMED_OUT


def backup_is_running(state: State, node: str) -> None:
    state.world.task(node, "vzdump", 101)


# Corosync and pmxcfs


def loses_quorum(state: State, node: str) -> None:
    state.world[node].partition = 1


def loses_quorum_during_poll(state: State, node: str) -> None:
    """/etc/pve was still writable when the poll probed it."""
    _answer(state, "pmxcfs", "lrwxr-xr-x\n", node)
    loses_quorum(state, node)


def quorum_is_forced(state: State) -> None:
    state.world.expected = 1


def published_conf_is_edited(state: State, node: str) -> None:
    _edit(state, "conf-cluster", r"\Z", "# edited by hand\n", node)


def node_is_dropped_from_inventory(state: State, node: str) -> None:
    state.world.listed.remove(node)


def ring_id_differs(state: State, node: str) -> None:
    _edit(state, "quorum", r"(Ring ID: +)\d+", r"\g<1>9", node)


def has_not_rejoined(state: State, node: str) -> None:
    """The links of *node* are connected, but it is not in the membership yet."""
    links = {
        name: {source: state.world.answer(name, source) for source in ("links", "reach")} for name in state.world.nodes
    }
    loses_quorum(state, node)
    for name, answers in links.items():
        state.world[name].overrides |= answers


def no_vote_to_spare(state: State) -> None:
    state.world.expected = 2 * len(state.world.nodes) - 1


def link_is_down(state: State, node: str, link: int) -> None:
    """knet reports a dead link before corosync changes the membership."""
    world = state.world
    world.cut.add((node, link))
    for name in world.nodes:
        world[name].overrides |= {source: world.answer(name, source) for source in ("links", "reach")}
    world.cut.remove((node, link))


def pmxcfs_is_read_only(state: State, node: str) -> None:
    _answer(state, "pmxcfs", "lr-xr-xr-x\n", node)


def runs_old_conf(state: State, node: str) -> None:
    _edit(state, "cmap", r"(totem.config_version \(u64\) = )\d+", r"\g<1>2", node)


def runs_old_link_timers(state: State, node: str) -> None:
    _edit(state, "cmap", r"(knet_ping_timeout \(u32\) = )\d+", r"\g<1>111", node)


def local_conf_is_edited(state: State, node: str) -> None:
    _edit(state, "conf-local", r"\Z", "# edited by hand\n", node)


def cluster_conf_is_edited(state: State) -> None:
    quorate = [name for name, node in state.world.nodes.items() if node.corosync == "running"]
    for source in ("conf-local", "conf-cluster"):
        _edit(state, source, r"\Z", "# edited by hand\n", *quorate)


def nodelist_gains(state: State, node: str) -> None:
    entry = f"  node {{\n    name: {node}\n    nodeid: 9\n    ring0_addr: 10.77.0.9\n    ring1_addr: 10.78.0.9\n  }}\n"
    for source in ("conf-local", "conf-cluster"):
        _edit(state, source, r"(?<=nodelist \{\n)", entry)


def conf_is_invalid(state: State, node: str) -> None:
    state.world[node].overrides["conf-test"] = (8, "", "parse error in config: Missing closing brace\n")


def authkey_differs(state: State, node: str) -> None:
    _answer(state, "authkey", f"{'b' * 64}  /etc/corosync/authkey\n", node)


def staged_conf_is_rejected(state: State, node: str) -> None:
    _edit(state, "fallback", "test ok", "test parse error", node)


def rollback_is_running(state: State, node: str) -> None:
    _edit(state, "fallback", "service inactive", "service active", node)


def rollback_timer_is_stopped(state: State, node: str) -> None:
    _edit(state, "fallback", "timer active", "timer inactive", node)


def join_had_no_effect(state: State, node: str) -> None:
    state.world[node].corosync = "absent"
    for source in ("conf-local", "conf-cluster", "cmap"):
        state.world[node].overrides.pop(source, None)


def qdevice_keys_are_left(state: State) -> None:
    state.qnetd = replace(state.qnetd, sides=tuple(replace(side, leftovers=True) for side in state.qnetd.sides))


def qnetd_serves_another_cluster(state: State) -> None:
    server = replace(state.qnetd.server, signed=("office",))
    state.qnetd = replace(state.qnetd, sides=tuple(replace(side, server=server) for side in state.qnetd.sides))


# HA


@contextmanager
def _ha(state: State) -> Iterator[World]:
    """Yield the HA state for editing. A cluster without HA gets one resource, which has not armed a watchdog yet."""
    if not (state.world.ha.manager or state.world.ha.resources):
        armed = set(state.world.armed)
        state.world.add("vm:100", "pve01", exists=False)
        state.world.armed = armed
    yield state.world


def _set_service(state: State, vmid: int, /, **values: object) -> None:
    with _ha(state) as world:
        services = world.ha.manager["service_status"]
        services.setdefault(f"vm:{vmid}", {"node": "pve02", "uid": f"uid{vmid}"}).update(values)


def watchdog_is_armed(state: State, node: str) -> None:
    _answer(state, "ha-watchdog", "armed\nSoftware Watchdog\n", node)


def lrm_lost_its_lock(state: State, node: str) -> None:
    with _ha(state) as world:
        world.ha.lrm_statuses[node]["state"] = "lost_agent_lock"


def crm_is_dead(state: State) -> None:
    state.world.ha.manager_age = 600


def crm_command_is_queued(state: State) -> None:
    state.world.ha.commands = "migrate vm:100 pve03\n"


def ha_is_disarmed(state: State) -> None:
    state.world.ha.manager["disarm"] = {"mode": "freeze", "state": "disarmed"}


def ha_is_armed(state: State) -> None:
    del state.world.ha.manager["disarm"]


def enters_maintenance(state: State, node: str) -> None:
    state.world.maintenance(node)


def maintenance_is_requested(state: State, node: str) -> None:
    state.world.ha.manager["node_request"] = {node: {"maintenance": 1}}


def end_of_maintenance_is_queued(state: State, node: str) -> None:
    state.world.ha.commands = f"disable-node-maintenance {node}\n"


def ha_files_are_unreadable(state: State) -> None:
    for node in state.world.nodes.values():
        node.overrides["ha-files"] = (3, "", "Input/output error")


def ha_recovers(state: State, vmid: int) -> None:
    _set_service(state, vmid, state="recovery")


def ha_resource_arrives(state: State, node: str) -> None:
    _set_service(state, 199, node=node, state="started")


def ha_migrates(state: State, vmid: int) -> None:
    _set_service(state, vmid, state="migrate", target="pve03")


def ha_resource_is_in_error(state: State, vmid: int) -> None:
    _set_service(state, vmid, state="error")


def ha_state_is_set(state: State, vmid: int, requested: str) -> None:
    kind = "ct" if _place(state, vmid)[1] == "lxc" else "vm"
    state.world.set_ha_options(f"{kind}:{vmid}", state=requested)


def ha_rules_are_edited(state: State) -> None:
    ha = state.world.ha
    ha.rules, ha.groups = (
        text and text.rstrip().replace("\n\n", "\n\tcomment edited\n\n") + "\n\tcomment edited\n"
        for text in (ha.rules, ha.groups)
    )


def home_rule_is(state: State, setting: str, resources: str = "vm:103") -> None:
    """Write the rule that a drain suspends as ``active`` or ``suspended``."""
    more = "\tdisable 1\n\tcomment [suspended by pvefleet for pve02]\n" if setting == "suspended" else ""
    state.world.ha.rules = ""
    state.world.node_affinity("home", resources, "pve02", strict=True, more=more)


def ha_rule_is_created(state: State, name: str) -> None:
    state.world.resource_affinity(name, "positive", "vm:100,vm:101")


def ha_group_is_created(state: State, name: str) -> None:
    state.world.group(name, "pve02")


# Guests


def _place(state: State, vmid: int) -> tuple[str, str, int]:
    """Return the node, the type and the VMID. A guest without a configuration counts as a VM."""
    return state.world.place(vmid) or ("", "qemu", vmid)


def guest_runs_on(state: State, node: str, vmid: int) -> None:
    if _place(state, vmid)[1] == "lxc":
        state.world[node].containers[vmid] = "running"
    else:
        state.world[node].unconfigured_vms.add(vmid)


def guest_stops(state: State, vmid: int) -> None:
    node, kind, _ = _place(state, vmid)
    (state.world[node].vms if kind == "qemu" else state.world[node].containers)[vmid] = "stopped"


def guest_config_is_on(state: State, node: str, vmid: int) -> None:
    """Move the configuration to *node*, or create it there."""
    confs, place = state.world.shared.confs, _place(state, vmid)
    confs[node, place[1], vmid] = confs.pop(place, "memory: 512\n")


def guest_list_differs(state: State, node: str) -> None:
    state.world.own[node] = Copy(state.world.shared.confs | {(node, "qemu", 199): "memory: 512\n"})


def _set_option(state: State, vmid: int, key: str, value: str) -> None:
    confs, place = state.world.shared.confs, _place(state, vmid)
    confs[place] = f"{key}: {value}\n" + re.sub(rf"(?m)^{key}: .*\n", "", confs[place])


def guest_is_locked(state: State, vmid: int) -> None:
    _set_option(state, vmid, "lock", "backup")


def task_locks_guest(state: State, vmid: int) -> None:
    guest_is_locked(state, vmid)
    state.world.task(_place(state, vmid)[0], "vzdump", vmid)


def native_restore_is_running(state: State, node: str, vmid: int) -> None:
    state.world.task(node, "qmrestore", vmid)


def guest_gets_pci_device(state: State, vmid: int) -> None:
    _set_option(state, vmid, "hostpci0", "0000:01:00.0")


def migration_is_running(state: State, node: str) -> None:
    _answer(state, "ha-tasks", f"UPID:{node}:00000BAD:00001234:{int(NOW):08X}:qmigrate:100:root@pam: 0\n", node)


def guest_is_migrating(state: State, vmid: int) -> None:
    """An offline or restart migration, during which the guest does not run."""
    node, kind, _ = _place(state, vmid)
    guest_stops(state, vmid)
    _set_option(state, vmid, "lock", "migrate")
    add_task(state.world[node], "qmigrate" if kind == "qemu" else "vzmigrate", vmid, None)


def holds_are_released(state: State) -> None:
    _answer(state, "held-guests", "")


# Storage, replication and snapshots


def import_is_pending(state: State, node: str, vmid: int) -> None:
    add_import(state.world[node], vmid)


def replication_is_running(state: State, node: str, vmid: int) -> None:
    state.world.syncing[node] = {vmid}
    job = {"last_sync": 0, "last_try": int(NOW), "last_iteration": int(NOW), "fail_count": 0, "pid": 77, "ptime": "770"}
    state.world.states.setdefault(node, {})[str(vmid)] = {"local/pve02": job}
    state.world.processes[node] = [(77, 770)]


def job_gets_target(state: State, job: str, node: str) -> None:
    state.world.cfg = re.sub(rf"(local: {job}\n(?:\t.*\n)*?\ttarget )\w+", rf"\g<1>{node}", state.world.cfg)


def disk_is_written(state: State, node: str, vmid: int) -> None:
    state.world.pools.volume(node, f"vm-{vmid}-disk-0", written=2**20)


def replicated_disk_is_unconfigured(state: State, node: str, vmid: int) -> None:
    disk = f"vm-{vmid}-disk-9"
    state.world.pools.volume(node, disk)
    state.world.pools.snapshot(disk, f"__replicate_{vmid}-0_1700000000__", 600, node)


def replica_is_created(state: State, node: str, vmid: int) -> None:
    state.world.add_replicas(vmid, node)


def disk_is_destroyed(state: State, node: str, vmid: int) -> None:
    del state.world.pools.volumes[node][f"{DATA}/vm-{vmid}-disk-0"]


def disks_appear(state: State, node: str, vmid: int) -> None:
    for name in re.findall(rf"vm-{vmid}-disk-\d+", state.world.shared.confs[_place(state, vmid)]):
        state.world.pools.volume(node, name)


def replica_loses_snapshots(state: State, node: str, vmid: int) -> None:
    state.world.pools.volume(node, f"vm-{vmid}-disk-0").snapshots.clear()


def has_last_copy(state: State, node: str) -> None:
    """pve01 owns VM 199, whose disk exists only on *node*."""
    state.world.vm(199, "pve01", "scsi0: local-zfs:vm-199-disk-0,size=4G\n")
    disks_appear(state, node, 199)


def shared_disks_are_missing(state: State) -> None:
    state.world.nas.clear()


def snapshots_are_deleted(state: State, vmid: int) -> None:
    conf = state.world.config(vmid)
    conf.snapshots.clear()
    del conf.options["parent"]
    state.world.save(vmid, conf)


def snapshot_gets_keep_line(state: State, vmid: int, snapshot: str) -> None:
    confs, place = state.world.shared.confs, _place(state, vmid)
    confs[place] = confs[place].replace(f"[{snapshot}]\n", f"[{snapshot}]\n#keep\n")


def snapshot_is_left_incomplete(state: State, vmid: int, snapshot: str) -> None:
    state.world.shared.confs[_place(state, vmid)] += f"\n[{snapshot}]\nsnapstate: prepare\n"


def snapshot_is_held(state: State, node: str, vmid: int, snapshot: str, *, tag: str = "offsite") -> None:
    full_name = f"{DATA}/vm-{vmid}-disk-0@{snapshot}"
    _answer(
        state,
        "zfs-references",
        f"rpool\t1\t-\t-\n{full_name}\t1000\t1\t-\n@holds\n{full_name}\t{tag}\tSat Nov 21 03:00 2026\n",
        node,
    )


def zfs_send_ends(state: State, node: str) -> None:
    del state.world[node].overrides["zfs-references"]


def bookmark_is_created(state: State, node: str, vmid: int) -> None:
    _answer(state, "zfs-references", f"rpool\t1\t-\t-\n{DATA}/vm-{vmid}-disk-0#offsite\t2000\t-\t-\n@holds\n", node)


def ceph_monitors_hang(state: State) -> None:
    for node in state.world.nodes.values():
        node.overrides |= dict.fromkeys(("ceph-status", "ceph-osds", "ceph-tree", "ceph-noout"), TIMED_OUT)


def osds_are_down(state: State, node: str) -> None:
    state.world.ceph.down += [int(osd) for osd, host in state.world.ceph.osds.items() if host == node]


# Restores


def restore_has_failed(state: State, node: str) -> None:
    """No task has left the record of a completed restore."""
    _answer(state, "detached-tasks", "", node)


def staged_backup_is_deleted(state: State, node: str) -> None:
    _edit(state, "restore-state", r"\nstaged\n", "\n\n", node)


def peer_returns_with_database(state: State, node: str) -> None:
    state.world.rejoin(node)


def other_restore_test_is_active(state: State, node: str) -> None:
    test = {
        "format": 1,
        "plan": {"vmid": 101, "test_id": 999, "token": "other"},
        "started": True,
        "progress": "",
        "problem": "",
    }
    _answer(state, "active-restore-test", f"{json.dumps(test)}\nactive\n", node)


def cleanup_timer_is_stopped(state: State, node: str) -> None:
    _edit(state, "active-restore-test", r"active\n\Z", "inactive\n", node)


# Packages and certificates


def upgrade_includes_corosync(state: State, node: str) -> None:
    _answer(
        state,
        "upgrade",
        "1 upgraded, 0 newly installed, 0 to remove and 0 not upgraded.\n"
        "Inst corosync [3.1.9-pve1] (3.1.9-pve2 Proxmox:stable [amd64])\n",
        node,
    )


def upgrade_removes_proxmox(state: State, node: str) -> None:
    _answer(
        state,
        "upgrade",
        "0 upgraded, 0 newly installed, 1 to remove and 0 not upgraded.\nRemv proxmox-ve [9.1.0]\n",
        node,
    )


def apt_update_has_not_run(state: State, node: str) -> None:
    _answer(state, "packages", "", node)


def watchdog_is_released(state: State, node: str) -> None:
    state.world.armed.discard(node)


def acme_accounts_are_deleted(state: State) -> None:
    _edit(state, "acme", r"(?m)^account .*\n", "")


def ca_key_is_missing(state: State) -> None:
    _answer(state, "key-pairs", f"ca missing {certificates.CA_CERTIFICATE} {CA_KEY}\n")


def has_old_ca(state: State, node: str) -> None:
    """The first CA of a simulated cluster has the fingerprint 01:01:..."""
    pattern = rf"(?s)(file={certificates.CA_CERTIFICATE}\n.*?Fingerprint=)\S+"
    _edit(state, "certificates", pattern, r"\g<1>" + ":".join(["01"] * 32), node)
