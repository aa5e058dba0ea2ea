"""Build and cache the kernel and the initramfs of the storage VMs, from Debian's packages only.

The two parts are cached separately, because compiling OpenZFS takes minutes and packing the initramfs takes seconds.
"""

from __future__ import annotations

import hashlib
import os
import platform
import shlex
import signal
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from lab import host, rootfs
from lab.errors import LabError

Report = Callable[[str], None]

SUITE = "trixie"
_HERE = Path(__file__).parent
_VM_PACKAGE = _HERE.parent / "pve/storage_vm"
_KERNEL_PACKAGES = ("linux-image-cloud-amd64", "linux-headers-cloud-amd64", "dkms", "tiny-initramfs")
_ROOT_PACKAGES = ("zfsutils-linux", "python3", "udev", "kmod", "dmsetup", "busybox", "mount")
_OPTIONS = ("--variant=apt", "--format=null", "--components=main,contrib", '--aptopt=APT::Install-Recommends "false"')
_PROGRESS_SECONDS = 30
_TIMEOUT = 2 * 3600


def ensure(cache: Path, report: Report = lambda _line: None) -> Path:
    """Return the directory that has ``vmlinuz``, ``initramfs`` and ``zfs-version``, and build it first if necessary.

    Raises:
        LabError: the architecture is not supported, or mmdebstrap is missing or failed.
    """
    if platform.machine() != "x86_64":
        raise LabError(f"--zfs requires an x86_64 workstation, not {platform.machine()}")
    kernel = _stage(
        cache / "zfs-kernel",
        "OpenZFS for Debian's kernel; first start only, 5 to 15 minutes",
        _KERNEL_PACKAGES,
        {"/build.sh": _HERE / "build_kernel.sh"},
        report,
    )
    inputs = {
        "/build.sh": _HERE / "build_initramfs.sh",
        "/init": _HERE / "init.sh",
        "/server.py": _VM_PACKAGE / "server.py",
        "/protocol.py": _VM_PACKAGE / "protocol.py",
        "/mnt": kernel,
    }
    description = "the storage VM's root file system; first start only, about 60 s"
    return _stage(cache / "zfs-image", description, _ROOT_PACKAGES, inputs, report)


def _stage(prefix: Path, description: str, packages: Sequence[str], inputs: Mapping[str, Path], report: Report) -> Path:
    """Run ``/build.sh`` in a temporary Debian system that has *packages* and *inputs*, and cache its ``/out``."""
    contents = (path.name if path.is_dir() else path.read_text() for path in inputs.values())
    digest = hashlib.sha256("\n".join((SUITE, *_OPTIONS, *packages, *contents)).encode()).hexdigest()[:12]
    entry = prefix.with_name(f"{prefix.name}-{digest}-user{os.geteuid()}")

    def build(target: Path, scratch: Path, lock: int) -> None:
        hooks = [
            *(shlex.join(("sync-in" if path.is_dir() else "upload", str(path), name)) for name, path in inputs.items()),
            'chroot "$1" env -u APT_CONFIG -u TMPDIR sh /build.sh',
            shlex.join(("sync-out", "/out", str(target))),
        ]
        argv = [
            host.tool("mmdebstrap", "mmdebstrap"),
            f"--mode={'root' if host.is_root() else 'unshare'}",
            *_OPTIONS,
            f"--include={','.join(packages)}",
            *(f"--customize-hook={hook}" for hook in hooks),
            SUITE,
            "-",
        ]
        report(f"building {description}")
        _run(argv, scratch, lock, entry.with_name(f"{entry.name}.log"), report)

    return rootfs.cached(entry, build)


def _run(argv: Sequence[str], scratch: Path, lock: int, log: Path, report: Report) -> None:
    deadline = time.monotonic() + _TIMEOUT
    with log.open("wb") as output:
        process = subprocess.Popen(
            argv,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=rootfs.build_environment(scratch),
            pass_fds=[lock],
            start_new_session=True,
        )
    try:
        while process.returncode is None:
            try:
                process.wait(_PROGRESS_SECONDS)
            except subprocess.TimeoutExpired:
                if time.monotonic() > deadline:
                    raise LabError(f"the build timed out after {_TIMEOUT} s (full log: {log})") from None
                last_line = log.read_text(errors="replace").strip().rpartition("\n")[2]
                report(f"still building: {last_line.rstrip('. ')[:70]}")
    finally:
        if process.poll() is None:
            # The compiler must stop too. mmdebstrap then removes its own temporary directory.
            os.killpg(process.pid, signal.SIGTERM)
            process.wait()
    if process.returncode:
        raise rootfs.build_error(log)
