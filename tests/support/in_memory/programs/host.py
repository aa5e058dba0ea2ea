"""The general programs of an in-memory node: shells, Python, SSH and the network."""

from __future__ import annotations

import re
import subprocess
import sys
from dataclasses import replace
from functools import partial

from lab.pve.cfs import CommandError
from tests.support.in_memory.call import Call, Interrupted, RealProgram, Work
from tests.support.in_memory.node import SSH
from tests.support.in_memory.programs import apt, corosync, power, pvecm
from tests.support.in_memory.state.qdevice import QNETD_HOST

_FIRST_LINK_PORT = 5405


def sleep(call: Call) -> Work:
    yield float(call.argv[1])
    return ""


def sh(call: Call) -> Work:
    """Run the script of a task or a timer. A script in a unit of its own is first listed as running for a while."""
    stage, argv, task = call.stage, call.argv, call.task
    if "pvefleet-separate" in argv:
        return (yield from pvecm.reset_node(call))
    if argv[5:7] == ["pvecm", "add"]:
        # A poll must see the stages of a join, so the script around it is left out.
        return (yield from stage.execute(replace(call, argv=argv[5:])))
    if task and not task.max_parallel:
        yield stage.seconds["script"]
    try:
        result = stage.shell.run(call.name, argv, task=task)
    except Interrupted:
        _read_changed_files(call)
        raise
    _read_changed_files(call)
    if result.exit:
        raise CommandError(result.error_text, result.exit)
    return result.text


def _read_changed_files(call: Call) -> None:
    if "apt-get" in call.argv[2] and call.node.is_powered:
        apt.read_package_sources(call)


def python3(call: Call) -> str | RealProgram | None:
    """Run pvefleet's task queue, and its programs for comments and held guests. A configuration backup does nothing."""
    match call.argv[1:]:
        case ["-ISB", "-", output, *_] if output.endswith("/out"):
            return call.stage.tasks.submit(call.name, call.read_stdin(), call.argv[3:])
        case ["-ISB", "-", "/etc/pve", *_]:
            return RealProgram(sys.executable)
        case ["-ISB", "-", *_]:
            return ""
        case ["-I", "-S", "-c", _, "/etc/pve", *_]:
            return RealProgram(sys.executable)
    return None


def ssh(call: Call) -> str | None:
    world = call.world
    index = next(index for index, argument in enumerate(call.argv) if argument.startswith("root@"))
    address, command = call.argv[index].removeprefix("root@"), " ".join(call.argv[index + 1 :])
    if address == QNETD_HOST:
        if not call.node.may_log_in_to_qnetd:
            raise CommandError("Permission denied (publickey,password).")
        return on_qnetd_host(replace(call, argv=command.split()))
    target = _node_at(call, address)
    keys = world.copy_of(target).files.get("priv/authorized_keys")
    if keys is not None and call.node.corosync == "absent" and f"AAAAuser{call.node.nodeid} " not in keys:
        raise CommandError(f"root@{address}: Permission denied (publickey,password).")
    if command == "systemctl poweroff":
        call.stage.call_later(4.0, partial(call.stage.spawn, target, power.shut_down(call.stage, target, "poweroff")))
        return ""
    if command.endswith(" if=/etc/pve/corosync.conf"):
        return world.shared_conf(target)
    return "" if command == "true" else None


def _node_at(call: Call, address: str) -> str:
    """Return the node that accepts an SSH connection at *address*."""
    world = call.world
    target = next((name for name in world.nodes if address in (name, *world.addresses(name))), "")
    link = world.addresses(target).index(address) if target not in ("", address) else 0
    if not (target and world.can_ping(call.name, target, link) and world.is_active(target, SSH)):
        raise CommandError(f"ssh: connect to host {address} port 22: No route to host")
    return target


def on_qnetd_host(call: Call) -> str | None:
    """Run a command line on the host of the QNetd server."""
    world, line = call.world, " ".join(call.argv)
    if re.search(r"apt-get -q -y (install|purge) corosync-qnetd", line):
        world.qnetd = replace(world.qnetd, installed="purge" not in line, runs="purge" not in line)
    elif re.fullmatch(r"systemctl (start|restart|stop) corosync-qnetd", line):
        world.qnetd = replace(world.qnetd, runs="stop" not in line)
    elif line != "true":
        return None
    corosync.connect_qdevices(world)
    return ""


