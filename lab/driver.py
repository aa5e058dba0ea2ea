"""Control a lab from another program: ``python -m lab.driver DIRECTORY [SPEC]``.

SPEC holds the fields of a :class:`LabSpec` as JSON. With SPEC, the driver starts a lab that stops when the driver
exits. Without it, the driver connects to the lab that is running in DIRECTORY.

Each line of standard input is a JSON list: the name of one of :data:`ORDERS`, followed by its arguments. After the
start and after each order, the driver prints a line of JSON: ``{}`` or ``{"error": "reason"}``.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

from lab import ceph_faults, saved_backup, scenes
from lab.client import Lab
from lab.errors import LabError
from lab.launch import free_block
from lab.spec import LabSpec

PASSWORD = "ROOT-PASSWORD"
"""The placeholder for the root password in the standard input of a ``shell`` order."""
_FIRST_BLOCK = 21
_SECONDS = 600.0


def _shell(lab: Lab, node: str, text: str, stdin: str = "") -> None:
    password = lab.state.root_password.read_text().strip()
    scenes.shell(lab, node, text, stdin=stdin.replace(PASSWORD, password), seconds=_SECONDS)


ORDERS: dict[str, Callable[..., object]] = {
    "shell": _shell,
    "kill": scenes.power_off,
    "start": scenes.power_on,
    "cut": lambda lab, node, link="": lab.cut(node, link=int(link) if link else None),
    "heal": lambda lab, node, link="": lab.heal(node, link=int(link) if link else None),
    "partition": lambda lab, *nodes: lab.partition(nodes),
    "join": Lab.join,
    "hang": Lab.hang,
    "settle": Lab.settle,
    "await-reset": scenes.await_reset,
    "reinstall": scenes.reinstall,
    "keep-backup": saved_backup.keep,
    "copy-backup": saved_backup.copy_to,
    "empty": scenes.empty,
    "qdevice": scenes.qdevice,
    "ceph-dead-disk": ceph_faults.kill_disk,
    "ceph-full": ceph_faults.fill,
    "ceph-free": ceph_faults.free_space,
    "ceph-no-quorum": ceph_faults.stop_monitors,
    "ceph-inconsistent": ceph_faults.damage_replica,
    "ceph-settle": ceph_faults.settle,
}
"""The handler of each order. A handler takes the lab, followed by the order's arguments as strings."""


def run_order(lab: Lab, order: Sequence[str]) -> None:
    """Run an order, given as its name followed by its arguments.

    Raises:
        LabError: the order is unknown, has invalid arguments, or failed.
    """
    if order[0] not in ORDERS:
        raise LabError(f"unknown lab action {order[0]}; choose from {', '.join(ORDERS)}")
    try:
        ORDERS[order[0]](lab, *order[1:])
    except (TypeError, ValueError) as error:
        raise LabError(f"invalid arguments in the lab action {' '.join(order)!r}: {error}") from error


def _respond(error: LabError | None = None) -> None:
    print(json.dumps({"error": str(error)} if error else {}), flush=True)


def main(directory: str, spec: str = "") -> None:
    """Run the orders from standard input until end of file."""
    try:
        if spec:
            lab = Lab.of(LabSpec(**json.loads(spec), block=free_block(_FIRST_BLOCK)), Path(directory), tied=True)
        else:
            lab = Lab.attach(Path(directory))
    except LabError as error:
        _respond(error)
        return
    _respond()
    for line in sys.stdin:
        try:
            run_order(lab, json.loads(line))
        except LabError as error:
            _respond(error)
        else:
            _respond()
    if spec:
        lab.down()


if __name__ == "__main__":
    main(*sys.argv[1:])
