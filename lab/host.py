"""Check the lab's prerequisites on the workstation, and enter its namespaces as root or as an unprivileged user."""

from __future__ import annotations

import os
import pwd
import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

from lab.errors import LabError
from lab.program import INSTALL_MFUSEPY

SEARCH_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_SYSCTL = Path("/proc/sys")
_AS_ROOT = "or run the lab as root"


def require_linux() -> None:
    """Raise LabError unless the operating system is Linux."""
    if not sys.platform.startswith("linux"):
        raise LabError("the lab requires Linux namespaces, which this system does not have. Run it in a Linux VM")


def is_root() -> bool:
    """Return whether this process runs as root, and therefore needs no user namespace."""
    return os.geteuid() == 0


def tool(name: str, package: str) -> str:
    """Return the path of a program on the workstation. Search the system directories even if PATH omits them.

    Raises:
        LabError: the program is not installed.
    """
    found = shutil.which(name, path=f"{os.environ.get('PATH', '')}:{SEARCH_PATH}")
    if found is None:
        raise LabError(f"{name} is not installed. Install it: apt install {package}")
    return found


def user_namespace() -> list[str]:
    """Return the ``unshare`` arguments that map an unprivileged user to root in a new user namespace; none for root."""
    return [] if is_root() else ["--user", "--map-auto", "--map-root-user"]


def in_user_namespace(argv: list[str]) -> list[str]:
    """Wrap *argv* in a user namespace, so that it can own files as any user. For root, return *argv* unchanged."""
    return argv if is_root() else [tool("unshare", "util-linux"), *user_namespace(), "--", *argv]


def check() -> None:
    """Check all prerequisites of a lab except its root file system.

    Raises:
        LabError: a prerequisite is missing, or a permission is denied. The message tells the user what to do.
    """
    require_linux()
    if find_spec("mfusepy") is None:
        raise LabError(f"the lab requires the Python package mfusepy. Install it: {INSTALL_MFUSEPY}")
    unshare = tool("unshare", "util-linux")
    tool("nsenter", "util-linux")
    if not is_root():
        _check_user_namespace(unshare)
    _check_fuse()


def _check_user_namespace(unshare: str) -> None:
    tool("newuidmap", "uidmap")
    user = pwd.getpwuid(os.geteuid()).pw_name
    for name in ("subuid", "subgid"):
        if not _has_range(Path("/etc") / name, user):
            raise LabError(
                f"{user} has no subordinate ID range in /etc/{name}. "
                f"Run `sudo usermod --add-subuids 100000-165535 --add-subgids 100000-165535 {user}`, {_AS_ROOT}"
            )
    trial = [unshare, *user_namespace(), "--net", "--mount", "--pid", "--fork", "--mount-proc", "--", "true"]
    result = subprocess.run(trial, capture_output=True, text=True, timeout=30, check=False)
    if result.returncode == 0:
        return
    for key, denied in (
        ("kernel/apparmor_restrict_unprivileged_userns", "1"),
        ("kernel/unprivileged_userns_clone", "0"),
        ("user/max_user_namespaces", "0"),
    ):
        path = _SYSCTL / key
        if path.exists() and path.read_text().strip() == denied:
            value = {"user/max_user_namespaces": "10000"}.get(key, "0" if denied == "1" else "1")
            raise LabError(
                f"unprivileged user namespaces are disabled on this host. "
                f"Run `sudo sysctl -w {key.replace('/', '.')}={value}`, {_AS_ROOT}"
            )
    reason = (result.stderr.strip().splitlines() or ["no reason given"])[-1]
    raise LabError(f"cannot create namespaces ({reason}). Use a host or VM instead of a container, {_AS_ROOT}")


def _has_range(path: Path, user: str) -> bool:
    try:
        lines = path.read_text().splitlines()
    except OSError:
        return False
    return any(line.split(":")[0] in (user, str(os.geteuid())) for line in lines)


def _check_fuse() -> None:
    device = Path("/dev/fuse")
    if not device.exists():
        raise LabError("/dev/fuse does not exist. Load the kernel module: sudo modprobe fuse")
    if not os.access(device, os.R_OK | os.W_OK):
        raise LabError(f"cannot open /dev/fuse. Run `sudo chmod 666 {device}` (Debian's default mode), {_AS_ROOT}")
