"""The system disks of in-memory nodes: a configuration backup, a reinstallation, and a damaged pmxcfs database.

The real programs of ``node.restore`` and ``node.repair-db`` run on a directory for each node. The database that they
write becomes the /etc/pve of the cluster model. The backup is built from that model, not by ``cluster.backup``.
"""

from __future__ import annotations

import hashlib
import json
import re
import shutil
from collections.abc import Mapping
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from lab.database_faults import damage
from lab.pve.cfs import CommandError
from pvefleet.core.fingerprint import ClusterFingerprint
from pvefleet.features.guests.sources.rebuild import ORIGIN
from pvefleet.features.recovery.backup.contents import INTERFACES, Backup, BackupFile, HostFiles
from pvefleet.features.recovery.database.swap_program import EXIT_UNCHANGED, SwapOrder, Unchanged
from pvefleet.features.recovery.node_restore.node_program import DIRECTORY, Restore
from pvefleet.features.recovery.sources.database_check_program import DATABASE_FILE, node_report
from tests.support import database_stage
from tests.support.conf_stage import AUTHORIZED_KEYS
from tests.support.in_memory.call import Call
from tests.support.in_memory.node import COROSYNC, CRM, LRM, PMXCFS, SCHEDULER, WorldNode
from tests.support.in_memory.programs import corosync, units
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.guests import CONFIG_DIRECTORIES, Copy
from tests.support.in_memory.state.ha import HaState
from tests.support.in_memory.state.network import mac_address

CA = b"our CA\n"
AUTHORITY = hashlib.sha256(CA).hexdigest()

_GUEST_CONFIG = re.compile(r"nodes/([^/]+)/(qemu-server|lxc)/(\d+)\.conf")
_CONSTANT_FILES = {"pve-root-ca.pem": CA, "priv/pve-root-ca.key": b"its key\n"}
_INSTALLATION = {"root/.ssh/authorized_keys": "ssh-ed25519 AAAAours me@here\n", DATABASE_FILE: "fresh"}


def _nics(node: WorldNode) -> dict[str, BackupFile]:
    """Return the record of a node's NICs, by which ``node.restore`` recognizes the server."""
    nic = {"ifname": "eth0", "link_type": "ether", "address": mac_address(node, 0), "master": "vmbr0"}
    return {INTERFACES: BackupFile(json.dumps([nic]).encode())}


