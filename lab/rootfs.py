"""The nodes' root file system: a minimal Debian system that mmdebstrap builds once and that is then cached."""

from __future__ import annotations

import fcntl
import hashlib
import os
import platform
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from lab import host
from lab.errors import LabError

PACKAGES = (
    "openssh-server",
    "openssh-client",
    "corosync",
    "corosync-qdevice",
    "corosync-qnetd",
    "iproute2",
    "iputils-ping",
    "procps",
    "python3",
    "nftables",
    "openssl",
    "systemd-sysv",
    "zstd",
)
# Install only the library, because the fuse3 package would change the mode of the workstation's /dev/fuse.
FUSE_LIBRARY = {"trixie": "libfuse3-4", "bookworm": "libfuse3-3"}
CEPH_PACKAGES = ("ceph-mon", "ceph-mgr", "ceph-osd")
"""Only a lab with Ceph has these, in a root file system of its own. Other labs never download them."""
ZFS_PACKAGES = ("qemu-system-x86",)
"""The packages that a node needs to run its storage VM."""
SYSTEMD_PACKAGES = ("dbus", "libpam-systemd")
KERNEL_PACKAGES = (
    "user-mode-linux",
    "tcc",
    "kmod",
    "udev",
    "lvm2",
    "thin-provisioning-tools",
    "e2fsprogs",
    "btrfs-progs",
    "nfs-kernel-server",
)
"""The kernel of a node that has its own, and the programs for its storages."""
OPTIONS = (
    "--variant=minbase",
    "--format=tar",
    '--aptopt=APT::Install-Recommends "false"',
    "--dpkgopt=path-exclude=/usr/share/man/*",
    "--dpkgopt=path-exclude=/usr/share/locale/*",
    "--dpkgopt=path-exclude=/usr/share/doc/*",
)
# Device files cannot be created in a user namespace, and host keys must differ between nodes.
EXCLUDED_PATHS = ("./dev/*", "./etc/ssh/ssh_host_*", "./etc/machine-id")
_BUILD_SECONDS = 900


def cache_dir() -> Path:
    """Return the cache directory: ``PVEFLEET_LAB_CACHE`` if it is set, otherwise ``~/.cache/pvefleet-lab``."""
    configured = os.environ.get("PVEFLEET_LAB_CACHE")
    return Path(configured) if configured else Path.home() / ".cache" / "pvefleet-lab"


def packages(
    suite: str, *, ceph: bool = False, zfs: bool = False, systemd: bool = False, kernel: bool = False
) -> tuple[str, ...]:
    """Return the packages that are installed in addition to Debian's minimal base system."""
    optional = (*CEPH_PACKAGES * ceph, *ZFS_PACKAGES * zfs, *SYSTEMD_PACKAGES * systemd, *KERNEL_PACKAGES * kernel)
    return (*PACKAGES, FUSE_LIBRARY[suite], *optional)


def location(
    suite: str, cache: Path, *, ceph: bool = False, zfs: bool = False, systemd: bool = False, kernel: bool = False
) -> Path:
    """Return the directory of a root file system. Its name depends on the package list and on the owner."""
    included = packages(suite, ceph=ceph, zfs=zfs, systemd=systemd, kernel=kernel)
    recipe = "\n".join([*included, *OPTIONS, *EXCLUDED_PATHS, platform.machine()])
    owner = "root" if host.is_root() else f"user{os.geteuid()}"
    return cache / f"{suite}-{hashlib.sha256(recipe.encode()).hexdigest()[:12]}-{owner}"


def ensure(
    suite: str,
    cache: Path,
    report: Callable[[str], None] = lambda _line: None,
    *,
    ceph: bool = False,
    zfs: bool = False,
    systemd: bool = False,
    kernel: bool = False,
) -> Path:
    """Return the directory of the root file system, and build it first if it is not in the cache.

    Args:
        suite: the Debian release.
        cache: the cache directory, which is created if necessary.
        report: receives a line when a build begins.
        ceph: include Ceph's daemons.
        zfs: include QEMU for the storage VM.
        systemd: include D-Bus and login sessions for real systemd.
        kernel: include User-Mode Linux, LVM, Btrfs and NFS.

    Raises:
        LabError: mmdebstrap is missing or failed.
    """
    entry = location(suite, cache, ceph=ceph, zfs=zfs, systemd=systemd, kernel=kernel)

    def build(target: Path, scratch: Path, lock: int) -> None:
        mmdebstrap = host.tool("mmdebstrap", "mmdebstrap")
        extra, seconds = "", 30
        if ceph:
            extra, seconds = " with Ceph", 120
        elif zfs:
            extra, seconds = " with QEMU", 60
        elif kernel:
            extra, seconds = " with User-Mode Linux", 60
        report(f"building the root file system (Debian {suite}{extra}); first start only, about {seconds} s")
        _build(
            mmdebstrap,
            suite,
            packages(suite, ceph=ceph, zfs=zfs, systemd=systemd, kernel=kernel),
            target,
            scratch,
            lock,
            cache / f"{entry.name}.log",
        )

    return cached(entry, build)


