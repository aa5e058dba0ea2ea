"""corosync and its tools, and what pmxcfs does with corosync.conf."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from lab.pve.cfs import CommandError
from parsers.errors import ParseError
from tests.support.corosync_texts import read_conf
from tests.support.in_memory.call import Call
from tests.support.in_memory.node import COROSYNC, WorldNode
from tests.support.in_memory.world import World

if TYPE_CHECKING:
    from tests.support.in_memory.stage import Stage

_JOIN_SECONDS, _SYNC_SECONDS = 2.0, 4.0
"""The time from the start of corosync until the node is a member, and from then until /etc/pve is writable."""
_OLD_VERSION = "[CMAP  ] Received config version ({}) is different than my config version ({})! Exiting"


def conf_version(text: str) -> int:
    """Return the config_version of a corosync.conf, or fail as ``corosync -t`` does."""
    try:
        return read_conf(text).config_version or 0
    except ParseError as error:
        raise CommandError("parser error: /etc/corosync/corosync.conf: Missing closing brace", 8) from error


def corosync(call: Call) -> str | None:
    if call.argv[1] != "-t":
        return None
    if call.argv[-1] == "/dev/stdin":
        conf_version(call.read_stdin())
        return ""
    has_file = "-c" in call.argv
    path = Path(call.stage.shell.localize(call.name, call.argv[-1]))
    conf_version(path.read_text() if has_file else call.world.local_conf(call.name))
    return ""


def tool(call: Call) -> str | None:
    """``corosync-cfgtool``, ``corosync-quorumtool`` and ``corosync-cmapctl``."""
    world = call.world
    if call.node.corosync != "running":
        raise CommandError("Cannot initialize CMAP service", 1)
    match call.argv:
        case ["corosync-cfgtool", "-R"]:
            reload(call.stage, call.name)
        case ["corosync-quorumtool", "-e", votes] | ["pvecm", "expected", votes]:
            if int(votes) < len(world.members(call.name)):
                raise CommandError("Unable to set expected votes: CS_ERR_INVALID_PARAM", 1)
            world.expected = int(votes)
        case ["corosync-quorumtool", "-s"]:
            if not world.is_quorate(call.name):
                raise CommandError("", 2)
        case ["corosync-cmapctl", "-s", "quorum.device.votes", "u32", votes] if world.device:
            world.device.votes = int(votes)
        case _:
            return None
    return ""


def start(stage: Stage, name: str, *, at_once: bool = False) -> None:
    """Start corosync with the node's own files."""
    world, node = stage.world, stage.world[name]
    version = conf_version(world.local_conf(name))
    if node.key == "":
        raise CommandError("[MAIN  ] Could not open /etc/corosync/authkey: No such file or directory")
    node.loaded_conf, node.previous_conf, node.config_version = node.local_conf, "", version
    node.loaded_key, node.corosync_started_at, node.memberships = node.key, node.now, []
    node.started += 1
    if at_once:
        _join(stage, node)
        return
    node.units[COROSYNC], node.pmxcfs = "active", "read-only" if node.pmxcfs == "running" else node.pmxcfs
    stage.call_later(_JOIN_SECONDS, partial(_join_unless_stopped, stage, node, node.started))
    stage.call_later(_JOIN_SECONDS + _SYNC_SECONDS, partial(_synchronize, node))


def _join_unless_stopped(stage: Stage, node: WorldNode, started: int) -> None:
    if node.is_powered and node.started == started and node.units.pop(COROSYNC, None):
        _join(stage, node)


def _join(stage: Stage, node: WorldNode) -> None:
    """Join the membership. corosync exits if a member runs a newer configuration."""
    node.corosync = "running"
    newest = max(member.config_version for member in stage.world.members(node.name))
    if node.config_version < newest:
        node.corosync = "stopped"
        node.unit_exits[COROSYNC] = (node.now, _OLD_VERSION.format(newest, node.config_version))
    settle(stage)


def _synchronize(node: WorldNode) -> None:
    node.pmxcfs = "running" if node.pmxcfs == "read-only" else node.pmxcfs


