"""The volumes of an `lvmthin` storage, on real LVM."""

from __future__ import annotations

import json
from pathlib import Path

from lab.pve.cfs import CommandError
from lab.pve.storage import Backend, Storage, Volume

from .commands import output, run


class LvmThin(Backend):
    """Thin volumes. A snapshot is the read-only, inactive volume `snap_VOLUME_SNAPSHOT`."""

    def path(self, volume: Volume) -> Path:
        return Path("/dev", _full_name(volume))

    def exists(self, volume: Volume) -> bool:
        return volume.name in _logical_volumes(volume.storage)

    def volumes(self, storage: Storage) -> dict[str, int]:
        return {
            name: int(row["lv_size"])
            for name, row in _logical_volumes(storage).items()
            if Volume(storage, name).owner and row["pool_lv"] == storage.options["thinpool"]
        }

    def sizes(self, storage: Storage) -> tuple[int, int]:
        pool = _logical_volumes(storage).get(storage.options["thinpool"])
        if pool is None:
            raise CommandError(f"no such logical volume {storage.options['vgname']}/{storage.options['thinpool']}")
        total = int(pool["lv_size"])
        return total, int(total * float(pool["data_percent"] or 0) / 100)

    def allocate(self, volume: Volume, size: int) -> None:
        pool = f"{volume.storage.options['vgname']}/{volume.storage.options['thinpool']}"
        options = ("-aly", "-V", f"{size // 1024}k", "--name", volume.name, "--thinpool", pool)
        run("/sbin/lvcreate", *options, context=f"lvcreate '{_full_name(volume)}' error")
        _disable_autoactivation(volume)

    def activate(self, volume: Volume) -> None:
        if not volume.path.exists():
            name = _full_name(volume)
            run("lvchange", "-ay", "-K", name, context=f"activating LV '{name}' failed")

    def free(self, volume: Volume) -> None:
        names = _logical_volumes(volume.storage)
        prefix = f"snap_{volume.name}_"
        for name in names:
            if name.startswith(prefix):
                self.drop_snapshot(volume, name.removeprefix(prefix))
        if volume.name in names:
            _remove(volume)

    def take_snapshot(self, volume: Volume, snapshot: str) -> None:
        options = ("-n", f"snap_{volume.name}_{snapshot}", "-pr", "-s", _full_name(volume))
        run("/sbin/lvcreate", *options, context=f"lvcreate snapshot '{_snapshot_name(volume, snapshot)}' error")

    def drop_snapshot(self, volume: Volume, snapshot: str) -> None:
        name = _snapshot_name(volume, snapshot)
        run("/sbin/lvremove", "-f", name, context=f"lvremove snapshot '{name}' error")

    def roll_back(self, volume: Volume, snapshot: str) -> None:
        name = _snapshot_name(volume, snapshot)
        _remove(volume)
        run("/sbin/lvcreate", "-kn", "-n", volume.name, "-s", name, context=f"lvm rollback '{name}' error")
        _disable_autoactivation(volume)

    def read(self, volume: Volume) -> bytes:
        self.activate(volume)
        return super().read(volume)


BACKEND = LvmThin()


def _full_name(volume: Volume) -> str:
    return f"{volume.storage.options['vgname']}/{volume.name}"


def _snapshot_name(volume: Volume, snapshot: str) -> str:
    return f"{volume.storage.options['vgname']}/snap_{volume.name}_{snapshot}"


def _logical_volumes(storage: Storage) -> dict[str, dict[str, str]]:
    """Return the columns of each logical volume in the storage's volume group, by name."""
    options = ("--reportformat", "json", "--units", "b", "--nosuffix", "-o", "lv_name,lv_size,pool_lv,data_percent")
    report = json.loads(output("/sbin/lvs", *options, storage.options["vgname"]))
    return {row["lv_name"]: row for row in report["report"][0]["lv"]}


def _remove(volume: Volume) -> None:
    run("/sbin/lvremove", "-f", _full_name(volume), context=f"lvremove '{_full_name(volume)}' error")


def _disable_autoactivation(volume: Volume) -> None:
    run("/sbin/lvchange", "--setautoactivation", "n", _full_name(volume))
