"""The finding for guests that cannot leave a node, with advice that fits their blockers."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count
from pvefleet.drain.guest_verdicts import GuestVerdicts
from pvefleet.drain.options import DrainOptions
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.drain import GUESTS_CANNOT_MIGRATE
from pvefleet.guests.gates import format_vmids
from pvefleet.guests.inventory import guest_inventory


def blocked_guests_finding(
    facts: ClusterFacts, node: str, verdicts: GuestVerdicts, drain_options: DrainOptions, command: Sequence[str]
) -> Finding:
    """Return the finding for ``verdicts.stuck``. The fix suggests an option only if that option unblocks a guest.

    Args:
        command: the refused task and its arguments, without the options of *drain_options*.
    """
    blocked = [guest.vmid for guest in verdicts.blocked]
    locks = {guest.vmid for guest in guest_inventory(facts).guests if guest.lock}
    ejectable = [vmid for vmid in blocked if vmid in verdicts.by_ejecting]
    remaining = [vmid for vmid in blocked if vmid not in ejectable]
    stoppable = [vmid for vmid in remaining if vmid in verdicts.stoppable]
    locked = [vmid for vmid in remaining if vmid in locks]
    others = [vmid for vmid in remaining if vmid not in verdicts.stoppable and vmid not in locks]
    advice = (
        (locked, "Wait for the task that has locked {} to finish, or remove a stale lock with guest.unlock."),
        (others, "Resolve the blocker that the plan shows for {}."),
        (ejectable, "Add --eject to eject the local ISO images from {}."),
        (stoppable, "Resolve the blocker that the plan shows, or add --stop-rest to shut down {} instead."),
    )
    sentences = [template.format(format_vmids(vmids)) for vmids, template in advice if vmids]
    options = {"--eject": drain_options.eject or ejectable, "--stop-rest": drain_options.stop_rest or stoppable}
    retry = (*command, *(option for option, needed in options.items() if needed), "--plan")
    placeable = ", ".join(map(str, verdicts.by_memory))
    scheduler = f"the basic HA scheduler only counts guests; with crs: ha=static, HA could place {placeable}"
    return GUESTS_CANNOT_MIGRATE.finding(
        node,
        f"{count(len(blocked), 'guest')} cannot be migrated off {node}: {', '.join(map(str, blocked))}",
        (scheduler,) if placeable else (),
        fix=f"{' '.join(sentences)} Check the new plan: `pvefleet {{retry}}`",
        retry=retry,
    )
