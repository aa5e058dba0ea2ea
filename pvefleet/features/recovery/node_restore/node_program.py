"""The program that restores a node. It runs there as ``python3 -I -S``, with one stage as its argument.

The stage ``stage`` saves this program and the files from the backup, so that later stages need nothing from the
workstation. Every stage can be repeated, records its completion last, and sets a file aside before it replaces it.
"""

from __future__ import annotations

import base64
import contextlib
import fcntl
import json
import os
import re
import socket
import sqlite3
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, NoReturn

from pvefleet.core.node_runtime.durable_files import replace_file, sync_path

DIRECTORY = "var/lib/pvefleet/restore"
WITHHELD_LIST = f"{DIRECTORY}/WITHHELD"
REVERT_SECONDS = 120
_REFUSED = 75
_REVERT_UNIT = "pvefleet-restore-revert"
_INTERFACES = "etc/network/interfaces"
_DATABASE = "var/lib/pve-cluster/config.db"
_CLUSTER_KEYS, _SPARE_KEYS = "etc/pve/priv/authorized_keys", "root/.ssh/authorized_keys2"
_SYSTEM_MOUNT = re.compile(r"/((boot|etc|home|root|tmp|usr|var|var/lib|var/log)/?)?")
_INHIBIT = f"/{DIRECTORY}/inhibit"
_DROP_INS = {
    "pve-ha-lrm": f"[Unit]\nConditionPathExists=!{_INHIBIT}\n",
    "pvescheduler": f"[Unit]\nConditionPathExists=!{_INHIBIT}\n",
    # This unit cannot be started by hand, and shuts the guests down only if it is active. So it waits instead.
    "pve-guests": f"[Service]\nExecStartPre=/bin/sh -c 'while test -e {_INHIBIT}; do sleep 2; done'\n",
}
"""These services start, replicate and back up guests. They stay off, also after a reboot, until the guests are held."""

Run = Callable[..., tuple[int, str]]


def run_program(*argv: str) -> tuple[int, str]:
    """Return the exit status and the output of a program."""
    try:
        result = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    except OSError as error:
        return 127, str(error)
    return result.returncode, (result.stdout + result.stderr).strip()


def _refuse(reason: str) -> NoReturn:
    os.write(2, f"{reason}\n".encode())
    sys.exit(_REFUSED)


def write_database(file: Path, entries: dict[str, bytes | None], version: int, now: int) -> None:
    """Write a pmxcfs database with these paths, of which those without content are directories."""
    parents = {str(parent) for path in entries for parent in Path(path).parents} - {"."}
    inodes = {path: number for number, path in enumerate(sorted({*entries, *parents}), 2)}
    # New inodes are numbered after the version, so it must not be lower than any inode.
    rows: list[tuple[object, ...]] = [(0, 0, max(version, len(inodes) + 1), 0, now, 8, "__version__", None)]
    for path, inode in inodes.items():
        parent, _, name = path.rpartition("/")
        data = entries.get(path)
        rows.append((inode, inodes.get(parent, 0), inode, 0, now, 4 if data is None else 8, name, data or None))
    numbers = ", ".join(f"{column} INTEGER NOT NULL" for column in ("parent", "version", "writer", "mtime", "type"))
    file.unlink(missing_ok=True)
    file.touch(0o600)
    with contextlib.closing(sqlite3.connect(file)) as database, database:
        database.execute(
            f"CREATE TABLE tree (inode INTEGER PRIMARY KEY NOT NULL, {numbers}, name TEXT NOT NULL, data BLOB)"
        )
        database.executemany("INSERT INTO tree VALUES (?, ?, ?, ?, ?, ?, ?, ?)", rows)


