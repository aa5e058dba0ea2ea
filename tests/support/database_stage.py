"""A node with a real config.db in a directory, on which the real check and swap programs run.

systemd is a small model. pmxcfs is the lab's loader, which refuses what the genuine one refuses.
"""

from __future__ import annotations

import gzip
import hashlib
import json
import shutil
import sqlite3
from collections.abc import Mapping
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

from lab.database_faults import damage
from lab.pve.cfs import CommandError
from lab.pve.pmxcfs.load_check import CannotLoad
from lab.pve.pmxcfs.memdb import Change, Memdb
from lab.pve.pmxcfs.store import Store
from pvefleet.features.recovery.database.swap_program import EXIT_UNCHANGED, UNDO, Swap, SwapOrder, Unchanged
from pvefleet.features.recovery.sources.database_check_program import (
    DATABASE_FILE,
    HOST_COROSYNC_CONF,
    REPAIRS,
    node_report,
)
from tests.support.in_memory.call import Call, Work
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World

NODE, REPAIR_ID = "pve02", "20261121-032100-0001"
WRITTEN_AT = int(NOW) - 1000
CONF = b"totem {\n  cluster_name: lab\n}\n"
FILES: Mapping[str, bytes] = {
    "corosync.conf": CONF,
    "pve-root-ca.pem": b"our CA\n",
    "storage.cfg": b"dir: local\n",
    "priv/authorized_keys": b"ssh-ed25519 secret\n" * 400,
    **{f"nodes/pve0{number}/{name}/": b"" for number in (1, 2, 3) for name in ("qemu-server", "lxc", "openvz")},
    **{f"nodes/pve0{vmid % 3 + 1}/qemu-server/{vmid}.conf": b"name: vm%d\n" % vmid * 70 for vmid in range(100, 130)},
    "nodes/pve02/lxc/200.conf": b"rootfs: local:200/disk.raw\n",
}
"""The content of /etc/pve. A path that ends in a slash is an empty directory."""
STANDALONE_FILES = {path: data for path, data in FILES.items() if path != "corosync.conf"}


def write_database(path: Path, files: Mapping[str, bytes], at: int = WRITTEN_AT) -> None:
    """Write *files* into the database at *path*, as pmxcfs would."""
    store = Store(path)
    memdb = Memdb(store.load())
    for name, data in files.items():
        parts = name.split("/")
        for depth in range(1, len(parts)):
            memdb.mkdir("/".join(parts[:depth]), 1, at)
        if parts[-1]:
            memdb.create(name, 1, at)
            memdb.write(name, 1, at, data, 0, truncate=True)
    store.save(Change(put=tuple(memdb.entries())))
    store.close()


def load_database(path: Path) -> Memdb:
    """Load a copy of a database and its WAL as pmxcfs does. Raise CannotLoad if it refuses."""
    scratch = path.with_name("scratch")
    shutil.rmtree(scratch, ignore_errors=True)
    scratch.mkdir()
    for file in path.parent.glob(f"{path.name}*"):
        shutil.copy(file, scratch)
    with closing(Store(scratch / path.name)) as store:
        return Memdb(store.load())


def files_in(path: Path) -> dict[str, bytes]:
    return {name: entry.data for name, entry in load_database(path).walk() if not entry.is_dir}


def plain_files(files: Mapping[str, bytes]) -> dict[str, bytes]:
    return {name: data for name, data in files.items() if not name.endswith("/")}


