"""Define the unit files of the PVE services. Services that the lab does not emulate are stubs that start and stop."""

from __future__ import annotations

_STUB = """\
[Unit]
Description={description}
After=pve-cluster.service
Wants=pve-cluster.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/true
ExecReload=/bin/true

[Install]
WantedBy=multi-user.target
"""

_STUBS = {
    "pvedaemon.service": "PVE API Daemon",
    "pvestatd.service": "PVE Status Daemon",
    "pve-firewall.service": "Proxmox VE firewall",
}

UNITS = {name: _STUB.format(description=description) for name, description in _STUBS.items()}
# As on a real node, starting pveproxy adds this node's missing files and SSH keys to /etc/pve.
UNITS["pveproxy.service"] = """\
[Unit]
Description=PVE API Proxy Server
After=pve-cluster.service pvedaemon.service
Wants=pve-cluster.service pvedaemon.service

[Service]
Type=simple
ExecStartPre=-/usr/bin/pvecm updatecerts --silent
ExecStart=/usr/bin/pveproxy start
ExecReload=/bin/kill -HUP $MAINPID
Restart=on-failure

[Install]
WantedBy=multi-user.target
"""
_HA = """\
[Unit]
Description={description}
After=pve-cluster.service watchdog-mux.service corosync.service ssh.service{after}
Wants={wants}

[Service]
Type=simple
ExecStart=/usr/sbin/{name}
KillMode=process
Restart=no
TimeoutStopSec={stop}

[Install]
WantedBy=multi-user.target
"""

_WATCHDOG_MUX = """\
[Unit]
Description=Proxmox VE watchdog multiplexer

[Service]
Type=simple
ExecStart=/usr/sbin/watchdog-mux
Restart=no

[Install]
WantedBy=multi-user.target
"""

HA_UNITS = {
    "watchdog-mux.service": _WATCHDOG_MUX,
    "pve-ha-crm.service": _HA.format(
        description="PVE Cluster HA Resource Manager Daemon",
        name="pve-ha-crm",
        after="",
        wants="watchdog-mux.service",
        stop="65",
    ),
    # When the LRM is stopped, it waits without a timeout until its HA resources are frozen.
    "pve-ha-lrm.service": _HA.format(
        description="PVE Local HA Resource Manager Daemon",
        name="pve-ha-lrm",
        after=" pve-ha-crm.service",
        wants="watchdog-mux.service pve-ha-crm.service",
        stop="infinity",
    ),
}
UNITS |= HA_UNITS
UNITS["pve-cluster.service"] = """\
[Unit]
Description=The Proxmox VE cluster filesystem
Before=corosync.service
Wants=corosync.service

[Service]
Type=forking
PIDFile=/run/pve-cluster.pid
ExecStart=/usr/bin/pmxcfs
Restart=on-failure
TimeoutStopSec=10
KillMode=mixed

[Install]
WantedBy=multi-user.target
"""
UNITS["corosync.service.d/pve.conf"] = """\
[Unit]
ConditionPathExists=/etc/corosync/corosync.conf

[Service]
# A starting corosync can be busy for seconds. At real-time priority, it would starve the other nodes on this host.
ExecStart=
ExecStart=/usr/bin/nice -n -10 setpriv --bounding-set -sys_nice /usr/sbin/corosync -f $COROSYNC_OPTIONS
# Linux shares the processor among sessions first, and every login is one.
ExecStartPost=-/bin/sh -c "echo -10 >/proc/$MAINPID/autogroup"
"""

UNITS["pvescheduler.service"] = """\
[Unit]
Description=Proxmox VE scheduler
After=pve-cluster.service
Wants=pve-cluster.service

[Service]
Type=simple
ExecStart=/usr/bin/pvescheduler start
ExecReload=/bin/true
KillMode=process

[Install]
WantedBy=multi-user.target
"""
UNITS["pve-guests.service"] = """\
[Unit]
Description=PVE guests
RefuseManualStart=true
RefuseManualStop=true
After=pve-cluster.service corosync.service zfs-mount.service
Wants=pve-cluster.service

[Service]
Type=simple
ExecStart=/usr/bin/python3 -ISB /usr/lib/pvelab/main.py startall
KillMode=process
Restart=no

[Install]
WantedBy=multi-user.target
"""
UNITS["zfs-mount.service"] = """\
[Unit]
Description=Mount ZFS filesystems

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/usr/sbin/zfs mount -a

[Install]
WantedBy=multi-user.target
"""

