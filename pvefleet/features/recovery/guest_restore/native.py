"""Build the ``qmrestore`` or ``pct restore`` command for a backup."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.features.recovery.guest_restore.choice import ChosenBackup
from pvefleet.features.recovery.guest_restore.placement import target_storage
from pvefleet.model.guests.guest import PROGRAMS


def native_commands(backup: ChosenBackup, vmid: int, storage: str) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the native restore as *vmid*, and the command that completes its configuration, which may be empty.

    A copy gets new MAC addresses and does not start at boot, because it has the IP addresses of the original.
    The guest of another cluster never has ``onboot``, because Proxmox VE writes the overrides with the configuration.
    """
    is_copy, values = vmid != backup.vmid, dict(backup.options)
    unique = ("--unique", "1") if is_copy else ()
    settings = ["--onboot", "0"] if is_copy and "onboot" in values else []
    overridden = (("onboot", "0"), *backup.overrides) if backup.site else ()
    overrides = [word for key, value in overridden for word in (f"--{key}", value)]
    if backup.type == "qemu":
        mapped = (disk.target for disk in backup.disks if disk.is_allocated and disk.target not in ("", disk.storage))
        storage = storage or next(mapped, "")
        # Unlike qmrestore, qm create accepts overrides.
        program = (
            ("qm", "create", str(vmid), "--archive", backup.volid)
            if overrides
            else ("qmrestore", backup.volid, str(vmid))
        )
        restore = (*program, *(("--storage", storage) if storage else ()), *unique, *overrides)
    else:
        volumes = [disk for disk in backup.disks if disk.is_allocated]
        targets = list(dict.fromkeys(target_storage(disk, storage) for disk in volumes))
        layout = ["--storage", *targets] if targets else []
        if len(targets) > 1:
            # With explicit mount points, pct ignores all those in the backup.
            layout = []
            for disk in backup.disks:
                if disk.is_allocated:
                    new = f"{target_storage(disk, storage)}:{_gibibytes(disk.size or 0)}"
                    layout += [f"--{disk.key}", ",".join((new, *_mount_options(values[disk.key])))]
                else:
                    settings += [f"--{disk.key}", values[disk.key]]
            if len(volumes) < len(backup.disks) and "protection" in values:
                # Protection would block the bind mounts from being added.
                layout += ["--protection", "0"]
                settings += ["--protection", values["protection"]]
        restore = ("pct", "restore", str(vmid), backup.volid, *layout, *unique, *overrides)
    return restore, (PROGRAMS[backup.type], "set", str(vmid), *settings) if settings else ()


def _gibibytes(size: int) -> str:
    return f"{size / 2**30:.10f}".rstrip("0").rstrip(".")


def _mount_options(value: str) -> Iterator[str]:
    """Yield the options of a mount point, except its volume and size."""
    return (part for part in value.split(",") if "=" in part and not part.startswith(("volume=", "size=")))
