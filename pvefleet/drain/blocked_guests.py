"""The finding for guests that cannot leave a node, with advice that fits their blockers."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count, listed
from pvefleet.drain.guest_remedies import remedy_for
from pvefleet.drain.guest_verdicts import GuestVerdicts
from pvefleet.drain.options import DrainOptions
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.drain import GUESTS_CANNOT_MIGRATE
from pvefleet.guests.gates import format_vmids
from pvefleet.guests.inventory import guest_inventory

_SUSPENDING_TASKS = ("node.drain", "node.reboot")
_MAX_REMEDIES = 5


def blocked_guests_finding(
    facts: ClusterFacts, node: str, verdicts: GuestVerdicts, drain_options: DrainOptions, command: Sequence[str]
) -> Finding:
    """Return the finding for ``verdicts.blocked``. The fix suggests an option only if that option unblocks a guest.

    Remedies without downtime come first, and ``--stop-rest`` comes last.

    Args:
        command: the refused task and its arguments, without the options of *drain_options*.
    """
    blocked = [guest.vmid for guest in verdicts.blocked]
    by_rules = [vmid for vmid in blocked if vmid in verdicts.by_suspending]
    ejectable = [vmid for vmid in blocked if vmid in verdicts.by_ejecting]
    remaining = [vmid for vmid in blocked if vmid not in (*by_rules, *ejectable)]
    stoppable = [vmid for vmid in remaining if vmid in verdicts.stoppable]
    if by_rules and command[0] not in _SUSPENDING_TASKS:
        command, first = ("node.drain", node), "Drain the node first, with"
    else:
        first = "Add"
    sentences = []
    if by_rules:
        rules = listed([rule.label for rule in verdicts.suspendable])
        sentences.append(
            f"{first} --suspend-rules to migrate {format_vmids(by_rules)} by suspending {rules} until {node} is back."
        )
    if ejectable:
        sentences.append(f"Add --eject to eject the local ISO images from {format_vmids(ejectable)}.")
    sentences += _remedies(facts, remaining)
    if stoppable:
        sentences.append(f"Otherwise, add --stop-rest to shut down {format_vmids(stoppable)}.")
    options = {
        "--suspend-rules": drain_options.suspend_rules or by_rules,
        "--eject": drain_options.eject or ejectable,
        "--stop-rest": drain_options.stop_rest or stoppable,
    }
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


def _remedies(facts: ClusterFacts, vmids: Sequence[int]) -> Iterator[str]:
    """Yield the remedy for each of the first guests, and one sentence for all other guests."""
    guests = {guest.vmid: guest for guest in guest_inventory(facts).guests}
    remedies = {vmid: remedy_for(facts, guests[vmid]) for vmid in vmids[:_MAX_REMEDIES] if vmid in guests}
    yield from filter(None, remedies.values())
    if others := [vmid for vmid in vmids if not remedies.get(vmid)]:
        yield f"Resolve the blocker that the plan shows for {format_vmids(others)}."
