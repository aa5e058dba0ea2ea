"""Find a working route to a node, then hand over to the system's ``ssh``: for ``node.ssh`` and guest consoles."""

from __future__ import annotations

import os
import shlex
import signal
from collections.abc import Sequence
from contextlib import closing, suppress
from typing import TYPE_CHECKING, NoReturn

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.node_inventory import read_local_cluster
from pvefleet.cli.views.live_line import release_terminal
from pvefleet.cli.views.present import present_note
from pvefleet.core.advice import native_step
from pvefleet.core.errors import NodeError, NotUnderstood, Refused, UsageError
from pvefleet.core.inventory import Inventory, NodeEntry, matching_nodes
from pvefleet.core.node import Node
from pvefleet.core.program import PROGRAM
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.features.access.shell.console import console_of
from pvefleet.features.guests.selection import select_single_guest
from pvefleet.features.guests.selector import parse

if TYPE_CHECKING:
    from pvefleet.transport.ssh.openssh import Hop


def open_shell(fleet: Fleet, node: str) -> NoReturn:
    """Replace this process with an ``ssh`` that opens a shell on the single target, or runs the text after ``--``."""
    inventory = fleet.inventory
    if inventory is None:
        hint = native_step("use ssh directly", f"ssh root@{_address(fleet.nodes[0], node)}", node="")
        raise UsageError("node.ssh is not available when only the local node is used", hint=hint)
    from pvefleet.transport.ssh.openssh import ssh_argv

    (entry,) = fleet.targets
    _replace_process(ssh_argv(_announce_route(fleet, inventory, entry), inventory.known_hosts, fleet.remainder))


def run_interactively(fleet: Fleet, entry: NodeEntry, argv: Sequence[str], note: str) -> NoReturn:
    """Print *note*, and replace this process with *argv*, run as root on a terminal on the node *entry*."""
    if fleet.inventory is not None and entry.name != fleet.origin_node:
        from pvefleet.transport.ssh.openssh import ssh_argv
        from pvefleet.transport.ssh.remote_command import SUDO

        route = _announce_route(fleet, fleet.inventory, entry)
        command = shlex.join(argv if route[-1].user == "root" else (*SUDO, *argv))
        argv = ssh_argv(route, fleet.inventory.known_hosts, command, terminal=True)
    fleet.close()
    present_note(note)
    _replace_process(argv)


def _announce_route(fleet: Fleet, inventory: Inventory, entry: NodeEntry) -> tuple[Hop, ...]:
    """Find a working route to a node, print it, and return its hops."""
    with fleet.waits.waiting_for([entry.name]):
        way = _working_route(fleet, inventory, entry)
    through = "".join(f" via {stop.name}" for stop in reversed(way[:-1]))
    present_note(f"connecting to {entry.name} at {way[-1].endpoint}{through}")
    return way


def _replace_process(argv: Sequence[str]) -> NoReturn:
    """Hand this process and its terminal over to *argv*."""
    release_terminal()
    # Python ignores SIGPIPE, and ssh would inherit that setting. A handler is reset by exec, and until then it keeps a
    # thread that is still closing a connection from killing this process.
    signal.signal(signal.SIGPIPE, lambda _signal, _frame: None)
    try:
        os.execvp(argv[0], list(argv))
    except OSError as error:
        hint = (
            native_step("install the OpenSSH client", "apt-get install openssh-client", node="")
            if argv[0] == "ssh"
            else ""
        )
        raise UsageError(f"cannot start {argv[0]}: {error.strerror}", hint=hint) from error


def _working_route(fleet: Fleet, inventory: Inventory, entry: NodeEntry) -> tuple[Hop, ...]:
    """Return the hops of a route on which a login currently works."""
    if entry.openssh:
        from pvefleet.transport.ssh.system_node import find_working_hops

        return find_working_hops(entry, inventory, fleet.entries, fleet.policy.connect_seconds)
    if fleet.origin_node:
        from pvefleet.transport.ssh.openssh import hops_to

        with closing(fleet.connect_again(entry)) as node:
            node.run(("true",), timeout=5.0)
            return hops_to(entry.name, inventory, {entry.name: node.via})
    from pvefleet.transport.ssh.working_route import find_working_route

    seconds = fleet.policy.connect_seconds
    return find_working_route(entry, inventory, peers=fleet.entries, passphrase=fleet.passphrase, seconds=seconds)


def _address(local: Node, name: str) -> str:
    """Return the address of node *name* in the local corosync.conf, or else *name*. Node names may not resolve."""
    with suppress(NodeError, NotUnderstood):
        return next((entry.endpoint.host for entry in matching_nodes(name, read_local_cluster(local).nodes)), name)
    return name


def open_console(fleet: Fleet, selector: str) -> NoReturn:
    """Replace this process with the console of the guest that *selector* selects."""
    parse(selector)
    if len(fleet.targets) < len(fleet.entries):
        raise UsageError("-H cannot be used with this command: the guest's node is determined automatically")
    if not fleet.environment.interactive:
        raise UsageError(
            "guest.console needs a terminal",
            hint=native_step("over SSH, use", f"ssh -t HOST {PROGRAM} guest.console {shlex.quote(selector)}", node=""),
        )
    cluster = fleet.facts(GUESTS, GUEST_CONFIGS)
    if not cluster.responding_nodes and (error := cluster.nodes[0].error):
        raise error
    guest = select_single_guest(cluster, selector)
    entry = next((entry for entry in fleet.entries if entry.name == guest.node), None)
    if entry is None:
        message = f"guest {guest.vmid} is on {guest.node}, which is not among the nodes in use"
        raise Refused(message, hint=f"run the command on {guest.node}, or add that node to hosts.toml")
    if error := next((node.error for node in cluster.nodes if node.name == guest.node), None):
        raise error
    console = console_of(guest)
    run_interactively(fleet, entry, console.argv, console.note)
