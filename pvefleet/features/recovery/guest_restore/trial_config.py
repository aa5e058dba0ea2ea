"""The plan of one restore test, and what it does to the test guest's configuration.

This module also runs on the node; use only the standard library.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import dataclass

TAG = "restore-test"
CREATE_LOCK = "create"
"""The lock that keeps the restored guest from being started until it is isolated."""

# Only known options are kept, so that a device type of a later Proxmox VE release is removed too.
_KEPT_NAMES = {
    "qemu": """acpi agent amd-sev arch balloon bios bootdisk cipassword citype ciupgrade ciuser cores cpu cpulimit
        cpuunits hotplug intel-tdx keyboard kvm localtime machine memory meta name nameserver numa ostype reboot scsihw
        searchdomain smbios1 smp sockets sshkeys startdate tablet tdf vcpus vmgenid""",
    # The files were extracted with the owners that lxc.idmap gives them.
    "lxc": """arch cmode console cores cpulimit cpuunits entrypoint env features hostname lxc.idmap memory nameserver
        ostype searchdomain swap timezone tty unprivileged""",
}
_KEPT = {kind: frozenset(names.split()) for kind, names in _KEPT_NAMES.items()}
_OPTION = re.compile(r"([a-z][a-z0-9_.-]*)\s*[:=]\s*(.*?)\s*")
_DRIVE = re.compile(r"(?:ide|sata|scsi|virtio|efidisk|tpmstate|mp|unused)[0-9]+|rootfs")
_SERIAL = re.compile(r"serial[0-9]+")
_PLACEHOLDER_LINE = re.compile(r"lock: (?:create|destroyed)|memory: 128|meta: .*|\[PENDING\]|\s*")
_TRUE = frozenset({"1", "on", "yes", "true"})


@dataclass(frozen=True, slots=True)
class TrialPlan:
    """The restore test of one guest.

    Attributes:
        token: identifies the run.
        test_id: the spare VMID of the test guest.
        node: the node that runs the test, by its name in hosts.toml.
        marker: the description of the test guest, without which it is never removed.
        identity: what distinguishes the guest in the backup from other guests with the same VMID.
        disks: the configuration keys of the disks in the backup.
        memory: the bytes of free memory without which the test guest is not started.
        network_devices: the configuration keys of the network devices in the backup.
        verify: read the archive through before the restore.
    """

    token: str
    vmid: int
    type: str
    test_id: int
    node: str
    archive: str
    storage: str
    marker: str
    identity: tuple[str, ...]
    disks: tuple[str, ...]
    memory: int
    agent_timeout: int
    network_devices: tuple[str, ...] = ()
    verify: bool = False

    @property
    def label(self) -> str:
        """The original guest, such as ``VM 101``."""
        return f"{'VM' if self.type == 'qemu' else 'CT'} {self.vmid}"

    @property
    def program(self) -> str:
        """``qm`` or ``pct``."""
        return "qm" if self.type == "qemu" else "pct"

    @property
    def restore_argv(self) -> tuple[str, ...]:
        """The native restore. Unlike ``qmrestore``, ``qm create`` accepts options that override those in the backup.

        Proxmox VE writes the configuration once, with the overrides. So even after a power loss, the restored guest is
        marked, locked and without ``onboot``.
        """
        if self.type == "qemu":
            restore, name = ["qm", "create", str(self.test_id), "--archive", self.archive], "--name"
        else:
            restore, name = ["pct", "restore", str(self.test_id), self.archive], "--hostname"
            # A failed restore deletes the IPAM entries of the container's MAC addresses, which are the original's.
            for key in self.network_devices:
                restore += (f"--{key}", f"name=eth{key.removeprefix('net')}")
        return (
            *(*restore, "--storage", self.storage, "--onboot", "0", "--protection", "0", "--lock", CREATE_LOCK),
            *(name, f"{TAG}-{self.vmid}", "--tags", TAG, "--description", self.marker),
        )


def _current_lines(config: str) -> list[str]:
    """Return the lines before the first snapshot or pending section."""
    return [line for line in f"\n{config}".partition("\n[")[0].splitlines() if line.strip()]


def _options(config: str) -> list[tuple[str, str]]:
    return [(match[1], match[2]) for match in map(_OPTION.fullmatch, _current_lines(config)) if match]


def option(config: str, key: str) -> str:
    """Return the value of an option; empty if it is not set."""
    return dict(_options(config)).get(key, "")


def has_marker(config: str, marker: str) -> bool:
    """Check whether a line of the description is *marker*."""
    return f"#{marker}" in _current_lines(config)


def is_placeholder(config: str) -> bool:
    """Check whether a configuration is one that only reserves the VMID during a native restore or removal."""
    return all(map(_PLACEHOLDER_LINE.fullmatch, config.splitlines()))


def has_guest_agent(config: str) -> bool:
    """Check whether the QEMU guest agent is enabled."""
    return _main_value(option(config, "agent"), "enabled").lower() in _TRUE


def isolated_config(config: str, plan: TrialPlan, own_volumes: Collection[str]) -> str:
    """Return the unlocked configuration without anything that reaches beyond the guest and its *own_volumes*."""
    kept: list[tuple[str, str]] = []
    for key, value in _options(config):
        if _SERIAL.fullmatch(key):
            # Cloud images do not boot without a serial port. A socket replaces a host device.
            kept.append((key, "socket"))
        elif _DRIVE.fullmatch(key):
            if _main_value(value, "file" if plan.type == "qemu" else "volume") in own_volumes:
                kept.append((key, value))
        elif key in _KEPT[plan.type] or (key == "vga" and _main_value(value, "type") != "virtio-gl"):
            kept.append((key, value))
    boot = option(config, "boot")
    if boot.startswith("order="):
        devices = [device for device in boot.removeprefix("order=").split(";") if device in dict(kept)]
        boot = f"order={';'.join(devices)}" if devices else ""
    kept += [("boot", boot)] if boot else []
    return f"#{plan.marker}\n" + "".join(f"{key}: {value}\n" for key, value in (*kept, ("tags", TAG)))


def _main_value(value: str, default_key: str) -> str:
    """Return the property of a comma-separated value whose name, *default_key*, may be omitted."""
    parts = value.split(",")
    named = [part.partition("=")[2] for part in parts if part.startswith(f"{default_key}=")]
    return next(iter(named or [part for part in parts if "=" not in part]), "")
