"""How systemd, corosync, pmxcfs and the QDevice react to the faults in a :class:`Model`."""

from __future__ import annotations

from lab.pve.cfs import CommandError
from parsers.errors import ParseError
from pvefleet.core.errors import UnreachableReason
from tests.advice.model import COROSYNC, PMXCFS, QDEVICE, Model
from tests.support.corosync_texts import read_conf
from tests.support.in_memory.node import NOW

_OLD_VERSION = "[CMAP  ] Received config version ({}) is different than my config version ({})! Exiting"


def conf_version(text: str) -> int:
    """Return the config_version of a corosync.conf, or raise CommandError as ``corosync -t`` fails."""
    try:
        return read_conf(text).config_version or 0
    except ParseError as error:
        raise CommandError("parser error: /etc/corosync/corosync.conf: Missing closing brace", 8) from error


def start_unit(model: Model, name: str, unit: str) -> None:
    """Start a unit unless it is running. Raise CommandError while the cause of its failure remains."""
    host = model.hosts[name]
    if unit in host.active:
        return
    try:
        if unit in host.start_errors:
            raise CommandError(host.start_errors[unit])
        if unit == COROSYNC:
            _load_corosync(model, name)
        if unit == QDEVICE:
            start_unit(model, name, COROSYNC)
    except CommandError as error:
        host.exits[unit] = (model.now, str(error))
        raise CommandError(f"Job for {unit}.service failed", 1) from error
    host.active.add(unit)
    host.exits.pop(unit, None)
    update_membership(model)


def _load_corosync(model: Model, name: str) -> None:
    host = model.hosts[name]
    conf_version(host.local_conf)
    if not host.key:
        raise CommandError("[MAIN  ] Could not open /etc/corosync/authkey: No such file or directory")
    host.loaded_conf, host.loaded_key, host.corosync_started_at = host.local_conf, host.key, model.now
    host.has_joined, host.memberships = False, []
    model[name].started += 1


def stop_unit(model: Model, name: str, unit: str, error: str = "") -> None:
    """Stop a unit, and the units that require it. With *error*, the unit has failed."""
    host = model.hosts[name]
    for stopped in host.active & {unit, *([QDEVICE] if unit == COROSYNC else [])}:
        host.active.remove(stopped)
        host.hung.discard(stopped)
        host.exits[stopped] = (model.now, error)
    if unit == PMXCFS:
        host.is_pmxcfs_stuck_read_only = False
        model.pmxcfs_disconnected.discard(name)
    update_membership(model)


def reload_corosync(model: Model, name: str) -> None:
    """Make every member of the node's partition load its own /etc/corosync/corosync.conf, if that is valid."""
    for member in model.members(name):
        host = model.hosts[member.name]
        try:
            conf_version(host.local_conf)
        except CommandError:
            continue
        host.loaded_conf = host.local_conf
    model.expected = None
    update_membership(model)


def update_membership(model: Model) -> None:
    """Derive the state of every node from its host, and form the corosync partitions."""
    for name, node in model.nodes.items():
        host = model.hosts[name]
        node.clock = model.now - NOW
        node.unreachable = None if "ssh" in host.active else UnreachableReason.REFUSED
        node.unreachable = node.unreachable if host.is_powered else UnreachableReason.TIMEOUT
        node.corosync = "frozen" if COROSYNC in host.hung else "running" if COROSYNC in host.active else "stopped"
        node.corosync = node.corosync if host.local_conf else "absent"
        node.pmxcfs = "read-only" if host.is_pmxcfs_stuck_read_only else "running"
        node.pmxcfs = "hung" if PMXCFS in host.hung else node.pmxcfs if PMXCFS in host.active else "stopped"
    running = [node for node in model.nodes.values() if node.corosync == "running"]
    for node in running:
        node.partition = min(peer.nodeid for peer in running if _are_connected(model, node.name, peer.name))
    for node in running:
        host, members = model.hosts[node.name], model.members(node.name)
        own, newest = (
            conf_version(host.loaded_conf),
            max(conf_version(model.hosts[m.name].loaded_conf) for m in members),
        )
        if own < newest and not host.has_joined:
            stop_unit(model, node.name, COROSYNC, _OLD_VERSION.format(newest, own))
            return
    for node in running:
        _record_membership(model, node.name)
    _update_qdevice(model)


def _are_connected(model: Model, first: str, second: str) -> bool:
    hosts = model.hosts[first], model.hosts[second]
    has_path = any(model.can_ping(first, second, number) for number in range(model.links))
    is_filtered = any(host.is_udp_blocked for host in hosts)
    return first == second or (has_path and not is_filtered and hosts[0].loaded_key == hosts[1].loaded_key)


def _record_membership(model: Model, name: str) -> None:
    host, ids = model.hosts[name], tuple(member.nodeid for member in model.members(name))
    if not host.memberships or host.memberships[-1][1] != ids:
        host.memberships.append((model.now, ids))
        model.ring += 4
    host.has_joined |= len(ids) > 1
    # votequorum never expects fewer votes than are present.
    if model.expected and model.expected < len(ids):
        model.expected = None


def _update_qdevice(model: Model) -> None:
    """Give the vote to the largest partition that is connected to the QNetd server, as ffsplit does."""
    if model.device is None:
        return
    stopped = {name: "stopped" for name, host in model.hosts.items() if QDEVICE not in host.active}
    model.device.states = ({} if model.is_qnetd_running else dict.fromkeys(model.nodes, "Connect failed")) | stopped
    clients = [name for name in model.nodes if name not in model.device.states and model[name].corosync == "running"]
    winner = max(clients, key=lambda name: len(model.members(name)), default="")
    model.device.voteless = {name for name in clients if model[name].partition != model[winner].partition}


def sync_conf(model: Model) -> None:
    """Distribute the cluster's corosync.conf as pmxcfs does: only a higher version replaces the local file."""
    changed = [name for name, host in model.hosts.items() if host.shared_conf != model.conf and model.is_writable(name)]
    for name in changed:
        host = model.hosts[name]
        host.shared_conf = model.conf
        model[name].record_version = conf_version(model.conf)
        if conf_version(model.conf) > conf_version(host.loaded_conf):
            host.local_conf = model.conf
    if changed:
        reload_corosync(model, changed[0])
