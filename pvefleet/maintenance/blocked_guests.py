"""The findings for guests that cannot leave their nodes, with advice that fits their obstacles."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace

from pvefleet.core.advice import Fix, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count, listed
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.drain import GUESTS_CANNOT_MIGRATE
from pvefleet.guests.gates import format_vmids
from pvefleet.maintenance.guest_verdicts import GuestVerdicts
from pvefleet.maintenance.options import DrainOptions
from pvefleet.migration.guest_remedies import remedies

Judge = Callable[[DrainOptions], Mapping[str, GuestVerdicts]]
"""Returns the verdicts for each node of a run, as they would be with the given options."""

_SUSPENDING_TASKS = ("node.drain", "node.reboot")


def blocked_guests_findings(
    facts: ClusterFacts, judge: Judge, options: DrainOptions, command: Sequence[str]
) -> Iterator[Finding]:
    """Yield a finding for each node whose guests cannot all leave. One fix covers all nodes, as one command does.

    Args:
        command: the refused task and its arguments, without the options of *options*.
    """
    refused = {node: verdicts for node, verdicts in judge(options).items() if verdicts.blocked}
    if not refused:
        return
    advice, retry = _advice(facts, judge, options, command)
    fix = (*advice, pvefleet_step("Then check the plan again", "pvefleet {retry}"))
    for node, verdicts in refused.items():
        blocked = [guest.vmid for guest in verdicts.blocked]
        message = f"{count(len(blocked), 'guest')} cannot be migrated off {node}: {', '.join(map(str, blocked))}"
        placeable = ", ".join(map(str, verdicts.by_memory))
        scheduler = f"the basic HA scheduler only counts guests; with crs: ha=static, HA could place {placeable}"
        evidence = [scheduler] if placeable else []
        if len(refused) > 1:
            # Findings with the same message are printed as one, so the fix appears once.
            message, evidence = f"{node}: {GUESTS_CANNOT_MIGRATE.name}", [message, *evidence]
        yield GUESTS_CANNOT_MIGRATE.finding(node, message, evidence, fix=fix, retry=retry)


def _advice(
    facts: ClusterFacts, judge: Judge, options: DrainOptions, command: Sequence[str]
) -> tuple[Fix, tuple[str, ...]]:
    """Return the advice and the next command. An option is offered only if it helps, and ``--stop-rest`` is last."""
    given = judge(options).values()
    blocked = {guest.vmid for verdicts in given for guest in verdicts.blocked}
    # A node that is emptied permanently never returns, so a suspended rule would never be restored.
    best = judge(replace(options, eject=True, suspend_rules=not options.include_stopped)).values()
    by_rules = [] if options.suspend_rules else sorted(blocked & {vmid for turn in best for vmid in turn.by_suspending})
    ejectable = [] if options.eject else sorted(blocked & {medium.vmid for turn in best for medium in turn.media})
    advised = replace(
        options, eject=options.eject or bool(ejectable), suspend_rules=options.suspend_rules or bool(by_rules)
    )
    remaining = judge(advised).values()
    stoppable = sorted({vmid for verdicts in remaining for vmid in verdicts.stoppable})

    # The options are remarks, because the final command already contains them.
    steps = []
    if by_rules:
        rules = listed(list(dict.fromkeys(rule.label for verdicts in remaining for rule in verdicts.suspended)))
        lead = "Add" if command[0] in _SUSPENDING_TASKS else "Drain the node first, with"
        command = command if command[0] in _SUSPENDING_TASKS else ("node.drain", *command[1:])
        steps.append(
            remark(f"{lead} --suspend-rules to suspend {rules} temporarily and migrate {format_vmids(by_rules)}")
        )
    if ejectable:
        steps.append(remark(f"Add --eject to eject the local ISO images from {format_vmids(ejectable)}"))
    steps += remedies(
        facts, {guest.vmid: turn.fits.get(guest.vmid, {}) for turn in remaining for guest in turn.blocked}
    )
    if stoppable:
        steps.append(remark(f"Otherwise, add --stop-rest to shut down {format_vmids(stoppable)}"))
    elif by_rules and all(any(vmid in verdicts.stoppable for verdicts in given) for vmid in by_rules):
        steps.append(
            remark(f"If no rule may be suspended, add --stop-rest instead to shut down {format_vmids(by_rules)}")
        )
    flags = {
        "--suspend-rules": advised.suspend_rules,
        "--eject": advised.eject,
        "--stop-rest": advised.stop_rest or bool(stoppable),
    }
    return tuple(steps), (*command, *(flag for flag, needed in flags.items() if needed), "--plan")
