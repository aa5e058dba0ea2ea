"""Install the emulated Proxmox VE userland into a node's root directory. This runs on the host, before PID 1 starts."""

from __future__ import annotations

import importlib.util
import json
import shutil
import subprocess
import threading
import uuid
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from . import fast_paths
from .ceph_config import ALWAYS_ON_MODULES
from .ceph_config import MODULES as MGR_MODULES
from .layout import DOMAIN
from .perl_modules import PERL_MODULES
from .pveversion import PVECFG, dpkg_entry, kvm, pvecfg
from .storage import BACKENDS
from .unit_texts import CEPH_UNITS, ENABLED, MASKED, STORAGE_VM_UNITS, SYSTEMD_UNITS, UNITS

LIB = "usr/lib/pvelab"
POWER_COMMANDS = ("reboot", "poweroff", "halt", "shutdown")
SYSTEMD_COMMANDS = ("systemctl", "journalctl", "systemd-run", "hostnamectl", *POWER_COMMANDS)
DPKG_STATUS = "var/lib/dpkg/status"
APT_GET = "usr/bin/apt-get"
COMMANDS = ("pmxcfs", "pvecm", "pvenode", "pveproxy", "pveversion", "pve8to9", "qm", "pct", "vzdump", "qmrestore")
LVM_COMMANDS = ("lvs", "vgs", "lvcreate", "lvrename")
STORAGE_COMMANDS = ("zfs", "zpool", "pvesh", "pvesm", "pvesr", "pvescheduler", "qemu-img", *LVM_COMMANDS, "pveceph")
BOOT_COMMANDS = ("proxmox-boot-tool",)
NETWORK_COMMANDS = ("ifreload", "pve-firewall")
HA_COMMANDS = ("ha-manager", "pve-ha-crm", "pve-ha-lrm", "watchdog-mux")
# Debian or PVE installs these commands in /usr/sbin, which is not in the PATH of a non-root user.
IN_SBIN = (
    "qm",
    "pct",
    "zfs",
    "zpool",
    "pvesm",
    *LVM_COMMANDS,
    *HA_COMMANDS,
    *NETWORK_COMMANDS,
    *POWER_COMMANDS,
    "qmrestore",
    "ceph-volume",
)
MODULES = {
    "pmxcfs": "pmxcfs.main",
    "ha-manager": "ha.cli",
    "pve-ha-crm": "ha.start",
    "pve-ha-lrm": "ha.start",
    "watchdog-mux": "ha.start",
    "zfs": "zfs.main",
    "zpool": "zfs.zpool",
    "pvesr": "replication.pvesr",
    "pvescheduler": "replication.scheduler",
}

SSHD_CONFIG = """\
Include /etc/ssh/sshd_config.d/*.conf
PermitRootLogin prohibit-password
PasswordAuthentication no
KbdInteractiveAuthentication no
UsePAM no
UseDNS no
MaxStartups 200:30:400
MaxSessions 100
AcceptEnv LANG LC_*
HostKey /etc/ssh/ssh_host_ed25519_key
Subsystem sftp internal-sftp
"""

_SHIM = """\
#!/usr/bin/python3 -ISB
import sys

sys.path.insert(0, "/{lib}")
from lab.pve import light

{stand_ins}
from lab.pve.{module} import main

light.run(main, {arguments})
"""
_NEED_STANDARD_LIBRARY = (MODULES["pmxcfs"],)
"""The modules that import a third-party library. The stand-ins of :mod:`light` support only the lab's own code."""

_MGR_MODULE_BASE = """\
import ceph_module


class MgrModule(ceph_module.BaseMgrModule):
    COMMANDS = MODULE_OPTIONS = NOTIFY_TYPES = []

    def __init__(self, name, modules, this):
        super().__init__(modules, this)

    @staticmethod
    def can_run():
        return True, ""

    @classmethod
    def _register_commands(cls, *arguments):
        pass

    _register_options = serve = shutdown = notify = _config_notify = _register_commands


class MgrStandbyModule:
    pass
"""
_EMPTY_MGR_MODULE = "import mgr_module\n\n\nclass Module(mgr_module.MgrModule):\n    pass\n"

