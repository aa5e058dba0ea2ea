"""Form a cluster from the lab's nodes: install the keys, configure corosync, and verify that each node is ready."""

from __future__ import annotations

import re
import secrets
import socket
import subprocess
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from lab import host, state
from lab.errors import LabError, TimedOut
from lab.machine import Machine
from lab.pve.layout import UNIT_STATES
from lab.site import Site
from lab.spec import LINKS, MAX_SMALL_LAB_NODES, SSH_PORT, LabSpec

HOST_KEY = "etc/ssh/ssh_host_ed25519_key"
_POLL_SECONDS = 0.1
_JOIN_PER_NODE = 16
_CLUSTER = "corosync-quorumtool -s && corosync-cfgtool -n"
_VOTES = re.compile(r"^Total votes:\s+(\d+)", re.MULTILINE)
_WRITABLE = """
mountpoint -q /etc/pve || exit 1
name=$(uname -n)
probe=/etc/pve/nodes/${name%%.*}/lab-probe
: > "$probe" && rm "$probe" || exit
# pveproxy creates these directories of the node when it starts.
[ "$(ls "${probe%/*}" | grep -cxE 'lxc|openvz|priv|qemu-server')" = 4 ] || { echo "no guest directory" >&2; exit 1; }
"""


def corosync_conf(spec: LabSpec, *, version: int = 1) -> str:
    """Return the lab's corosync.conf, in the layout that ``pvecm create`` and ``pvecm add`` write."""
    nodes = []
    for node in spec.members:
        rings = [f"    ring{link}_addr: {node.address(link)}" for link in spec.rings]
        fields = [f"    name: {node.name}", f"    nodeid: {node.id}", "    quorum_votes: 1", *rings]
        nodes += ["  node {", *fields, "  }"]
    interfaces = [line for link in spec.rings for line in ("  interface {", f"    linknumber: {link}", "  }")]
    # At corosync's default rate of 20 per second, the join messages of 32 nodes saturate two cores indefinitely.
    join = [f"  join: {_JOIN_PER_NODE * spec.nodes}"] if spec.nodes > MAX_SMALL_LAB_NODES else []
    # By default, the token rotates 30 times after each message before it is held. Accelerated daemons send many
    # messages.
    token_hold = ["  seqno_unchanged_const: 3"] if spec.haste > 1 else []
    lines = [
        "logging {",
        "  debug: off",
        "  to_syslog: yes",
        "}",
        "",
        "nodelist {",
        *nodes,
        "}",
        "",
        "quorum {",
        "  provider: corosync_votequorum",
        "}",
        "",
        "totem {",
        f"  cluster_name: {spec.cluster}",
        f"  config_version: {version}",
        *interfaces,
        "  ip_version: ipv4-6",
        *join,
        "  link_mode: passive",
        "  secauth: on",
        *token_hold,
        f"  token: {spec.token_ms}",
        "  token_coefficient: 0",
        "  version: 2",
        "}",
        "",
    ]
    return "\n".join(lines) + "\n"


def make_identity(machine: Machine, state_dir: state.StateDir) -> str:
    """Generate the SSH key pair for all nodes with a node's ssh-keygen, and return the public key.

    Raises:
        LabError: ssh-keygen failed.
    """
    chroot = [host.tool("chroot", "coreutils"), str(machine.root)]
    keygen = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "lab", "-f", "/root/identity"]
    result = subprocess.run(
        [*chroot, *keygen], capture_output=True, text=True, timeout=30, env={"PATH": host.SEARCH_PATH}, check=False
    )
    if result.returncode != 0:
        raise LabError(f"ssh-keygen failed: {result.stderr.strip()}")
    private, public = machine.root / "root" / "identity", machine.root / "root" / "identity.pub"
    state.write_secret(state_dir.identity, private.read_text())
    key = public.read_text()
    state_dir.identity.with_suffix(".pub").write_text(key)
    private.unlink()
    public.unlink()
    return key.strip()


def install(site: Site, install_node: Callable[..., None], authorized_key: str, state_dir: state.StateDir) -> None:
    """Install the host name, keys and emulated commands on every node, and write known_hosts and hosts.toml.

    Args:
        site: the lab, before any node has started.
        install_node: the function ``lab.pve.install.install``.
        authorized_key: the public key that may log in as root.
        state_dir: the directory to which known_hosts, the root password and hosts.toml are written.
    """
    password = secrets.token_urlsafe(12)
    state.write_secret(state_dir.root_password, f"{password}\n")

    def prepare(machine: Machine) -> str:
        install_node(machine.root, node=node_record(site.spec, machine, authorized_key), root_password=password)
        return known_host(machine)

    state_dir.known_hosts.write_text("".join(site.on_all(prepare)))
    state_dir.hosts_toml.write_text(state.hosts_toml_text(site.spec, site.bmc_fingerprint))


