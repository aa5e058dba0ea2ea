"""``zfs``, for the volumes of guests."""

from __future__ import annotations

from lab.pve.cfs import CommandError
from tests.support.in_memory import invariants
from tests.support.in_memory.call import Call
from tests.support.in_memory.state.pools import DATA, Volume


def zfs(call: Call) -> str | None:
    pools, volumes = call.world.pools, call.world.pools.volumes.setdefault(call.name, {})
    is_recursive = bool({"-r", "-R"} & set(call.argv))

    def volume(name: str) -> Volume:
        dataset, _, snapshot = name.partition("@")
        if dataset not in volumes or snapshot not in ("", *volumes[dataset].names):
            raise CommandError(f"cannot open '{name}': dataset does not exist", 1)
        return volumes[dataset]

    match [argument for argument in call.argv[1:] if not argument.startswith("-")]:
        case ["list", "name", *names] if names:
            return "\n".join(name for name in names if name == DATA or volume(name))
        case ["set", setting, name] if setting.startswith("refreservation="):
            volume(name).reservation = int(setting.partition("=")[2].replace("none", "0"))
        case ["rename", old, new] if "@" not in old:
            volume(old).origin = volume(old).origin or f"{old.rpartition('/')[2]} of {call.name}"
            if new in volumes:
                raise CommandError(f"cannot rename '{old}': dataset already exists", 1)
            volumes[new] = volumes.pop(old)
        case ["snapshot", name]:
            dataset, _, snapshot = name.partition("@")
            if snapshot in volume(dataset).names:
                raise CommandError(f"cannot create snapshot '{name}': dataset already exists", 1)
            pools.take_snapshot(volume(dataset), snapshot, call.stage.now)
        case ["rollback", name]:
            if name.partition("@")[2] != volume(name).names[-1] and not is_recursive:
                raise CommandError(f"cannot rollback to '{name}': more recent snapshots or bookmarks exist", 1)
            pools.roll_back(volume(name), name.partition("@")[2])
        case ["destroy", name] if "@" in name:
            dataset, _, snapshot = name.partition("@")
            if snapshot not in volume(dataset).names:
                raise CommandError("could not find any snapshots to destroy; check snapshot names.", 1)
            volume(dataset).snapshots = [entry for entry in volume(dataset).snapshots if entry[0] != snapshot]
        case ["destroy", name]:
            if volume(name).snapshots and not is_recursive:
                raise CommandError(f"cannot destroy '{name}': volume has children", 1)
            invariants.check_loss(call.stage, call.name, name)
            del volumes[name]
        case _:
            return None
    return ""
