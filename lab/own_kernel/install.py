"""Adapt an installed lab node to its own kernel. This runs before the root file system is copied to the node's disk."""

from __future__ import annotations

import shutil
from pathlib import Path

from lab import network
from lab.pve.layout import LIB, OWN_KERNEL
from lab.pve.storage import BACKENDS
from lab.spec import LINKS

_HERE = Path(__file__).parent
_PROGRAMS = {
    "power_on.sh": OWN_KERNEL,
    "xstate.c": LIB / "xstate.c",
    "initramfs.sh": LIB / "initramfs.sh",
    "nas.sh": Path("/usr/sbin/nas"),
}
_REAL_PROGRAMS = (
    *(f"usr/sbin/{name}" for name in ("lvs", "vgs", "pvs", "lvcreate", "lvrename", "dmsetup")),
    "usr/bin/btrfs",
)
"""Debian's programs, which other labs may replace by an emulation."""
_REMOVED = (
    "usr/sbin/zfs",
    "usr/sbin/zpool",
    "usr/lib/systemd/system/zfs-mount.service",
    "etc/systemd/system/multi-user.target.wants/zfs-mount.service",
    "etc/systemd/system/multi-user.target.wants/nfs-client.target",
    "etc/systemd/system/sockets.target.wants/rpcbind.socket",
    "etc/systemd/system/systemd-modules-load.service",
    "etc/systemd/system/systemd-remount-fs.service",
    "etc/systemd/system/systemd-sysctl.service",
    "etc/tmpfiles.d/static-nodes-permissions.conf",
)
"""ZFS, the services that NFSv4 does not need, and the masks that protect the workstation's kernel in other labs."""

_BACKENDS = {"lvmthin": "real.lvmthin", "btrfs": "real.btrfs", "dir": "real.directory", "nfs": "real.nfs"}
_UNITS = {
    "networking.service": """\
[Unit]
Description=Network initialization
Before=network.target ssh.service pve-cluster.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/usr/sbin/ip -batch /etc/pvelab/network
""",
    "lab-exec.service": """\
[Unit]
Description=Commands of lab.exec
After=networking.service

[Service]
Environment=PYTHONPATH=/usr/lib/pvelab HOME=/root
ExecStart=/usr/bin/python3 -SB -m lab.pve.storage_vm.server
KillMode=process
""",
    "nas.service": """\
[Unit]
Description=NFS server of the lab
Before=pve-cluster.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/usr/sbin/nas start
""",
    "activate-storages.service": """\
[Unit]
Description=Mount the storages, as pvestatd does
After=nas.service pve-cluster.service

[Service]
Type=oneshot
ExecStart=/usr/sbin/pvesm status
""",
}
_FILES = {
    "etc/fstab": "/dev/pve/root / ext4 errors=remount-ro 0 1\n/dev/ubdb /mnt/btrfs btrfs defaults 0 0\n",
    "etc/modules-load.d/lab.conf": "fuse\nloop\nsoftdog\n",
    "etc/modprobe.d/lab.conf": "options softdog nowayout=0\n",
    "etc/systemd/journald.conf": "[Journal]\nStorage=persistent\n",
}


def install(root: Path, rootfs: Path, node_id: int) -> None:
    """Adapt the node at *root*, which is installed for real systemd. *rootfs* is the unchanged Debian system."""
    for name, target in _PROGRAMS.items():
        script = root / target.relative_to("/")
        shutil.copyfile(_HERE / name, script)
        script.chmod(0o755)
    for name in (*_REMOVED, *_REAL_PROGRAMS):
        (root / name).unlink(missing_ok=True)
    for name in _REAL_PROGRAMS:
        shutil.copy2(rootfs / name, root / name, follow_symlinks=False)
    for name, text in _UNITS.items():
        (root / "usr/lib/systemd/system" / name).write_text(text)
        (root / "etc/systemd/system/multi-user.target.wants" / name).symlink_to(f"/usr/lib/systemd/system/{name}")
    backends = root / BACKENDS.relative_to("/")
    backends.mkdir(exist_ok=True)
    for storage_type, module in _BACKENDS.items():
        (backends / storage_type).write_text(f"{module}\n")
    for name, text in _FILES.items():
        (root / name).write_text(text)
    names = "".join(f"link set vec{link} name eth{link}\n" for link in LINKS)
    exec_link = "link set vec2 up\naddr add 10.0.2.15/24 dev vec2\n"
    (root / "etc/pvelab/network").write_text(names + network.node_batch(node_id, node_id) + exec_link)
    (root / "usr/lib/modules").symlink_to("uml/modules")
