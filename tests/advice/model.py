"""The state of an in-memory cluster in terms of causes, such as units, keys and cables, and the answers they lead to.

A fault changes a cause. :mod:`tests.advice.simulation` derives the symptoms, so no test sets or clears a symptom.
"""

from __future__ import annotations

import json
import re
from dataclasses import dataclass, field

from lab.pve import guest_config
from lab.pve.guest_config import GuestConfig
from tests.support.corosync_texts import cmap_text
from tests.support.host_network import link
from tests.support.in_memory.node import NOW, WorldNode
from tests.support.in_memory.state.guests import Place
from tests.support.in_memory.state.machine_states import machine_states_answer
from tests.support.in_memory.state.pools import DATA, Volume
from tests.support.in_memory.world import World

Answer = tuple[int, str, str]

COROSYNC, PMXCFS, QDEVICE, SCHEDULER = "corosync", "pve-cluster", "corosync-qdevice", "pvescheduler"
WATCHDOG, CRM, LRM = "watchdog-mux", "pve-ha-crm", "pve-ha-lrm"
WEB_DAEMONS = ("pvedaemon", "pveproxy", "pvestatd")
QNETD_HOST = "192.0.2.100"
CLUSTER_KEY = "a" * 64
_LOGS = re.compile(r"boots|pstore|local-bmc|api-requests|(membership|operations|cluster|peer)-log(-\d+)?")
_A_DAY_AGO = NOW - 86400


@dataclass
class Disk(Volume):
    """A guest's volume, with the numbers of the writes that it holds. A guest cannot work with a damaged disk."""

    writes: frozenset[int] = frozenset()
    is_damaged: bool = False


@dataclass
class Host:
    """The causes on one node.

    Attributes:
        enabled: the units that start at boot.
        start_errors: the error with which a unit fails for as long as its cause remains.
        exits: when and with which error each stopped unit ended; the error is empty after a clean stop.
        hung: the units whose process exists but does not answer. A restart ends that.
        local_conf, shared_conf, loaded_conf: /etc/corosync/corosync.conf, the node's copy in /etc/pve, and what runs.
        wrong_neighbours: the addresses for which a static neighbour entry has a wrong MAC address.
        startall_pending: pve-guests.service has yet to start the onboot guests.
        missed_guests: the onboot guests that were not started, because pve-guests.service is disabled.
    """

    enabled: set[str]
    active: set[str]
    is_powered: bool = True
    booted_at: float = _A_DAY_AGO
    start_errors: dict[str, str] = field(default_factory=dict)
    exits: dict[str, tuple[float, str]] = field(default_factory=dict)
    hung: set[str] = field(default_factory=set)
    local_conf: str = ""
    shared_conf: str = ""
    loaded_conf: str = ""
    key: str = CLUSTER_KEY
    loaded_key: str = CLUSTER_KEY
    key_changed_at: float = _A_DAY_AGO - 86400
    corosync_started_at: float = _A_DAY_AGO
    has_joined: bool = True
    wrong_neighbours: set[str] = field(default_factory=set)
    is_udp_blocked: bool = False
    is_pmxcfs_stuck_read_only: bool = False
    memberships: list[tuple[float, tuple[int, ...]]] = field(default_factory=list)
    startall_pending: bool = False
    failed_starts: dict[int, str] = field(default_factory=dict)
    missed_guests: set[int] = field(default_factory=set)


