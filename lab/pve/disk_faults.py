"""A failed boot disk and a full thin pool, for the runbooks that repair them.

The lab has no block devices. Each fault installs stand-ins for the disk tools in /usr/local/sbin, which share a state
file. Calls that do not concern the emulated disks go to the real program. No directory can be added to /proc, so only
``cat`` shows the pool's kstat, and pvefleet's own findings do not see the degraded pool.
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

State = dict[str, Any]

_STATE = Path("/var/lib/pvelab/disk-faults.json")
_ESP_LIST = Path("/etc/kernel/proxmox-boot-uuids")
_BY_ID = "/dev/disk/by-id/ata-LAB_"
_FAILED = "ata-LAB_FAILED-part3"
_WRAPPER = """\
#!/bin/sh
case "$*" in {pattern}) cd /usr/lib/pvelab && exec python3 -SB -m lab.pve.disk_faults {program} "$@" ;; esac
PATH=/usr/sbin:/usr/bin exec {program} "$@"
"""
_POOL_STATUS = """\
  pool: rpool
 state: {state}
config:

\tNAME                       STATE     READ WRITE CKSUM
\trpool                      {state:8}     0     0     0
\t  mirror-0                 {state:8}     0     0     0
\t    {first}  ONLINE       0     0     0
\t    {second}

