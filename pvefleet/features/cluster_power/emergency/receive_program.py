"""The entry points of the emergency job on a node. This source is sent to the nodes; use only the standard library."""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
import shutil
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from pvefleet.features.cluster_power.emergency.host_program import Host
from pvefleet.features.cluster_power.emergency.job import Job
from pvefleet.features.cluster_power.emergency.job_state import BASE, JobState
from pvefleet.features.cluster_power.emergency.order import BOOTSTRAP, STATE_DIRECTORY, Order
from pvefleet.features.cluster_power.emergency.record import NodeRecord

UNIT = "pvefleet-emergency"
_BOOT_ID = "/proc/sys/kernel/random/boot_id"
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_TICK_SECONDS = 0.2
_START_SECONDS = 10.0


def main(action: str, bundle: Mapping[str, Any]) -> None:
    """Receive the job and print the result as JSON, or run the job."""
    os.umask(0o077)
    os.environ.update(PATH=_PATH, HOME="/root", LC_ALL="C.UTF-8")
    host = Host()
    if action == "receive":
        os.write(1, json.dumps(receive(host, bundle)).encode())
        return
    # Not truncated: if systemd was slow, the job has been started twice, and the other process may own the file.
    with host.path(f"{STATE_DIRECTORY}/alive").open("a") as alive:
        try:
            fcntl.flock(alive, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return
        alive.write(str(os.getpid()))
        alive.flush()
        for _ in Job(JobState(host, bundle, first_record(host, bundle))).run():
            time.sleep(_TICK_SECONDS)


def first_record(host: Host, bundle: Mapping[str, Any]) -> NodeRecord:
    """Return the record with which the job begins."""
    boot_id = host.read(_BOOT_ID).strip()
    run, epoch = bundle["overridden"]
    return NodeRecord(bundle["order"]["run"], bundle["node"], boot_id, overridden_run=run, overridden_epoch=epoch)


def receive(host: Host, bundle: Mapping[str, Any]) -> dict[str, str]:
    """Take the lease and start the job. Return ``run`` and ``header`` of the job that is now running.

    Otherwise, return ``mismatch`` for a wrong identity, or ``error``. A job that is already running continues with
    the earlier of the two deadlines.
    """
    deadline, order = host.monotonic() + bundle["seconds"], Order(**bundle["order"])
    if mismatch := identity_mismatch(host, order, bundle["node"]):
        return {"mismatch": mismatch}
    host.path(STATE_DIRECTORY).mkdir(exist_ok=True)
    with host.path(f"{STATE_DIRECTORY}/receiving").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if _is_job_alive(host):
            running = json.loads(host.read(f"{STATE_DIRECTORY}/bundle"))["order"]
            earlier = min(deadline, float(host.read(f"{STATE_DIRECTORY}/deadline")))
            host.write(f"{STATE_DIRECTORY}/deadline", str(earlier))
            return {"run": running["run"], "header": running["header"]}
        for name in ("alive", "records"):
            host.remove(f"{STATE_DIRECTORY}/{name}")
        shutil.rmtree(host.path(f"{STATE_DIRECTORY}/inbox"), ignore_errors=True)
        host.path(f"{STATE_DIRECTORY}/inbox").mkdir()
        host.write(f"{STATE_DIRECTORY}/deadline", str(deadline))
        stored = {**bundle, "overridden": _take_lease(host, order)}
        if not (host.write(f"{STATE_DIRECTORY}/bundle", json.dumps(stored)) and _start_job(host)):
            for name in ("bundle", "lease"):
                host.remove(f"{STATE_DIRECTORY}/{name}")
            return {"error": "the job could not be started"}
    return {"run": order.run, "header": order.header}


def identity_mismatch(host: Host, order: Order, node: str) -> str:
    """Return why this host is not the *node* that the order is for, or an empty string."""
    hostname = host.read("/proc/sys/kernel/hostname").strip().partition(".")[0]
    if hostname != order.hostnames[node]:
        return f"the host is named {hostname}, not {order.hostnames[node]}"
    if order.boots.get(node) not in (None, host.read(_BOOT_ID).strip()):
        return "the node has rebooted since the shutdown began"
    authkey = ""
    with suppress(OSError):
        authkey = hashlib.sha256(host.path("/etc/corosync/authkey").read_bytes()).hexdigest()
    # The identity of the nodes that responded has been checked, and a member may have lost its key.
    if node not in order.boots and (not authkey or authkey != order.authkey):
        return "the node is not a member of this cluster"
    return ""


def _take_lease(host: Host, order: Order) -> tuple[str, str]:
    """Take the node's lease without waiting for any lock, and return the run and epoch that held it.

    The lease is a link into /run. It therefore ends with this boot, however the node goes down.
    """
    held = host.read(f"{BASE}/lease")
    holder, epoch, *_ = (*held.strip().split("\t"), "")
    lease = held if holder == order.run else f"{order.run}\t1\t{order.owner}\t{order.fingerprint}\n"
    host.write(f"{STATE_DIRECTORY}/lease", lease)
    host.link(f"{BASE}/lease", f"{STATE_DIRECTORY}/lease")
    return ("", "") if holder == order.run else (holder, epoch)


def _is_job_alive(host: Host) -> bool:
    pid = host.read(f"{STATE_DIRECTORY}/alive")
    return pid.isdecimal() and f"{STATE_DIRECTORY}/bundle" in host.read(f"/proc/{pid}/cmdline")


def _start_job(host: Host) -> bool:
    host.write(f"{STATE_DIRECTORY}/bootstrap.py", BOOTSTRAP)
    argv = ("/usr/bin/python3", "-ISB", f"{STATE_DIRECTORY}/bootstrap.py", "run", f"{STATE_DIRECTORY}/bundle")
    # Without default dependencies, the job outlives an orderly power-off that hangs, and can force it.
    properties = ("DefaultDependencies=no", "OOMScoreAdjust=-1000", "KillMode=process", f"SyslogIdentifier={UNIT}")
    unit = ("systemd-run", "--quiet", "--collect", f"--unit={UNIT}", *(f"--property={text}" for text in properties))
    if host.run((*unit, *argv), 3.0)[0] != 0:
        # systemd does not respond, or still has a unit of this name.
        host.detach(argv)
    end = host.monotonic() + _START_SECONDS
    while not _is_job_alive(host) and host.monotonic() < end:
        time.sleep(0.02)
    return _is_job_alive(host)
