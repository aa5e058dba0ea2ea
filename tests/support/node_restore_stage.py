"""An in-memory cluster with reinstalled nodes, for ``node.restore``.

The real restore and hold programs run on test directories. The systemd commands are only recorded.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from pvefleet.core.fingerprint import ClusterFingerprint
from pvefleet.core.node import CommandResult
from pvefleet.guests import hold_program
from pvefleet.recovery.backup.contents import INTERFACES, Backup, BackupFile, HostFiles
from pvefleet.recovery.node_restore.node_program import DIRECTORY, Restore
from pvefleet.recovery.node_restore.procedure import RestoreNode
from pvefleet.recovery.node_restore.situation import Inputs
from tests.support.in_memory.node import NOW, WorldNode
from tests.support.in_memory.state.storages import ALL_STORAGES
from tests.support.in_memory.world import World
from tests.support.stage import Stage

NODE = "pve02"
FINGERPRINT = ClusterFingerprint("a" * 64, ("c" * 64,))
NETWORK = "".join(f"auto eno{n}\niface eno{n} inet static\n\taddress 10.{77 + n}.0.2/24\n\n" for n in (0, 1))
_SHIMS = {
    "ping": "exit 1",
    "systemctl": "exit 3",
    "systemd-run": 'for stage; do :; done; echo "restore $stage" >>"$STAGE_ASKED"',
    "python3": """\
