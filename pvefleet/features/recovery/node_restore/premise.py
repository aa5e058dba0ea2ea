"""The premise of ``node.restore``, and the files that the run stages on the node."""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping
from dataclasses import dataclass

from pvefleet.core.node_runtime.programs import python_program
from pvefleet.features.guests.comparison.staleness import HOLDER
from pvefleet.features.guests.sources.rebuild import ORIGIN
from pvefleet.features.guests.steps.guest_lanes import PlacedGuest
from pvefleet.features.recovery.backup.contents import PVE, BackupFile
from pvefleet.features.recovery.backup.withheld import listing
from pvefleet.features.recovery.node_restore import cluster_files, host_files
from pvefleet.features.recovery.node_restore.network import NetworkPlan, network_files, with_new_names
from pvefleet.features.recovery.node_restore.situation import Inputs, Mode

_CONF = "etc/corosync/corosync.conf"


@dataclass(frozen=True, slots=True, kw_only=True)
class RestorePremise:
    """The facts on which the plan of a restore depends.

    Attributes:
        source: the member whose /etc/pve the node adopts; empty unless the mode is JOIN.
        fingerprint: identifies that member's corosync.conf and authkey, of which the node gets copies.
        is_clustered: whether the node will run corosync.
        has_quorum, will_have_quorum: whether /etc/pve is writable before the run, and after the node has joined.
        peers: the nodes that must be fresh installations or off.
        old_addresses: addresses of the old node at which nothing may respond.
        peer_addresses: the same for the peers that must be off.
        network: None if the network stays as it is.
        restores_hosts: whether the old /etc/hosts fits the addresses that the node will have.
        jobs: the replication jobs to disable, because they would overwrite old disks on the node.
        added: the guests whose configurations are created from the backup.
        hold: the guests to hold in a running /etc/pve. A rebuilt one has all its guests held from the start.
        finishing: the restored nodes whose guest services the run starts.
        guests: the held guests to verify and release.
        starts: those of these guests that start at boot, which has passed. Each has a text that identifies its hold,
            which is empty if the run itself holds the guest.
        kept_jobs: the replication jobs of these guests that stay disabled, because they would delete a disk.
        unconfigured: the VMIDs that have volumes or backups, but have lost their configuration.
        unrecorded, settled: the VMIDs without a configuration that the status reports from now on, and no longer.
        stopped_backups: the backup jobs that holds of an earlier release have disabled without a stand-in.
        routing: the packages for the routing and DHCP services that the restore does not start.
        missing_options: the options that the download has withheld from each of the *added* guests.
    """

    mode: Mode
    pve_name: str
    source: str = ""
    fingerprint: str = ""
    is_clustered: bool = False
    has_quorum: bool = False
    will_have_quorum: bool = False
    peers: tuple[str, ...] = ()
    old_addresses: tuple[str, ...] = ()
    peer_addresses: tuple[str, ...] = ()
    restores_host_keys: bool = False
    network: NetworkPlan | None = None
    restores_hosts: bool = False
    pools: tuple[str, ...] = ()
    mounts: tuple[str, ...] = ()
    starts_qdevice: bool = False
    jobs: tuple[str, ...] = ()
    added: tuple[int, ...] = ()
    hold: tuple[int, ...] = ()
    finishing: tuple[str, ...] = ()
    guests: tuple[PlacedGuest, ...] = ()
    notes: tuple[str, ...] = ()
    routing: tuple[str, ...] = ()
    starts: tuple[tuple[int, str], ...] = ()
    kept_jobs: tuple[str, ...] = ()
    unconfigured: tuple[int, ...] = ()
    unrecorded: tuple[int, ...] = ()
    settled: tuple[int, ...] = ()
    stopped_backups: tuple[str, ...] = ()
    missing_options: tuple[tuple[int, tuple[str, ...]], ...] = ()


def program_text() -> str:
    """Return the source of the program that restores a node."""
    return python_program("pvefleet.features.recovery.node_restore.node_program")


def _encoded(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _group(group: Mapping[str, BackupFile]) -> dict[str, tuple[str, int]]:
    return {path: (_encoded(file.data), file.mode) for path, file in group.items()}


def corosync_files(inputs: Inputs, mode: Mode, pve_name: str) -> Mapping[str, BackupFile]:
    """Return the files for /etc/corosync: a running member's, or else the backup's. All members have the same."""
    backup = inputs.backup
    if mode is not Mode.REBUILD or backup is None:
        return inputs.corosync_files
    if "corosync.conf" not in backup.pve_files:
        return {}
    found = {
        path: file
        for name in (pve_name, backup.node)
        for path, file in (backup.hosts[name].files if name in backup.hosts else {}).items()
        if path == "etc/corosync/authkey" or path.startswith("etc/corosync/qdevice/")
    }
    return found | {_CONF: BackupFile(backup.pve_files["corosync.conf"])}


def payload(premise: RestorePremise, inputs: Inputs, *, attempt: str, now: int) -> bytes:
    """Return everything that the program on the node needs. Empty in a resumed run, which has no backup."""
    backup, mode = inputs.backup, premise.mode
    if backup is None:
        return b""
    host = backup.hosts.get(premise.pve_name) if mode is not Mode.FINISH else None
    hosts = {"etc/hosts": host.files["etc/hosts"]} if host and premise.restores_hosts else {}
    pve = cluster_files.rebuilt_files(backup, by=HOLDER, now=now) if mode is Mode.REBUILD else {}
    configs = cluster_files.guest_configs(backup.pve_files, premise.pve_name)
    withheld = backup.withheld_of(premise.pve_name)
    if mode is not Mode.REBUILD:
        restored = {PVE + configs[vmid] for vmid in premise.added}
        withheld = tuple(file for file in withheld if file.path not in backup.withheld or file.path in restored)
    content = {
        "attempt": attempt,
        "program": program_text(),
        "lasting": ["network", "joining", *(("joined", "standalone", "finished") if mode is Mode.FINISH else ())],
        "name": premise.pve_name,
        "withheld": listing(withheld) if withheld else "",
        "files": _group((host_files.safe_files(host) if host else {}) | (hosts if mode is Mode.HOST_ONLY else {})),
        "review": _group(host_files.review_files(host) if host else {}),
        "network": _group(with_new_names(network_files(host), premise.network.nics) if premise.network else {}),
        "pools": premise.pools,
        "fstab": host_files.data_fstab_lines(host) if host else (),
        "units": _group(host_files.data_mount_units(host) if host else {}),
        "hosts": _group(hosts),
        "corosync": _group(corosync_files(inputs, mode, premise.pve_name)),
        "qdevice": premise.starts_qdevice,
        "pve": {path: None if data is None else _encoded(data) for path, data in pve.items()},
        "origin": ORIGIN,
        "now": now,
        "version": backup.database_version,
        "keep_own": cluster_files.files_from_installation(backup) if pve else (),
        "guests": {
            configs[vmid]: _encoded(cluster_files.without_backup_lock(backup.pve_files[configs[vmid]]))
            for vmid in premise.added
        },
    }
    return json.dumps(content).encode()
