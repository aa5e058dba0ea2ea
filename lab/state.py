"""The lab's state directory on the workstation: its files, and the lock that shows whether a lab is running."""

from __future__ import annotations

import fcntl
import os
import time
from dataclasses import dataclass
from pathlib import Path

from lab.errors import LabError
from lab.program import LAB_PROGRAM
from lab.spec import BMC_PORT, LINKS, OUTSIDE_PORT, LabSpec

BMC_USER = "fleet"
_CLAIM_TRIES = 20


@dataclass(frozen=True, slots=True)
class StateDir:
    """The state directory of one lab, ``.lab`` by default.

    The lab's own processes hold the lock on ``lab.pid``, so the lock is released as soon as the last of them exits,
    even after a crash.
    """

    path: Path

    @property
    def pid_file(self) -> Path:
        """The file with the PID of the lab's outer process. It is locked while the lab runs."""
        return self.path / "lab.pid"

    @property
    def spec_file(self) -> Path:
        """The file with the lab's specification, as JSON."""
        return self.path / "lab.json"

    @property
    def control(self) -> Path:
        """The control socket."""
        return self.path / "control.sock"

    @property
    def log(self) -> Path:
        """The log file with the output of the lab's processes."""
        return self.path / "lab.log"

    @property
    def diagnosis(self) -> Path:
        """The file with the nodes' status and logs after a failed start."""
        return self.path / "diagnosis.txt"

    @property
    def mount_point(self) -> Path:
        """The directory on which the sandbox mounts its tmpfs. Outside the sandbox, it appears empty."""
        return self.path / "mnt"

    @property
    def identity(self) -> Path:
        """The private key that every node accepts for root."""
        return self.path / "id_ed25519"

    @property
    def known_hosts(self) -> Path:
        """The nodes' host keys, by node name."""
        return self.path / "known_hosts"

    @property
    def root_password(self) -> Path:
        """The file with the root password of all nodes, which their API accepts."""
        return self.path / "root-password"

    @property
    def bmc_password(self) -> Path:
        """The file with the password of all BMCs."""
        return self.path / "bmc-password"

    @property
    def bmc_certificate(self) -> Path:
        """The self-signed certificate of all BMCs."""
        return self.path / "bmc.pem"

    @property
    def hosts_toml(self) -> Path:
        """The inventory of this lab."""
        return self.path / "hosts.toml"

    def claim(self) -> int:
        """Lock the directory for a new lab, and remove the files of the previous lab.

        Returns:
            The locked descriptor, which the lab must inherit.

        Raises:
            LabError: a lab is already running in the directory.
        """
        self.path.mkdir(parents=True, exist_ok=True)
        descriptor = os.open(self.pid_file, os.O_RDWR | os.O_CREAT, 0o644)
        for _ in range(_CLAIM_TRIES):
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError:
                # Retry, because `alive` in another process holds the lock briefly.
                time.sleep(0.01)
        else:
            os.close(descriptor)
            raise LabError(f"a lab is already running in {self.path}. Stop it: {LAB_PROGRAM} lab.down")
        os.ftruncate(descriptor, 0)
        secrets = (self.identity, self.root_password, self.bmc_password)
        for stale_file in (
            self.control,
            self.hosts_toml,
            self.known_hosts,
            self.bmc_certificate,
            self.spec_file,
            *secrets,
        ):
            stale_file.unlink(missing_ok=True)
        self.mount_point.mkdir(exist_ok=True)
        return descriptor

    def alive(self) -> bool:
        """Return whether a lab is running in this directory."""
        try:
            descriptor = os.open(self.pid_file, os.O_RDONLY)
        except FileNotFoundError:
            return False
        try:
            fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        else:
            return False
        finally:
            os.close(descriptor)

    def wait_until_stopped(self, seconds: float) -> bool:
        """Wait until the lab has stopped. Return False if it is still running after *seconds*."""
        deadline = time.monotonic() + seconds
        while self.alive():
            if time.monotonic() > deadline:
                return False
            time.sleep(0.02)
        return True

    def pid(self) -> int:
        """Return the PID of the lab's outer process."""
        return int(self.pid_file.read_text())


def write_secret(path: Path, text: str) -> None:
    """Write a file that only its owner can read."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with os.fdopen(descriptor, "w") as file:
        file.write(text)


def hosts_toml_text(spec: LabSpec, fingerprint: str = "") -> str:
    """Return the lab's inventory in the hosts.toml format. Its paths are relative to the inventory file.

    Args:
        spec: the lab's specification.
        fingerprint: the SHA-256 fingerprint of the BMCs' certificate. If it is empty, the BMCs are omitted.
    """
    lines = [
        f"# Generated by {LAB_PROGRAM} lab.up, which overwrites this file on every start.",
        'known_hosts = "known_hosts"',
        "",
        f"[clusters.{spec.cluster}]",
        "default = true",
        "policy.connect_seconds = 4    # lab nodes respond quickly or not at all",
        'user = "root"',
        'identity = "id_ed25519"',
    ]
    for node in spec.members:
        first, *others = (f'"{node.outside(link)}:{OUTSIDE_PORT}"' for link in LINKS)
        links = ", ".join(f'"{node.address(link)}"' for link in spec.rings)
        lines += [
            "",
            f"[clusters.{spec.cluster}.nodes.{node.name}]",
            f"address = {first}",
            f"alternatives = [{', '.join(others)}]",
            f"links = [{links}]",
        ]
        if fingerprint:
            lines += [
                f"[clusters.{spec.cluster}.nodes.{node.name}.bmc]",
                'type = "redfish"',
                f'address = "{node.bmc}:{BMC_PORT}"',
                f'user = "{BMC_USER}"',
                'password = { file = "bmc-password" }',
                f'fingerprint = "SHA256:{fingerprint}"',
                'system = "1"',
            ]
    return "\n".join(lines) + "\n"