def cached(entry: Path, build: Callable[[Path, Path, int], None]) -> Path:
    """Return the cache directory *entry*, and call *build* first if the entry does not exist.

    *build* receives the directory to fill, a scratch directory, and the descriptor of the entry's lock. The directory
    is renamed when it is complete, so a killed build is never used. The next build removes its remains.
    """
    if entry.is_dir():
        return entry
    cache = entry.parent
    cache.mkdir(parents=True, exist_ok=True)
    with _locked(cache / f"{entry.name}.lock") as lock:
        for directory in (cache, Path(tempfile.gettempdir())):
            for leftover in directory.glob(f"{entry.name}.build-*"):
                remove(leftover)
        if entry.is_dir():
            return entry
        building = Path(tempfile.mkdtemp(prefix=f"{entry.name}.build-", dir=cache))
        # mmdebstrap's unprivileged user may not be able to enter the home directory.
        scratch = Path(tempfile.mkdtemp(prefix=f"{entry.name}.build-"))
        try:
            for directory in (building, scratch):
                directory.chmod(0o755)
            build(building, scratch, lock)
            building.rename(entry)
        finally:
            for leftover in (building, scratch):
                if leftover.exists():
                    remove(leftover)
    return entry


def build_environment(scratch: Path) -> dict[str, str]:
    """Return the environment in which mmdebstrap runs."""
    path = f"{os.environ.get('PATH', '')}:{host.SEARCH_PATH}"
    return {**os.environ, "PATH": path, "LC_ALL": "C.UTF-8", "TMPDIR": str(scratch)}


def build_error(log: Path) -> LabError:
    """Return the error for a failed mmdebstrap run, with the first error line of its log."""
    lines = [line for line in log.read_text(errors="replace").splitlines() if line.strip()]
    errors = [line for line in lines if line.startswith(("E:", "Err:", "Error!"))] or lines[-1:] or ["no message"]
    return LabError(f"mmdebstrap failed: {errors[0].strip()} (full log: {log})")


def remove(directory: Path) -> None:
    """Delete a root file system, whose files may belong to users of the user namespace.

    Raises:
        LabError: some files could not be deleted.
    """
    command = host.in_user_namespace([host.tool("rm", "coreutils"), "-rf", "--one-file-system", "--", str(directory)])
    result = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    if result.returncode != 0:
        raise LabError(f"cannot remove {directory}: {result.stderr.strip()}")


def _build(
    mmdebstrap: str, suite: str, included: tuple[str, ...], target: Path, scratch: Path, lock: int, log: Path
) -> None:
    """Run mmdebstrap and unpack its output into *target*. Write its messages to *log*.

    Both child processes inherit the lock, so if this process is killed, no other build starts until they have exited.
    """
    mode = "root" if host.is_root() else "unshare"
    bootstrap = [
        mmdebstrap,
        f"--mode={mode}",
        *OPTIONS,
        f"--include={','.join(included)}",
        suite,
        "-",
    ]
    excludes = [f"--exclude={pattern}" for pattern in EXCLUDED_PATHS]
    unpack = [host.tool("tar", "tar"), "--extract", "--numeric-owner", "--directory", str(target), *excludes]
    with log.open("wb") as messages:
        builder = subprocess.Popen(
            bootstrap,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=messages,
            env=build_environment(scratch),
            pass_fds=[lock],
        )
        unpacker = subprocess.Popen(
            host.in_user_namespace(unpack), stdin=builder.stdout, stderr=messages, pass_fds=[lock]
        )
        assert builder.stdout is not None
        builder.stdout.close()
        try:
            codes = unpacker.wait(_BUILD_SECONDS), builder.wait(60)
        except BaseException:
            # mmdebstrap removes its own temporary directory on SIGTERM.
            builder.terminate()
            unpacker.kill()
            unpacker.wait()
            builder.wait()
            raise
    if codes != (0, 0):
        raise build_error(log)


@contextmanager
def _locked(path: Path) -> Iterator[int]:
    """Lock the file and yield its descriptor. A concurrent build blocks here."""
    with path.open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield file.fileno()
