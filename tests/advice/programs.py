"""The native programs of an in-memory node, for advised commands and for the steps of a run alike.

A program returns its output, or raises CommandError as the real program fails. A command line that is not modeled
raises UnknownCommand, so that it can never pass for a repair.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from pathlib import Path

from lab.pve import arguments
from lab.pve.cfs import CommandError
from lab.pve.replication import config
from tests.advice import guests, replication, services
from tests.advice.ha_daemons import ha_manager
from tests.advice.model import COROSYNC, QDEVICE, QNETD_HOST, Disk
from tests.advice.simulation import Simulation

_READ_ONLY = re.compile(
    r"(journalctl|uptime|ps|df|ls|grep|head|lvs|diff|corosync-qnetd-tool -l|corosync-cfgtool -s|systemctl status"
    r"|pvesm status|zfs list|zpool list)( |$)"
)


class UnknownCommand(AssertionError):
    """The model does not know what a native command would do."""


def run_program(simulation: Simulation, node: str, argv: Sequence[str]) -> str:
    """Run a native command on *node* and return its output."""
    if _READ_ONLY.match(" ".join(argv)):
        return ""
    program = _qnetd_host if node == QNETD_HOST else PROGRAMS.get(argv[0])
    output = program(simulation, node, list(argv)) if program else None
    if output is None:
        raise UnknownCommand(f"the in-memory cluster does not model this command on {node}: {' '.join(argv)}")
    services.update_membership(simulation.model)
    return output


def _qnetd_host(simulation: Simulation, _node: str, argv: list[str]) -> str | None:
    if argv not in (["systemctl", verb, "corosync-qnetd"] for verb in ("start", "restart")):
        return None
    simulation.model.is_qnetd_running = True
    return ""


def _systemctl(simulation: Simulation, node: str, argv: list[str]) -> str | None:
    model, host = simulation.model, simulation.model.hosts[node]
    verb, *units = (argument.removesuffix(".service") for argument in argv[1:] if not argument.startswith("-"))
    if verb == "is-active":
        states = "\n".join(model.unit_state(node, unit) for unit in units)
        if not host.active.issuperset(units):
            raise CommandError(states, 3)
        return states
    if verb in ("reset-failed", "list-units", "is-system-running", "daemon-reexec"):
        return ""
    if verb not in ("start", "stop", "restart", "enable", "disable"):
        return None
    for unit in units:
        dependents = sorted(host.active & {QDEVICE}) if (verb, unit) == ("restart", COROSYNC) else []
        if verb in ("enable", "disable"):
            (host.enabled.add if verb == "enable" else host.enabled.discard)(unit)
        if verb in ("stop", "restart") or (verb == "disable" and "--now" in argv):
            simulation.stop_unit(node, unit, wait="--no-block" not in argv)
        if verb in ("start", "restart") or (verb == "enable" and "--now" in argv):
            for started in (unit, *dependents):
                services.start_unit(model, node, started)
    return ""


def _corosync(simulation: Simulation, node: str, argv: list[str]) -> str | None:
    if argv[1] != "-t":
        return None
    services.conf_version(Path(argv[3]).read_text() if "-c" in argv else simulation.model.hosts[node].local_conf)
    return ""


def _corosync_tool(simulation: Simulation, node: str, argv: list[str]) -> str | None:
    model = simulation.model
    if model[node].corosync != "running":
        raise CommandError("Cannot initialize CMAP service", 1)
    match argv:
        case ["corosync-cfgtool", "-R"]:
            services.reload_corosync(model, node)
        case ["corosync-quorumtool", "-e", votes] | ["pvecm", "expected", votes]:
            if int(votes) < len(model.members(node)):
                raise CommandError("Unable to set expected votes: CS_ERR_INVALID_PARAM", 1)
            model.expected = int(votes)
        case ["corosync-quorumtool", "-s"]:
            if exit_code := model.answer(node, "quorum")[0]:
                raise CommandError("", exit_code)
        case ["pvecm", "delnode", name]:
            if not model.is_writable(node):
                raise CommandError("cluster not ready - no quorum?")
            model.standalone_nodes.add(name)
            model.removed_nodes.append(name)
            model.conf = model.generate_conf(services.conf_version(model.conf) + 1)
            services.sync_conf(model)
        case _:
            return None
    return ""


def _ping(simulation: Simulation, node: str, argv: list[str]) -> str | None:
    model = simulation.model
    for peer in model.nodes:
        if argv[-1] in (addresses := model.addresses(peer)):
            if not model.can_ping(node, peer, addresses.index(argv[-1])):
                raise CommandError("100% packet loss", 1)
            return ""
    return None


def _ip(simulation: Simulation, node: str, argv: list[str]) -> str | None:
    if argv[1:3] != ["neigh", "del"]:
        return None
    simulation.model.hosts[node].wrong_neighbours.discard(argv[3])
    return ""


def _scp(simulation: Simulation, node: str, argv: list[str]) -> str | None:
    """Copy a file of /etc/corosync from another node. The cluster's SSH keys and host keys are in /etc/pve."""
    model, host = simulation.model, simulation.model.hosts[node]
    address, _, path = argv[-2].removeprefix("root@").partition(":")
    source = next((name for name in model.nodes if address in (name, *model.addresses(name))), "")
    if not source or argv[-1] != "/etc/corosync/":
        return None
    number = model.addresses(source).index(address) if address != source else 0
    has_keys = all(model[name].pmxcfs in ("running", "read-only") for name in (node, source))
    if not (has_keys and model.can_ping(node, source, number) and "ssh" in model.hosts[source].active):
        raise CommandError("scp: Connection closed")
    if path == "/etc/corosync/authkey":
        host.key, host.key_changed_at = model.hosts[source].key, model.now
    elif path == "/etc/corosync/corosync.conf":
        host.local_conf = model.hosts[source].local_conf
    else:
        return None
    return ""


