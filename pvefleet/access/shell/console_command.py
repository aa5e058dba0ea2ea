"""``guest.console``: find the guest's node, and open the native console there."""

from __future__ import annotations

import shlex
from typing import NoReturn

from pvefleet.access.shell.ssh_command import run_interactively
from pvefleet.core.advice import native_step
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.program import PROGRAM
from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.guests import GUESTS
from pvefleet.fleet.fleet import Fleet
from pvefleet.guests.console import console_of
from pvefleet.guests.selection import select_single_guest
from pvefleet.guests.selector import parse


def open_console(fleet: Fleet, selector: str) -> NoReturn:
    """Replace this process with the console of the guest that *selector* selects."""
    parse(selector)
    if fleet.named:
        raise UsageError("-H cannot be used with this command: the guest's node is determined automatically")
    if not fleet.environment.interactive:
        raise UsageError(
            "guest.console needs a terminal",
            hint=native_step(
                "over SSH, use", f"ssh -t HOST {PROGRAM} guest.console {shlex.quote(selector)}", node=""
            ).line,
        )
    facts = fleet.facts(GUESTS, GUEST_CONFIGS)
    if not facts.responding_nodes and (error := facts.nodes[0].error):
        raise error
    guest = select_single_guest(facts, selector)
    entry = next((entry for entry in fleet.entries if entry.name == guest.node), None)
    if entry is None:
        message = f"guest {guest.vmid} is on {guest.node}, which is not among the nodes in use"
        raise Refused(message, hint=f"run the command on {guest.node}, or add that node to hosts.toml")
    if error := next((node.error for node in facts.nodes if node.name == guest.node), None):
        raise error
    console = console_of(guest)
    run_interactively(fleet, entry, console.argv, console.note)
