"""Decide why a boot ended. Without evidence for a cause, the verdict is "unknown"."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

from pvefleet.core.bmc import Power
from pvefleet.core.formatting import listed, span
from pvefleet.core.task_call import TaskCall
from pvefleet.features.diagnosis.reboot_cause import crash, fence, shutdown
from pvefleet.features.diagnosis.reboot_cause.bmc_events import Condition
from pvefleet.features.diagnosis.reboot_cause.outage import Outage, matching
from pvefleet.features.diagnosis.reboot_cause.report import Advice, Cause, Event, Verdict
from pvefleet.features.diagnosis.sources.kernel_messages import Fault

_RULES = (
    crash.recorded_panic,
    shutdown.clean_shutdown,
    fence.fence,
    shutdown.incomplete_shutdown,
    crash.forced_off,
    crash.hardware_fault,
    crash.kernel_crash,
    crash.storage_failure,
    shutdown.shutdown_seen_by_peers,
    crash.power_loss,
    fence.unattended_watchdog,
)
"""The first confirmed verdict wins, or else the first probable one."""


@dataclass(frozen=True, slots=True)
class Recorders:
    """What can record the next crash of a node. None means that it is unknown."""

    bmc: bool | None
    pstore: bool | None
    black_box: bool | None


def judge(outage: Outage, recorders: Recorders) -> Verdict:
    """Return the verdict for *outage*."""
    verdicts = [verdict for rule in _RULES if (verdict := rule(outage))]
    verdict = next((verdict for verdict in verdicts if verdict.confirmed), verdicts[0] if verdicts else None)
    verdict = crash.with_suspended_pools(verdict or _unknown(outage, recorders), outage)
    verdict = _with_earlier_events(crash.with_critical_bmc_events(verdict, outage), outage)
    if outage.peers_down and verdict.cause is not Cause.SHUTDOWN:
        shared = f"{listed(outage.peers_down)} went down at about the same time"
        if verdict.cause is Cause.UNKNOWN:
            shared += ", which points to a shared cause, such as the power feed or, with HA, a switch"
        verdict = replace(verdict, details=(*verdict.details, shared))
    return verdict


def _with_earlier_events(verdict: Verdict, outage: Outage) -> Verdict:
    """Add what went wrong before the end of the boot. A shutdown is often the operator's answer to such a fault."""
    earlier = [(text, event) for text, event in _kernel_faults(outage) if event not in verdict.evidence]
    if (left := outage.early_departure) and outage.last_entry:
        text = (
            f"{outage.node} had dropped out of the cluster {span(outage.last_entry - left.when)} before the boot ended"
        )
        earlier.append((text, left))
    if not earlier:
        return verdict
    summary = f"{verdict.summary}, after {earlier[-1][0]}" if outage.early_departure else verdict.summary
    details = [text for text, _ in earlier if text not in summary]
    evidence = sorted((*verdict.evidence, *(event for _, event in earlier)), key=lambda event: event.when)
    return replace(verdict, summary=summary, details=(*details, *verdict.details), evidence=tuple(evidence))


def _kernel_faults(outage: Outage) -> Iterator[tuple[str, Event]]:
    faults = {Fault.OOM_KILL: "ran out of memory", Fault.HUNG_TASK: "had hung tasks", Fault.NIC_HANG: "had a NIC hang"}
    for fault, text in faults.items():
        for event, _ in crash.kernel_faults(outage.last_lines(600), fault)[-1:]:
            yield f"the node {text} shortly before the journal ends", event


def _unknown(outage: Outage, recorders: Recorders) -> Verdict:
    departure = outage.departure
    if outage.journal is not None:
        summary = (
            "the journal ends without a shutdown or an error; a power loss, a reset and a freeze all look like this"
        )
    elif outage.boot:
        summary = "the journal of this boot could not be read"
    elif outage.back_at is not None:
        summary = "the journal has no earlier boot"
    elif departure and departure.is_orderly:
        summary = f"corosync on {outage.node} was stopped in an orderly way, by a shutdown or on its own"
    elif departure and outage.power is Power.OFF:
        summary = f"{outage.node} left the cluster without notice and is powered off; nothing recorded why"
    elif departure:
        summary = f"{outage.node} left the cluster without notice; it may have crashed, lost power or lost its network"
    else:
        summary = f"no reachable node logged when {outage.node} left the cluster"
    clues = list(_clues(outage))
    evidence = (*(outage.journal or ())[-1:], *(departure.events if departure else ()), *(event for _, event in clues))
    return Verdict(
        Cause.UNKNOWN,
        summary,
        tuple(sorted(set(evidence), key=lambda event: event.when)),
        confirmed=False,
        details=tuple(text for text, _ in clues),
        advice=tuple(_how_to_capture(outage, recorders)),
    )


def _clues(outage: Outage) -> Iterator[tuple[str, Event]]:
    """Yield the observations that narrow the cause down without proving one."""
    resets = matching(outage.reset_reasons, "(?i)watchdog.*(reset|expired|power)")
    for event in (*outage.bmc_events(Condition.WATCHDOG), *resets)[:1]:
        yield "a hardware watchdog expired, which follows either an HA fence or a frozen kernel", event
    yield from _kernel_faults(outage)
    for event in matching(outage.peers, f"fencing: acknowledged .*'{outage.pve_name}'")[:1]:
        yield "HA declared the node fenced, as it does whatever the cause of a failure", event


def _how_to_capture(outage: Outage, recorders: Recorders) -> Iterator[Advice]:
    node = outage.node
    if outage.back_at is None:
        if outage.power is not Power.OFF:
            yield Advice("Look at the node's console before you reset it: a panic may be visible only there")
        yield Advice("When the node is back, its own journal may name the cause", TaskCall("node.why", node))
    elif outage.boot is None:
        yield Advice(f"If {node} has booted before, make its journal persistent", "mkdir -p /var/log/journal")
        return
    elif outage.journal is not None:
        yield Advice(
            f"To keep more of the last messages, set SyncIntervalSec=5s in /etc/systemd/journald.conf on {node}"
        )
        missing = " (it has no pstore backend)" if recorders.pstore is False else ""
        yield Advice(f"To capture a panic of {node}{missing}, send its kernel log to another host with netconsole")
        yield Advice(
            "To turn a freeze into a recorded panic, set the sysctls kernel.hardlockup_panic=1 and kernel.panic=30"
        )
    if recorders.bmc is False:
        yield Advice(
            "To detect power and hardware faults, add the node's BMC to hosts.toml, or monitor the UPS with NUT"
        )
    if recorders.black_box is None:
        yield Advice("It was not checked whether the black box is installed. To install it", TaskCall("node.install"))
    elif not recorders.black_box:
        yield Advice("To record which guests were running, install the black box", TaskCall("node.install"))