def _cp(simulation: Simulation, node: str, argv: list[str]) -> str | None:
    if argv[-1].startswith("/root/"):
        return ""
    if argv[-2] != "/etc/pve/corosync.conf" or argv[-1] not in ("/etc/corosync/", "/etc/corosync/corosync.conf"):
        return None
    if simulation.model[node].pmxcfs in ("stopped", "hung"):
        raise CommandError("cp: cannot stat '/etc/pve/corosync.conf'", 1)
    simulation.model.hosts[node].local_conf = simulation.model.hosts[node].shared_conf
    return ""


def _hostnamectl(simulation: Simulation, node: str, argv: list[str]) -> str | None:
    if argv[1] != "set-hostname":
        return None
    simulation.model[node].hostname = argv[2]
    return ""


def _qm_or_pct(simulation: Simulation, node: str, argv: list[str]) -> str | None:
    model = simulation.model
    (verb, *operands), options = arguments.split([token for token in argv[1:] if token != "guest"])
    vmid = int(operands[0])
    if verb == "status":
        return f"status: {'running' if node in model.running_on(vmid) else 'stopped'}"
    if verb == "config":
        return "\n".join(f"{key}: {value}" for key, value in model.config(vmid).options.items())
    if verb in ("start", "stop", "shutdown") and simulation.is_ha_managed(vmid):
        sid, state = f"{'vm' if argv[0] == 'qm' else 'ct'}:{vmid}", "started" if verb == "start" else "stopped"
        return ha_manager(model, node, ["set", sid, "--state", state])
    if verb == "start":
        guests.start(model, node, vmid)
        return ""
    # A guest agent command only reads the configuration.
    if verb != "cmd" or model[node].pmxcfs in ("stopped", "hung"):
        guests.owned_config(model, node, vmid, ignore_lock=verb == "unlock" or "skiplock" in options)
    match [verb, *operands[1:]]:
        case ["shutdown"] if vmid in model.qemu_states and "forceStop" not in options:
            raise CommandError("VM quit/powerdown failed - got timeout")
        case ["stop"] | ["shutdown"]:
            guests.stop(model, node, vmid)
        case ["unlock"]:
            guests.set_lock(model, vmid, "")
        case ["resume"]:
            # QEMU repeats the failed write, and pauses the VM again if the pool is still full.
            if model.qemu_states.get(vmid) == "io-error" and node not in model.full_pools:
                del model.qemu_states[vmid]
        case ["cmd", "fsfreeze-thaw"]:
            if model.qemu_states.get(vmid) == "frozen":
                del model.qemu_states[vmid]
        case ["snapshot", name]:
            guests.snapshot(model, node, vmid, name)
        case ["delsnapshot", name]:
            guests.delete_snapshot(model, node, vmid, name, force="force" in options)
        case ["rollback", name]:
            guests.roll_back(model, node, vmid, name)
            if options.get("start") == "1":
                guests.start(model, node, vmid)
        case ["migrate", target]:
            replication.migrate(model, node, vmid, target)
        case _:
            return None
    return ""