_compiled: dict[str, bytes] = {}
_compiling = threading.Lock()


def install(root: Path, *, node: dict[str, Any], root_password: str, systemd: bool = False) -> None:
    """Turn a Debian root file system into a lab node.

    Args:
        root: the node's writable root directory. Debian is in it, or in a layer below it.
        node: the content of /etc/pvelab/node.json: `name`, `id`, `links`, `pve`, `scale`, `authorized_key`,
            `date_skew`, `ping_ms` and `token`. The key `peers` lists the `name` and `links` of every lab node and is
            used only for /etc/hosts.
        root_password: root's password, which the node's API accepts.
        systemd: the node boots real systemd instead of its emulation.
    """
    real = root / f"{APT_GET}.real"
    if (root / APT_GET).exists() and not real.exists():
        real.hardlink_to(root / APT_GET)
    _install_system(
        root, node, ("apt-get", "lxc-stop", *BOOT_COMMANDS, *COMMANDS, *STORAGE_COMMANDS, *HA_COMMANDS), root_password
    )
    _install_commands(root, NETWORK_COMMANDS)
    for name, text in UNITS.items():
        _write(root / "usr/lib/systemd/system" / name, text)
    _enable(root, ENABLED)
    _install_ceph(root)
    for name, text in PERL_MODULES.items():
        _write(root / name, text)
    _write(root / PVECFG, pvecfg(node["pve"]))
    _write(root / "usr/bin/kvm", kvm(node["pve"]), 0o755)
    _register_package(root, node["pve"], "libpve-storage-perl")
    _install_ssh(root, node)
    if systemd:
        _configure_systemd(root)
    else:
        _install_commands(root, SYSTEMD_COMMANDS)
    (root / "etc/pve").mkdir(parents=True, exist_ok=True)
    (root / "var/lib/pve-cluster").mkdir(parents=True, exist_ok=True)
    debian_conf = root / "etc/corosync/corosync.conf"
    if debian_conf.exists() and "cluster_name: debian" in debian_conf.read_text():
        debian_conf.rename(debian_conf.with_name("corosync.conf.debian-example"))


def install_storage_vm(root: Path) -> None:
    """Replace the emulated ZFS of an installed node by a storage VM."""
    shim = _shim("storage_vm.client")
    for name in ("zfs", "zpool", "storage-vm"):
        _write(root / "usr/sbin" / name, shim, 0o755)
    for name, text in STORAGE_VM_UNITS.items():
        _write(root / "usr/lib/systemd/system" / name, text)
    for name in set(ENABLED) - {"zfs-mount.service"}:
        _write(root / f"usr/lib/systemd/system/{name}.d/storage-vm.conf", "[Unit]\nAfter=zfs-mount.service\n")


def install_qnetd(root: Path, *, node: dict[str, Any], root_password: str) -> None:
    """Turn a Debian root file system into a QNetd server. The arguments are those of `install`.

    Its sshd also accepts root's password, for which `pvecm qdevice setup` prompts on a terminal.
    """
    _install_system(root, node, SYSTEMD_COMMANDS, root_password)
    _enable(root, ("ssh.service", "corosync-qnetd.service"))
    _install_keys(root, node["name"])
    _write(root / "etc/ssh/sshd_config", f"PermitRootLogin yes\nPasswordAuthentication yes\n{SSHD_CONFIG}")
    _write(root / "root/.ssh/authorized_keys", f"{node['authorized_key'].strip()}\n", 0o600)


def _install_system(root: Path, node: dict[str, Any], commands: Sequence[str], root_password: str) -> None:
    """Install what nodes and QNetd servers share: host name, root password, this package, and *commands*."""
    _copy_package(root)
    settings = {key: value for key, value in node.items() if key != "peers"}
    _write(root / "etc/pvelab/node.json", json.dumps(settings) + "\n")
    _write(root / "etc/hostname", f"{node['name']}\n")
    _write(root / "etc/machine-id", f"{uuid.uuid4().hex}\n")
    _write(root / "etc/hosts", _hosts(node.get("peers") or [node]))
    _install_commands(root, ("timedatectl", *commands))
    # Every process loads its locale. One archive instead of twelve files cuts a short command's run time by a quarter.
    _run_in_chroot(root, ["localedef", "--add-to-archive", "--replace", "/usr/lib/locale/C.utf8"])
    _run_in_chroot(root, ["chpasswd", "--crypt-method", "SHA512"], f"root:{root_password}\n")


