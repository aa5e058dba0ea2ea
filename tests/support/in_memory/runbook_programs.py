"""The native commands with which runbooks inspect a node. Procedures read the same state through facts."""

from __future__ import annotations

import re
import time
from pathlib import Path
from typing import TYPE_CHECKING
from unittest.mock import patch

from lab.pve.cfs import CommandError
from tests.support.in_memory.call import Call
from tests.support.in_memory.programs.ha import HaFiles, ha_manager
from tests.support.in_memory.programs.replication import job_state
from tests.support.in_memory.state.pools import DATA

if TYPE_CHECKING:
    from tests.support.in_memory.stage import Stage


def install(stage: Stage) -> None:
    """Answer these commands from the cluster model. ``pgrep`` never sees the workstation's processes."""
    (stage.root / "native" / "pgrep").symlink_to(Path(__file__).with_name("scripts") / "forward.sh")
    stage.on("^pgrep ", _pgrep)
    stage.on(r"^pkill -(STOP|9) -f '?\^", _signal_imports)
    stage.on("^corosync-quorumtool -[sl]$", _quorumtool)
    stage.on("^pvesr list$", _list_jobs)
    stage.on("^pvesr status", _job_status)
    stage.on("^zfs list -o name$", lambda call: "\n".join((DATA, *call.world.pools.volumes[call.name])))
    stage.on("^zfs get -Hp -o value written ", _written)
    stage.on("^ping -c 2 -W 1 ", _ping)
    stage.on("^pvenode task list", lambda call: "\n".join(("UPID", *call.world.tasks.get(call.name, ()))))
    stage.on("^ha-manager status$", _ha_status)


def _matching_processes(call: Call) -> dict[int, str]:
    processes = {pid: command for pid, (_, command) in call.node.processes.items()}
    vmids = {*call.node.vms.keys() & call.node.running_guests, *call.node.unconfigured_vms}
    processes |= {100_000 + vmid: f"/usr/bin/kvm -id {vmid} -name vm{vmid}" for vmid in vmids}
    return {pid: command for pid, command in processes.items() if re.search(call.argv[-1], command)}


def _pgrep(call: Call) -> str:
    found, counts = _matching_processes(call), "c" in call.argv[1]
    if not found:
        raise CommandError("0" if counts else "", 1)
    return str(len(found)) if counts else "\n".join(f"{pid} {command}" for pid, command in found.items())


def _signal_imports(call: Call) -> str:
    if not (found := _matching_processes(call)):
        raise CommandError("", 1)
    return "".join(call.stage.run(call.name, f"kill {call.argv[1]} {pid}") for pid in found)


def _quorumtool(call: Call) -> str:
    """Print the status. The callers read it through a pipe, so the exit code without quorum does not matter."""
    if call.node.corosync != "running":
        raise CommandError("Cannot initialize CMAP service", 1)
    status = call.world._quorum(call.node)[1]
    return status if call.argv[1] == "-s" else status[status.index("Membership information") :]


def _list_jobs(call: Call) -> str:
    jobs = call.world.replication_jobs.values()
    rows = (f"{job.id} local/{job.target} */15 - {'no' if job.is_disabled else 'yes'}" for job in jobs)
    return "\n".join(("JobID Target Schedule Rate Enabled", *rows))


def _job_status(call: Call) -> str:
    world, rows = call.world, ["JobID Enabled Target State"]
    for job in (job for job in world.replication_jobs.values() if world.owner(job.guest) == call.name):
        entry = job_state(world, call.name, job)
        state = "SYNCING" if entry.get("pid") else entry.get("error", "OK")
        rows.append(f"{job.id} {'No' if job.is_disabled else 'Yes'} local/{job.target} {state}")
    return "\n".join(rows)


def _written(call: Call) -> str:
    return str(call.world.pools.volumes[call.name][call.argv[-1]].written)


def _ha_status(call: Call) -> str:
    """Print the status. The model keeps the age of each daemon's status, and the program needs a timestamp."""
    ha, now = call.world.ha, time.time()
    manager = {**ha.manager, "timestamp": now - ha.manager_age}
    lrms = {name: {**status, "timestamp": now - ha.lrm_ages.get(name, 0)} for name, status in ha.lrm_statuses.items()}
    with patch.multiple(HaFiles, manager_status=lambda _: manager, lrm_status=lambda _, name: lrms.get(name)):
        return ha_manager(call)


def _ping(call: Call) -> str:
    world = call.world
    answers = any(node.is_powered and call.argv[-1] in world.addresses(name) for name, node in world.nodes.items())
    return f"2 packets transmitted, {2 * answers} received"