@dataclass
class Host:
    """One node's files and services. *peers_supply* says whether other nodes fill a new database."""

    root: Path
    active: set[str] = field(default_factory=lambda: {"pve-ha-lrm", "pve-ha-crm"})
    failed: set[str] = field(default_factory=set)
    peers_supply: bool = True
    refuses_to_start: bool = False
    lrm_releases_watchdog: bool = True
    failing: tuple[str, ...] = ()
    commands: list[str] = field(default_factory=list)

    @classmethod
    def install(cls, root: Path, fault: str = "", *, clustered: bool = True) -> Host:
        host = cls(root)
        write_database(host.database, FILES if clustered else STANDALONE_FILES)
        (root / HOST_COROSYNC_CONF).parent.mkdir(parents=True)
        (root / "run").mkdir()
        if clustered:
            (root / HOST_COROSYNC_CONF).write_bytes(CONF)
        if fault:
            damage(fault, host.database)
        return host

    @property
    def database(self) -> Path:
        return self.root / DATABASE_FILE

    @property
    def work(self) -> Path:
        return self.root / REPAIRS / REPAIR_ID

    @property
    def watchdog(self) -> Path:
        return self.root / "run/watchdog-mux.active"

    def back_up(self, name: str, files: Mapping[str, bytes], *, authkey: str = "a" * 64, at: int = WRITTEN_AT) -> Path:
        directory = self.root / "var/lib/pvefleet/backups" / name
        write_database(directory / "config.db", files, at)
        digest = hashlib.sha256((directory / "config.db").read_bytes()).hexdigest()
        digests = {f"etc/pve/{path}": hashlib.sha256(data).hexdigest() for path, data in files.items()}
        manifest = {"fingerprint": f"{authkey}:", "files": {"config.db": digest, **digests}}
        (directory / "manifest.json").write_text(json.dumps(manifest))
        return directory

    def dump(self, files: Mapping[str, bytes]) -> Path:
        """Write the database dump that a cluster join leaves behind."""
        target = self.database.with_name("backup") / "config-1700000000.sql.gz"
        write_database(target.with_name("old.db"), files, 1_700_000_000)
        with closing(sqlite3.connect(target.with_name("old.db"))) as connection:
            target.write_bytes(gzip.compress("\n".join(connection.iterdump()).encode()))
        return target

    def execute_order(self, order: SwapOrder) -> None:
        swap = Swap(order, self.root, self.run, lambda _seconds: None)
        (swap.undo if order.method == UNDO else swap.repair)()

    def run(self, *argv: str, seconds: float = 0) -> tuple[bool, str]:
        self.commands.append(" ".join(argv))
        if self.commands[-1].startswith(self.failing):
            return False, ""
        program, verb, *names = (argument for argument in argv if argument != "--no-block")
        if program == "test":
            return Path(names[0]).exists(), ""
        if program == "cp":
            shutil.copytree(names[0], names[1], symlinks=True)
        elif verb == "is-active":
            return names[0] in self.active, "failed" if names[0] in self.failed else ""
        elif verb == "stop":
            self._stop(names[0])
        elif verb == "start" and names == ["pve-cluster"]:
            return self.start_pmxcfs(), ""
        elif verb == "start":
            self.active.update(names)
        return True, ""

    def _stop(self, unit: str) -> None:
        self.active.discard(unit)
        if unit == "pve-ha-lrm" and self.lrm_releases_watchdog and self.watchdog.exists():
            self.watchdog.rmdir()
        if unit == "pve-cluster":
            assert not self.watchdog.exists(), "the node would reset itself"
            shutil.rmtree(self.root / "etc/pve", ignore_errors=True)

    def start_pmxcfs(self) -> bool:
        if "pve-cluster" in self.active:
            return True
        if not self.database.exists():
            write_database(self.database, FILES if self.peers_supply else {"corosync.conf": CONF})
        try:
            memdb = load_database(self.database)
        except CannotLoad:
            return False
        if self.refuses_to_start:
            return False
        mount = self.root / "etc/pve"
        mount.mkdir()
        (mount / ".version").touch()
        (mount / "local").symlink_to(f"nodes/{NODE}")
        for name, entry in memdb.walk():
            (mount / name).mkdir() if entry.is_dir else (mount / name).write_bytes(entry.data)
        self.active.add("pve-cluster")
        return True


def show_host(stage: Stage) -> None:
    """Show the present state of the Host, which is the stage's ``node_program``, in the facts of pve02."""
    node, host = stage.world[NODE], stage.node_program
    node.pmxcfs = "running" if "pve-cluster" in host.active else "stopped"
    node.outputs["database-check"] = (0, json.dumps(node_report(host.root)), "")
    node.outputs["ha-watchdog"] = (0, "armed\n" if host.watchdog.exists() else "released\n", "")


def _swap_database(call: Call) -> Work:
    call.print("stopping pmxcfs")
    yield 4.0
    try:
        call.stage.node_program.execute_order(SwapOrder(*json.loads(call.argv[-1])))
    except Unchanged as error:
        raise CommandError(f"error: {error}", EXIT_UNCHANGED) from error
    finally:
        show_host(call.stage)
    return "starting pmxcfs"


def make_database_stage(directory: Path, fault: str = "duplicate-file", *, clustered: bool = True) -> Stage:
    """Return a cluster of three, or a standalone node, in which pmxcfs on pve02 is stopped and has this fault."""
    world = World(3)
    for vmid in range(100, 130):
        world.vm(vmid, f"pve0{vmid % 3 + 1}")
    world.ct(200, NODE)
    for node in world.nodes.values():
        node.authority = hashlib.sha256(FILES["pve-root-ca.pem"]).hexdigest()
    if not clustered:
        world.listed, world[NODE].corosync = [NODE], "absent"
        world.nodes = {NODE: world[NODE]}
        world.standalone_nodes.add(NODE)
    stage = Stage(directory, world)
    stage.node_program = host = Host.install(directory / "host", fault, clustered=clustered)
    (stage.node(NODE) / "pvefleet").mkdir()
    (host.root / "var/lib/pvefleet").symlink_to(f"../../../nodes/{NODE}/pvefleet")
    stage.on(r"^python3 .*/repair\.py ", _swap_database)
    show_host(stage)
    return stage