def publish_conf(stage: Stage, name: str, text: str, *, delay: float = 1.0) -> None:
    """Write /etc/pve/corosync.conf. After *delay*, pmxcfs has corosync reload it."""
    world = stage.world
    pin_confs(world)
    for member in world.members(name):
        _receive_conf(member, text)
    if delay:
        stage.call_later(delay, partial(reload, stage, name))
    else:
        reload(stage, name)


def pin_confs(world: World) -> None:
    """Store the generated files of each member, so that they stay as they are when the nodelist changes."""
    for node in (node for node in world.nodelist if node.corosync != "absent"):
        node.local_conf, node.shared_conf = world.local_conf(node.name), world.shared_conf(node.name)
        node.loaded_conf = node.loaded_conf or world.generate_conf(node.config_version)


def _receive_conf(node: WorldNode, text: str) -> None:
    """As pmxcfs does, replace the local file only by a higher version."""
    node.shared_conf, node.record_version = text, conf_version(text)
    if node.record_version > node.config_version:
        node.local_conf = text


def reload(stage: Stage, name: str) -> None:
    """Make every member of the node's partition load its own /etc/corosync/corosync.conf, if that is valid."""
    world = stage.world
    for member in world.members(name):
        member.reloads += 1
        try:
            version = conf_version(world.local_conf(member.name))
        except CommandError:
            continue
        if member.reloads not in member.missed_reloads:
            member.previous_conf, member.loaded_conf = member.loaded_conf, member.local_conf
            member.config_version = version
    world.expected = None
    if text := world[name].loaded_conf:
        conf = read_conf(text)
        removed = [node for node in world.nodelist if node.name not in {member.name for member in conf.nodes}]
        world.standalone_nodes = world.nodes.keys() - {member.name for member in conf.nodes}
        world.removed_nodes += [node.name for node in removed]
        for node in removed:
            node.corosync = "stopped" if node.corosync == "running" else node.corosync
        links = sorted({link for node in conf.nodes for link, _ in node.addresses})
        world.link_addresses = {link: {node.name: dict(node.addresses)[link] for node in conf.nodes} for link in links}
        world.device = world.device if conf.qdevice else None
    settle(stage)


def partitions(world: World) -> dict[str, tuple[int, ...]]:
    """Return the node IDs in the membership of each node on which corosync runs."""
    running = (name for name, node in world.nodes.items() if node.corosync == "running")
    return {name: tuple(member.nodeid for member in world.members(name)) for name in running}


def settle(stage: Stage) -> None:
    """React to a change of the membership, as corosync, the QDevice and pmxcfs do."""
    world, before = stage.world, stage.partitions
    stage.partitions = partitions(world)
    if stage.partitions == before:
        return
    world.ring += 4
    for name, ids in stage.partitions.items():
        node = world[name]
        if stage.is_live and ids != before.get(name):
            earlier = [(world.changed_at + 0.25, before[name])] if name in before else []
            node.memberships = [*(node.memberships or earlier), (node.now, ids)]
    # votequorum never expects fewer votes than are present. Only the smallest partition can have lowered them.
    if world.expected and world.expected < min(map(len, stage.partitions.values()), default=0):
        world.expected = None
    connect_qdevices(world)
    for name in filter(world.is_quorate, stage.partitions):
        newest = max(world.members(name), key=lambda member: member.record_version)
        if newest.shared_conf and newest.record_version > world[name].record_version:
            _receive_conf(world[name], newest.shared_conf)


def connect_qdevices(world: World) -> None:
    """Give the vote to the largest partition that is connected to the QNetd server, as ffsplit does."""
    if not (device := world.device):
        return
    clients = [name for name, node in world.nodes.items() if node.corosync == "running"]
    for name in clients:
        if device.states.get(name, "Connect failed") == "Connect failed":
            device.states.pop(name, None) if world.qnetd.runs else device.states.update({name: "Connect failed"})
    clients = [name for name in clients if name not in device.states]
    winner = max(clients, key=lambda name: len(world.members(name)), default="")
    device.voteless = {name for name in clients if world[name] not in world.members(winner)}
