"""Lab set-ups that take several steps: a QDevice, a reinstalled node, or a node without guests."""

from __future__ import annotations

import time
from typing import Any

from lab.client import Lab
from lab.errors import LabError
from lab.pve.ceph_config import INACTIVE_OSDS, NOT_INSTALLED
from lab.spec import QNETD

_TIMEOUT = 120.0
_WIPE_CEPH = f"""\
systemctl stop ceph.target
systemctl reset-failed 'ceph-*'
mkdir -p {INACTIVE_OSDS}
[ "$1" != pool ] || find /var/lib/ceph/osd -mindepth 1 -maxdepth 1 -exec mv -t {INACTIVE_OSDS} {{}} +
rm -rf /var/lib/ceph/*/* /etc/ceph/ceph.conf /etc/systemd/system/ceph-*.target.wants
touch {NOT_INSTALLED}
"""
_NEW_HOST_KEY = """\
set -e
rm /etc/ssh/ssh_host_*
ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
systemctl reload-or-restart ssh
"""
_WIPE = """\
for id in $(qm list | awk '$3 == "running" {print $6}'); do kill "$id"; done
pkill -f '^/usr/bin/lxc-start'
systemctl kill pve-guests 2>/dev/null || true
systemctl stop pve-ha-lrm pve-ha-crm pvescheduler corosync-qdevice corosync pve-cluster
rm -rf /var/lib/pve-cluster/* /var/lib/pve-cluster/.installed /var/lib/corosync/* /var/lib/pvefleet \
  /etc/corosync/corosync.conf /etc/corosync/authkey /etc/corosync/qdevice/net/nssdb /var/lib/pve-manager/*.json \\
  /var/log/pve/tasks/*
# A unit that was still booting may have started corosync again in the meantime.
systemctl stop corosync
[ "$1" = pool ] || zfs list -H -o name -d 1 rpool/data | grep '^rpool/data/' | xargs -rn1 zfs destroy -r
set -e
systemctl start pve-cluster
pvecm updatecerts
systemctl restart pveproxy
systemctl start pve-ha-crm pve-ha-lrm pvescheduler
# The first boot of the new installation finds no guest to start.
pvenode startall
"""
_EMPTY = """\
for conf in /etc/pve/local/*/*.conf; do
  [ -e "$conf" ] || continue
  id=${conf##*/} && id=${id%.conf}
  case $conf in */lxc/*) program=pct sid=ct:$id ;; *) program=qm sid=vm:$id ;; esac
  ! grep -qs "^${sid%:*}: $id\\$" /etc/pve/ha/resources.cfg || ha-manager remove "$sid" || exit
  for job in $(pvesr list | awk -v id="$id" '$1 ~ "^" id "-" {print $1}'); do pvesr delete "$job" --force 1; done
  ! $program status "$id" | grep -q running || $program stop "$id" || exit
  $program destroy "$id" || exit
done
"""


def shell(lab: Lab, node: str, text: str, *arguments: str, stdin: str = "", seconds: float = _TIMEOUT) -> str:
    """Run a shell script on a node, and return its standard output.

    Raises:
        LabError: the script failed or timed out.
    """
    try:
        code, out, err = lab.exec(node, ["sh", "-c", text, "sh", *arguments], stdin=stdin.encode(), timeout=seconds)
    except TimeoutError:
        raise LabError(f"command timed out after {seconds:g} s on {node}: {text}") from None
    if code:
        error_lines = (err or out).decode(errors="replace").strip().splitlines() or [f"exit status {code}"]
        raise LabError(f"command failed on {node}: {text.strip().splitlines()[-1]}: {error_lines[-1]}")
    return out.decode(errors="replace")


def qdevice(lab: Lab) -> None:
    """Add a QDevice to the cluster, unless it has one."""
    first = lab.names[0]
    if "device {" in shell(lab, first, "cat /etc/pve/corosync.conf"):
        return
    host = lab.qnetd()
    shell(lab, QNETD, "cat >>/root/.ssh/authorized_keys", stdin=shell(lab, first, "cat /root/.ssh/id_rsa.pub"))
    shell(lab, first, 'ssh-keyscan -t ed25519 "$1" >>/root/.ssh/known_hosts && pvecm qdevice setup "$1" --force', host)
    for name in lab.names:
        shell(lab, name, "until corosync-qdevice-tool -s | grep -q 'State:.*Connected'; do sleep 0.3; done")


def empty(lab: Lab, node: str) -> None:
    """Destroy a node's guests, together with their replication jobs and HA resources."""
    shell(lab, node, _EMPTY)


def reinstall(lab: Lab, node: str, *options: str) -> None:
    """Reset a node to a fresh installation, and leave it on.

    The option ``pool`` keeps its guest disks and OSDs, and ``new-key`` gives it a new SSH host key.
    """
    if unknown := set(options) - {"pool", "new-key", ""}:
        raise LabError(f"unknown option of reinstall: {unknown.pop()}")
    keep = "pool" if "pool" in options else ""
    if _node_status(lab, node)["state"] == "off":
        lab.cut(node)
        lab.start(node)
        shell(lab, node, "until mountpoint -q /etc/pve && systemctl -q is-active pveproxy ssh; do sleep 0.2; done")
    if lab.spec.ceph:
        shell(lab, node, _WIPE_CEPH, keep)
    if "new-key" in options:
        shell(lab, node, _NEW_HOST_KEY)
    shell(lab, node, _WIPE, keep)
    if lab.spec.ceph:
        # A node that was still booting starts its daemons after the wipe, and they fail until their start limit.
        shell(lab, node, "systemctl stop 'ceph-*@*' && systemctl reset-failed 'ceph-*@*'")
    lab.heal(node)
    _wait_until_not_members(lab, node)


def await_reset(lab: Lab, node: str) -> None:
    """Wait until a node's watchdog has reset it.

    Raises:
        LabError: the node was not reset before the timeout.
    """
    boots, deadline = _node_status(lab, node)["boots"], time.monotonic() + _TIMEOUT
    while _node_status(lab, node)["boots"] == boots:
        if time.monotonic() > deadline:
            raise LabError(f"{node} was not reset within {_TIMEOUT:g} s")
        time.sleep(0.5)


def power_off(lab: Lab, *nodes: str) -> None:
    """Cut the power of the *nodes* that are on, and wait until they have left the other nodes' membership."""
    for node in (name for name in nodes if _node_status(lab, name)["state"] != "off"):
        lab.kill(node)
    _wait_until_not_members(lab, *nodes)


def _wait_until_not_members(lab: Lab, *nodes: str) -> None:
    wait = 'for node; do while corosync-quorumtool -l | grep -qE " $node( |$)"; do sleep 0.2; done; done'
    for other in (name for name in lab.names if name not in nodes and _node_status(lab, name)["state"] == "running"):
        shell(lab, other, wait, *nodes)


def power_on(lab: Lab, *nodes: str) -> None:
    """Wait until all *nodes* are powered off, then start them.

    Raises:
        LabError: a node is still on after the timeout.
    """
    deadline = time.monotonic() + _TIMEOUT
    while powered_on := [node for node in nodes if _node_status(lab, node)["state"] != "off"]:
        if time.monotonic() > deadline:
            raise LabError(f"nodes are still powered on: {', '.join(powered_on)}")
        time.sleep(0.2)
    for node in nodes:
        lab.start(node)


def _node_status(lab: Lab, node: str) -> dict[str, Any]:
    status = lab.status()
    rows = [row for row in (*status["nodes"], status["qnetd"]) if row and row["name"] == node]
    if not rows:
        raise LabError(f"the lab has no node {node!r}")
    return dict(rows[0])
