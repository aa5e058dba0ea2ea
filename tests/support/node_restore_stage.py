"""An in-memory cluster with reinstalled nodes, for ``node.restore``.

The real restore and hold programs run on test directories. The systemd commands are only recorded.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from lab.pve.cfs import CommandError
from pvefleet.core.fingerprint import ClusterFingerprint
from pvefleet.features.guests.backup import hold_program
from pvefleet.features.recovery.backup.contents import INTERFACES, Backup, BackupFile, HostFiles
from pvefleet.features.recovery.node_restore.node_program import DIRECTORY, Restore
from pvefleet.features.recovery.node_restore.procedure import RestoreNode
from pvefleet.features.recovery.node_restore.situation import Inputs
from tests.support.in_memory.call import Call
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.guests import Copy
from tests.support.in_memory.state.storages import ALL_STORAGES
from tests.support.in_memory.world import World

NODE = "pve02"
FINGERPRINT = ClusterFingerprint("a" * 64, ("c" * 64,))
NETWORK = "".join(f"auto eno{n}\niface eno{n} inet static\n\taddress 10.{77 + n}.0.2/24\n\n" for n in (0, 1))


def mac(nodeid: int, link: int) -> str:
    return f"02:00:00:00:0{nodeid}:0{link}"


class RebuildWorld(World):
    """A cluster model in which pve02 has VM 100 on shared storage and VM 101 on its local pool."""

    def __init__(self, count: int = 3, **options: Any) -> None:
        super().__init__(count, storages=ALL_STORAGES, **options)
        self.nas = ["nas:100/vm-100-disk-0.raw"]
        self.vm(100, NODE, "onboot: 1\nscsi0: nas:100/vm-100-disk-0.raw,size=4G\n")
        self.vm(101, NODE, "onboot: 1\nscsi0: local-zfs:vm-101-disk-0,size=4G\n")

    def reinstall(self, *names: str) -> None:
        for node in map(self.__getitem__, names):
            node.corosync, node.authority = "absent", f"{node.nodeid:064x}"
            self.own[node.name] = Copy()

    def rejoin(self, name: str) -> None:
        self[name].corosync, self[name].authority = "running", FINGERPRINT.authorities[0]
        self.own.pop(name, None)

    def hold(self, *vmids: int, **values: object) -> None:
        guest = {"by": "node.restore", "since": 1, "complete": True, "ha_state": "", "onboot": True}
        guests = {vmid: guest | {"replication_jobs": [], "backup_jobs": {}} | values for vmid in vmids}
        self.shared.files[hold_program.RECORD] = json.dumps({"format": 1, "guests": guests, "disabled_jobs": []})


def host_files(files: Mapping[str, str], *, nodeid: int = 2) -> HostFiles:
    """Return the host files of pve02. Its NICs were called eno0 and eno1, and had the MACs of node *nodeid*."""
    nics = [
        {"ifname": f"eno{link}", "link_type": "ether", "address": mac(nodeid, link), "master": "vmbr0"}
        for link in (0, 1)
    ]
    texts = {INTERFACES: json.dumps(nics), "etc/network/interfaces": NETWORK, **files}
    content = {path: BackupFile(text.encode()) for path, text in texts.items()}
    return HostFiles(NODE, "pve-manager/9.2.11/14a22df3", FINGERPRINT, 5000, content, {}, (), {}, True)


def make_backup(world: RebuildWorld, files: Mapping[str, str] | None = None, **changes: Any) -> Backup:
    """Return a backup with secrets, with further *files* in /etc/pve."""
    pve = {f"nodes/{node}/qemu-server/{vmid}.conf": text for (node, _, vmid), text in world.shared.confs.items()}
    pve |= {"corosync.conf": world.generate_conf(3), "storage.cfg": ALL_STORAGES, "priv/pve-root-ca.key": "old CA key"}
    content = {path: text.encode() for path, text in {**pve, **(files or {})}.items()}
    host = host_files({"etc/corosync/authkey": "old key", "etc/fstab": "UUID=1 /srv ext4 defaults 0 2\n"})
    digest = hashlib.sha256(repr(content).encode()).hexdigest()
    backup = Backup("20261120-010000-0001", NODE, "", digest, FINGERPRINT, 5000, b"", content, {NODE: host}, ())
    return replace(backup, **changes)


def make_node_restore(backup: Backup, inputs: Mapping[str, Any] | None = None, **options: Any) -> RestoreNode:
    live = {f"etc/corosync/{name}": BackupFile(b"live") for name in ("authkey", "corosync.conf")}
    given = Inputs(backup, live, **(inputs or {}))
    return RestoreNode(NODE, backup.made_at, backup.fingerprint.authorities, "first", int(NOW), inputs=given, **options)


@dataclass
class RestoreProgram:
    """Runs the real program of ``node.restore`` on the directory *host*, which is the root of pve02.

    Attributes:
        programs: the native commands of that program, which are only recorded.
        failing: the stage of the program that ends with an error.
    """

    stage: Stage = field(repr=False)
    host: Path
    programs: list[str] = field(default_factory=list)
    failing: str = ""

    def run_program(self, *argv: str) -> tuple[int, str]:
        self.programs.append(" ".join(argv))
        if argv == ("systemctl", "start", "corosync"):
            self.stage.world.rejoin(NODE)
        return 0, ""

    def run_stage(self, call: Call) -> str:
        name = call.argv[-1]
        getattr(Restore(self.host, self.run_program), name)(*([call.read_stdin().encode()] if name == "stage" else []))
        for file in (self.host / "etc/pve/nodes" / NODE).glob("qemu-server/*.conf") if name == "guests" else ():
            if not call.world.place(int(file.stem)):
                call.world.vm(int(file.stem), NODE, file.read_text())
        self.publish()
        if name == self.failing:
            raise CommandError("", 1)
        return ""

    def publish(self, _node: str = "") -> None:
        if (state := self.host / DIRECTORY / "state.json").exists():
            staged = "staged" if state.with_name("payload.json").exists() else ""
            self.stage.world[NODE].outputs["restore-state"] = (0, f"{NODE}\n\n{staged}\n{state.read_text()}", "")


def make_rebuild_stage(directory: Path, world: RebuildWorld) -> Stage:
    """Return a running cluster for *world*. Its ``node_program`` is a :class:`RestoreProgram`."""
    stage = Stage(directory, world, logins=tuple((name, "") for name in world.nodes))
    stage.node_program = program = RestoreProgram(stage, directory / "host")
    files = {"etc/network/interfaces": "auto lo\n", "root/.ssh/authorized_keys": "ssh-ed25519 AAAA me\n"}
    for path, text in (files | {"var/lib/pve-cluster/config.db": "fresh"}).items():
        (program.host / path).parent.mkdir(parents=True, exist_ok=True)
        (program.host / path).write_text(text)
    (stage.node(NODE) / "pvefleet").mkdir()
    (program.host / "var/lib/pvefleet").symlink_to(f"../../../nodes/{NODE}/pvefleet")
    stage.on(r"^python3 -I -S (-c SCRIPT stage|\S+/program\.py \w+)$", program.run_stage)
    stage.after_script.append(program.publish)
    return stage


def stage_with_reinstalled_node(directory: Path, *names: str) -> Stage:
    """Return a cluster in which pve02, and the nodes in *names*, are fresh installations."""
    world = RebuildWorld()
    world.reinstall(NODE, *names)
    return make_rebuild_stage(directory, world)


def stage_with_held_guest(directory: Path) -> Stage:
    """Return a healthy cluster in which VM 100 is held, although its disk is back."""
    world = RebuildWorld()
    world.hold(100)
    return make_rebuild_stage(directory, world)