def known_host(machine: Machine) -> str:
    """Return the known_hosts line of a node, which identifies the node by name."""
    kind, key = (machine.root / f"{HOST_KEY}.pub").read_text().split()[:2]
    return f"{machine.spec.name} {kind} {key}\n"


def node_record(spec: LabSpec, machine: Machine, authorized_key: str) -> dict[str, Any]:
    """Return the content of a node's ``node.json``, which configures its emulated commands."""
    return {
        "name": machine.spec.name,
        "id": machine.spec.id,
        "links": [machine.spec.address(link) for link in LINKS],
        "pve": spec.release_of(machine.spec),
        "scale": spec.scale,
        "authorized_key": authorized_key,
        "date_skew": 0.0,
        "ping_ms": None,
        "ha_scale": spec.ha_scale,
        "haste": spec.haste,
        "token": spec.token_ms,
        "spare": not spec.has_ha_guests,
        "peers": [{"name": node.name, "links": [node.address(link) for link in LINKS]} for node in spec.members],
    }


def configure(site: Site) -> None:
    """Write the same corosync.conf and authkey to every disk."""
    key, conf = secrets.token_bytes(256), corosync_conf(site.spec)
    for machine in site.machines.values():
        directory = machine.root / "etc" / "corosync"
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "corosync.conf").write_text(conf)
        (directory / "authkey").write_bytes(key)
        (directory / "authkey").chmod(0o400)


def wait_ready(site: Site, limit: float) -> None:
    """Wait until every node can write to /etc/pve and its sshd responds.

    In a cluster, every node must also have all votes, and all of its links must be connected.

    Args:
        site: the lab.
        limit: the timeout in seconds.

    Raises:
        LabError: the wait timed out. The message names the node and its problem.
    """
    _wait_for_nodes(site, lambda machine: _check_node(machine, site.spec), limit)


def wait_for_startall(site: Site, limit: float) -> None:
    """Wait until the ``startall`` task of every node's boot has ended, so that it cannot start a guest created later.

    Raises:
        LabError: the wait timed out.
    """
    _wait_for_nodes(site, partial(_check_startall, systemd=site.spec.boots_systemd), limit)


def _wait_for_nodes(site: Site, check: Callable[[Machine], str], limit: float) -> None:
    deadline = time.monotonic() + limit
    for machine in site.machines.values():
        while problem := _node_problem(machine, check):
            if time.monotonic() > deadline:
                raise LabError(f"{machine.spec.name} {problem}")
            time.sleep(_POLL_SECONDS)


def _node_problem(machine: Machine, check: Callable[[Machine], str]) -> str:
    """Return why a node does not pass *check*, or an empty string."""
    try:
        return check(machine)
    except TimedOut as error:
        return f"does not respond: {error}"


def _check_startall(machine: Machine, *, systemd: bool) -> str:
    # In the emulation, a unit has no state file before its first start.
    has_exited = ["grep", "-qxE", "inactive|failed", str(UNIT_STATES / "pve-guests.service")]
    result = machine.run(["systemctl", "is-active", "pve-guests"] if systemd else has_exited, timeout=30)
    return "has not finished pve-guests.service" if result.returncode else ""


def _check_node(machine: Machine, spec: LabSpec) -> str:
    if not spec.blank and (problem := membership_problem(machine, spec.nodes, spec.links)):
        return problem
    result = machine.run(["sh", "-c", _WRITABLE], timeout=30)
    if result.returncode != 0:
        return f"cannot write to /etc/pve: {result.stderr.decode(errors='replace').strip() or 'not mounted'}"
    return "" if _sshd_responds(machine) else "does not respond to SSH"


def votes_problem(machine: Machine, nodes: int) -> str:
    """Return an empty string if a node counts *nodes* votes, whether or not it is quorate; otherwise the problem."""
    text = machine.run(["corosync-quorumtool", "-s"], timeout=20).stdout.decode(errors="replace")
    votes = _VOTES.search(text)
    return "" if votes and int(votes[1]) == nodes else f"has {votes[1] if votes else 'none'} of {nodes} votes"


def membership_problem(machine: Machine, nodes: int, links: int) -> str:
    """Return an empty string if a node is quorate with all votes and links; otherwise the problem."""
    text = machine.run(["sh", "-c", _CLUSTER], timeout=20).stdout.decode(errors="replace")
    votes = _VOTES.search(text)
    if "Quorate:          Yes" not in text or votes is None or int(votes[1]) != nodes:
        return f"has {votes[1] if votes else 'none'} of {nodes} votes"
    connected = text.count("enabled connected")
    if connected != (nodes - 1) * links:
        return f"has {connected} of {(nodes - 1) * links} links connected"
    return ""


def _sshd_responds(machine: Machine) -> bool:
    try:
        with socket.create_connection((machine.spec.address(0), SSH_PORT), timeout=5) as connection:
            return connection.recv(256).startswith(b"SSH-")
    except OSError:
        return False
