"""The default answers of a healthy in-memory node, for the fact sources that most tests do not change."""

from __future__ import annotations

import json
import re
from base64 import b64encode

from pvefleet.facts.changes import document
from tests.support import certificates
from tests.support.in_memory.node import Answer, WorldNode


class DefaultAnswers:
    """Answers that depend only on the node. Each method is named after its source, and returns exit code, stdout,
    stderr.
    """

    def _host_key(self, node: WorldNode) -> Answer:
        key = f"ssh-rsa AAAAhost{node.nodeid}"
        return 0, f"own ssh-ed25519 AAAAother{node.nodeid}\nown {key}\nknown {key}\n", ""

    def _uid(self, node: WorldNode) -> Answer:
        return 0, f"{node.uid}\n", ""

    def _failed_handshake(self, node: WorldNode) -> Answer:
        return 0, "no\n", ""

    def _recent_errors(self, node: WorldNode) -> Answer:
        return 0, "unit pveproxy\nunit pvescheduler\n", ""

    def _guard(self, node: WorldNode) -> Answer:
        return 0, "on\n", ""

    def _manual_mounts(self, node: WorldNode) -> Answer:
        return 0, "", ""

    def _ha_tasks(self, node: WorldNode) -> Answer:
        return 0, "", ""

    def _conf_test(self, node: WorldNode) -> Answer:
        return 0, "", ""

    def _corosync_start(self, node: WorldNode) -> Answer:
        if node.corosync != "running":
            return 1, "", "cat: /run/corosync.pid: No such file or directory"
        return 0, f"{node.started}\n", ""

    def _fallback(self, node: WorldNode) -> Answer:
        return 0, "timer inactive\nservice inactive\n", ""

    def _restore_state(self, node: WorldNode) -> Answer:
        return 0, f"{node.name}\n\n\n", ""

    def _restore_origin(self, node: WorldNode) -> Answer:
        return 0, "", ""

    def _active_restore_test(self, node: WorldNode) -> Answer:
        return 0, "", ""

    def _restore_tests(self, node: WorldNode) -> Answer:
        return 0, "", ""

    def _held_run(self, node: WorldNode) -> Answer:
        return 0, "", ""

    def _database_check(self, node: WorldNode) -> Answer:
        copy = {"version": 500, "written_at": 1_794_999_000, "is_complete": True, "entries": 60, "defects": []}
        copy |= {"set_aside": [], "authority": node.authority, "cluster": "", "nodes": [node.name], "files": {}}
        return 0, json.dumps({"copy": copy, "wal_bytes": 0, "backups": [], "repairs": {}}), ""

    def _changes(self, node: WorldNode) -> Answer:
        newest_first = tuple(sorted(node.transitions, key=lambda change: -change.latest))
        times = node.now, node.now - 30 * 86_400, node.recorded_since, node.healthy_at
        return 0, document.encode(document.NodeChanges(*times, (), {}, node.items, newest_first)), ""

    def _detached_tasks(self, node: WorldNode) -> Answer:
        return 0, "", ""

    def _alert_status(self, node: WorldNode) -> Answer:
        return 0, "", ""

    def _owed_starts(self, node: WorldNode) -> Answer:
        return 0, self.copy_of(node.name).files.get("pvefleet-owed-starts.json", ""), ""

    def _last_shutdown(self, node: WorldNode) -> Answer:
        return 0, "", ""

    def _agent(self, node: WorldNode) -> Answer:
        return 0, "", ""

    def _next_boot(self, node: WorldNode) -> Answer:
        return 0, "running 6.14.8-2-pve\ninstalled 6.14.8-2-pve\ninstalled 6.8.12-9-pve\n", ""

    def _boot_files(self, node: WorldNode) -> Answer:
        """Report complete boot files for every installed kernel, and no known boot loader."""
        kernels = re.findall(r"^installed (\S+)", str(node.overrides.get("next-boot", self._next_boot(node))[1]), re.M)
        images = {f"{file}-{kernel}": 2**24 for kernel in kernels for file in ("vmlinuz", "initrd.img")}
        return 0, json.dumps({"images": images, "free": 2**33, "modules": kernels, "menus": []}), ""

    def _boot_nics(self, node: WorldNode) -> Answer:
        return 0, '{"nics": [], "pins": []}', ""

    def _boot_hostname(self, node: WorldNode) -> Answer:
        name, address = (node.hostname or node.name).partition(".")[0], f"10.77.0.{node.nodeid}"
        entry = f"{address:15} STREAM {name}"
        return 0, f"name {name}\nhosts {entry}\nresolved {entry}\n", ""

    def _boot_dkms(self, node: WorldNode) -> Answer:
        return 0, "", ""

    _boot_fstab = _boot_units = _boot_keys = _boot_dkms

    def _packages(self, node: WorldNode) -> Answer:
        return 0, "", ""

    def _upgrade(self, node: WorldNode) -> Answer:
        return 0, node.packages.simulation, ""

    def _package_changes(self, node: WorldNode) -> Answer:
        return 0, "", ""

    def _package_lists_age(self, node: WorldNode) -> Answer:
        return 0, "1800007200\n1800003600\n1800000000\n", ""

    def _ceph_services(self, node: WorldNode) -> Answer:
        return 0, "", ""

    def _corosync_version(self, node: WorldNode) -> Answer:
        return 0, "Corosync Cluster Engine, version '3.1.9'\nCopyright (c) 2006-2021 Red Hat, Inc.\n", ""

    def _corosync_log(self, node: WorldNode) -> Answer:
        return 0, "", ""

    def _key_files(self, node: WorldNode) -> Answer:
        return 0, "/etc/ssh/pvefleet/authorized_keys.%u .ssh/authorized_keys\n", ""

    def _key_pairs(self, node: WorldNode) -> Answer:
        return 0, f"ca matches {certificates.CA_CERTIFICATE} /etc/pve/priv/pve-root-ca.key\n", ""

    def _acme_orders(self, node: WorldNode) -> Answer:
        return 0, "", ""

    def _ntp(self, node: WorldNode) -> Answer:
        return 0, "yes\n", ""

    def _ssh_keys(self, node: WorldNode) -> Answer:
        user_key = f"ssh-rsa AAAAuser{node.nodeid} root@{node.name}"
        keys = self.copy_of(node.name).files.get("priv/authorized_keys", user_key)
        accepts = "".join(f"accepts {line}\n" for line in keys.splitlines())
        return 0, f"user {user_key}\nhost ssh-ed25519 AAAAhost{node.nodeid} root@{node.name}\n{accepts}", ""

    def _zfs_references(self, node: WorldNode) -> Answer:
        """Report no holds, clones or bookmarks for the node's pools."""
        status, datasets, error = self._zfs_datasets(node)
        pools = re.findall(r"^([^/\t]+)\t", datasets, re.MULTILINE)
        return status, "\n".join(f"{pool}\t1\t-\t-" for pool in pools) + "\n@holds\n", error

    def _storage_version(self, node: WorldNode) -> Answer:
        return 0, "9.1.7", ""

    def _nothing(self, node: WorldNode) -> Answer:
        return 0, "", ""

    _pool_faults = _pool_errors = _disk_health = _mdstat = _dm_status = _iscsi_sessions = _pmxcfs_error = _nothing

    def _boot_records(self, node: WorldNode) -> Answer:
        return 0, "", ""

    lists_boot_tasks = False
    """Whether a node that has booted within a day lists its task history as the tasks around that boot."""

    def _recent_boot_tasks(self, node: WorldNode) -> Answer:
        if self.lists_boot_tasks and node.uptime < 86400:
            return self._task_history(node)
        return 0, "complete\n", ""

    def _pending_imports(self, node: WorldNode) -> Answer:
        return 0, "".join(f"{pid} {command} \n" for pid, (_, command) in node.processes.items()), ""

    def _room_machinery(self, node: WorldNode) -> Answer:
        model = f"model {node.cpu_model}\n" if node.cpu_model else ""
        links = f"links {json.dumps([{'ifname': self.bridge}])}\nlinks []\n"
        return 0, f"memory {64 * 2**30}\navailable {node.memory}\ncpus 16\nflags aes\n{model}{links}", ""

    def _room_storages(self, node: WorldNode) -> Answer:
        head, size = "Name Type Status Total Used Available %\n", f"{9 << 30} {1 << 30} {8 << 30} 11.11%"
        configured = re.findall(r"^(\w+): (\S+)", self._replication_storages(node)[1], re.MULTILINE)
        return 0, head + "".join(f"{name} {kind} active {size}\n" for kind, name in configured), ""

    _vmid_rules = _transfers = _bandwidth_limits = _nothing

    def _room_mappings(self, node: WorldNode) -> Answer:
        return 0, "", ""

    def _room_qemu(self, node: WorldNode) -> Answer:
        return 0, "installed QEMU emulator version 10.1.2 (pve-qemu-kvm_10.1.2-4)\n", ""

    def _room_files(self, node: WorldNode) -> Answer:
        return 0, "storage local\nstorage files\n", ""

    def _room_host_paths(self, _node: WorldNode) -> Answer:
        """Every node has the source of each mount point."""
        paths = {path for conf in self.shared.confs.values() for path in re.findall(r"(?m)^mp\d+: *(/[^,\n]*)", conf)}
        return 0, "".join(f"present {path}\n" for path in sorted(paths)), ""

    _guest_action_tasks = _guest_updates = _nothing
    _network_config = _firewall = _nothing
    _kernel_log = _pressure = _silent_tasks = _nothing

    def _database_version(self, node: WorldNode) -> Answer:
        return 0, f"{max((version for _, version, _ in node.database_entries), default=1)}\n", ""

    def _api_fingerprint(self, node: WorldNode) -> Answer:
        if not node.has_certificate:
            return 1, "", "Can't open /etc/pve/local/pve-ssl.pem: No such file"
        body = b64encode(f"the certificate of {node.name}".encode()).decode()
        return 0, f"-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n", ""

    def _corosync_room(self, node: WorldNode) -> Answer:
        return self._free(node)

    def _corosync_shared(self, node: WorldNode) -> Answer:
        return self._free(node)

    def _free(self, node: WorldNode) -> Answer:
        return 0, f"{40 * 2**30}\n", ""