class Restore:
    """The stages, on the file system at *root*."""

    def __init__(self, root: Path, run: Run = run_program) -> None:
        self.root, self.run = root, run
        self.state: dict[str, Any] = json.loads(self._read(f"{DIRECTORY}/state.json") or '{"stages": [], "notes": []}')
        self.payload: dict[str, Any] = json.loads(self._read(f"{DIRECTORY}/payload.json") or "{}")

    def _read(self, path: str) -> bytes:
        try:
            return (self.root / path).read_bytes()
        except FileNotFoundError:
            return b""

    def _write(self, path: str, data: bytes, mode: int = 0o600) -> None:
        file = self.root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        if path.startswith("etc/pve/"):
            temporary = file.with_name(f"{file.name}.tmp.{os.getpid()}")
            with os.fdopen(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as stream:
                stream.write(data)
            temporary.rename(file)
            return
        replace_file(file, data, mode=mode)
        # The directories may be new, such as those of a file that is set aside.
        for directory in Path(path).parents[1:]:
            sync_path(self.root / directory)

    def _remove(self, path: str) -> None:
        file = self.root / path
        file.unlink(missing_ok=True)
        with contextlib.suppress(FileNotFoundError):
            sync_path(file.parent)

    def _aside(self, path: str) -> str:
        return f"{DIRECTORY}/replaced/{self.state['attempt']}/{path}"

    def _set_aside(self, path: str) -> None:
        """Keep the first version of a file that this attempt has seen."""
        if (self.root / path).exists() and not (self.root / self._aside(path)).exists():
            self._write(self._aside(path), self._read(path), (self.root / path).stat().st_mode & 0o777)

    def _replace(self, path: str, data: bytes, mode: int = 0o644) -> None:
        self._set_aside(path)
        self._write(path, data, mode)

    def _install(self, group: str) -> None:
        for path, (data, mode) in self.payload[group].items():
            self._replace(path, base64.b64decode(data), mode)

    def _record(self, *stages: str, without: tuple[str, ...] = ()) -> None:
        self.state["stages"] = sorted({*self.state["stages"], *stages} - set(without))
        self.state["notes"] = list(dict.fromkeys(self.state["notes"]))
        self._write(f"{DIRECTORY}/state.json", json.dumps(self.state).encode())

    def _require(self, *argv: str) -> None:
        status, output = self.run(*argv)
        if status:
            sys.exit(f"{' '.join(argv)} failed: {output}")

    def _try(self, what: str, *argv: str) -> None:
        status, output = self.run(*argv)
        if status:
            self.state["notes"].append(f"{what}: {output.partition(chr(10))[0] or f'exit status {status}'}")

    def stage(self, payload: bytes) -> None:
        """Save the program and the payload. Stages whose effect has outlasted an earlier attempt stay recorded."""
        self.payload = json.loads(payload)
        self._write(f"{DIRECTORY}/program.py", self.payload["program"].encode())
        self._write(f"{DIRECTORY}/payload.json", payload)
        if withheld := self.payload.get("withheld"):
            self._write(WITHHELD_LIST, withheld.encode(errors="replace"))
        if "network-trial" in self.state["stages"]:
            # An aborted run has left its trial behind. This login proves that the network works as it is.
            self._remove(f"{_INTERFACES}.new")
        importing = (stage for stage in self.state["stages"] if stage.startswith("importing "))
        lasting = set(self.state["stages"]) & {*self.payload["lasting"], *importing}
        self.state.update(attempt=self.payload["attempt"], stages=sorted(lasting), notes=[])
        self._record()

    def files(self) -> None:
        """Restore the host keys and harmless settings, and save the other settings for the operator to review."""
        self._install("files")
        differing = []
        for path, (data, mode) in self.payload["review"].items():
            if self._read(path) != base64.b64decode(data):
                self._write(f"{DIRECTORY}/review/{path}", base64.b64decode(data), mode)
                differing.append(path)
        if differing:
            self.state["notes"].append(
                "Settings that depend on the hardware or on packages were not applied. Compare the old files in "
                f"/{DIRECTORY}/review: {', '.join(differing[:8])}{', and more' if differing[8:] else ''}"
            )
        if any(path.startswith("etc/ssh/") for path in self.payload["files"]):
            self._require("systemctl", "reload-or-restart", "ssh")
        self._record("files")

    def network(self) -> None:
        """Apply the network configuration on trial. A timer reverts it, and so does pvenetcommit after a reboot."""
        self.run("systemctl", "stop", f"{_REVERT_UNIT}.timer")
        if "network-trial" not in self.state["stages"]:
            self.state["new_network_files"] = [
                path for path in self.payload["network"] if not (self.root / path).exists()
            ]
            self.state["network_files"] = list(self.payload["network"])
        for path in self.payload["network"]:
            if path not in self.state["new_network_files"]:
                self._set_aside(path)
        self._record("network-trial", without=("network-reverted",))
        program = ("python3", "-I", "-S", f"/{DIRECTORY}/program.py", "revert_network")
        timer = (f"--unit={_REVERT_UNIT}", f"--on-active={REVERT_SECONDS}", "--timer-property=AccuracySec=1")
        self._require("systemd-run", "--quiet", "--collect", *timer, *program)
        if previous := self._read(self._aside(_INTERFACES)):
            self._replace(f"{_INTERFACES}.new", previous)
        for path, (data, mode) in self.payload["network"].items():
            self._write(path, base64.b64decode(data), mode)
        # ifreload also fails for a mere warning, so the addresses and a new login decide.
        self._try("Check the bridges and bonds, because ifreload reported", "timeout", "60", "ifreload", "-a")
        self._record()

    def revert_network(self) -> None:
        """Put back the network configuration of the installation, unless the trial was confirmed."""
        if "network-trial" not in self.state["stages"]:
            return
        for path in self.state["network_files"]:
            if path in self.state["new_network_files"]:
                self._remove(path)
            else:
                self._write(path, self._read(self._aside(path)), 0o644)
        self._remove(f"{_INTERFACES}.new")
        self.run("timeout", "60", "ifreload", "-a")
        self._record("network-reverted", without=("network-trial",))

    def keep_network(self) -> None:
        """Confirm the trial, unless the timer or a reboot has reverted it."""
        if any(self._read(path) != base64.b64decode(data) for path, (data, _) in self.payload["network"].items()):
            _refuse("the network configuration has been reverted")
        self._remove(f"{_INTERFACES}.new")
        self._record("network", without=("network-trial",))
        self.run("systemctl", "stop", f"{_REVERT_UNIT}.timer")

    def storage(self) -> None:
        """Import the data pools and mount the data file systems. A failure only keeps the affected guests held."""
        for pool in self.payload["pools"]:
            importing, problem = f"importing {pool}", ""
            if self.run("zpool", "list", "-H", "-o", "name", pool)[0]:
                self._record(importing)
                problem = self._import_pool(pool)
            # An interrupted attempt may have imported the pool without mounting it.
            if importing in self.state["stages"] and (problem := problem or self._mount_pool(pool)):
                self.state["notes"].append(f"The ZFS pool {pool} was not imported: {problem}")
            self._record(without=(importing,))
        fstab = self._read("etc/fstab").decode("latin-1")
        mounted = {line.split()[1] for line in fstab.splitlines() if line.split()[1:] and not line.startswith("#")}
        if added := [line for line in self.payload["fstab"] if line.split()[1] not in mounted]:
            self._replace("etc/fstab", "\n".join([*fstab.splitlines(), *added, ""]).encode("latin-1"))
        self._install("units")
        self.run("systemctl", "daemon-reload")
        for line in self.payload["fstab"]:
            point, options = line.split()[1].replace("\\040", " "), line.split()[3].split(",")
            (self.root / point.lstrip("/")).mkdir(parents=True, exist_ok=True)
            if "noauto" not in options and not os.path.ismount(point):
                self._try(f"{point} was not mounted", "timeout", "30", "mount", point)
        for unit in (Path(path).name for path in self.payload["units"]):
            self._try(f"{unit} was not started", "timeout", "30", "systemctl", "enable", "--now", unit)
        self._check_vzdump_paths()
        self._record("storage")

    def _check_vzdump_paths(self) -> None:
        """Note the paths in vzdump.conf that were on the old system disk. The data file systems must be mounted."""
        settings = self._read("etc/vzdump.conf").decode("latin-1")
        for key, path in re.findall(r"(?m)^(script|tmpdir|dumpdir)\s*:\s*(/.*?)\s*$", settings):
            if not (self.root / path.lstrip("/")).exists():
                self.state["notes"].append(
                    f"Backups on this node fail until you restore {path}, or remove {key} from /etc/vzdump.conf."
                )

    def _import_pool(self, pool: str) -> str:
        """Import a pool without mounting it. Force it only if this node was its last user."""
        command = ["timeout", "120", "zpool", "import", "-N", "-d", "/dev/disk/by-id"]
        status, output = self.run(*command, pool)
        if status and "no such pool" in output:
            command = command[:-2]
            status, output = self.run(*command, pool)
        last_user = re.search(r"Last accessed by ([^\s.]+)", output)
        if status and last_user:
            if last_user[1] != self.payload["name"]:
                return f"it was last used by {last_user[1]}"
            status, output = self.run(*command, "-f", pool)
        # For a damaged pool, the standard output has the advice to destroy it, and precedes the error.
        errors = re.findall(r"(?m)^cannot .*", output) or output.splitlines() or ["zpool import timed out"]
        return str(errors[0]) if status else ""

    def _mount_pool(self, pool: str) -> str:
        """Mount the datasets of an imported pool. Export the pool instead if they could hide a system directory."""
        status, output = self.run("zfs", "list", "-H", "-r", "-t", "filesystem", "-o", "mountpoint,name", pool)
        datasets = sorted(line.split("\t") for line in output.splitlines() if line.startswith("/"))
        if status or any(_SYSTEM_MOUNT.fullmatch(point) for point, _ in datasets):
            self.run("zpool", "export", pool)
            return "its datasets could not be listed" if status else "it would be mounted over a system directory"
        self._try(f"Not all datasets of {pool} were mounted", "zfs", "mount", "-a")
        return ""

    def join(self) -> None:
        """Take over the node's name and corosync files, and start pmxcfs with an empty or the rebuilt database."""
        guest = next(self.root.glob("etc/pve/nodes/*/*/[0-9]*.conf"), None)
        if guest and not ("joining" in self.state["stages"] and self._read(f"etc/pve/{self.payload['origin']}")):
            _refuse(f"{guest} was created after the plan was made")
        if "joining" not in self.state["stages"]:
            self.state["login_keys"] = self._read("root/.ssh/authorized_keys").decode("latin-1").splitlines()
            for path in self.payload["keep_own"]:
                self._set_aside(f"etc/pve/{path}")
            self._record("joining")
        # root's authorized_keys is in /etc/pve. sshd falls back to the second file.
        self._add_lines(_SPARE_KEYS, self.state["login_keys"])
        self._write(_INHIBIT.lstrip("/"), b"")
        for unit, text in _DROP_INS.items():
            self._write(f"etc/systemd/system/{unit}.service.d/pvefleet-restore.conf", text.encode(), 0o644)
        self._require("systemctl", "daemon-reload")
        self._require("systemctl", "stop", "pvescheduler", "pve-ha-lrm", "pve-ha-crm")
        try:
            self._require("systemctl", "stop", "pve-cluster", "corosync")
            self._replace_identity()
        finally:
            self.run("systemctl", "reset-failed", "pve-cluster", "corosync")
            self._require("systemctl", "start", "pve-cluster")
        if self.payload["corosync"]:
            self._require("systemctl", "start", "corosync")
        if self.payload["qdevice"]:
            self._try("The QDevice client was not started", "systemctl", "enable", "--now", "corosync-qdevice")
        self._record()

    def _replace_identity(self) -> None:
        old_name, name = socket.gethostname().partition(".")[0], self.payload["name"]
        self._install("hosts")
        if old_name != name:
            if not self.payload["hosts"]:
                word = rb"(?<=\s)" + re.escape(old_name.encode()) + rb"(?![\w-])"
                self._replace("etc/hosts", re.sub(word, name.encode(), self._read("etc/hosts")))
            self._replace("etc/hostname", f"{name}\n".encode())
            self._require("hostname", name)
        # A leftover write-ahead log would be applied to the new database.
        for path in (f"{_DATABASE}{suffix}" for suffix in ("", "-wal", "-shm")):
            self._set_aside(path)
        for suffix in ("-wal", "-shm", ""):
            self._remove(f"{_DATABASE}{suffix}")
        self._install("corosync")
        if self.payload["corosync"] and "etc/corosync/authkey" not in self.payload["corosync"]:
            self._write("etc/corosync/authkey", os.urandom(256), 0o400)
        if self.payload["pve"]:
            entries = {path: data and base64.b64decode(data) for path, data in self.payload["pve"].items()}
            entries |= {
                path: data for path in self.payload["keep_own"] if (data := self._read(self._aside(f"etc/pve/{path}")))
            }
            keys = (entries.get("priv/authorized_keys") or b"").decode("latin-1").splitlines()
            lines = dict.fromkeys((*keys, *self.state["login_keys"]))
            entries["priv/authorized_keys"] = "".join(f"{line}\n" for line in lines).encode("latin-1")
            write_database(self.root / f"{_DATABASE}.new", entries, self.payload["version"], self.payload["now"])
            (self.root / f"{_DATABASE}.new").rename(self.root / _DATABASE)
            sync_path((self.root / _DATABASE).parent)
        self._record("joined", *(() if self.payload["corosync"] else ("standalone",)), without=("joining",))

    def _add_lines(self, path: str, lines: list[str]) -> None:
        present = self._read(path).decode("latin-1").splitlines()
        if missing := [line for line in lines if line not in present]:
            self._replace(path, "".join(f"{line}\n" for line in (*present, *missing)).encode("latin-1"), 0o600)

    def guests(self) -> None:
        """Create the configurations of guests that no node has. pmxcfs rejects an ID that is in use."""
        for path, data in self.payload["guests"].items():
            file = self.root / "etc/pve" / path
            if not any(self.root.glob(f"etc/pve/nodes/*/*/{file.name}")):
                file.parent.mkdir(parents=True, exist_ok=True)
                self._write(f"etc/pve/{path}", base64.b64decode(data))
        self._record("guests")

    def finish(self) -> None:
        """With quorum: publish the node's keys and certificate, and start the services that act on guests."""
        self._require("pvecm", "updatecerts")
        self._add_lines(_CLUSTER_KEYS, self.state["login_keys"])
        self._require("systemctl", "restart", "pvedaemon", "pveproxy", "pvestatd")
        self._remove(_INHIBIT.lstrip("/"))
        for unit in _DROP_INS:
            self._remove(f"etc/systemd/system/{unit}.service.d/pvefleet-restore.conf")
        self._require("systemctl", "daemon-reload")
        self._require("systemctl", "start", "pve-ha-crm", "pve-ha-lrm", "pvescheduler")
        working = self._read("root/.ssh/authorized_keys").decode("latin-1").splitlines()
        spare = self._read(_SPARE_KEYS).decode("latin-1").splitlines()
        if others := [line for line in spare if line not in working]:
            self._write(_SPARE_KEYS, "".join(f"{line}\n" for line in others).encode("latin-1"))
        else:
            self._remove(_SPARE_KEYS)
        self._record("joined", "finished", without=("joining",))


def main(stage: str) -> None:
    """Run one stage. The lock keeps the revert timer and the confirmation apart."""
    os.umask(0o022)
    directory = Path("/", DIRECTORY)
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    with (directory / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        arguments = [os.fdopen(0, "rb").read()] if stage == "stage" else []
        getattr(Restore(Path("/")), stage)(*arguments)


if __name__ == "__main__":
    main(sys.argv[1])
