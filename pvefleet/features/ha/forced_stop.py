"""The warnings that HA shuts a running guest down, and what HA does when the shutdown takes too long."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from pvefleet.core.advice import manual_step, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.ha import GUESTS_SHUT_DOWN_BY_HA
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.startup import shutdown_timeout, startup_of
from pvefleet.model.guests.guest import Guest

HA_SHUTDOWN_TIMEOUT = 60
"""Seconds. HA passes this timeout for every guest, and so overrides ``startup: down=``."""
_WARNINGS = {
    "vm": f"HA stops a VM by force after {HA_SHUTDOWN_TIMEOUT} s",
    "ct": f"HA waits {HA_SHUTDOWN_TIMEOUT} s for a container and does not stop it by force",
}


def shutdown_warning(sids: Iterable[str]) -> str:
    """Describe what happens to these HA resources if they do not shut down in time."""
    types = {sid.partition(":")[0] for sid in sids}
    return "; ".join(warning for kind, warning in _WARNINGS.items() if kind in types)


def state_change_impact(*, starting: Sequence[str] = (), stopping: Sequence[str] = ()) -> tuple[str, ...]:
    """Return the impact of starting and stopping these HA resources."""
    lines = [f"HA starts {listed(starting)}"] if starting else []
    if stopping:
        lines += [f"HA shuts down {listed(stopping)}; downtime lasts until the next start", shutdown_warning(stopping)]
    return tuple(lines)


def shutdown_finding(cluster: str, guests: Sequence[Guest]) -> Finding:
    """Return the finding for running *guests* whose requested state becomes ``stopped`` or ``disabled``."""
    parts = ["HA will shut down " + ", ".join(f"{guest.sid} {guest.known_name}".rstrip() for guest in guests)]
    if any(guest.type == "qemu" for guest in guests):
        parts.append(f"HA stops a VM by force after {HA_SHUTDOWN_TIMEOUT} s")
    if any(guest.type != "qemu" for guest in guests):
        parts.append(f"a container that has not stopped after {HA_SHUTDOWN_TIMEOUT} s keeps running, in HA state error")
    for guest in guests:
        if (down := startup_of(guest.conf).down or 0) > HA_SHUTDOWN_TIMEOUT:
            parts.append(f"HA ignores the shutdown timeout (down={down}) of {guest.sid}")
    first = guests[0]
    shutdown = (
        f"{'qm' if first.type == 'qemu' else 'pct'} shutdown {first.vmid} --timeout {shutdown_timeout(first.conf)}"
    )
    fix = (
        manual_step(
            f"set the HA resources to ignored and then shut each guest down on its node, for example with '{shutdown}'",
            condition="To allow a longer shutdown",
        ),
        pvefleet_step("Set them to ignored, which keeps them running", TaskCall("ha.disable {guests}")),
    )
    vmids = ",".join(str(guest.vmid) for guest in guests)
    return GUESTS_SHUT_DOWN_BY_HA.finding(cluster, "; ".join(parts), fix=fix, guests=vmids)
