"""The ``zfs`` commands that Proxmox VE's ZFS storage plugin issues, including those of its error handlers.

They reach the node's storage VM if it has one, and otherwise the emulation. No other module knows the difference.
"""

from __future__ import annotations

import contextlib
import io
import time
from pathlib import Path

from .cfs import CommandError
from .layout import STORAGE_VM_IMAGE

_DESTROY_ATTEMPTS = 6
_LINK_TIMEOUT = 300
_TRACKED_QUOTA = "pve-storage:refquota"


def send_argv(dataset: str, snapshot: str, base: str, *, unencrypted: bool) -> list[str]:
    """Return the command that exports a volume. Without *base*, the stream is a full one."""
    incremental = ["-I", base] if base else []
    return ["zfs", "send", "-RpvU" if unencrypted else "-Rpv", *incremental, "--", f"{dataset}@{snapshot}"]


class ZfsPlugin:
    """The ZFS storages of the node whose file system is at *root*."""

    def __init__(self, root: Path = Path("/")) -> None:
        self._root = root

    def request(self, *argv: str) -> str:
        """Run ``zfs`` and return its output. The emulation runs in this process, which saves starting Python.

        Raises:
            CommandError: the command failed.
        """
        out, err = io.StringIO(), io.StringIO()
        if (self._root / STORAGE_VM_IMAGE.relative_to("/")).exists():
            from .storage_vm import client

            status = client.run(
                ("zfs", *argv), lambda data: out.write(data.decode()), lambda data: err.write(data.decode())
            )
        else:
            from .zfs import main
            from .zfs.store import Store

            with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
                status = main.run(Store(self._root), list(argv))
        if status:
            raise CommandError(f"zfs error: {err.getvalue().strip()}")
        return out.getvalue()

    def get(self, properties: str, name: str) -> list[str]:
        """Return the values of comma-separated properties."""
        return self.request("get", "-o", "value", "-Hp", properties, name).splitlines()

    def exists(self, name: str) -> bool:
        """Return whether a dataset or snapshot can be opened."""
        try:
            self.request("get", "-H", "name", name)
        except CommandError:
            return False
        return True

    def volume_sizes(self, parent: str) -> dict[str, int]:
        """Return the size in bytes of each dataset directly below *parent*, by its short name."""
        columns = "name,volsize,origin,type,refquota"
        listing = self.request("list", "-o", columns, "-t", "volume,filesystem", "-d1", "-Hp", parent)
        return {
            name.rpartition("/")[2]: int(volsize if kind == "volume" else refquota)
            for name, volsize, _, kind, refquota in (line.split("\t") for line in listing.splitlines())
            if name != parent
        }

    def snapshots(self, dataset: str) -> dict[str, tuple[str, int]]:
        """Return the GUID and creation time of each snapshot by its short name, oldest first."""
        listing = self.request("list", "-Hp", "-r", "-t", "snapshot", "-o", "name,guid,creation", dataset)
        rows = (line.split("\t") for line in listing.splitlines())
        return {name.partition("@")[2]: (guid, int(creation)) for name, guid, creation in rows}

    def create_zvol(self, dataset: str, size: int, *, sparse: bool) -> None:
        """Create a VM disk. Its size in bytes is rounded up to whole MiB."""
        self.request("create", *(["-s"] if sparse else []), "-V", f"{-(-size // 2**20) * 1024}k", dataset)
        deadline = time.monotonic() + _LINK_TIMEOUT
        while not (self._root / "dev/zvol" / dataset).exists():
            if time.monotonic() > deadline:
                name = dataset.rpartition("/")[2]
                raise CommandError(f"timeout: no zvol device link for '{name}' found after {_LINK_TIMEOUT} sec.")
            time.sleep(0.1)

    def create_subvol(self, dataset: str, size: int) -> None:
        """Create a container volume. A size of 0 means no quota."""
        quota = f"{size // 1024}k" if size else "none"
        self.request("create", "-o", "acltype=posixacl", "-o", "xattr=sa", "-o", f"refquota={quota}", dataset)

    def mount(self, dataset: str) -> None:
        """Mount a container volume unless it is mounted."""
        if self.get("mounted", dataset) != ["yes"]:
            self.request("mount", dataset)

    def destroy(self, dataset: str) -> None:
        """Destroy a volume with its snapshots, and retry while it is busy. A missing volume is not an error."""
        for attempts_left in reversed(range(_DESTROY_ATTEMPTS)):
            try:
                self.request("destroy", "-r", dataset)
            except CommandError as error:
                if "dataset is busy" in str(error) and attempts_left:
                    time.sleep(1)
                    continue
                if "dataset does not exist" not in str(error):
                    raise
            return

    def take_snapshot(self, dataset: str, snapshot: str, *, subvol: bool) -> None:
        """Create a snapshot. That of a container volume also records the quota, which ZFS does not roll back."""
        self.request("snapshot", f"{dataset}@{snapshot}")
        if subvol:
            self.request("set", f"{_TRACKED_QUOTA}={self.get('refquota', dataset)[0]}", f"{dataset}@{snapshot}")

    def roll_back(self, dataset: str, snapshot: str, *, subvol: bool) -> None:
        """Roll back to the newest snapshot. A container volume stays unmounted until it is activated again."""
        self.request("rollback", f"{dataset}@{snapshot}")
        if not subvol:
            return
        (quota,) = self.get(_TRACKED_QUOTA, f"{dataset}@{snapshot}")
        if quota.isdigit():
            self.request("set", f"refquota={int(quota) or 'none'}", dataset)
        try:
            self.request("unmount", dataset)
        except CommandError as error:
            if not str(error).endswith("not currently mounted"):
                raise

    def receive(self, dataset: str, base: str | None) -> None:
        """Import the stream on standard input.

        If the receive fails, the volume is rolled back to *base*, or destroyed if there is no base. This happens by
        name, however long the receive has waited, and even if a guest is using the volume by then.
        """
        import subprocess

        if base is None and self.exists(dataset):
            raise CommandError(f"volume '{dataset}' already exists")
        if base is not None and not self.exists(f"{dataset}@{base}"):
            raise CommandError(f"base snapshot '{dataset}@{base}' doesn't exist")
        argv = ["zfs", "recv", "-F", "-x", "encryption", "--", dataset]
        if status := subprocess.call(argv):
            action, name = ("destroy", dataset) if base is None else ("rollback", f"{dataset}@{base}")
            subprocess.call(["zfs", action, "-r", "--", name])
            cause = f"exit code {status}" if status > 0 else f"got signal {-status}"
            raise CommandError(f"command '{' '.join(argv)}' failed: {cause}")