def _pvesr(simulation: Simulation, node: str, argv: list[str]) -> str | None:
    model = simulation.model
    (verb, job_id, *operands), options = arguments.split(argv[1:])
    jobs = config.parse(model.cfg or "")
    if not model.is_writable(node):
        raise CommandError("cfs-lock 'file-replication_cfg' error: no quorum!")
    if verb == "create-local-job" and job_id not in jobs:
        source = model.owner(int(job_id.partition("-")[0]))
        jobs[job_id] = config.Job(job_id, {"target": operands[0], "source": source})
    if job_id not in jobs:
        raise CommandError(f"no such job '{job_id}'")
    job = jobs[job_id]
    match verb:
        case "schedule-now":
            replication.job_state(model, node, job).update(last_try=0, last_iteration=0)
        case "enable":
            job.options.pop("disable", None)
        case "disable":
            job.options["disable"] = "1"
        case "update" | "create-local-job":
            job.options |= options
        case "delete" if "force" in options:
            del jobs[job_id]
        case "delete":
            job.options["remove_job"] = "local" if "keep" in options else "full"
        case _:
            return None
    model.cfg = config.text(jobs)
    return ""


def _zfs(simulation: Simulation, node: str, argv: list[str]) -> str | None:
    volumes = simulation.model.pools.volumes[node]
    verb, *operands = (argument for argument in argv[1:] if not argument.startswith("-"))
    dataset, _, snapshot = operands[-1 if verb == "set" else 0].partition("@")
    disk = volumes.get(dataset)
    if not isinstance(disk, Disk):
        raise CommandError(f"cannot open '{dataset}': dataset does not exist", 1)
    if verb == "rollback":
        guests.roll_back_disk(simulation.model, disk, snapshot)
    elif verb == "rename" and not snapshot and operands[1] not in volumes:
        volumes[operands[1]] = volumes.pop(dataset)
    elif verb == "set" and operands[0].startswith("refreservation="):
        disk.reservation = int(operands[0].partition("=")[2].replace("none", "0"))
    else:
        return None
    return ""


PROGRAMS: dict[str, Callable[[Simulation, str, list[str]], str | None]] = {
    "corosync": _corosync,
    "corosync-cfgtool": _corosync_tool,
    "corosync-quorumtool": _corosync_tool,
    "cp": _cp,
    "ha-manager": lambda simulation, node, argv: ha_manager(simulation.model, node, argv[1:]),
    "hostnamectl": _hostnamectl,
    "ip": _ip,
    "pct": _qm_or_pct,
    "ping": _ping,
    "pvecm": _corosync_tool,
    "pvesr": _pvesr,
    "qm": _qm_or_pct,
    "scp": _scp,
    "systemctl": _systemctl,
    "zfs": _zfs,
}
