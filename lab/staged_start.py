"""Start a large lab in stages: corosync in groups of nodes, then the other services node by node.

If the daemons of dozens of nodes start at once on a small workstation, corosync gets too little CPU time to agree on a
membership. A node that receives a join message that differs from its own view sends its own join message to all nodes,
and with dozens of different views this never converges. A group that joins a stable ring needs only one round. Each
pmxcfs that joins makes all others compare their databases, which is cheap if they join one at a time.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from lab.errors import LabError
from lab.machine import Machine
from lab.site import Site

_WANTS = Path("etc/systemd/system/multi-user.target.wants")
_BOOT_UNITS = frozenset({"ssh.service"})
_COROSYNC, _CLUSTER = "corosync.service", "pve-cluster.service"
_GUESTS = "pve-guests.service"
_GROUP_SIZE = 4
_POLL_SECONDS = 0.25
_START_SECONDS = 60.0
MembershipCheck = Callable[[Machine, int], str]
"""A function that returns why a node is not in a membership of the given size, or an empty string."""


def defer_units(site: Site) -> tuple[str, ...]:
    """Disable all units except sshd at boot, and return the names of the disabled units.

    Args:
        site: the lab, before any node has started.
    """
    deferred: dict[str, None] = {}
    for machine in site.machines.values():
        for link in sorted((machine.root / _WANTS).iterdir()):
            if link.name not in _BOOT_UNITS:
                link.unlink()
                deferred[link.name] = None
    return tuple(deferred)


def bring_up(site: Site, units: tuple[str, ...], check: MembershipCheck, *, limit: float) -> None:
    """Enable and start corosync group by group, then the other *units* node by node.

    Args:
        site: the lab, whose nodes are booting.
        units: the result of :func:`defer_units`.
        check: checks that a node has joined the membership.
        limit: the seconds that corosync may take to form the membership.

    Raises:
        LabError: the membership stayed incomplete, or a unit failed to start. The message names the node and the
            problem.
    """
    deadline = time.monotonic() + limit
    machines = list(site.machines.values())
    for machine in machines:
        _wait(partial(_booting, machine), machine.spec.name, deadline)
    for first in range(0, len(machines), _GROUP_SIZE):
        group = machines[first : first + _GROUP_SIZE]
        with ThreadPoolExecutor(_GROUP_SIZE) as pool:
            list(pool.map(lambda machine: _start(machine, [_COROSYNC]), group))
        for machine in group:
            _wait(partial(check, machine, first + len(group)), machine.spec.name, deadline)
    for machine in machines:
        _start(machine, [_CLUSTER])
        _start(machine, [unit for unit in units if unit not in (_CLUSTER, _COROSYNC, _GUESTS)])
        if _GUESTS in units:
            # This unit refuses a manual start, and a new node has no guests to start yet.
            _start(machine, [_GUESTS], now=False)


def _booting(machine: Machine) -> str:
    ready = machine.run(["systemctl", "is-active", *_BOOT_UNITS], timeout=_START_SECONDS).returncode == 0
    return "" if ready else "is still booting"


def _wait(check: Callable[[], str], name: str, deadline: float) -> None:
    while problem := check():
        if time.monotonic() > deadline:
            raise LabError(f"{name} {problem}")
        time.sleep(_POLL_SECONDS)


def _start(machine: Machine, units: Sequence[str], *, now: bool = True) -> None:
    result = machine.run(["systemctl", "enable", *(["--now"] if now else []), *units], timeout=_START_SECONDS)
    if result.returncode != 0:
        stderr = result.stderr.decode(errors="replace").strip()
        raise LabError(f"cannot start {', '.join(units)} on {machine.spec.name}: {stderr}")