class Model(World):
    """A cluster, or a standalone host, with guests, replication and HA.

    Attributes:
        conf: the cluster's corosync.conf.
        qemu_states: the state of each VM that has a process but does not run normally.
        obstacles: for a task type and a VMID, the error with which that task fails for as long as its cause remains.
        full_pools: the nodes whose ZFS pool has no free space.
        snapshot_contents: the disk as it was when the snapshot with this GUID was taken.
        ran_twice: a line for each time that a guest was started while another node was running it.
    """

    def __init__(self, count: int) -> None:
        super().__init__(count)
        self.now = NOW
        units = {"ssh", PMXCFS, *WEB_DAEMONS, SCHEDULER, WATCHDOG, CRM, LRM, "pve-guests"}
        units |= {COROSYNC} if count > 1 else set()
        self.hosts = {name: Host(set(units), set(units)) for name in self.nodes}
        self.standalone_nodes = set() if count > 1 else set(self.nodes)
        self.conf = ""
        self.is_qnetd_running = True
        self.qemu_states: dict[int, str] = {}
        self.obstacles: dict[tuple[str, int], str] = {}
        self.full_pools: set[str] = set()
        self.snapshot_contents: dict[int, tuple[frozenset[int], bool]] = {}
        self.ran_twice: list[str] = []

    def place(self, vmid: int) -> Place | None:
        """Return the owner and the type of a guest."""
        return next((place for place in self.shared.confs if place[2] == vmid), None)

    def owner(self, vmid: int) -> str:
        """Return the node that has the guest's configuration; empty if the guest does not exist."""
        return (self.place(vmid) or ("",))[0]

    def config(self, vmid: int) -> GuestConfig:
        """Return the configuration of a guest."""
        return guest_config.parse(next(text for place, text in self.shared.confs.items() if place[2] == vmid))

    def save(self, vmid: int, config: GuestConfig) -> None:
        """Replace the configuration of a guest."""
        place = self.place(vmid)
        assert place is not None
        self.shared.confs[place] = config.to_text()

    def running_on(self, vmid: int) -> list[str]:
        """Return the nodes on which the guest has a process."""
        return [name for name, node in self.nodes.items() if (node.vms | node.containers).get(vmid) == "running"]

    def dataset(self, vmid: int) -> str:
        """Return the name of the guest's only volume."""
        options = self.config(vmid).options
        return f"{DATA}/{(options.get('scsi0') or options['rootfs']).split(',')[0].partition(':')[2]}"

    def disk(self, vmid: int, node: str = "") -> Disk | None:
        """Return the guest's volume on *node*, or on its owner."""
        disk = self.pools.volumes.get(node or self.owner(vmid), {}).get(self.dataset(vmid))
        assert disk is None or isinstance(disk, Disk)
        return disk

    def is_writable(self, name: str) -> bool:
        """Check that the node can write to /etc/pve."""
        return self.hosts[name].is_powered and self._pmxcfs(self[name])[1].startswith("lrw")

    def addresses(self, name: str) -> list[str]:
        """Return the node's address on each corosync link."""
        return [f"10.{77 + number}.0.{self[name].nodeid}" for number in range(self.links)]

    def can_ping(self, source: str, target: str, number: int) -> bool:
        """Check that packets pass in both directions on one corosync link."""
        return source == target or not any(
            not self.hosts[own].is_powered
            or (own, number) in self.cut
            or self.addresses(peer)[number] in self.hosts[own].wrong_neighbours
            for own, peer in ((source, target), (target, source))
        )

    def answer(self, name: str, source: str) -> tuple[int, str | bytes, str]:
        """Return the output of a source. The logs that ``node.why`` searches are empty."""
        return (0, "[]" if source == "boots" else "", "") if _LOGS.fullmatch(source) else super().answer(name, source)

    def _is_link_connected(self, node: WorldNode, other: WorldNode, link: int) -> bool:
        return other in self.members(node.name) and self.can_ping(node.name, other.name, link)

    def _machine(self, node: WorldNode) -> Answer:
        booted_at = self.hosts[node.name].booted_at
        boot_id = f"{int(booted_at):08x}-2222-3333-4444-555555555555"
        return 0, f"{node.hostname or node.name}\n{boot_id}\n{self.now - booted_at:.2f} 1000.00\n", ""

    def _conf_local(self, node: WorldNode) -> Answer:
        return super()._conf_local(node) if node.corosync == "absent" else (0, self.hosts[node.name].local_conf, "")

    def _conf_cluster(self, node: WorldNode) -> Answer:
        return super()._conf_cluster(node) if node.corosync == "absent" else (0, self.hosts[node.name].shared_conf, "")

    def _cmap(self, node: WorldNode) -> Answer:
        return 0, cmap_text(self.hosts[node.name].loaded_conf), ""

    def _authkey(self, node: WorldNode) -> Answer:
        if key := node.corosync != "absent" and self.hosts[node.name].key:
            return 0, f"{key}  /etc/corosync/authkey\n", ""
        return 1, "", "sha256sum: /etc/corosync/authkey: No such file or directory"

    def _authkey_times(self, node: WorldNode) -> Answer:
        host = self.hosts[node.name]
        if not host.key:
            return 1, "", ""
        started = f"{host.corosync_started_at:.3f}\n" if COROSYNC in host.active else ""
        return int(not started), f"{host.key_changed_at:.3f}\n{started}", ""

    def _corosync_errors(self, node: WorldNode) -> Answer:
        senders = [
            name
            for name, host in self.hosts.items()
            if self[name].corosync == node.corosync == "running" and self.can_ping(name, node.name, 0)
            if host.loaded_key != self.hosts[node.name].loaded_key
        ]
        lines = (f"[KNET  ] rx: Unable to decrypt packet from {self.addresses(name)[0]}:5405\n" for name in senders)
        return 0, "".join(lines), ""

    def _interfaces(self, node: WorldNode) -> Answer:
        nics = [
            link(f"eth{number}", address) | {"address": f"bc:24:11:00:0{number}:0{node.nodeid}"}
            for number, address in enumerate(self.addresses(node.name))
        ]
        return 0, json.dumps([*nics, link("vmbr0", f"192.0.2.{node.nodeid}", kind="bridge")]), ""

    def _link_pings(self, node: WorldNode) -> Answer:
        lines = (
            f"{address} {'all' if self.can_ping(node.name, peer, number) else 'none'}\n"
            for peer in self.nodes
            for number, address in enumerate(self.addresses(peer))
        )
        return 0, "".join(lines), ""

    def _link_neighbours(self, node: WorldNode) -> Answer:
        text = ""
        for peer in (peer for peer in self.nodes.values() if peer is not node):
            for number, address in enumerate(self.addresses(peer.name)):
                entry = f"lladdr bc:24:11:00:0{number}:0{peer.nodeid} REACHABLE"
                if address in self.hosts[node.name].wrong_neighbours:
                    entry = "lladdr 02:00:00:00:99:01 PERMANENT"
                elif {(node.name, number), (peer.name, number)} & self.cut or not self.hosts[peer.name].is_powered:
                    entry = "FAILED"
                text += f"{address} dev eth{number} {entry} \n"
        return 0, text, ""

    def _memberships(self, node: WorldNode) -> Answer:
        lines = (
            f"{at:.6f} {node.name} corosync[900]:   [QUORUM] Members[{len(ids)}]: {' '.join(map(str, ids))}\n"
            for at, ids in reversed(self.hosts[node.name].memberships)
        )
        return 0, "".join(lines) or f"{self.hosts[node.name].booted_at:.6f} {node.name} kernel: Linux\n", ""

    def _ha_units(self, node: WorldNode) -> Answer:
        return 3, "".join(f"{self.unit_state(node.name, unit)}\n" for unit in (WATCHDOG, CRM, LRM)), ""

    def unit_state(self, name: str, unit: str) -> str:
        """Return what ``systemctl is-active`` prints."""
        host = self.hosts[name]
        return "active" if unit in host.active else "failed" if host.exits.get(unit, (0, ""))[1] else "inactive"

    def _stopped_daemons(self, node: WorldNode) -> Answer:
        return 0, "".join(f"{unit}\n" for unit in WEB_DAEMONS if unit not in self.hosts[node.name].active), ""

    def _unit_journals(self, node: WorldNode) -> Answer:
        host, text = self.hosts[node.name], ""
        for unit in sorted(host.enabled - host.active - {"ssh", "pve-guests"}):
            at, error = host.exits.get(unit, (host.booted_at, ""))
            lines = [f"systemd[1]: Stopping {unit}.service...", f"systemd[1]: Stopped {unit}.service."]
            if error:
                failure = f"systemd[1]: {unit}.service: Failed with result 'exit-code'."
                lines = [f"systemd[1]: Starting {unit}.service...", f"{unit}[900]: {error}", failure]
            text += f"unit {unit}\n" + "".join(f"{at:.6f} {node.name} {line}\n" for line in lines)
        return 0, text, ""

    def _machine_states(self, node: WorldNode) -> Answer:
        host = self.hosts[node.name]
        own = {vmid: self.config(vmid).options for owner, _, vmid in self.shared.confs if owner == node.name}
        vms = {vmid: self._vm_record(vmid) for vmid, status in node.vms.items() if status == "running"}
        failed = [
            {"vmid": vmid, "type": "qemu" if vmid in node.vms else "lxc", "status": error, "log": []}
            | {"upid": f"UPID:{node.name}:00000400:00001000:6A000000:qmstart:{vmid}:root@pam:", "config": own[vmid]}
            for vmid, error in host.failed_starts.items()
            if vmid in own
        ]
        waiting = [vmid for vmid, options in own.items() if host.startall_pending and options.get("onboot") == "1"]
        startall = "waiting" if host.startall_pending else ""
        report = json.loads(machine_states_answer(vms, failed_starts=failed, startall=startall, waiting=waiting)[1])
        missed = {vmid: own[vmid] for vmid in host.missed_guests if vmid in own}
        return 0, json.dumps(report | {"missed": {"has_joined": False, "guests": missed}}), ""

    def _vm_record(self, vmid: int) -> dict[str, object]:
        state = self.qemu_states.get(vmid, "running")
        record: dict[str, object] = {"status": state.replace("frozen", "running"), "frozen": state == "frozen"}
        record |= {"failed_disks": {"scsi0": "nospace"}} if state == "io-error" else {}
        return record | ({"config": self.config(vmid).options} if state != "running" else {})

    def _guest_ha(self, _node: WorldNode) -> Answer:
        return 0, self.ha.resources, ""

    def _replication_storages(self, _node: WorldNode) -> Answer:
        return 0, "dir: local\n\tpath /var/lib/vz\n\nzfspool: local-zfs\n\tpool rpool/data\n", ""
