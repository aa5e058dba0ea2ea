"""The guests of the in-memory cluster: their configurations in /etc/pve, their processes and their tasks."""

from __future__ import annotations

import io
import json
import re
import tarfile
import zlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from lab.pve import guest_config
from lab.pve.guest_config import GuestConfig
from pvefleet.facts import cluster as cluster_facts
from pvefleet.facts import follow_up_poll
from pvefleet.facts.guests import marks as guest_marks
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.section import Section
from pvefleet.model.cluster import Cluster, reconcile
from tests.support.in_memory.node import NOW, STARTALL, Answer, WorldNode
from tests.support.in_memory.state.machine_states import machine_states_answer

Place = tuple[str, str, int]
"""The location of a guest configuration: the node, ``qemu`` or ``lxc``, and the VMID."""

CONFIG_DIRECTORIES = {"qemu": "qemu-server", "lxc": "lxc"}


LONG_AGO = int(NOW) - 1000 * 86400


def archive(files: Iterable[tuple[Place, str]], changed_at: Mapping[int, int] | None = None) -> bytes:
    """Return the compressed tar archive of these guest configuration files, as a node sends it."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w", format=tarfile.GNU_FORMAT) as tar:
        for (node, kind, vmid), text in files:
            content = text.encode()
            member = tarfile.TarInfo(f"nodes/{node}/{CONFIG_DIRECTORIES[kind]}/{vmid}.conf")
            member.size, member.mtime = len(content), (changed_at or {}).get(vmid, LONG_AGO)
            tar.addfile(member, io.BytesIO(content))
    compressor = zlib.compressobj(1, wbits=31)
    return compressor.compress(packed.getvalue()) + compressor.flush()


@dataclass
class Copy:
    """One partition's copy of /etc/pve. *files* has the text of each file without a field of its own, by path."""

    confs: dict[Place, str] = field(default_factory=dict)
    files: dict[str, str] = field(default_factory=dict)


