"""The emulated `pmxcfs [-f] [-l]`, which mounts /etc/pve. `-f` stays in the foreground, and `-l` is local mode."""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import os
import sys
import syslog
import threading
import time
import traceback
from pathlib import Path

from lab.pve.layout import ETC_PVE, PMXCFS_DIR, PMXCFS_PID, NodeSettings, node_name

from .load_check import CannotLoad

LOCK_TRIES = 10
MNT_DETACH = 2
KERNEL_CACHE_MARKER = Path("/etc/pvelab/kernel-remembers")
"""If this file exists, the kernel caches names and sizes for one second, as on a real node. Changes from other nodes
then appear late, and a file that has grown is read truncated. Otherwise, every change is visible immediately.
"""
MINIMAL_ATTR_TIMEOUT = 0.01
"""The seconds for which the kernel caches attributes without the marker. This covers one command's access to one file,
which would otherwise query them five times.
"""
_LOOP_ENDED = (7, 8)
"""The results of libfuse, depending on its version, when a signal has ended its loop. The real pmxcfs then exits 0."""


def main(argv: list[str]) -> int:
    """Run the daemon, or start it and return once /etc/pve is mounted."""
    unknown = [arg for arg in argv if arg not in ("-f", "-l", "-d", "--foreground", "--local", "--debug")]
    if unknown:
        print(f"too many arguments\nUsage:\n  pmxcfs [OPTION...]\nunknown: {unknown[0]}", file=sys.stderr)
        return 255
    settings = NodeSettings.load()
    if node_name() != settings.name:
        hint = "to a non-loopback IP address - missing entry in '/etc/hosts' or DNS?"
        print(f"[main] crit: Unable to resolve node name '{node_name()}' {hint}", file=sys.stderr)
        return 255
    PMXCFS_DIR.mkdir(parents=True, exist_ok=True)
    lock = _lock()
    if lock is None:
        print("[main] crit: unable to acquire pmxcfs lock: Resource temporarily unavailable", file=sys.stderr)
        return 255
    if {"-f", "--foreground"} & set(argv):
        return _run(settings, local=bool({"-l", "--local"} & set(argv)), ready=lambda: None)
    return _daemonise(settings, local=bool({"-l", "--local"} & set(argv)))


def _lock() -> int | None:
    """Acquire the lock that excludes a second pmxcfs. Return its descriptor, or None after ten seconds."""
    fd = os.open(PMXCFS_DIR / ".pmxcfs.lockfile", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    for attempt in range(LOCK_TRIES):
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if attempt == 0:
                print("[main] notice: unable to acquire pmxcfs lock - trying again", file=sys.stderr)
            time.sleep(1.0)
        else:
            return fd
    return None


def _daemonise(settings: NodeSettings, *, local: bool) -> int:
    reader, writer = os.pipe()
    pid = os.fork()
    if pid:
        os.close(writer)
        return 0 if os.read(reader, 1) == b"+" else 255
    os.close(reader)
    null = os.open(os.devnull, os.O_RDWR)
    started_manually = "INVOCATION_ID" not in os.environ
    if started_manually:
        os.setsid()  # Under PID 1, the session must be kept, because it identifies the unit.

    def ready() -> None:
        os.dup2(null, 2)
        os.write(writer, b"+")
        os.close(writer)

    for fd in (0, 1) if started_manually else (0, 1, 2):
        os.dup2(null, fd)
    return _run(settings, local=local, ready=ready)


def _run(settings: NodeSettings, *, local: bool, ready: object) -> int:
    syslog.openlog("pmxcfs", syslog.LOG_PID, syslog.LOG_DAEMON)
    threading.excepthook = _exit_on_thread_exception
    try:
        return _mount(settings, local=local, ready=ready)
    except CannotLoad as error:
        for line in error.args:
            syslog.syslog(syslog.LOG_CRIT, line)
        database = PMXCFS_DIR / "config.db"
        syslog.syslog(syslog.LOG_CRIT, f"[main] crit: memdb_open failed - unable to open database '{database}'")
        return 255
    except Exception as error:
        syslog.syslog(syslog.LOG_CRIT, f"[main] crit: {error!r}")
        return 255


def _exit_on_thread_exception(args: threading.ExceptHookArgs) -> None:
    """Log an uncaught thread exception and exit. Without the thread, the daemon would hang silently."""
    for line in "".join(traceback.format_exception(args.exc_value)).splitlines():
        syslog.syslog(syslog.LOG_CRIT, f"[main] crit: {line}")
    os._exit(255)


def _mount(settings: NodeSettings, *, local: bool, ready: object) -> int:
    from . import ipc
    from .daemon import Daemon, log
    from .fuse_ops import PveFilesystem

    def notice(message: str) -> None:
        log("main", "notice", message)
        print(f"[main] notice: {message}", file=sys.stderr, flush=True)

    notice(f"resolved node name '{settings.name}' to '{settings.links[0]}' for default node IP address")
    daemon = Daemon(settings, local=local)
    if not daemon.clustered:
        notice("forcing local mode (although corosync.conf exists)" if local else "no corosync.conf: local mode")
    # A killed pmxcfs leaves a stale mount, which prevents a new mount.
    with contextlib.suppress(OSError):
        ctypes.CDLL(None).umount2(str(ETC_PVE).encode(), MNT_DETACH)

    def mounted() -> None:
        PMXCFS_PID.write_text(f"{os.getpid()}\n")
        ipc.serve(daemon.answer_tool)
        assert callable(ready)
        ready()

    from mfusepy import FUSE

    kernel_cache = KERNEL_CACHE_MARKER.exists()
    entry, size = (1.0, 1.0) if kernel_cache else (0, MINIMAL_ATTR_TIMEOUT)
    timeouts = {"entry_timeout": entry, "attr_timeout": size, "negative_timeout": 0}
    try:
        FUSE(
            PveFilesystem(daemon, mounted, kernel_cache=kernel_cache),
            str(ETC_PVE),
            raw_fi=True,
            foreground=True,
            fsname="/dev/fuse",
            default_permissions=True,
            allow_other=True,
            hard_remove=True,
            **timeouts,
        )
    except RuntimeError as error:
        if error.args[0] not in _LOOP_ENDED:
            raise
    finally:
        log("main", "notice", "teardown filesystem")
        daemon.stop()
        PMXCFS_PID.unlink(missing_ok=True)
        ipc.SOCKET.unlink(missing_ok=True)
    log("main", "notice", "exit proxmox configuration filesystem (0)")
    return 0