errors: No known data errors"""


class _Refused(Exception):
    """The emulated program fails with this message."""


def _install(patterns: dict[str, str]) -> None:
    for program, pattern in patterns.items():
        wrapper = Path("/usr/local/sbin", program)
        wrapper.write_text(_WRAPPER.format(program=program, pattern=pattern))
        wrapper.chmod(0o755)


def _add_device(state: State, path: str, **columns: str) -> None:
    state.setdefault("devices", {})[path] = columns
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).touch()


def _device(state: State, path: str) -> dict[str, str]:
    if path not in state["devices"]:
        raise _Refused(f"{path}: No such file or directory")
    device: dict[str, str] = state["devices"][path]
    return device


def _fail_boot_disk(state: State, _arguments: list[str]) -> None:
    healthy = f"{_BY_ID}HEALTHY"
    _add_device(state, healthy, TYPE="disk", PTTYPE="gpt", NAME="sda", SIZE="447.1G", SERIAL="HEALTHY")
    _add_device(state, f"{healthy}-part2", TYPE="part", FSTYPE="vfat", UUID="1A2B-0001")
    _add_device(state, f"{healthy}-part3", TYPE="part", FSTYPE="zfs_member", LABEL="rpool")
    _add_device(state, f"{_BY_ID}NEW", TYPE="disk", NAME="sdb", SIZE="447.1G", SERIAL="NEW")
    state["replacement"] = ""
    _ESP_LIST.parent.mkdir(exist_ok=True)
    _ESP_LIST.write_text("1A2B-0001\n1A2B-0002\n")
    everything = dict.fromkeys(("wipefs", "sgdisk", "udevadm", "proxmox-boot-tool"), "*")
    _install({"cat": "/proc/spl/*", "zpool": "status*|replace*", "lsblk": "*/by-id/*|*SIZE,SERIAL", **everything})


def _cat(state: State, _arguments: list[str]) -> None:
    print("ONLINE" if state["replacement"] else "DEGRADED")


def _zpool(state: State, arguments: list[str]) -> None:
    if arguments[0] == "replace":
        old, new = arguments[-2:]
        if old != _FAILED or _device(state, new).get("FSTYPE"):
            raise _Refused(f"cannot replace {old} with {new}")
        _device(state, new).update(FSTYPE="zfs_member", LABEL="rpool")
        state["replacement"] = new
        return
    format_path = str if "-P" in arguments else os.path.basename
    new = state["replacement"]
    second = f"{format_path(new)}  ONLINE       0     0     0" if new else f"{_FAILED}  REMOVED      0     0     0"
    first = format_path(f"{_BY_ID}HEALTHY-part3")
    print(_POOL_STATUS.format(state="ONLINE" if new else "DEGRADED", first=first, second=second))


def _lsblk(state: State, arguments: list[str]) -> None:
    columns = arguments[arguments.index("-o") + 1].split(",")
    top = arguments[-1] if arguments[-1].startswith("/") else ""
    if top:
        _device(state, top)
    if "-n" not in arguments:
        print(*columns)
    for path, device in state["devices"].items():
        if path.startswith(top) and not ("-d" in arguments and device["TYPE"] == "part"):
            print(*(device.get(column, "") for column in columns))


def _wipefs(state: State, arguments: list[str]) -> None:
    device = _device(state, arguments[-1])
    if signature := device.get("PTTYPE") or device.get("FSTYPE"):
        print(f"DEVICE OFFSET TYPE UUID LABEL\n{Path(arguments[-1]).name} 0x200 {signature}")


def _sgdisk(state: State, arguments: list[str]) -> None:
    """Like the real program, this overwrites any disk that it is given."""
    target = arguments[-1]
    if "--replicate" in arguments:
        partitions = [path for path in state["devices"] if path.startswith(f"{arguments[0]}-part")]
        _device(state, target)["PTTYPE"] = "gpt"
        state["devices"] = {path: row for path, row in state["devices"].items() if not path.startswith(f"{target}-")}
        for path in partitions:
            _add_device(state, target + path.removeprefix(arguments[0]), TYPE="part")
    print("The operation has completed successfully.")


def _boot_tool(state: State, arguments: list[str]) -> None:
    listed = _ESP_LIST.read_text().split()
    present = {device.get("UUID") for device in state["devices"].values()}
    match arguments:
        case ["format", path]:
            if existing := _device(state, path).get("FSTYPE"):
                raise _Refused(f"E: '{path}' contains a filesystem ('{existing}') - exiting (use --force to override)")
            _device(state, path).update(FSTYPE="vfat", UUID="1A2B-0003")
            print(f"Formatting '{path}' as vfat..\nDone.")
        case ["init", path, *_]:
            if _device(state, path).get("FSTYPE") != "vfat":
                raise _Refused(f"E: '{path}' has wrong filesystem (!= vfat).")
            listed.append(_device(state, path)["UUID"])
            print(f"Adding '{path}' to list of synced ESPs..")
        case ["clean"]:
            listed = [uuid for uuid in listed if uuid in present]
        case ["status"]:
            print("System currently booted with uefi")
            for uuid in listed:
                if uuid in present:
                    print(f"{uuid} is configured with: uefi (versions: {os.uname().release})")
                else:
                    warning = f"WARN: /dev/disk/by-uuid/{uuid} does not exist - clean '{_ESP_LIST}'! - skipping"
                    print(warning, file=sys.stderr)
    _ESP_LIST.write_text("".join(f"{uuid}\n" for uuid in sorted(set(listed))))


def _fill_thin_pool(state: State, _arguments: list[str]) -> None:
    """Sizes are in MiB. The metadata is full, and the data space nearly so."""
    state["thin"] = {"data": 97656, "data_used": 94726, "metadata": 1024, "metadata_used": 1024, "free": 16384}
    Path("/dev/mapper").mkdir(exist_ok=True)
    Path("/dev/mapper/control").touch()
    _install({"lvs": "*pve/data", "vgs": "*", "lvextend": "*", "dmsetup": "*"})


def _dmsetup(state: State, _arguments: list[str]) -> None:
    pool = state["thin"]
    usage = f"{pool['metadata_used'] * 256}/{pool['metadata'] * 256} {pool['data_used'] * 16}/{pool['data'] * 16}"
    mode = "ro" if pool["metadata_used"] == pool["metadata"] else "rw"
    options = "discard_passdown queue_if_no_space - 1024"
    print(f"pve-data-tpool: 0 {pool['data'] * 2048} thin-pool 4 {usage} - {mode} {options} ")


def _lvm_report(state: State, arguments: list[str]) -> None:
    pool = state["thin"]
    fields = {
        "lv_name": ("LV", "data"),
        "vg_name": ("VG", "pve"),
        "segtype": ("Type", "thin-pool"),
        "lv_size": ("LSize", f"{pool['data'] / 1024:.2f}g"),
        "vg_free": ("VFree", f"{pool['free'] / 1024:.2f}g"),
        "data_percent": ("Data%", f"{100 * pool['data_used'] / pool['data']:.2f}"),
        "metadata_percent": ("Meta%", f"{100 * pool['metadata_used'] / pool['metadata']:.2f}"),
        "lv_check_needed": ("CheckNeeded", ""),
        "lv_health_status": ("Health", "metadata_read_only" if pool["metadata_used"] == pool["metadata"] else ""),
    }
    columns = [fields[name] for name in arguments[arguments.index("-o") + 1].split(",")]
    for row in zip(*columns, strict=True):
        print(" ", *(cell.ljust(max(map(len, column))) for cell, column in zip(row, columns, strict=True)))


def _lvextend(state: State, arguments: list[str]) -> None:
    pool = state["thin"]
    is_metadata = "--poolmetadatasize" in arguments
    added = 1024 if is_metadata else pool["free"] // 2
    pool["metadata" if is_metadata else "data"] += added
    pool["free"] -= 2 * added if is_metadata else added
    print("  Logical volume pve/data successfully resized.")


_COMMANDS: dict[str, Callable[[State, list[str]], None]] = {
    "boot-disk": _fail_boot_disk,
    "thin-pool": _fill_thin_pool,
    "cat": _cat,
    "zpool": _zpool,
    "lsblk": _lsblk,
    "wipefs": _wipefs,
    "sgdisk": _sgdisk,
    "udevadm": lambda _state, _arguments: None,
    "proxmox-boot-tool": _boot_tool,
    "dmsetup": _dmsetup,
    "lvs": _lvm_report,
    "vgs": _lvm_report,
    "lvextend": _lvextend,
}


def main(argv: list[str]) -> int:
    """Inject the fault, or run the emulated program, that the first argument names."""
    before = _STATE.read_text() if _STATE.exists() else "{}"
    state = json.loads(before)
    try:
        _COMMANDS[argv[0]](state, argv[1:])
    except _Refused as error:
        print(error, file=sys.stderr)
        return 1
    if (after := json.dumps(state)) != before:
        _STATE.parent.mkdir(parents=True, exist_ok=True)
        staged = _STATE.with_suffix(".new")
        staged.write_text(after)
        staged.replace(_STATE)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