class Guests:
    """The part of :class:`World` that holds guests. All nodes share one copy of /etc/pve until one is given its own."""

    nodes: dict[str, WorldNode]

    def __init__(self) -> None:
        super().__init__()
        self.shared = Copy()
        self.own: dict[str, Copy] = {}
        self.user_cfg = ""
        self.conf_changed_at: dict[int, int] = {}
        """The Unix time at which each guest's configuration was last written. The default is ``LONG_AGO``."""
        self.tasks: dict[str, list[str]] = {}
        """The UPIDs of the running tasks, by node."""
        self.finished_tasks: dict[str, list[str]] = {}
        """The lines of each node's /var/log/pve/tasks/index."""
        self.syncing: dict[str, set[int]] = {}
        """The VMIDs that are being replicated, by node."""
        self.qemu_states: dict[int, str] = {}
        """The state of each VM that has a process but does not run normally."""
        self.reboots: dict[int, int] = {}
        """How often each guest was rebooted."""
        self.disk_moves: list[tuple[int, str, str]] = []
        """The VMID, the source and the target of each migration that has transferred a guest's disks."""
        self.obstacles: dict[tuple[str, int], str] = {}
        """The error with which a task, such as ``start``, fails for a VMID, whether an operator or HA starts it."""
        self.shutdown_seconds: dict[int, float] = {}
        """The time that a guest needs to shut down."""
        self.polled_again: list[str] = []

    def vm(self, vmid: int, node: str, text: str = "", *, status: str = "stopped", name: str | None = None) -> None:
        """Add a VM. An empty *name* omits the name from its configuration."""
        name = f"vm{vmid}" if name is None else name
        self._copy_for_new_guest(node).confs[node, "qemu", vmid] = (f"name: {name}\n" if name else "") + text
        self.nodes[node].vms[vmid] = status

    def ct(self, vmid: int, node: str, text: str = "", *, status: str = "stopped", name: str | None = None) -> None:
        """Add a container."""
        name = f"ct{vmid}" if name is None else name
        self._copy_for_new_guest(node).confs[node, "lxc", vmid] = (f"hostname: {name}\n" if name else "") + text
        self.nodes[node].containers[vmid] = status

    def _copy_for_new_guest(self, node: str) -> Copy:
        return self.copy_of(node) if node in self.standalone_nodes else self.shared

    def place(self, vmid: int) -> Place | None:
        """Return the owner and the type of a guest."""
        return next((place for place in self.shared.confs if place[2] == vmid), None)

    def owner(self, vmid: int) -> str:
        """Return the node that has the guest's configuration; empty if the guest does not exist."""
        return (self.place(vmid) or ("",))[0]

    @property
    def owners(self) -> dict[int, str]:
        """The node that owns each guest, by VMID."""
        return {vmid: node for node, _, vmid in self.shared.confs}

    def config(self, vmid: int) -> GuestConfig:
        """Return the configuration of a guest."""
        return guest_config.parse(self.shared.confs[self.place(vmid)])

    def save(self, vmid: int, config: GuestConfig) -> None:
        """Replace the configuration of a guest."""
        self.shared.confs[self.place(vmid)] = config.to_text()

    def set_lock(self, vmid: int, lock: str) -> None:
        """Set the lock of a guest, or remove the lock if *lock* is empty."""
        config = self.config(vmid)
        config.options = {key: value for key, value in (config.options | {"lock": lock}).items() if value}
        self.save(vmid, config)

    def snapshots(self, vmid: int) -> list[str]:
        """Return the names of a guest's snapshots."""
        return list(self.config(vmid).snapshots)

    def sid(self, vmid: int) -> str:
        """Return the ID that a guest has as an HA resource."""
        return f"{'vm' if self.place(vmid)[1] == 'qemu' else 'ct'}:{vmid}"

    def statuses(self, vmid: int) -> dict[int, str]:
        """Return the VMs or the containers of the guest's owner, whichever include the guest."""
        node, kind, _ = self.place(vmid)
        return self.nodes[node].vms if kind == "qemu" else self.nodes[node].containers

    def nodes_running(self, vmid: int) -> list[str]:
        """Return the nodes on which the guest has a process."""
        return [name for name, node in self.nodes.items() if vmid in node.running_guests]

    def is_paused_for_backup(self, vmid: int) -> bool:
        """Return whether a stopped VM has a process that vzdump has started."""
        return self.qemu_states.get(vmid) == "prelaunch"

    @property
    def guest_options(self) -> dict[int, dict[str, str]]:
        """The options of each guest, by VMID. Unlike the texts, they do not depend on the order of the lines."""
        return {vmid: self.config(vmid).options for vmid in self.owners}

    @property
    def running_on(self) -> dict[int, str]:
        """The node on which each running guest runs, by VMID."""
        places = {vmid: node.name for node in self.nodes.values() for vmid in node.running_guests}
        return {vmid: name for vmid, name in places.items() if not self.is_paused_for_backup(vmid)}

    def move_config(self, vmid: int, target: str) -> None:
        """Move a guest's configuration file, and nothing else."""
        place = self.place(vmid)
        self.shared.confs[target, place[1], vmid] = self.shared.confs.pop(place)
        self.update_guest_lists(vmid)

    def update_guest_lists(self, vmid: int) -> None:
        """List a guest on the node that owns it, and on each node that runs it."""
        for node in self.nodes.values():
            for statuses in (node.vms, node.containers):
                if statuses.get(vmid) == "stopped":
                    del statuses[vmid]
        if self.owner(vmid) in self.nodes:
            self.statuses(vmid).setdefault(vmid, "stopped")

    def finished_task(self, node: str, kind: str, vmid: int, *, at: float, status: str = "OK") -> None:
        """Add a task such as ``qmstart`` to a node's history. *at* is its time in seconds since the epoch."""
        tasks = self.finished_tasks.setdefault(node, [])
        tasks.append(
            f"UPID:{node}:{len(tasks) + 1:08X}:00001234:{int(at):08X}:{kind}:{vmid}:root@pam: {int(at):08X} {status}"
        )

    def task(self, node: str, kind: str, vmid: int | str) -> None:
        """Add a running task."""
        self.tasks.setdefault(node, []).append(f"UPID:{node}:00000BAD:00001234:6B000000:{kind}:{vmid}:root@pam:")

    def copy_of(self, name: str) -> Copy:
        """Return the copy of /etc/pve that a node sees."""
        return self.own.get(name, self.shared)

    def onboot_guests(self, name: str) -> list[int]:
        """Return the node's guests that have ``onboot`` in its own copy of /etc/pve."""
        own = ((vmid, text) for (owner, _, vmid), text in self.copy_of(name).confs.items() if owner == name)
        return [vmid for vmid, text in own if guest_config.parse(text).options.get("onboot") == "1"]

    def guest_facts(self, *sections: Section, here: str = "", states: bool = True, second: bool = True) -> Cluster:
        """Collect the guest facts as pvefleet does. With *second*, a follow-up poll reads missing configurations."""
        wanted = [GUEST_CONFIGS, *([GUESTS] if states else []), *sections]
        poll = self.poll(*wanted, here=here)
        facts = reconcile(poll)

        def ask(names: Sequence[str], question: cluster_facts.FactsScript) -> follow_up_poll.Readings:
            self.polled_again.extend(names)
            read = partial(cluster_facts.read_node, poll_script=question, nonce="feedface", clock=lambda: 0.0)
            return [self._outcome(name, read) for name in names]

        complete = follow_up_poll.with_missing_configs(poll, facts, ask) if second else poll
        return reconcile(complete)

    def reads_all_configs(self, name: str) -> bool:
        """Check whether the node reads all configurations, as the two members with the lowest IDs in its view do."""
        return name in [node.name for node in sorted(self.members(name), key=lambda member: member.nodeid)[:2]]

    def _read_configs(self, name: str, *, everything: bool) -> tuple[int, str | bytes, str]:
        confs = self.copy_of(name).confs
        files = [(place, text) for place, text in sorted(confs.items()) if everything or place[0] == name]
        return (
            0,
            f"{'everything' if everything else 'own'} {name}\n".encode()
            + (archive(files, self.conf_changed_at) if files else b""),
            "",
        )

    def _guest_configs(self, node: WorldNode) -> tuple[int, str | bytes, str]:
        is_standalone = node.corosync == "absent" and node.name in self.own
        return self._read_configs(node.name, everything=is_standalone or self.reads_all_configs(node.name))

    def _guest_pools(self, _node: WorldNode) -> Answer:
        return 0, self.user_cfg, ""

    def _guest_tasks(self, node: WorldNode) -> Answer:
        return 0, "".join(f"{upid}\n" for upid in self.tasks.get(node.name, [])), ""

    def _guest_marks(self, node: WorldNode) -> Answer:
        own = {place: text for place, text in self.copy_of(node.name).confs.items() if place[0] == node.name}
        paths = {place: f"./{CONFIG_DIRECTORIES[place[1]]}/{place[2]}.conf" for place in own}
        marks = [
            f"{paths[place]}:{line}\n"
            for place, text in own.items()
            for line in text.splitlines()
            if re.match(guest_marks.MARKED, line)
        ]
        return 0, "".join([*(f"{path}\n" for path in paths.values()), *marks]), ""

    def _guest_syncs(self, node: WorldNode) -> Answer:
        syncing = self.syncing.get(node.name, set())
        if not syncing:
            return 0, "", ""
        job = {"last_sync": 0, "last_try": 0, "last_iteration": 0, "fail_count": 0, "pid": 77, "ptime": 1234}
        stat = " ".join(["77", "S", *["0"] * 18, "1234"])
        return 0, json.dumps({str(vmid): {"local/pve09": job} for vmid in syncing}) + f"\n{stat}\n", ""

    def _vmlist(self, node: WorldNode) -> Answer:
        rows = [
            f'"{vmid}": {{ "node": "{owner}", "type": "{kind}", "version": 5 }}'
            for owner, kind, vmid in sorted(self.copy_of(node.name).confs, key=lambda place: place[2])
        ]
        return 0, '{\n"version": 24,\n"ids": {\n' + ",\n".join(rows) + "}\n\n}\n", ""

    def _task_history(self, node: WorldNode) -> Answer:
        return 0, "".join(f"{line}\n" for line in ("complete", *self.finished_tasks.get(node.name, ()))), ""

    def _guest_processes(self, node: WorldNode) -> Answer:
        lines = []
        for vmid in sorted(node.unconfigured_vms | {vmid for vmid, status in node.vms.items() if status == "running"}):
            pid = 4000 + vmid
            lines += [f"/run/qemu-server/{vmid}.pid:{pid}", f"/proc/{pid}/cmdline:-id", f"/proc/{pid}/cmdline-{vmid}"]
        lines += [f"paused-for-backup {vmid}" for vmid in node.vms if self.is_paused_for_backup(vmid)]
        lines += [f"@/var/lib/lxc/{vmid}/command" for vmid, status in node.containers.items() if status == "running"]
        return 0, "".join(f"{line}\n" for line in lines), ""

    def _guest_task_logs(self, node: WorldNode) -> Answer:
        return 0, "", ""

    def _guest_configs_all(self, node: WorldNode) -> tuple[int, str | bytes, str]:
        return self._read_configs(node.name, everything=True)

    def _guest_names(self, node: WorldNode) -> Answer:
        paths = {f"./qemu-server/{vmid}.conf": f"name: vm{vmid}" for vmid in node.vms}
        paths |= {f"./lxc/{vmid}.conf": f"hostname: ct{vmid}" for vmid in node.containers}
        marks = [
            f"./{CONFIG_DIRECTORIES[kind]}/{vmid}.conf:{line}"
            for (owner, kind, vmid), text in self.copy_of(node.name).confs.items()
            if owner == node.name
            for line in text.splitlines()
            if re.match(r"(lock|onboot|template|snapstate|snaptime): |\[", line)
        ]
        lines = (*paths, *(f"{path}:{name}" for path, name in paths.items()), *marks)
        return 0, "".join(f"{line}\n" for line in lines), ""

    def _guest_instances(self, node: WorldNode) -> Answer:
        lines = (
            f"{path.format(vmid)}:{4000 + self.reboots.get(vmid, 0)}\n"
            for path, guests in (("/run/qemu-server/{}.pid", node.vms), ("/var/lib/lxc/{}/command", node.containers))
            for vmid, status in guests.items()
            if status == "running"
        )
        return 0, "".join(lines), ""

    def _machine_states(self, node: WorldNode) -> Answer:
        def own(vmids: Iterable[int]) -> dict[int, dict[str, str]]:
            return {vmid: self.config(vmid).options for vmid in vmids if self.owner(vmid) == node.name}

        vms = {vmid: self._vm_record(vmid, status) for vmid, status in node.vms.items() if status != "stopped"}
        failed = [
            {"vmid": vmid, "type": "qemu" if vmid in node.vms else "lxc", "status": node.failed_starts[vmid], "log": []}
            | {"upid": f"UPID:{node.name}:00000400:00001000:6A000000:qmstart:{vmid}:root@pam:", "config": options}
            for vmid, options in own(node.failed_starts).items()
        ]
        code, text, error = machine_states_answer(
            vms,
            failed_starts=failed,
            startall="waiting" if node.is_startall_pending else "",
            waiting=self.onboot_guests(node.name) if node.is_startall_pending else [],
            upids=self._guest_tasks(node)[1].split(),
        )
        if missed := own(node.missed_guests):
            has_joined = STARTALL not in node.disabled_units
            text = json.dumps(json.loads(text) | {"missed": {"has_joined": has_joined, "guests": missed}})
        return code, text, error

    def _vm_record(self, vmid: int, status: str) -> dict[str, object]:
        if not (state := self.qemu_states.get(vmid)):
            return {"status": status}
        record = {"status": state.replace("frozen", "running"), "frozen": state == "frozen"}
        failed_disks = {"failed_disks": {"scsi0": "nospace"}} if state == "io-error" else {}
        return record | failed_disks | {"config": self.config(vmid).options}

    def _held_guests(self, node: WorldNode) -> Answer:
        return 0, self.copy_of(node.name).files.get("pvefleet-held-guests.json", ""), ""

    def _takeovers(self, node: WorldNode) -> Answer:
        files = sorted(self.copy_of(node.name).files.items())
        return 0, "".join(text for path, text in files if re.fullmatch(r"pvefleet-takeovers/\d+\.json", path)), ""
