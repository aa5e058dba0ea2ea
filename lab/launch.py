"""Start the lab's sandbox: open the listening sockets, enter the namespaces, and report the progress."""

from __future__ import annotations

import contextlib
import json
import os
import socket
import subprocess
import sys
from collections.abc import Callable
from dataclasses import asdict, dataclass
from pathlib import Path

from lab import cgroups, host
from lab.errors import LabError
from lab.spec import BMC_PORT, LINKS, MAX_BLOCK, OUTSIDE_PORT, LabSpec
from lab.state import StateDir

BMC = -1
"""The link number that marks the listener of a node's BMC."""

Listeners = list[tuple[str, int, socket.socket]]
_TREE = Path(__file__).resolve().parent.parent
_reservations: dict[int, socket.socket] = {}
"""The socket that reserves each address block for this process."""


@dataclass(slots=True)
class Sandbox:
    """A handle on the lab's outer process. Closing ``owner`` without calling ``release`` stops the lab."""

    process: subprocess.Popen[bytes]
    owner: int | None

    def release(self) -> None:
        """Detach the lab, so that it keeps running after this process exits."""
        if self.owner is not None:
            with contextlib.suppress(BrokenPipeError):
                os.write(self.owner, b"r")
            os.close(self.owner)
            self.owner = None


def open_listeners(spec: LabSpec) -> Listeners:
    """Listen on the loopback addresses of the nodes, their BMCs and the QNetd host.

    Returns:
        The name, the link and the socket of each listener.

    Raises:
        LabError: another lab or program uses one of the addresses.
    """
    with contextlib.ExitStack() as stack:
        listeners: Listeners = []
        for node in (*spec.members, spec.qnetd):
            endpoints = [(link, node.outside(link), OUTSIDE_PORT) for link in LINKS]
            if node != spec.qnetd:
                endpoints.append((BMC, node.bmc, BMC_PORT))
            for link, address, port in endpoints:
                listener = stack.enter_context(socket.socket())
                listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                try:
                    listener.bind((address, port))
                except OSError as error:
                    raise LabError(
                        f"cannot listen on {address}:{port} ({error.strerror}). Stop the lab that uses this address, "
                        "or choose another --block"
                    ) from error
                listener.listen(128)
                listeners.append((node.name, link, listener))
        stack.pop_all()
        return listeners


def free_block(first: int) -> int:
    """Return an unused address block, starting the search at *first*.

    The block stays reserved until this process exits, so concurrent processes never get the same block.
    """
    for block in range(first, MAX_BLOCK + 1, len(LINKS)):
        if not _reserve(block):
            continue
        try:
            listeners = open_listeners(LabSpec(block=block))
        except LabError:
            continue
        for _, _, listener in listeners:
            listener.close()
        return block
    raise LabError(f"no free address block at or above {first}")


def _reserve(block: int) -> bool:
    """Reserve a block by binding an abstract socket name. Return False if another process has reserved the block."""
    if block not in _reservations:
        reservation = socket.socket(socket.AF_UNIX)
        try:
            reservation.bind(f"\0pvelab-block-{block}")
        except OSError:
            reservation.close()
            return False
        _reservations[block] = reservation
    return True


def launch(
    state_dir: StateDir,
    spec: LabSpec,
    base: Path,
    lock: int,
    listeners: Listeners,
    report: Callable[[str], None],
    *,
    image: Path | None = None,
) -> Sandbox:
    """Start the sandbox and report its progress until it is ready. *image* is the boot image of the storage VMs."""
    read_end, report_end = os.pipe()
    owner_end, owner = os.pipe()
    config = {
        "spec": asdict(spec),
        "rootfs": str(base),
        "image": image and str(image),
        "state": str(state_dir.path),
        "report": report_end,
        "owner": owner_end,
        "listeners": [(node, link, listener.fileno()) for node, link, listener in listeners],
    }
    namespaces = ["--net", "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc"]
    argv = [host.tool("unshare", "util-linux"), *host.user_namespace(), *namespaces, "--"]
    path = f"{os.environ.get('PATH', '')}:{host.SEARCH_PATH}"
    lifeline, lifeline_end = os.pipe()
    with state_dir.log.open("wb") as log, os.fdopen(lifeline), os.fdopen(lifeline_end, "w"):
        if spec.systemd:
            config["cgroup"] = str(cgroups.create(lifeline, lock))
        process = subprocess.Popen(
            [*argv, sys.executable, "-m", "lab.sandbox", json.dumps(config)],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            env={"PATH": path, "PYTHONPATH": str(_TREE), "LANG": "C.UTF-8"},
            cwd=_TREE,
            pass_fds=[lock, lifeline_end, report_end, owner_end, *(listener.fileno() for _, _, listener in listeners)],
            start_new_session=True,
        )
    os.close(report_end)
    os.close(owner_end)
    os.write(lock, f"{process.pid}\n".encode())
    state_dir.spec_file.write_text(spec.to_json() + "\n")
    try:
        _wait_until_ready(read_end, state_dir, report)
    except BaseException:
        os.close(owner)
        process.kill()
        process.wait()
        raise
    return Sandbox(process, owner)


def _wait_until_ready(read_end: int, state_dir: StateDir, report: Callable[[str], None]) -> None:
    with os.fdopen(read_end) as lines:
        for line in lines:
            message = json.loads(line)
            if "error" in message:
                raise LabError(f"the lab failed to start: {message['error']}")
            if "ready" in message:
                return
            report(message["progress"])
    log_lines = state_dir.log.read_text(errors="replace").strip().splitlines()
    raise LabError(f"the lab failed to start: {log_lines[-1] if log_lines else 'no error message was logged'}")
