"""Collect diagnostics from the nodes of a lab that failed to form: the corosync state and the latest log lines."""

from __future__ import annotations

from pathlib import Path

from lab.errors import LabError, TimedOut
from lab.machine import Machine
from lab.node import CONSOLE
from lab.pve.journal import read
from lab.pve.layout import LOG_DIR
from lab.site import Site

_LINES = 12
_UNITS = ("corosync", "pve-cluster", "storage-vm")


def write_report(site: Site, file: Path) -> str:
    """Write the status and the logs of every node to a file, to help diagnose a failed start.

    Args:
        site: the lab, whose nodes may be running or powered off.
        file: the file to write.

    Returns:
        A clause that names the file, for the end of an error message.
    """
    file.write_text("\n".join(line for machine in site.machines.values() for line in _node_report(machine)) + "\n")
    return f"the nodes' status and logs are in {file}"


def _node_report(machine: Machine) -> list[str]:
    lines = [f"== {machine.spec.name}: {machine.state}"]
    lines += [f"   {line}" for line in _corosync_status(machine).splitlines()]
    log_dir = machine.root / LOG_DIR.relative_to("/")
    for unit in _UNITS:
        lines += [f"   {entry.when:.3f} {entry.ident}: {entry.message}" for entry in read((unit,), log_dir)[-_LINES:]]
    console = machine.root / CONSOLE.lstrip("/")
    if console.exists():
        lines += [f"   console: {line}" for line in console.read_text(errors="replace").splitlines()[-2 * _LINES :]]
    return lines


def _corosync_status(machine: Machine) -> str:
    script = (
        "systemctl show -p ActiveState,SubState,MainPID,Result corosync; corosync-quorumtool -s; corosync-cfgtool -n;"
        "[ ! -S /run/systemd/private ] || { systemctl list-jobs; journalctl -n 40; }"
    )
    try:
        result = machine.run(["sh", "-c", script], timeout=20)
    except (LabError, TimedOut) as error:
        return str(error)
    return (result.stdout + result.stderr).decode(errors="replace")
