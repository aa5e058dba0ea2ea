"""The default answers of a healthy in-memory node, for the fact sources that most tests do not change."""

from __future__ import annotations

import json
import re
from base64 import b64encode
from typing import TYPE_CHECKING

from tests.support import certificates
from tests.support.machine_states import machine_states_answer

if TYPE_CHECKING:
    from tests.support.world import WorldNode


class DefaultAnswers:
    """Answers that depend only on the node. Each method is named after its source, and returns exit code, stdout,
    stderr.
    """

    def _host_key(self, node: WorldNode) -> tuple[int, str, str]:
        key = f"ssh-rsa AAAAhost{node.nodeid}"
        return 0, f"own ssh-ed25519 AAAAother{node.nodeid}\nown {key}\nknown {key}\n", ""

    def _uid(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, f"{node.uid}\n", ""

    def _ha_watchdog(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "released\nSoftware Watchdog\n", ""

    def _ha_units(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "active\nactive\nactive\n", ""

    def _ha_tasks(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _ha_journal(self, node: WorldNode) -> tuple[int, str, str]:
        return 1, "", ""

    def _conf_test(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _corosync_start(self, node: WorldNode) -> tuple[int, str, str]:
        if node.corosync != "running":
            return 1, "", "cat: /run/corosync.pid: No such file or directory"
        return 0, f"{node.started}\n", ""

    def _fallback(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "timer inactive\nservice inactive\n", ""

    def _held_guests(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _held_volumes(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _restore_state(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, f"{node.name}\n\n\n", ""

    def _restore_origin(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _active_restore_test(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _restore_tests(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _held_run(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _database_check(self, node: WorldNode) -> tuple[int, str, str]:
        copy = {"version": 500, "written_at": 1_794_999_000, "is_complete": True, "entries": 60, "defects": []}
        copy |= {"set_aside": [], "authority": node.authority, "cluster": "", "nodes": [node.name], "files": {}}
        return 0, json.dumps({"copy": copy, "wal_bytes": 0, "backups": [], "repairs": {}}), ""

    def _detached_tasks(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _guest_marks(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _guest_syncs(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _guest_tasks(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _alert_status(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _last_shutdown(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _agent(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _next_boot(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "running 6.14.8-2-pve\ninstalled 6.14.8-2-pve\ninstalled 6.8.12-9-pve\n", ""

    def _boot_files(self, node: WorldNode) -> tuple[int, str, str]:
        """Report complete boot files for every installed kernel, and no known boot loader."""
        kernels = re.findall(r"^installed (\S+)", str(node.overrides.get("next-boot", self._next_boot(node))[1]), re.M)
        images = {f"{file}-{kernel}": 2**24 for kernel in kernels for file in ("vmlinuz", "initrd.img")}
        return 0, json.dumps({"images": images, "free": 2**33, "modules": kernels, "menus": []}), ""

    def _boot_nics(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, '{"nics": [], "pins": []}', ""

    def _boot_hostname(self, node: WorldNode) -> tuple[int, str, str]:
        name, address = (node.hostname or node.name).partition(".")[0], f"10.77.0.{node.nodeid}"
        return 0, f"name {name}\nhosts {address} STREAM\nresolved {address} STREAM\n", ""

    def _boot_dkms(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    _boot_fstab = _boot_units = _boot_keys = _boot_dkms

    def _packages(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _upgrade(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "0 upgraded, 0 newly installed, 0 to remove and 0 not upgraded.\n", ""

    def _package_changes(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _package_lists_age(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "1800007200\n1800003600\n1800000000\n", ""

    def _upgraded_services(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "active\n" * 7, ""

    def _ceph_services(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _corosync_version(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "Corosync Cluster Engine, version '3.1.9'\nCopyright (c) 2006-2021 Red Hat, Inc.\n", ""

    def _units(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "active\n" * 7, ""

    def _corosync_log(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _key_files(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "/etc/ssh/pvefleet/authorized_keys.%u .ssh/authorized_keys\n", ""

    def _certificates(self, node: WorldNode) -> tuple[int, str, str]:
        node_certificate = certificates.openssl_output(certificates.NODE_CERTIFICATE, name=f"{node.name}.lab.test")
        return 0, node_certificate + certificates.openssl_output(certificates.CA_CERTIFICATE, mark="CA"), ""

    def _certificate_served(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, certificates.openssl_output("", name=f"{node.name}.lab.test"), ""

    def _certificate_signed(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "yes\n", ""

    def _key_pairs(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, f"ca matches {certificates.CA_CERTIFICATE} /etc/pve/priv/pve-root-ca.key\n", ""

    def _acme(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _acme_orders(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _ntp(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "yes\n", ""

    def _ssh_keys(self, node: WorldNode) -> tuple[int, str, str]:
        user_key = f"ssh-rsa AAAAuser{node.nodeid} root@{node.name}"
        return 0, f"user {user_key}\nhost ssh-ed25519 AAAAhost{node.nodeid} root@{node.name}\naccepts {user_key}\n", ""

    def _without_zfs(self, node: WorldNode) -> tuple[int, str, str]:
        return 127, "", "/bin/sh: 1: zfs: not found"

    _zfs_datasets = _zfs_snapshots = _replication_held = _replication_disks = _without_zfs

    def _zfs_references(self, node: WorldNode) -> tuple[int, str, str]:
        """Report no holds, clones or bookmarks for the node's pools."""
        status, datasets, error = self._zfs_datasets(node)
        pools = re.findall(r"^([^/\t]+)\t", datasets, re.MULTILINE)
        return status, "\n".join(f"{pool}\t1\t-\t-" for pool in pools) + "\n@holds\n", error

    def _storage_version(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "9.1.7", ""

    def _nothing(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    _replica_files = _nothing
    _pool_states = _pool_faults = _pool_errors = _disk_health = _mdstat = _dm_status = _iscsi_sessions = _nothing
    _lvs_thin_pools = _nothing
    _replication_running = _replication_logs = _guest_pools = _guest_ha = _nothing
    _ceph_daemons = _ceph_status = _ceph_osds = _ceph_tree = _ceph_noout = _ceph_stop_osds = _ceph_stop_monitors = (
        _nothing
    )

    def _no_such_file(self, node: WorldNode) -> tuple[int, str, str]:
        return 44, "", ""

    _replication_cfg = _replication_state = _replication_zone = _no_such_file

    def _guest_configs(self, node: WorldNode) -> tuple[int, str | bytes, str]:
        return 0, f"everything {node.name}\n", ""

    def _replication_storages(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "dir: local\n\tpath /var/lib/vz\n\nzfspool: local-zfs\n\tpool rpool/data\n", ""

    def _boot_records(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _recent_boot_tasks(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "complete\n", ""

    def _pending_imports(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "".join(f"{pid} {command} \n" for pid, (_, command) in node.processes.items()), ""

    def _guest_instances(self, node: WorldNode) -> tuple[int, str, str]:
        running = (vmid for vmid, status in node.vms.items() if status == "running")
        return 0, "".join(f"/run/qemu-server/{vmid}.pid:{4000 + vmid}\n" for vmid in running), ""

    def _machine_states(self, node: WorldNode) -> tuple[int, str, str]:
        return machine_states_answer({vmid: status for vmid, status in node.vms.items() if status != "stopped"})

    def _room_machinery(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, f"memory {64 * 2**30}\navailable {node.memory}\ncpus 16\nflags aes\nbridge vmbr0\n", ""

    def _room_storages(self, node: WorldNode) -> tuple[int, str, str]:
        head, size = "Name Type Status Total Used Available %\n", f"{9 << 30} {1 << 30} {8 << 30} 11.11%"
        configured = re.findall(r"^(\w+): (\S+)", self._replication_storages(node)[1], re.MULTILINE)
        return 0, head + "".join(f"{name} {kind} active {size}\n" for kind, name in configured), ""

    def _backups(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "zone +0000\n", ""

    def _restore_points(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "storage local dir 0\ncontent []\n", ""

    def _backup_list(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "zone +0000\n", ""

    def _backup_list_cached(self, node: WorldNode) -> tuple[int, str, str]:
        return self._backup_list(node)

    _backup_jobs = _backup_keys = _backup_tasks = _vmid_rules = _takeovers = _nothing

    def _room_mappings(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "", ""

    def _room_qemu(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "installed QEMU emulator version 10.1.2 (pve-qemu-kvm_10.1.2-4)\n", ""

    def _room_files(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "storage local\nstorage files\n", ""

    _room_host_paths = _nothing
    _network_config = _firewall = _nothing
    _link_pings = _link_neighbours = _corosync_errors = _authkey_times = _nothing
    _stopped_daemons = _unit_journals = _kernel_log = _pressure = _silent_tasks = _nothing

    def _database_version(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, f"{max((version for _, version, _ in node.database_entries), default=1)}\n", ""

    def _api_fingerprint(self, node: WorldNode) -> tuple[int, str, str]:
        body = b64encode(f"the certificate of {node.name}".encode()).decode()
        return 0, f"-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n", ""

    def _corosync_room(self, node: WorldNode) -> tuple[int, str, str]:
        return self._free(node)

    def _corosync_shared(self, node: WorldNode) -> tuple[int, str, str]:
        return self._free(node)

    def _free(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, f"{40 * 2**30}\n", ""
