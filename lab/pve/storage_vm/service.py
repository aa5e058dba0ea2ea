"""The service that runs a node's storage VM.

QEMU is a process of the node, so the VM loses power, freezes and reboots together with the node.
"""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path

from lab.pve.layout import LOG_DIR, STORAGE_VM_IMAGE, ZFS_DIR
from lab.pve.zfs.store import POOL, POOL_BYTES

from . import protocol

BOOT_TIMEOUT = 600
_DISK = ZFS_DIR / "disk.raw"
_POOL_CREATED = ZFS_DIR / "pool-created"
_CONSOLE = LOG_DIR / "storage-vm.console"
_FAILED = Path("/run/storage-vm.failed")
_MOUNT_POINT = Path("/run/storage-vm")


def _qemu_argv() -> list[str]:
    # Hardening and address randomization only make the emulation slower.
    kernel_options = (
        "console=ttyS0 quiet panic=-1 mitigations=off nokaslr init_on_alloc=0 cryptomgr.notests no_timer_check "
        f"norandmaps tsc=reliable create={int(not _POOL_CREATED.exists())}"
    )
    return [
        # corosync must get processor time before the VM does.
        *("nice", "-n", "3", "qemu-system-x86_64"),
        *("-accel", "tcg,tb-size=256", "-m", "768", "-nodefaults", "-display", "none", "-no-reboot"),
        *("-kernel", f"{STORAGE_VM_IMAGE}/vmlinuz", "-initrd", f"{STORAGE_VM_IMAGE}/initramfs"),
        *("-append", kernel_options, "-serial", f"file:{_CONSOLE}"),
        *("-drive", f"file={_DISK},format=raw,if=virtio,discard=unmap"),
        *("-netdev", f"user,id=node,restrict=on,ipv6=off,hostfwd=tcp:127.0.0.1:{protocol.PORT}-:{protocol.PORT}"),
        *("-device", "virtio-net-pci,netdev=node,romfile="),
    ]


def _run() -> int:
    from . import files

    ZFS_DIR.mkdir(parents=True, exist_ok=True)
    with _DISK.open("ab") as disk:
        disk.truncate(POOL_BYTES)
    _CONSOLE.write_bytes(b"")
    qemu = subprocess.Popen(_qemu_argv())
    while b"storage VM ready" not in _CONSOLE.read_bytes():
        if qemu.poll() is not None:
            _FAILED.touch()
            return 1
        time.sleep(0.1)
    _POOL_CREATED.touch()
    _MOUNT_POINT.mkdir(exist_ok=True)
    for name in (POOL, "dev/zvol"):
        Path("/", name).unlink(missing_ok=True)
        Path("/", name).symlink_to(_MOUNT_POINT / name)
    files.serve(str(_MOUNT_POINT))
    return 0


def _wait() -> int:
    deadline = time.monotonic() + BOOT_TIMEOUT
    while not (_MOUNT_POINT / POOL).exists():
        if _FAILED.exists() or time.monotonic() > deadline:
            console = _CONSOLE.read_text(errors="replace").partition("Kernel panic")[0]
            print(f"the storage VM did not boot. Its last output:\n{console[-1000:]}", file=sys.stderr)
            return 1
        time.sleep(0.1)
    return 0


def main(argv: list[str]) -> int:
    """``run`` boots the VM and serves its files. ``wait`` returns when the pool is available."""
    return {"run": _run, "wait": _wait}[argv[0]]()