for last; do :; done
case $5:$last in
stage:*) cat >"$STAGE_NODE/stdin"; echo "restore stage" ;;
*:keep_network) echo "restore $last" ;;
/etc/pve:*) action=$6; shift 7; echo "$action $*" ;;
esac >>"$STAGE_ASKED"
""",
}


def mac(nodeid: int, link: int) -> str:
    return f"02:00:00:00:0{nodeid}:0{link}"


class RebuildWorld(World):
    """A cluster model in which pve02 has VM 100 on shared storage and VM 101 on its local pool."""

    def __init__(self, count: int = 3, **options: Any) -> None:
        super().__init__(count, storages=ALL_STORAGES, **options)
        self.record = ""
        self.nas = ["nas:100/vm-100-disk-0.raw"]
        self.vm(100, NODE, "onboot: 1\nscsi0: nas:100/vm-100-disk-0.raw,size=4G\n")
        self.vm(101, NODE, "onboot: 1\nscsi0: local-zfs:vm-101-disk-0,size=4G\n")

    def reinstall(self, *names: str) -> None:
        for node in map(self.__getitem__, names):
            node.corosync, node.authority = "absent", f"{node.nodeid:064x}"
            node.overrides |= {
                "authkey": (1, "", "sha256sum: /etc/corosync/authkey: No such file or directory"),
                "vmlist": (0, '{\n"version": 1\n}\n', ""),
            }

    def rejoin(self, name: str) -> None:
        self[name].corosync, self[name].authority = "running", FINGERPRINT.authorities[0]
        for source in ("authkey", "vmlist"):
            self[name].overrides.pop(source, None)

    def hold(self, *vmids: int, **values: object) -> None:
        guest = {"by": "node.restore", "since": 1, "complete": True, "ha_state": "", "onboot": True}
        guests = {vmid: guest | {"replication_jobs": [], "backup_jobs": {}} | values for vmid in vmids}
        self.record = json.dumps({"format": 1, "guests": guests, "disabled_jobs": []})

    def _held_guests(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "" if node.corosync == "absent" else self.record, ""

    def _held_volumes(self, node: WorldNode) -> tuple[int, str, str]:
        local = [f"local-zfs:{name.rpartition('/')[2]}" for name in self.pools.volumes.get(node.name, ())]
        return 0, "storage nas\nstorage local-zfs\n" + "".join(f"volume {name}\n" for name in self.nas + local), ""

    def _interfaces(self, node: WorldNode) -> tuple[int, str, str]:
        interfaces = json.loads(super()._interfaces(node)[1])
        for link in range(self.links):
            interfaces[link + 1] |= {"link_type": "ether", "address": mac(node.nodeid, link)}
        return 0, json.dumps(interfaces), ""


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
class RebuildStage(Stage):
    """An in-memory cluster whose directory ``host`` is the root of pve02, and whose ``pve`` is /etc/pve."""

    world: RebuildWorld

    def __post_init__(self) -> None:
        Stage.__post_init__(self)
        for name, text in _SHIMS.items():
            (self.root / "shims" / name).write_text(f"#!/bin/sh\n{text}\n")
            (self.root / "shims" / name).chmod(0o755)
        self.logins = tuple((name, "") for name in self.world.nodes)
        self.host, self.pve = self.root / "host", self.root / "pve"
        self.programs: list[str] = []
        self.ended: list[str] = []
        self.failing = ""
        files = {"host/etc/network/interfaces": "auto lo\n", "host/root/.ssh/authorized_keys": "ssh-ed25519 AAAA me\n"}
        files |= {"host/var/lib/pve-cluster/config.db": "fresh", f"pve/{hold_program.RECORD}": self.world.record}
        files |= {f"pve/nodes/{n}/qemu-server/{vmid}.conf": t for (n, _, vmid), t in self.world.shared.confs.items()}
        for path, text in files.items():
            (self.root / path).parent.mkdir(parents=True, exist_ok=True)
            (self.root / path).write_text(text)
        (self.root / "nodes" / NODE / "pvefleet").mkdir(parents=True)
        (self.host / "var/lib/pvefleet").symlink_to(f"../../../nodes/{NODE}/pvefleet")

    def run_program(self, *argv: str) -> tuple[int, str]:
        self.programs.append(" ".join(argv))
        if argv == ("systemctl", "start", "corosync"):
            self.world.rejoin(NODE)
        return 0, ""

    def run_script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        result = Stage.run_script(self, name, argv, text)
        state, answers = self.host / DIRECTORY / "state.json", self.world[NODE].overrides
        if state.exists():
            staged = "staged" if state.with_name("payload.json").exists() else ""
            answers["restore-state"] = (0, f"{NODE}\n\n{staged}\n{state.read_text()}", "")
            exits = {stage: int(stage == self.failing) for stage in self.ended}
            tasks = "".join(f"task restore-{stage}\nunit inactive\nexit {code}\n" for stage, code in exits.items())
            answers["detached-tasks"] = (0, tasks, "")
        return result


def _effects(stage: Stage, name: str, argv: list[str]) -> None:
    assert isinstance(stage, RebuildStage)
    if argv[0] == "restore":
        stdin = stage.root / "nodes" / name / "stdin"
        getattr(Restore(stage.host, stage.run_program), argv[1])(*([stdin.read_bytes()] if argv[1] == "stage" else []))
        stdin.unlink(missing_ok=True)
        stage.ended.append(argv[1])
        if argv[1] == "guests":
            _publish_restored_guests(stage)
    elif argv[0] in ("hold", "release"):
        files, vmids = hold_program.Mounted(stage.pve), list(map(int, argv[1:]))
        hold_program.hold(files, vmids, "node.restore", 1) if argv[0] == "hold" else hold_program.release(files, vmids)
        stage.world.record = files.read(hold_program.RECORD)


def _publish_restored_guests(stage: RebuildStage) -> None:
    """Show the configurations that the restore program has written to the whole cluster, as pmxcfs does."""
    in_use = {vmid for _, _, vmid in stage.world.shared.confs}
    for file in (stage.host / "etc/pve/nodes" / NODE).glob("qemu-server/*.conf"):
        if int(file.stem) not in in_use:
            stage.world.vm(int(file.stem), NODE, file.read_text())
            (stage.pve / "nodes" / NODE / "qemu-server" / file.name).write_text(file.read_text())


def stage_with_reinstalled_node(directory: Path, *names: str) -> RebuildStage:
    """Return a cluster in which pve02, and the nodes in *names*, are fresh installations."""
    world = RebuildWorld()
    world.reinstall(NODE, *names)
    return RebuildStage(directory, world, _effects)


def stage_with_held_guest(directory: Path) -> RebuildStage:
    """Return a healthy cluster in which VM 100 is held, although its disk is back."""
    world = RebuildWorld()
    world.hold(100)
    return RebuildStage(directory, world, _effects)
