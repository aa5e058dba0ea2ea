"""`pveceph osd destroy` and `osd create`, on the state that the lab's `ceph` keeps. No device is touched."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

from . import arguments, cfs
from .ceph import STATE, Ceph
from .cfs import CommandError
from .layout import ETC_PVE, node_name

_OSDS = Path("/var/lib/ceph/osd")


def _destroy(ceph: Ceph, number: int) -> None:
    if ceph.osds.get(str(number)) != node_name():
        raise CommandError(f"OSD osd.{number} does not belong to node {node_name()}!")
    if number not in ceph.out:
        raise CommandError("osd is in use (in == 1)")
    if number not in ceph.down:
        raise CommandError("osd is still running (up == 1)")
    del ceph.osds[str(number)]
    ceph.out.remove(number)
    ceph.down.remove(number)
    shutil.rmtree(_OSDS / f"ceph-{number}")
    print(f"destroy OSD osd.{number}")


def _create(ceph: Ceph) -> None:
    number = next(one for one in range(len(ceph.osds) + 1) if str(one) not in ceph.osds)
    ceph.osds[str(number)] = node_name()
    (_OSDS / f"ceph-{number}").mkdir(parents=True)
    (_OSDS / f"ceph-{number}/whoami").write_text(f"{number}\n")


def main(argv: list[str]) -> int:
    """Run one pveceph command."""

    def body() -> int:
        ceph = Ceph(**json.loads(cfs.read_once(ETC_PVE / STATE)))
        match arguments.split(argv)[0]:
            case ["osd", "destroy", number]:
                _destroy(ceph, int(number))
            case ["osd", "create", _]:
                _create(ceph)
            case _:
                raise CommandError(f"ERROR: unknown command 'pveceph {' '.join(argv)}'")
        cfs.write(ETC_PVE / STATE, ceph.text)
        return 0

    return cfs.run(body)
