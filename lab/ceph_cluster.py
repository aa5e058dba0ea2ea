"""Set up real Ceph on the lab's nodes with `pveceph`, as an administrator would, and wait until it is healthy."""

from __future__ import annotations

import json
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from lab.errors import LabError
from lab.machine import Machine
from lab.site import Site
from lab.spec import CEPH_MONITORS, CEPH_POOL, link_address

STATUS = "ceph status --format json"
STORAGE = "ceph"
"""The RBD storage on the pool."""
SAMPLE_OBJECTS = tuple(f"sample-{number}" for number in range(8))
"""Objects in the pool. Each contains its own name."""
_TIMEOUT = 180.0
_PLACEMENT_GROUPS = 32
_LOGS = "hostname; tail -n 60 /var/log/ceph/*.log /var/log/pvelab/ceph*"


def create(site: Site, diagnosis: Path) -> None:
    """Create the monitors, managers, OSDs, a pool and its storage. OSDs are numbered in the order of their nodes.

    Raises:
        LabError: Ceph did not become healthy. Its logs are then in the file *diagnosis*.
    """
    try:
        _create(site)
    except LabError as error:
        logs = (machine.run(["sh", "-c", _LOGS], timeout=_TIMEOUT).stdout for machine in site.machines.values())
        diagnosis.write_bytes(b"".join(logs))
        raise LabError(f"{error} (details in {diagnosis})") from None


def _create(site: Site) -> None:
    machines = list(site.machines.values())
    first, monitors = machines[0], machines[:CEPH_MONITORS]
    _shell(first, f"pveceph init --network {link_address(0, 0)}/24 --size {min(3, len(machines))}")
    for machine in monitors:
        _shell(machine, "pveceph mon create")
    with ThreadPoolExecutor() as pool:
        managers = [pool.submit(_shell, machine, "pveceph mgr create") for machine in monitors[1:]]
        for machine in machines:
            for letter in "bc"[: site.spec.ceph]:
                _shell(machine, f"pveceph osd create /dev/sd{letter}")
        for manager in managers:
            manager.result()
    _wait(first, osds=len(machines) * site.spec.ceph)
    _shell(first, f"pveceph pool create {CEPH_POOL} --pg_num {_PLACEMENT_GROUPS}")
    _shell(first, f"pvesm add rbd {STORAGE} --pool {CEPH_POOL} --content images,rootdir")
    _shell(first, " && ".join(f"echo {name} | rados -p {CEPH_POOL} put {name} -" for name in SAMPLE_OBJECTS))
    _wait(first)


def unhealthy(status: dict[str, Any]) -> str:
    """Return why Ceph is not healthy and clean according to `ceph status`, or an empty string."""
    if checks := status["health"]["checks"]:
        return "; ".join(check["summary"]["message"] for check in checks.values())
    if not status["mgrmap"]["available"]:
        return "no manager is active"
    states = {state["state_name"] for state in status["pgmap"].get("pgs_by_state", ())}
    return "" if states == {"active+clean"} else f"placement groups are {', '.join(sorted(states)) or 'not reported'}"


def _wait(machine: Machine, *, osds: int = 0) -> None:
    """Wait until that many *osds* are up, or else until Ceph is healthy."""
    deadline = time.monotonic() + _TIMEOUT
    while True:
        status = json.loads(_shell(machine, STATUS))
        up = status["osdmap"]["num_up_osds"]
        problem = unhealthy(status) if not osds else f"{up} of {osds} OSDs are up" if up < osds else ""
        if not problem:
            return
        if time.monotonic() > deadline:
            raise LabError(f"Ceph did not become healthy within {_TIMEOUT:g} s: {problem}")
        time.sleep(1)


def _shell(machine: Machine, text: str) -> str:
    result = machine.run(["sh", "-c", text], timeout=_TIMEOUT)
    if result.returncode:
        error = (result.stderr or result.stdout).decode(errors="replace").strip()
        raise LabError(f"{text} failed on {machine.spec.name}: {error}")
    return result.stdout.decode()
