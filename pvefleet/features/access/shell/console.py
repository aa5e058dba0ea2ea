"""Choose the native command that opens a guest's console."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.core.advice import pvefleet_step, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.task_call import TaskCall
from pvefleet.model.guests.guest import Guest, GuestState

_SERIAL_PORTS = ("serial0", "serial1", "serial2", "serial3")


@dataclass(frozen=True, slots=True)
class Console:
    """The command to run as root on the guest's node, and the note that says how to use and leave the console."""

    argv: tuple[str, ...]
    note: str


def console_of(guest: Guest) -> Console:
    """Return the guest's console. Raise Refused if it has none."""
    vmid, label = str(guest.vmid), guest.label
    if guest.state is GuestState.STOPPED:
        raise Refused(f"{label} is not running", hint=pvefleet_step("start it", TaskCall("guest.start", vmid)))
    if guest.state is not GuestState.RUNNING or guest.conf is None:
        raise Refused(
            f"the state of {label} on {guest.node} could not be read", hint=suggest(TaskCall("cluster.status"))
        )
    conf, opening = guest.conf, f"console of {label}: press Enter for a prompt"
    if guest.type == "lxc":
        leave = "type exit" if conf.get("cmode") == "shell" else "press Ctrl+A and then Q"
        return Console(("pct", "console", vmid), f"{opening}; to leave, {leave}")
    if any(conf.get(port) == "socket" for port in _SERIAL_PORTS):
        return Console(("qm", "terminal", vmid), f"{opening}; to leave, press Ctrl+O")
    free = next((port for port in _SERIAL_PORTS if not conf.get(port)), _SERIAL_PORTS[-1])
    raise Refused(
        f"{label} has no serial port of type socket. A new port needs a reboot of the VM, and the guest operating "
        f"system must offer a login on it (Linux: console=ttyS{free[-1]})",
        hint=(
            pvefleet_step(
                "add a port", TaskCall("cluster.exec", guest.node, "--", "qm", "set", vmid, f"--{free}", "socket")
            ),
            pvefleet_step("then reboot the VM", TaskCall("guest.reboot", vmid)),
        ),
    )
