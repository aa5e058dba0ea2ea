"""``guest.console``: find the guest's node, then hand over to the system's ``ssh``."""

from __future__ import annotations

import shlex
import sys
from typing import NoReturn

from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.program import PROGRAM
from pvefleet.execution.ssh_command import announce_route, replace_process
from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.guests import GUESTS
from pvefleet.fleet.fleet import Fleet
from pvefleet.guests.console import console_of
from pvefleet.guests.selection import select_single_guest
from pvefleet.guests.selector import parse
from pvefleet.views.present import present_note


def open_console(fleet: Fleet, selector: str) -> NoReturn:
    """Replace this process with the console of the guest that *selector* selects."""
    parse(selector)
    if fleet.named:
        raise UsageError("-H cannot be used with this command: the guest's node is determined automatically")
    if not sys.stdin.isatty():
        raise UsageError("guest.console needs a terminal", hint=f"over SSH, use: ssh -t HOST {PROGRAM} guest.console")
    facts = fleet.facts(GUESTS, GUEST_CONFIGS)
    if not facts.responding_nodes and (error := facts.nodes[0].error):
        raise error
    guest = select_single_guest(facts, selector)
    console = console_of(guest)
    argv = console.argv
    if fleet.inventory is not None and guest.node != fleet.origin_node:
        from pvefleet.fleet.ssh.openssh import ssh_argv
        from pvefleet.fleet.ssh.remote_command import SUDO

        entry = next((entry for entry in fleet.entries if entry.name == guest.node), None)
        if entry is None:
            raise Refused(f"guest {guest.vmid} is on {guest.node}, which hosts.toml does not list")
        route = announce_route(fleet, fleet.inventory, entry)
        command = shlex.join(argv if route[-1].user == "root" else (*SUDO, *argv))
        argv = ssh_argv(route, fleet.inventory.known_hosts, command, terminal=True)
    fleet.close()
    present_note(console.note)
    replace_process(argv)