def scp(call: Call) -> str | None:
    """Copy a file of /etc/corosync from another node. The cluster's SSH keys and host keys are in /etc/pve."""
    world, node = call.world, call.node
    address, _, path = call.argv[-2].removeprefix("root@").partition(":")
    if call.argv[-1] != "/etc/corosync/":
        return None
    source = world[_node_at(call, address)]
    if {node.pmxcfs, source.pmxcfs} & {"stopped", "hung"}:
        raise CommandError("scp: Connection closed")
    if path == "/etc/corosync/authkey":
        node.key, node.key_changed_at = source.key, node.now
    elif path == "/etc/corosync/corosync.conf":
        node.local_conf = world.local_conf(source.name)
    else:
        return None
    return ""


def cp(call: Call) -> str | None:
    if call.argv[-1].startswith("/root/"):
        return ""
    if call.argv[-2] != "/etc/pve/corosync.conf" or not "/etc/corosync/corosync.conf".startswith(call.argv[-1]):
        return None
    if call.node.pmxcfs in ("stopped", "hung"):
        raise CommandError("cp: cannot stat '/etc/pve/corosync.conf'", 1)
    call.node.local_conf = call.world.shared_conf(call.name)
    return ""


def ping(call: Call) -> str:
    """Only the nodes of the cluster answer, each at the addresses of its links."""
    world, address = call.world, call.argv[-1]
    for node in world.nodelist:
        addresses = world.addresses(node.name) if node.corosync != "absent" else []
        if address in addresses and world.can_ping(call.name, node.name, addresses.index(address)):
            return ""
    raise CommandError("100% packet loss", 1)


def ip(call: Call) -> str | None:
    if call.argv[1:3] != ["neigh", "del"]:
        return None
    call.node.wrong_neighbours.discard(call.argv[3])
    return ""


def nft(call: Call) -> str | None:
    """Keep the one table with which pvefleet drops the packets of a link."""
    node, world = call.node, call.world
    match call.argv[1:3]:
        case ["-f", "-"]:
            node.dropped_link = int(re.findall(r"dport (\d+)", call.read_stdin())[0]) - _FIRST_LINK_PORT
            world.cut.add((call.name, node.dropped_link))
        case ["list" | "delete", "table"] if node.dropped_link is None:
            raise CommandError("Error: No such file or directory", 1)
        case ["delete", "table"]:
            world.cut.discard((call.name, node.dropped_link))
            node.dropped_link = None
        case ["list", "table"]:
            pass
        case _:
            return None
    return ""


def hostnamectl(call: Call) -> str | None:
    if call.argv[1] != "set-hostname":
        return None
    call.node.hostname = call.argv[2]
    return ""


def kill(call: Call) -> str | None:
    """Signal one of the simulated pvesm and zfs processes."""
    _, signal, pid = call.argv
    if int(pid) not in call.node.processes:
        raise CommandError(f"kill: ({pid}): No such process", 1)
    if signal == "-9":
        del call.node.processes[int(pid)]
    return ""


def ceph(call: Call) -> str:
    code, output, error = call.world.run_ceph(call.name, call.argv[1:])
    if code:
        raise CommandError(error, code)
    return output


def sed(call: Call) -> str | None:
    """Edit a guest's configuration with the real program."""
    match = re.fullmatch(r"/etc/pve/nodes/(\w+)/[\w-]+/(\d+)\.conf", call.argv[-1])
    if match is None or call.argv[1] != "-i":
        return None
    place, confs = call.world.place(int(match[2])), call.world.shared.confs
    if place[0] != match[1]:
        raise CommandError(f"sed: can't read {match[0]}: No such file or directory", 2)
    confs[place] = subprocess.check_output(("sed", *call.argv[2:-1]), input=confs[place], text=True)
    return ""


def mv(call: Call) -> str | None:
    """Move a guest's configuration to another node."""
    match = re.fullmatch(r"mv -n /etc/pve/nodes/(\w+)/[\w-]+/(\d+)\.conf /etc/pve/nodes/(\w+)/[\w-]+/", call.line)
    if match is None:
        return None
    world, vmid = call.world, int(match[2])
    node, kind, _ = place = world.place(vmid)
    if node != match[1]:
        raise CommandError("mv: cannot stat the configuration: No such file or directory", 1)
    world.shared.confs[match[3], kind, vmid] = world.shared.confs.pop(place)
    world.update_guest_lists(vmid)
    return ""
