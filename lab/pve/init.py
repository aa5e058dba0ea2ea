"""Run as PID 1 of a lab node: start the units, reap children, write logs, and serve systemctl and systemd-run."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
import time
import uuid
from pathlib import Path

from . import devlog, journal, process
from .control import Control
from .layout import BOOT_ID, CONTROL_SOCKET, INVOCATIONS, LOG_DIR, REBOOT_STATUS, UNIT_STATES
from .unit_manager import Init, link_invocation

KERNEL_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")


def _new_boot_id() -> None:
    """Give this boot its own ID. All nodes share the host kernel's boot ID, which survives their reboots."""
    BOOT_ID.parent.mkdir(mode=0o755, exist_ok=True)
    boot_id = str(uuid.uuid4())
    BOOT_ID.write_text(f"{boot_id}\n")
    with (LOG_DIR / "boots").open("a") as file:
        file.write(f"{boot_id.replace('-', '')} {time.time():.6f}\n")
    mount = ["mount", "--bind", str(BOOT_ID), str(KERNEL_BOOT_ID)]
    pid = os.posix_spawnp("mount", mount, {"PATH": process.PATH})
    os.waitpid(pid, 0)


def _compile() -> None:
    """Compile the package for this node's Python if the installer could not. Commands then start three times faster."""
    package = Path(__file__).parent
    if not (package / "__pycache__").exists():
        argv = [
            sys.executable,
            "-I",
            "-S",
            "-m",
            "compileall",
            "-q",
            "--invalidation-mode",
            "unchecked-hash",
            str(package),
        ]
        os.posix_spawn(sys.executable, argv, {"PATH": process.PATH})


async def _serve() -> str:
    """Run until shutdown, and return the requested action: `reboot`, `poweroff`, or an empty string after a signal."""
    loop = asyncio.get_running_loop()
    init = Init()
    loop.add_signal_handler(signal.SIGCHLD, init.reap)
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGPWR):
        loop.add_signal_handler(number, init.shutting_down.set)
    devlog.listen(init.unit_of)
    Control(init).listen(CONTROL_SOCKET)
    _compile()
    init.background(init.boot())
    await init.shutting_down.wait()
    action = "rebooting" if init.ending == "reboot" else "powering down"
    journal.write("systemd-logind", f"System is {action}.", ident="systemd-logind")
    await init.shut_down()
    journal.write("system", "Shutting down.", ident="systemd", pid=1)
    return init.ending


def main(_argv: list[str]) -> int:
    """Run as PID 1 until shutdown. The exit status tells the host whether a reboot was requested."""
    for path in (LOG_DIR, UNIT_STATES, INVOCATIONS, Path("/run/systemd/system"), Path("/run/lock"), Path("/run/sshd")):
        path.mkdir(parents=True, exist_ok=True)
    link_invocation("pve-guests.service", "active")
    _new_boot_id()
    journal.write("system", f"Starting node {os.uname().nodename}", ident="systemd", pid=1)
    try:
        ending = asyncio.run(_serve())
    except Exception as error:
        journal.write("system", f"PID 1 died: {json.dumps(repr(error))}", ident="systemd", pid=1, priority=0)
        raise
    return REBOOT_STATUS if ending == "reboot" else 0
