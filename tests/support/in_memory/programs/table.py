"""The one implementation of each native program of an in-memory node."""

from __future__ import annotations

import re

from tests.support.in_memory.call import Call, Program, Work
from tests.support.in_memory.programs import (
    apt,
    certificates,
    corosync,
    ha,
    host,
    lvm,
    power,
    pvecm,
    qm,
    replication,
    restore,
    systemd,
    zfs,
)


def _not_modeled(_call: Call) -> None:
    """These programs must not be taken from the workstation, nor pass for missing."""


PROGRAMS: dict[str, Program] = {
    "apt-get": apt.apt_get,
    "ceph": host.ceph,
    "corosync": corosync.corosync,
    "corosync-cfgtool": corosync.tool,
    "corosync-cmapctl": corosync.tool,
    "corosync-qdevice-net-certutil": _not_modeled,
    "corosync-quorumtool": corosync.tool,
    "dpkg-query": apt.dpkg_query,
    "ha-manager": ha.ha_manager,
    "hostnamectl": host.hostnamectl,
    "ip": host.ip,
    "journalctl": systemd.journalctl,
    "kill": host.kill,
    "lvcreate": lvm.lvcreate,
    "lvrename": lvm.lvrename,
    "lvs": lvm.lvs,
    "nft": host.nft,
    "pct": qm.qm_or_pct,
    "perl": restore.perl,
    "ping": host.ping,
    "pkill": power.pkill,
    "pvecm": pvecm.pvecm,
    "pvenode": certificates.pvenode,
    "pvesh": certificates.pvesh,
    "pvesm": restore.pvesm,
    "pvesr": replication.pvesr,
    "python3": host.python3,
    "qm": qm.qm_or_pct,
    "qmrestore": restore.qmrestore,
    "scp": host.scp,
    "sleep": host.sleep,
    "ssh": host.ssh,
    "systemctl": systemd.systemctl,
    "systemd-run": systemd.systemd_run,
    "zfs": zfs.zfs,
    "zstd": restore.zstd,
    **dict.fromkeys(("ifreload", "pmxcfs", "poweroff", "reboot", "vzdump", "zpool"), _not_modeled),
}
"""The programs that a script finds on its PATH."""
_DIRECT_ONLY: dict[str, Program] = {
    "/bin/sh": host.sh,
    "cp": host.cp,
    "mv": host.mv,
    "sed": host.sed,
    "dpkg": apt.dpkg,
    "timeout": power.timeout,
}
"""The programs of a task or an operator, for which a script uses the real ones."""

UNRECORDED = re.compile(
    r"(/bin/sh(?! .*pvefleet-separate)|sleep|python3 -ISB -"
    r"|perl|zstd|curl|ping|journalctl|dpkg-query|apt-get -s|corosync -t|nft list"
    r"|corosync-quorumtool -s|(qm|pct) (status|config)|pvesm (list|path)|zfs list|lvs|systemd-run"
    r"|systemctl (is-active|is-system-running|list-units))( |$)"
)
"""The commands that only read, or that only start other commands."""


def run_program(call: Call) -> Work | str | None:
    """Run a native command. Return None if it is not modeled."""
    program = PROGRAMS.get(call.argv[0]) or _DIRECT_ONLY.get(call.argv[0], _not_modeled)
    return program(call)