def _configure_systemd(root: Path) -> None:
    """Prepare a node for real systemd, with a persistent journal and a session for each login."""
    for name, text in SYSTEMD_UNITS.items():
        _write(root / "usr/lib/systemd/system" / name, text)
    for name in MASKED:
        (root / "etc/systemd/system" / name).symlink_to("/dev/null")
    # The node's device files are those of the workstation, so their modes must not change.
    _write(root / "etc/tmpfiles.d/static-nodes-permissions.conf", "")
    _write(root / "etc/systemd/journald.conf", "[Journal]\nStorage=persistent\nReadKMsg=no\nAudit=\n")
    _write(root / "etc/ssh/sshd_config", SSHD_CONFIG.replace("UsePAM no", "UsePAM yes"))


def _install_ceph(root: Path) -> None:
    """Adapt Debian's Ceph to the lab. If the root file system has none, install stand-ins for `ceph` and `rbd`."""
    if not (root / "usr/bin/ceph-mon").exists():
        _install_commands(root, ("ceph", "rbd"))
        return
    _install_commands(root, ("ceph-volume",))
    _write(root / BACKENDS.relative_to("/") / "rbd", "real_rbd\n")
    for name, text in CEPH_UNITS.items():
        _write(root / "usr/lib/systemd/system" / name, text)
    for name in ALWAYS_ON_MODULES:
        _write(root / MGR_MODULES.lstrip("/") / name / "module.py", "")
        _write(root / MGR_MODULES.lstrip("/") / name / "__init__.py", _EMPTY_MGR_MODULE)
    _write(root / MGR_MODULES.lstrip("/") / "mgr_module.py", _MGR_MODULE_BASE)


def _register_package(root: Path, release: str, name: str) -> None:
    """Register an emulated package as installed in dpkg's database."""
    status = root / DPKG_STATUS
    database = status.read_text() if status.exists() else ""
    if f"Package: {name}\n" not in database:
        _write(status, f"{database.rstrip()}\n\n{dpkg_entry(release, name)}".lstrip())


def _write(path: Path, text: str, mode: int = 0o644) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    path.write_text(text)
    path.chmod(mode)


def _hosts(peers: Sequence[dict[str, Any]]) -> str:
    lines = [f"{peer['links'][0]} {peer['name']}.{DOMAIN} {peer['name']}" for peer in peers]
    return "\n".join(["127.0.0.1 localhost", *lines, ""])


def _copy_package(root: Path) -> None:
    """Copy this package and mfusepy to the node, with bytecode for the node's Python if it can be compiled now."""
    here, target = Path(__file__).parent, root / LIB
    for path in sorted(here.rglob("*.py")):
        if path.name != "install.py":
            _write(target / "lab/pve" / path.relative_to(here), path.read_text())
    _write(target / "lab/__init__.py", "")
    _write(target / "main.py", (here / "main.py").read_text())
    _write(target / "mfusepy.py", _mfusepy().read_text())
    with _compiling:
        if not _compiled:
            _compile(root, target)
    for name, data in _compiled.items():
        path = target / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)


def _mfusepy() -> Path:
    """Return the path of mfusepy without importing it. The import needs libfuse, which only the nodes have."""
    spec = importlib.util.find_spec("mfusepy")
    if spec is None or spec.origin is None:
        raise ModuleNotFoundError("the lab requires the Python package mfusepy", name="mfusepy")
    return Path(spec.origin)


