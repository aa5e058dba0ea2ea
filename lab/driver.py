"""A lab for another program: ``python -m lab.driver FOLDER [SPEC]``.

With SPEC, the fields of a :class:`LabSpec` as JSON, it starts one that ends with this process; without, it takes the
one that runs in FOLDER. Each line of standard input is a JSON list: the name of one of :data:`ORDERS`, and its words.
The start and each order are answered by a line of JSON: ``{}``, or ``{"error": "why"}``.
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
"""Stands for root's password in what is typed."""
_FIRST_BLOCK = 21
_SECONDS = 600.0


def _shell(lab: Lab, node: str, text: str, typed: str = "") -> None:
    password = lab.state.root_password.read_text().strip()
    scenes.shell(lab, node, text, stdin=typed.replace(PASSWORD, password), seconds=_SECONDS)


def _ceph(lab: Lab, *fields: str) -> None:
    """Carry out the order of 0.2.0, which set fields of an emulated Ceph."""
    for name, _, value in (field.partition("=") for field in fields):
        if name == "down":
            for osd in json.loads(value):
                ceph_faults.kill_disk(lab, str(osd))
        elif name != "used":
            raise ValueError(f"expected down or used, not {name!r}")
        elif float(value) > ceph_faults.NEARFULL_RATIO:
            ceph_faults.fill(lab, value)
        else:
            ceph_faults.free_space(lab)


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
    "ceph": _ceph,
    "ceph-dead-disk": ceph_faults.kill_disk,
    "ceph-full": ceph_faults.fill,
    "ceph-free": ceph_faults.free_space,
    "ceph-no-quorum": ceph_faults.stop_monitors,
    "ceph-inconsistent": ceph_faults.damage_replica,
    "ceph-settle": ceph_faults.settle,
}
"""Each takes the lab, and words."""


def obey(lab: Lab, words: Sequence[str]) -> None:
    """Carry an order out.

    Raises:
        LabError: there is no such order, or it has failed.
    """
    if words[0] not in ORDERS:
        raise LabError(f"unknown lab action {words[0]}; choose from {', '.join(ORDERS)}")
    try:
        ORDERS[words[0]](lab, *words[1:])
    except (TypeError, ValueError) as error:
        raise LabError(f"invalid arguments in the lab action {' '.join(words)!r}: {error}") from error


def _answer(error: LabError | None = None) -> None:
    print(json.dumps({"error": str(error)} if error else {}), flush=True)


def main(folder: str, spec: str = "") -> None:
    """Serve until standard input ends."""
    try:
        if spec:
            lab = Lab.of(LabSpec(**json.loads(spec), block=free_block(_FIRST_BLOCK)), Path(folder), tied=True)
        else:
            lab = Lab.attach(Path(folder))
    except LabError as error:
        _answer(error)
        return
    _answer()
    for line in sys.stdin:
        try:
            obey(lab, json.loads(line))
        except LabError as error:
            _answer(error)
        else:
            _answer()
    if spec:
        lab.down()


if __name__ == "__main__":
    main(*sys.argv[1:])