# ceph.conf is in /etc/pve, and the lab has no systemd-tmpfiles. A failing daemon reaches its start limit soon.
_CEPH_DROP_IN = """\
[Unit]
After=pve-cluster.service

[Service]
ExecStartPre=/usr/bin/install -d -m 770 -o ceph -g ceph /run/ceph
RestartSec=1
"""
CEPH_UNITS = {f"ceph-{daemon}@.service.d/pve.conf": _CEPH_DROP_IN for daemon in ("mon", "mgr", "osd")}

# As on a real node, the pool is imported before the node joins the cluster or accepts a login.
STORAGE_VM_UNITS = {
    "storage-vm.service": """\
[Unit]
Description=VM with the node's ZFS pool

[Service]
ExecStart=/usr/bin/python3 -ISB /usr/lib/pvelab/main.py storage_vm.service run
""",
    "zfs-mount.service.d/storage-vm.conf": """\
[Unit]
Requires=storage-vm.service

[Service]
TimeoutStartSec=infinity
ExecStartPre=/usr/bin/python3 -ISB /usr/lib/pvelab/main.py storage_vm.service wait
""",
}

_FORKING = """\
[Unit]
After={after}

[Service]
Type=forking
PIDFile=/run/{name}.pid
"""
_IDLE_DAEMON = """\
RemainAfterExit=no
ExecStart=
ExecStart=/bin/sh -c 'sleep infinity & echo $! >"$PIDFILE"'
"""
# Without quorum, the start of pveproxy takes 80 s. The LRM, the guests and the scheduler are queued behind it.
_STARTS_AFTER = {
    "pvedaemon": ("corosync",),
    "pvestatd": (),
    "pve-firewall": (),
    "pveproxy": ("ssh",),
    "pve-ha-crm": ("pvedaemon",),
    "pve-ha-lrm": ("pvedaemon", "pveproxy"),
    "pvescheduler": ("pve-guests",),
}


def _daemon_drop_in(name: str) -> str:
    """Return the type of a Proxmox VE daemon, and the part of its order that the unit file lacks."""
    text = _FORKING.format(name=name, after=" ".join(f"{unit}.service" for unit in _STARTS_AFTER[name]))
    if f"{name}.service" in _STUBS:
        text += _IDLE_DAEMON
    if name == "pvedaemon":
        text += "Restart=on-failure\n"
    return text


# The files that only real systemd gets. The emulated PID 1 has no job queue, and has the other effects built in.
SYSTEMD_UNITS = {
    **{f"{name}.service.d/00-systemd.conf": _daemon_drop_in(name) for name in _STARTS_AFTER},
    # Without real-time priority, corosync moves to the root control group, and its messages then belong to no unit.
    "corosync.service.d/systemd.conf": "[Service]\nProtectControlGroups=yes\n",
    "pve-guests.service.d/systemd.conf": """\
[Unit]
After=pveproxy.service pvestatd.service pve-firewall.service pve-ha-crm.service pve-ha-lrm.service

[Service]
Type=oneshot
RemainAfterExit=yes
TimeoutSec=infinity
""",
    "pve-container@.service": """\
[Unit]
Description=PVE LXC Container: %i
Before=pve-ha-lrm.service pve-guests.service

[Service]
Type=forking
PIDFile=/run/pvelab/lxc/%i.pid
ExecStart=/bin/sh -c 'cat "$PIDFILE" >"/sys/fs/cgroup$(sed -n s/^0:://p /proc/self/cgroup)/cgroup.procs"'
""",
}
MASKED = (
    "console-getty.service",
    "dev-hugepages.mount",
    "getty.target",
    "proc-sys-fs-binfmt_misc.automount",
    "sys-fs-fuse-connections.mount",
    "sys-kernel-config.mount",
    "sys-kernel-debug.mount",
    "sys-kernel-tracing.mount",
    "systemd-binfmt.service",
    "systemd-journald-audit.socket",
    "systemd-modules-load.service",
    "systemd-pstore.service",
    "systemd-remount-fs.service",
    "systemd-sysctl.service",
)
"""The units of real systemd that need a terminal, or that would act on the workstation's kernel."""

ENABLED = (
    "zfs-mount.service",
    "ssh.service",
    "pve-cluster.service",
    "corosync.service",
    *HA_UNITS,
    "pvescheduler.service",
    "pve-guests.service",
    "pveproxy.service",
    *_STUBS,
)