def _compile(root: Path, target: Path) -> None:
    argv = ["/usr/bin/python3", "-I", "-S", "-m", "compileall", "-q", "--invalidation-mode", "unchecked-hash"]
    try:
        _run_in_chroot(root, [*argv, f"/{LIB}/lab", f"/{LIB}/mfusepy.py"])
    except (OSError, subprocess.SubprocessError):
        # chroot is not permitted, or Debian is not mounted yet. PID 1 then compiles the package at its first start.
        return
    _compiled.update({str(path.relative_to(target)): path.read_bytes() for path in target.rglob("*.pyc")})


def _shim(module: str, arguments: str = "sys.argv[1:]") -> str:
    """Return the program that calls the main function of *module* with the Python expression *arguments*."""
    stand_ins = "" if module in _NEED_STANDARD_LIBRARY else "light.install()"
    return _SHIM.format(lib=LIB, stand_ins=stand_ins, module=module, arguments=arguments)


def _install_commands(root: Path, names: Sequence[str]) -> None:
    for name in names:
        path = root / ("usr/sbin" if name in IN_SBIN else "usr/bin") / name
        if name in POWER_COMMANDS:
            text = _shim("systemctl", f"[{name!r}, *sys.argv[1:]]")
        else:
            text = _shim(MODULES.get(name, name.replace("-", "_")))
        if name in fast_paths.COMMANDS:
            _write(root / LIB / name, text, 0o755)
            text = fast_paths.wrapper_script(name, f"/{LIB}/{name}")
        _write(path, text, 0o755)


def _enable(root: Path, names: Sequence[str]) -> None:
    """Enable these services at boot, and disable the services and timers that Debian's packages have enabled."""
    wants = root / "etc/systemd/system/multi-user.target.wants"
    wants.mkdir(parents=True, exist_ok=True)
    for link in (*wants.glob("*.service"), *(root / "etc/systemd/system/timers.target.wants").glob("*.timer")):
        link.unlink()
    (root / "etc/systemd/system/ceph.target.wants/ceph-crash.service").unlink(missing_ok=True)
    for name in names:
        (wants / name).symlink_to(f"/usr/lib/systemd/system/{name}")


def _install_ssh(root: Path, node: dict[str, Any]) -> None:
    """Generate this node's SSH keys, configure sshd, and create PVE's symlinks into /etc/pve."""
    _install_keys(root, node["name"])
    _write(root / "etc/ssh/sshd_config", SSHD_CONFIG)
    links = (
        (root / "root/.ssh/authorized_keys", "/etc/pve/priv/authorized_keys"),
        (root / "etc/ssh/ssh_known_hosts", "/etc/pve/priv/known_hosts"),
    )
    for link, target in links:
        link.unlink(missing_ok=True)
        link.symlink_to(target)


def _install_keys(root: Path, name: str) -> None:
    """Generate an SSH host key, and a key for root if it has none."""
    ssh, home = root / "etc/ssh", root / "root/.ssh"
    home.mkdir(mode=0o700, parents=True, exist_ok=True)
    for old in ssh.glob("ssh_host_*"):
        old.unlink()
    _keygen(root, "etc/ssh/ssh_host_ed25519_key", "ed25519", name)
    if not (home / "id_rsa").exists():
        _keygen(root, "root/.ssh/id_rsa", "rsa", name)


def _keygen(root: Path, path: str, kind: str, name: str) -> None:
    """Generate a key pair with the node's ssh-keygen, so that the host does not need that program."""
    size = ["-b", "2048"] if kind == "rsa" else []
    _run_in_chroot(root, ["ssh-keygen", "-q", "-t", kind, *size, "-N", "", "-C", f"root@{name}", "-f", f"/{path}"])


def _run_in_chroot(root: Path, argv: Sequence[str], stdin: str = "") -> None:
    """Run one of the node's programs in a chroot.

    Raises:
        OSError: chroot is not installed.
        subprocess.SubprocessError: the program failed, or chroot is not permitted.
    """
    path = "/usr/sbin:/usr/bin:/sbin:/bin"
    chroot = shutil.which("chroot", path=path) or "chroot"
    command = [chroot, str(root), *argv]
    env = {"PATH": path, "LANG": "C.UTF-8"}
    subprocess.run(command, check=True, input=stdin.encode(), capture_output=True, timeout=60, env=env)
