"""Emulate `pvecm updatecerts`, which creates this node's directories, SSH keys and certificate in /etc/pve.

The command runs at every start of pveproxy.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from . import certificates, cfs
from .layout import DOMAIN, ETC_PVE, NodeSettings, node_name
from .pmxcfs import ipc
from .pmxcfs.seed import NODE_DIRECTORIES

WAIT_SECONDS = 80.0
LOCK_SECONDS = 60.0
RELEASE_SECONDS = 20.0
TIMEOUT = (
    "got timeout when trying to ensure cluster certificates and base file hierarchy is set up"
    " - no quorum (yet) or hung pmxcfs?"
)
_possibly_held: set[Path] = set()
"""The locks whose mkdir reported an error, but which this process may nevertheless hold."""


def run(*, force: bool, silent: bool) -> int:
    """Run :func:`ensure_node_files` in a child process that is killed after 80 seconds, because pmxcfs may hang."""
    sys.stdout.flush()
    child = os.fork()
    if child == 0:
        os._exit(_child(force=force, silent=silent))
    end = time.monotonic() + WAIT_SECONDS
    while time.monotonic() < end:
        pid, status = os.waitpid(child, os.WNOHANG)
        if pid:
            return os.waitstatus_to_exitcode(status)
        time.sleep(0.05)
    os.kill(child, signal.SIGKILL)
    if silent:
        return 0
    print(TIMEOUT, file=sys.stderr)
    return 4


def _child(*, force: bool, silent: bool) -> int:
    try:
        ensure_node_files(force=force, silent=silent)
    except cfs.CommandError as error:
        print(error, file=sys.stderr, flush=True)
        return error.code
    return 0


def ensure_node_files(*, force: bool, silent: bool = False) -> None:
    """Create the missing files as soon as /etc/pve is writable. With *force*, also replace the node's certificate.

    A message is printed only if a certificate is generated.

    Raises:
        CommandError: the files could not be created within 80 seconds.
    """
    end = time.monotonic() + WAIT_SECONDS
    announced = silent
    while True:
        if _is_ready():
            if not announced and (force or not certificates.node_files(node_name())[0].exists()):
                print("(re)generate node files", *(["generate new node certificate"] * force), sep="\n", flush=True)
            announced = True
            try:
                _create_node_files(force=force)
                return
            except (OSError, cfs.CommandError, subprocess.SubprocessError) as error:
                # When all nodes boot at once, the membership changes repeatedly, and each change makes writes to
                # /etc/pve fail.
                if time.monotonic() > end:
                    raise cfs.CommandError(str(error)) from None
        elif time.monotonic() > end:
            raise cfs.CommandError(TIMEOUT, 4)
        time.sleep(0.25)


def _is_ready() -> bool:
    """Return whether /etc/pve is mounted, quorate and synchronized. Before that, its content may still be replaced."""
    try:
        return bool(ipc.ask({"op": "ping"})["synced"]) and os.path.ismount(ETC_PVE) and cfs.is_quorate()
    except OSError:
        return False


def _create_node_files(*, force: bool) -> None:
    name, address = node_name(), NodeSettings.load().links[0]
    node = ETC_PVE / "nodes" / name
    for directory in (ETC_PVE / "priv/lock", *(node / part for part in NODE_DIRECTORIES)):
        directory.mkdir(parents=True, exist_ok=True)
    with _locked("file-authorized_keys"):
        _merge_keys(name, address)
        certificates.make_ca()
    certificates.make_node_certificate(name, DOMAIN, address, force=force)
    _verify_directories(node)


def _verify_directories(node: Path) -> None:
    """Raise OSError if one of the node's directories is missing.

    While booting nodes synchronize /etc/pve, this node's tree may be replaced between two mkdir calls. The directories
    that were created or found earlier are then lost.
    """
    if missing := set(NODE_DIRECTORIES) - {path.name for path in node.iterdir()}:
        raise FileNotFoundError(f"{node} has no {', '.join(sorted(missing))}")


@contextmanager
def _locked(name: str) -> Iterator[None]:
    """Hold a cluster-wide lock. When all nodes boot together, they all request it at the same time."""
    lock = ETC_PVE / "priv/lock" / name
    end = time.monotonic() + LOCK_SECONDS
    while True:
        try:
            lock.mkdir()
            break
        except FileExistsError:
            if lock in _possibly_held and _holds_lock(lock):
                break
            if time.monotonic() > end:
                raise
            # Ask pmxcfs to remove the lock if it has expired. Its holder may also have released it in the meantime.
            with suppress(OSError):
                os.utime(lock, (0, 0))
            time.sleep(0.2)
        except OSError:
            # During a membership change, mkdir may succeed despite the error. The lock would then block all nodes for
            # minutes.
            _possibly_held.add(lock)
            raise
    try:
        yield
    finally:
        _possibly_held.discard(lock)
        _release(lock)


def _holds_lock(lock: Path) -> bool:
    """Return whether this node holds a lock. Only the holder is permitted to update the lock's mtime."""
    try:
        os.utime(lock)
    except OSError:
        return False
    return True


def _release(lock: Path) -> None:
    """Release a lock, retrying during membership changes. A lock that is left behind blocks all nodes for minutes."""
    end = time.monotonic() + RELEASE_SECONDS
    while True:
        try:
            lock.rmdir()
            return
        except FileNotFoundError:
            return
        except OSError:
            if time.monotonic() > end:
                raise
            time.sleep(0.2)


def _merge_keys(name: str, address: str) -> None:
    """Add this node's user key and host keys to the cluster's files."""
    key = Path("/root/.ssh/id_rsa.pub")
    if key.exists():
        _append_missing_lines(ETC_PVE / "priv/authorized_keys", [key.read_text().strip()])
    host_keys = [" ".join(path.read_text().split()[:2]) for path in sorted(Path("/etc/ssh").glob("ssh_host_*_key.pub"))]
    # PVE's commands verify this node's host key against this file.
    _append_missing_lines(
        ETC_PVE / "nodes" / name / "ssh_known_hosts", [f"{name} {host_key}" for host_key in host_keys]
    )
    _append_missing_lines(
        ETC_PVE / "priv/known_hosts",
        [f"{host} {host_key}" for host_key in host_keys for host in (name, address) if host],
    )


def _append_missing_lines(path: Path, lines: list[str]) -> None:
    present = path.read_text().splitlines() if path.exists() else []
    missing = [line for line in lines if line not in present]
    if missing:
        cfs.write(path, "".join(f"{line}\n" for line in [*present, *missing]))