class Hosts:
    """The system disks of the nodes of *stage*."""

    def __init__(self, stage: Stage) -> None:
        self.stage, self.world = stage, stage.world
        stage.on(r"^python3 -I -S (-c SCRIPT stage|\S+/program\.py \w+)$", self._run_restore_stage)
        stage.after("^pvecm add ", self._complete_join)
        stage.after_script.append(self._show_restore_state)

    def _root(self, name: str) -> Path:
        return self.stage.root / "hosts" / name

    def _new_root(self, name: str) -> Path:
        root, own_files = self._root(name), self.stage.node(name) / "pvefleet"
        shutil.rmtree(root, ignore_errors=True)
        own_files.mkdir(exist_ok=True)
        (root / "var/lib").mkdir(parents=True)
        (root / "var/lib/pvefleet").symlink_to(own_files)
        return root

    # /etc/pve

    def _etc_pve(self) -> dict[str, bytes]:
        world = self.world
        texts = {
            "corosync.conf": world.shared_conf(world.listed[0]),
            "storage.cfg": world.storage_cfg,
            "replication.cfg": world.cfg,
            "ha/resources.cfg": world.ha.resources,
            **world.shared.files,
        }
        for (node, kind, vmid), text in world.shared.confs.items():
            texts[f"nodes/{node}/{CONFIG_DIRECTORIES[kind]}/{vmid}.conf"] = text
        return {path: text.encode() for path, text in texts.items() if text} | _CONSTANT_FILES

    def _load_database(self, name: str) -> None:
        """Replace the cluster's /etc/pve by the node's config.db."""
        world, files = self.world, database_stage.files_in(self._root(name) / DATABASE_FILE)
        texts = {path: data.decode() for path, data in files.items() if path not in _CONSTANT_FILES}
        vmids = set(world.owners)
        world.cfg = texts.pop("replication.cfg", None)
        world.ha = HaState(resources=texts.pop("ha/resources.cfg", ""), lrm_statuses=world.ha.lrm_statuses)
        world.shared.confs.clear()
        world.shared.files.clear()
        for path, text in texts.items():
            if match := _GUEST_CONFIG.fullmatch(path):
                world.shared.confs[match[1], "lxc" if match[2] == "lxc" else "qemu", int(match[3])] = text
            elif path not in ("corosync.conf", "storage.cfg"):
                world.shared.files[path] = text
        for vmid in vmids | set(world.owners):
            world.update_guest_lists(vmid)

    def back_up(self) -> Backup:
        """Return what ``cluster.backup --with-secrets`` would download now."""
        world, files, database = self.world, self._etc_pve(), self.stage.root / "saved" / "config.db"
        database_stage.write_database(database, files, int(self.stage.now))
        is_clustered = "corosync.conf" in files
        fingerprint = ClusterFingerprint(world.key if is_clustered else "", (AUTHORITY,))
        own = {"etc/corosync/authkey": BackupFile(b"the key")} if is_clustered else {}
        release = f"pve-manager/{world[world.listed[0]].version}/14a22df3"
        hosts = {
            name: HostFiles(name, release, fingerprint, 5000, own | _nics(node), {}, (), {}, True)
            for name, node in world.nodes.items()
        }
        run = f"{datetime.fromtimestamp(self.stage.now, UTC):%Y%m%d-%H%M%S}-0001"
        digest = hashlib.sha256(database.read_bytes()).hexdigest()
        return Backup(run, world.listed[0], "", digest, fingerprint, 5000, database.read_bytes(), files, hosts, ())

    def corosync_files(self, name: str) -> Mapping[str, BackupFile]:
        """Return what ``node.restore`` reads from a running member."""
        conf = BackupFile(self.world.shared_conf(name).encode())
        return {"etc/corosync/corosync.conf": conf, "etc/corosync/authkey": BackupFile(b"the key")}

    # node.restore

    def reinstall(self, name: str, *, keeps_disks: bool) -> None:
        stage, world, node = self.stage, self.world, self.world[name]
        shutil.rmtree(stage.node(name))
        root = self._new_root(name)
        for path, text in _INSTALLATION.items():
            (root / path).parent.mkdir(parents=True, exist_ok=True)
            (root / path).write_text(text)
        node.corosync, node.authority, node.outputs = "absent", f"{node.nodeid:064x}", {}
        node.local_conf = node.shared_conf = node.loaded_conf = ""
        node.vms, node.containers = {}, {}
        world.own[name] = Copy(files={AUTHORIZED_KEYS: _INSTALLATION["root/.ssh/authorized_keys"]})
        world.cfgs[name], world.copies[name] = "", HaState()
        world.states.pop(name, None)
        world.finished_tasks.pop(name, None)
        world.armed.discard(name)
        if not keeps_disks:
            world.pools.volumes.pop(name, None)
        stage.power_on(name)
        # The first boot of the installation has found no guest to start.
        node.is_startall_pending = False

    def _complete_join(self, call: Call) -> None:
        """A join does not run ``startall`` again, and leaves the configurations older than that task."""
        self._adopt_cluster_files(call.name)
        own = (vmid for vmid, owner in self.world.owners.items() if owner == call.name)
        call.node.missed_guests = {vmid for vmid in own if self.world.config(vmid).options.get("onboot") == "1"}

    def _adopt_cluster_files(self, name: str) -> None:
        """Let a node that has joined see the cluster's /etc/pve."""
        world = self.world
        world[name].authority = AUTHORITY
        for copies in (world.own, world.cfgs, world.copies):
            copies.pop(name, None)
        for vmid in world.owners:
            world.update_guest_lists(vmid)

    def _run_restore_stage(self, call: Call) -> str:
        restore, verb = Restore(self._root(call.name), partial(self._run_for_restore, call.name)), call.argv[-1]
        getattr(restore, verb)(*([call.read_stdin().encode()] if verb == "stage" else []))
        self._show_restore_state(call.name)
        return ""

    def _run_for_restore(self, name: str, *argv: str) -> tuple[int, str]:
        stage, node, root = self.stage, self.world[name], self._root(name)
        match argv:
            case ("systemctl", "start", "pve-cluster") if (root / DATABASE_FILE).exists():
                self._load_database(name)
            case ("systemctl", "start", "corosync"):
                node.corosync = "stopped"
                node.local_conf = node.shared_conf = (root / "etc/corosync/corosync.conf").read_text()
                self._adopt_cluster_files(name)
                units.start(stage, name, COROSYNC)
                corosync.settle(stage)
            case ("systemctl", "stop", *names) if SCHEDULER in names:
                node.units |= dict.fromkeys((SCHEDULER, LRM, CRM), "inactive")
            case ("systemctl", "start", *names) if SCHEDULER in names:
                for unit in names:
                    units.start(stage, name, unit)
        return 0, ""

    def _show_restore_state(self, name: str) -> None:
        if (state := self._root(name) / DIRECTORY / "state.json").exists():
            staged = "staged" if state.with_name("payload.json").exists() else ""
            self.world[name].outputs["restore-state"] = (0, f"{name}\n\n{staged}\n{state.read_text()}", "")
        for node in self.world.nodes.values():
            node.outputs["restore-origin"] = (0, self.world.copy_of(node.name).files.get(ORIGIN, ""), "")

    # node.repair-db

    def damage_database(self, name: str) -> None:
        host = database_stage.Host(self._new_root(name), peers_supply=False)
        for directory in ("run", "etc"):
            (host.root / directory).mkdir()
        database_stage.write_database(host.database, self._etc_pve(), int(self.stage.now))
        damage("bad-page", host.database)
        self.stage.on(r"^python3 .*/repair\.py ", partial(self._swap_database, host), node=name)
        self._show_database(name, host)

    def _swap_database(self, host: database_stage.Host, call: Call) -> str:
        try:
            host.execute_order(SwapOrder(*json.loads(call.argv[-1])))
        except Unchanged as error:
            raise CommandError(f"error: {error}", EXIT_UNCHANGED) from error
        self._load_database(call.name)
        self._show_database(call.name, host)
        return ""

    def _show_database(self, name: str, host: database_stage.Host) -> None:
        node = self.world[name]
        node.pmxcfs = "running" if "pve-cluster" in host.active else "stopped"
        node.start_errors = {} if node.pmxcfs == "running" else {PMXCFS: "[database] crit: malformed database"}
        node.outputs["database-check"] = (0, json.dumps(node_report(host.root)), "")
