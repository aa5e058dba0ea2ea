"""Recognize a kernel panic, a storage failure, a hardware fault, a power loss and a forced power-off."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import replace

from pvefleet.core.formatting import listed, span
from pvefleet.core.program import PROGRAM
from pvefleet.core.task_call import TaskCall
from pvefleet.features.diagnosis.reboot_cause.bmc_events import Condition, asserted, without_recovered
from pvefleet.features.diagnosis.reboot_cause.messages import UPS_PROGRAMS
from pvefleet.features.diagnosis.reboot_cause.outage import Outage, matching
from pvefleet.features.diagnosis.reboot_cause.report import Advice, Cause, Event, Verdict
from pvefleet.features.diagnosis.sources.kernel_messages import Fault, KernelFault, classify

STORAGE_FAULTS = (Fault.IO_ERROR, Fault.FILESYSTEM_ERROR, Fault.POOL_SUSPENDED)
_LAST_SECONDS = 60
"""A kernel message that is further from the end of the journal was survived."""
_NO_INPUT = (Condition.POWER_LOST, Condition.INPUT_LOST)
_CRITICAL = (
    *_NO_INPUT,
    Condition.SUPPLY_FAILED,
    Condition.POWER_UNIT_FAILED,
    Condition.HARDWARE_FAULT,
    Condition.OS_CRASH,
    Condition.OTHER_CRITICAL,
)
_MAX_CRITICAL = 3


def kernel_faults(events: Iterable[Event], *types: Fault) -> list[tuple[Event, KernelFault]]:
    """Return the kernel messages that report one of these faults."""
    faults = ((event, classify(event.message)) for event in events if event.program == "kernel")
    return [(event, fault) for event, fault in faults if fault and fault.type in types]


def recorded_panic(outage: Outage) -> Verdict | None:
    """Return the verdict for a panic that the kernel or the BMC recorded."""
    lines = (*outage.last_lines(_LAST_SECONDS), *outage.pstore)
    panics = [event for event, _ in kernel_faults(lines, Fault.PANIC)] or matching(outage.pstore, "^Panic#")
    if not panics:
        stops = [event for event in outage.bmc_events(Condition.OS_CRASH) if outage.is_at_the_end(event)]
        summary = "the kernel reported a fatal error to the BMC"
        return Verdict(Cause.PANIC, summary, (stops[0],), outage.is_bmc_clock_known) if stops else None
    reason = panics[0].message.partition("not syncing: ")[2]
    summary = f"the kernel panicked: {reason}" if reason else "the kernel panicked"
    storage = kernel_faults(lines, *STORAGE_FAULTS)
    if storage and re.search("forced after error|hung_task|kill init|I/O", reason):
        return _storage_verdict(outage, storage, summary, panics[0])
    if re.search("(?i)machine check|hardware error", reason):
        errors = [event for event, _ in kernel_faults(lines, Fault.HARDWARE_ERROR)]
        return Verdict(Cause.HARDWARE_FAULT, summary, (*errors[:2], panics[0]), advice=_hardware_advice(outage))
    before = [event for event, _ in kernel_faults(lines, Fault.OOPS, Fault.LOCKUP, Fault.OOM_KILL)]
    evidence = (*before[:1], *matching(lines, "RIP: 0010", "kernel")[:1], panics[0])
    return Verdict(Cause.PANIC, summary, evidence, advice=_kernel_advice(outage))


def kernel_crash(outage: Outage) -> Verdict | None:
    """Return the verdict for a journal that ends with an oops or a lockup. The kernel may have survived it."""
    lines = (*outage.last_lines(_LAST_SECONDS), *outage.pstore)
    faults = kernel_faults(lines, Fault.OOPS, Fault.LOCKUP)
    if not faults:
        return None
    event, fault = faults[0]
    summary = f"the log ends with a kernel {'oops' if fault.type is Fault.OOPS else 'lockup'}; no panic was recorded"
    evidence = (event, *matching(lines, "RIP: 0010", "kernel")[:1])
    return Verdict(Cause.PANIC, summary, evidence, confirmed=False, advice=_kernel_advice(outage))


def storage_failure(outage: Outage) -> Verdict | None:
    """Return the verdict for a journal that ends with storage errors."""
    faults = kernel_faults((*outage.last_lines(_LAST_SECONDS), *outage.pstore), *STORAGE_FAULTS)
    return _storage_verdict(outage, faults, "the log ends there", None) if faults else None


def with_suspended_pools(verdict: Verdict, outage: Outage) -> Verdict:
    """Add the suspended ZFS pools to *verdict*. The cause is unchanged, because a node can outlive a suspension."""
    pools = {fault.name: event for event, fault in kernel_faults(outage.journal or (), Fault.POOL_SUSPENDED)}
    if not pools:
        return verdict
    details = (
        f"ZFS pool {pool} was suspended after I/O failures, "
        f"{span(max(0.0, (outage.last_entry or 0.0) - event.when))} before the journal ends"
        for pool, event in pools.items()
    )
    return replace(
        verdict,
        evidence=tuple(sorted(dict.fromkeys((*verdict.evidence, *pools.values())), key=lambda event: event.when)),
        details=(*verdict.details, *details),
        advice=tuple(dict.fromkeys((_storage_advice(outage), *verdict.advice))),
    )


def with_critical_bmc_events(verdict: Verdict, outage: Outage) -> Verdict:
    """Add the critical BMC events that are closest to the end of the boot to a *verdict* that is not confirmed."""
    events = [event for event in outage.bmc_events(*_CRITICAL) if event not in verdict.evidence]
    if verdict.confirmed or not events:
        return verdict
    closest: dict[str, Event] = {}
    for event in sorted(events, key=lambda event: abs(event.when - outage.since)):
        closest.setdefault(event.message, event)
    shown = list(closest.values())[:_MAX_CRITICAL]
    details = (f"near the outage, the BMC logged: {event.message.removesuffix(' | Asserted')}" for event in shown)
    evidence = tuple(sorted((*verdict.evidence, *shown), key=lambda event: event.when))
    return replace(verdict, evidence=evidence, details=(*verdict.details, *details))


def hardware_fault(outage: Outage) -> Verdict | None:
    """Return the verdict for a fatal hardware error that the BMC, the firmware or the kernel reported."""
    advice = _hardware_advice(outage)
    errors = outage.bmc_events(Condition.HARDWARE_FAULT)
    if power_loss(outage) is None:
        errors += outage.bmc_events(Condition.POWER_UNIT_FAILED)
    if errors:
        at_end = [event for event in errors if outage.is_at_the_end(event)]
        evidence = tuple((at_end or errors)[:3])
        summary = f"the BMC logged: {evidence[0].message.removesuffix(' | Asserted')}"
        return Verdict(
            Cause.HARDWARE_FAULT, summary, evidence, bool(at_end) and outage.is_bmc_clock_known, advice=advice
        )
    record = matching(outage.reset_reasons, "BERT: Error records")
    if record and (fatal := matching(outage.reset_reasons, "severity: fatal")):
        evidence = (record[0], fatal[0], *matching(outage.reset_reasons, "section_type")[:1])
        return Verdict(Cause.HARDWARE_FAULT, "the firmware recorded a fatal hardware error", evidence, advice=advice)
    # Older kernels do not clear AMD's reset reason, so it can be that of an earlier reset.
    if reasons := matching(outage.reset_reasons, "reset reason.*(sync flood|thermal|parity error)"):
        summary = f"the processor reports: {reasons[0].message.partition(']: ')[2]}"
        return Verdict(Cause.HARDWARE_FAULT, summary, tuple(reasons[:2]), confirmed=False, advice=advice)
    if logged := kernel_faults(outage.last_lines(_LAST_SECONDS), Fault.HARDWARE_ERROR):
        summary = "the log ends with an uncorrected hardware error"
        return Verdict(Cause.HARDWARE_FAULT, summary, (logged[0][0],), confirmed=False, advice=advice)
    return None


def power_loss(outage: Outage) -> Verdict | None:
    """Return the verdict for a power loss that the BMC or the UPS monitor reported."""
    advice = (Advice("Check the power feed and the UPS. Then check the storage", TaskCall("runbook.run power-loss")),)
    ups = matching(outage.journal, "on battery|UPS batteries|on line power|[Mm]ains returned", *UPS_PROGRAMS)
    on_battery = matching(ups[-1:], "batter")
    records = without_recovered(outage.bmc, before=outage.alive_until)
    lost = [record.event for record in asserted(records, *_NO_INPUT)]
    if at_end := [event for event in lost if outage.is_at_the_end(event)]:
        summary = "the BMC logged a loss of input power when the node stopped"
        return Verdict(Cause.POWER_LOSS, summary, (*on_battery, *at_end[:3]), outage.is_bmc_clock_known, advice=advice)
    if on_battery:
        summary = "the UPS was on battery when the journal ended"
        return Verdict(Cause.POWER_LOSS, summary, (*on_battery, *lost[:2]), confirmed=False, advice=advice)
    # One of two power supplies can lose its input without any effect.
    supplies = asserted(records, Condition.INPUT_LOST, Condition.SUPPLY_FAILED)
    signs = asserted(records, Condition.POWER_LOST, Condition.COLD_START)
    if signs := signs + (supplies if len({record.part for record in supplies}) > 1 else []):
        summary = "the BMC's log indicates a loss of input power during the outage"
        detail = "some BMCs log this only when power returns; unplugging a frozen node leaves the same entries"
        evidence = tuple(record.event for record in signs[:3])
        return Verdict(Cause.POWER_LOSS, summary, evidence, confirmed=False, details=(detail,), advice=advice)
    return None


def forced_off(outage: Outage) -> Verdict | None:
    """Return the verdict for a node that was switched off while it was still a member."""
    if outage.departure is None:
        return None
    command = rf"^powering off {re.escape(outage.pve_name)} through its BMC \(node.power, (.*)\)"
    for event in matching(outage.operations, command, "pvefleet"):
        if 0 <= outage.departure.when - event.when <= 60:
            requester = f"{PROGRAM} node.power ({re.findall(command, event.message)[0]})"
            evidence = (event, *outage.departure.events)
            return Verdict(Cause.FORCED_OFF, f"powered off by {requester}", evidence, requested_by=requester)
    for event in outage.bmc_events(Condition.BUTTON):
        if 0 <= outage.departure.when - event.when <= 30:
            summary = "the BMC logged a press of the power or reset button when the node stopped"
            return Verdict(Cause.FORCED_OFF, summary, (event, *outage.departure.events), confirmed=False)
    return None


def _storage_verdict(
    outage: Outage, faults: list[tuple[Event, KernelFault]], consequence: str, panic: Event | None
) -> Verdict:
    first = {fault.name: event for event, fault in reversed(faults)}
    summary = f"the kernel reported storage errors on {listed(sorted(first))}, and {consequence}"
    evidence = (*sorted(first.values(), key=lambda event: event.when)[:3], *([panic] if panic else []))
    advice = _storage_advice(outage)
    return Verdict(Cause.STORAGE_FAILURE, summary, evidence, confirmed=panic is not None, advice=(advice,))


def _storage_advice(outage: Outage) -> Advice:
    return Advice(f"Check the disks and pools of {outage.node}", TaskCall("cluster.check"))


def _kernel_advice(outage: Outage) -> tuple[Advice, ...]:
    command = (
        "ls -Rlt /var/lib/systemd/pstore"
        if outage.pstore or not outage.boot
        else f"journalctl -k -b {outage.boot.id} -e"
    )
    return (
        Advice(f"Read the whole trace, on {outage.node}", command),
        Advice("If the crashes began with a new kernel, pin an earlier one from", "proxmox-boot-tool kernel list"),
    )


def _hardware_advice(outage: Outage) -> tuple[Advice, ...]:
    if outage.back_at is None:
        return (Advice("Repair the hardware before you run guests on the node again"),)
    return (Advice("Move the guests away until the hardware is tested", TaskCall("node.drain", outage.node, "--plan")),)
