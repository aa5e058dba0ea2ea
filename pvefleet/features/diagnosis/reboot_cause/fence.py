"""Recognize a reset by the HA watchdog, and find out why the node lost quorum.

Only the node's own journal counts. The CRM logs "fencing" for every node that has HA resources and stops responding,
also after a power loss.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.pve import database_error
from pvefleet.features.diagnosis.reboot_cause.crash import STORAGE_FAULTS, kernel_faults
from pvefleet.features.diagnosis.reboot_cause.outage import Outage, matching
from pvefleet.features.diagnosis.reboot_cause.report import Advice, Cause, Event, Verdict
from pvefleet.features.diagnosis.reboot_cause.shutdown import shutdown_start
from pvefleet.features.diagnosis.sources.kernel_messages import Fault

_MUX_STATES = "watchdog (is about to expire|expired|was updated)|did not stop watchdog|exit watchdog-mux with active"
_RESET_SECONDS = 40
"""The reset follows watchdog-mux's warning by 20 s. A journal that continues much longer was not ended by it."""
_EXPIRY_SECONDS = 80
"""The reset follows the loss of an HA lock by 60 to 70 s."""
_UNATTENDED_SECONDS = 70
"""A closed watchdog expires after 10 s if watchdog-mux configured it, and after 60 s with softdog's default."""
_STALL_SECONDS = 90
"""The watchdog expires 60 s after its last update. HA has outlived a fault that is much older."""
_DISK_FULL = "disk is full"
_LINK = re.compile(r"host: (\d+) link: (\d+) is (down|up)")
_GUEST_INTERFACE = re.compile(r"\b(tap|veth|fwbr|fwpr|fwln)\d|\bata\d|SATA")

_Reason = tuple[str, list[Event]]


def fence(outage: Outage) -> Verdict | None:
    """Return the verdict for a boot that the HA watchdog ended."""
    states = matching(outage.last_lines(_RESET_SECONDS), _MUX_STATES, "watchdog-mux")
    fatal = matching(states, "watchdog expired|did not stop|exit watchdog-mux")
    proof = fatal[:1] or matching(states[-1:], "about to expire")
    # Before pve-ha-manager 5.0.1, watchdog-mux did not warn, and its last message rarely reached the disk.
    evidence = proof or ([] if states else _lost_lock(outage))
    if not evidence:
        return None
    journal = [event for event in outage.journal or () if event.when <= evidence[0].when]
    loss = matching(matching(journal, "primary component", "corosync")[-1:], "non-primary")
    if loss:
        reason, causes = _quorum_loss_reason(outage, [event for event in journal if event.when <= loss[0].when + 1])
        summary = f"the watchdog reset {outage.node} after it lost quorum: {reason}"
    else:
        reason, causes = _reason_with_quorum(journal, evidence[0])
        summary = f"the watchdog reset {outage.node}: {reason}"
    details = _peer_details(outage, loss[0]) if loss else []
    if not proof:
        details.append("watchdog-mux logged no expiry, but the journal ends after the LRM lost its lock")
    advice = Advice("Disarm HA while you fix the cause", TaskCall("runbook.run nodes-rebooted"))
    if matching(causes, _DISK_FULL, "pmxcfs"):
        command = TaskCall("runbook.show disk-full --set", f"node={outage.node}")
        advice = Advice("If the root disk is still full, free space before you start any guest", command)
    events = tuple(sorted({*causes, *loss, *evidence}, key=lambda event: event.when))
    return Verdict(Cause.FENCE, summary, events, confirmed=bool(proof), details=tuple(details), advice=(advice,))


def unattended_watchdog(outage: Outage) -> Verdict | None:
    """Return the verdict for a boot that ended soon after a process closed the watchdog device without disarming it."""
    journal = outage.last_lines(_UNATTENDED_SECONDS)
    closings = matching(journal, "watchdog did not stop!", "kernel")
    if not closings or (outage.ended or 0.0) - closings[-1].when > _UNATTENDED_SECONDS:
        return None
    closed = closings[-1]
    # systemd leaves the watchdog armed in every reboot, and the kernel then logs the same message.
    if shutdown_start(outage) or any(event.program == "systemd-shutdown" for event in journal):
        return None
    if any(opened.when >= closed.when for opened in matching(journal, "^Watchdog driver ", "watchdog-mux")):
        return None
    exits = matching(journal, r"^watchdog-mux.service: Main process exited", "systemd")[-1:]
    process = "watchdog-mux exited" if exits else "a process closed the watchdog device"
    summary = f"the watchdog probably reset {outage.node}: {process} and left the timer running"
    detail = "HA logged no watchdog expiry; such a reset can also happen on a node without HA resources"
    command = f"journalctl -b {outage.boot.id} -g 'watchdog|softdog'" if outage.boot else ""
    advice = Advice(f"Find out why the watchdog device was closed, on {outage.node}", command)
    evidence = tuple(sorted((closed, *exits), key=lambda event: event.when))
    return Verdict(Cause.FENCE, summary, evidence, confirmed=False, details=(detail,), advice=(advice,))


def _lost_lock(outage: Outage) -> list[Event]:
    """Return the message of an LRM that lost its lock just before the end, and never got it back."""
    changes = matching(outage.last_lines(_EXPIRY_SECONDS), "^status change .*lost_|^watchdog closed", "pve-ha-lrm")
    # A node that was back before its watchdog could expire was reset by something else.
    return [lost for lost in matching(changes[-1:], "=> lost_agent_lock") if outage.until - lost.when >= 45]


def _quorum_loss_reason(outage: Outage, journal: Sequence[Event]) -> _Reason:
    recent = [event for event in journal if event.when >= journal[-1].when - 120]
    if paused := matching(recent, "was not scheduled for", "corosync"):
        return "corosync got no CPU time, so the node was overloaded or frozen", paused[-1:]
    nic = [event for event, _ in kernel_faults(recent, Fault.NIC_HANG)]
    if nic:
        return "a network card hung", nic[:1]
    link_losses = matching(recent, "(?i)link (is )?down", "kernel")
    carrier = [event for event in link_losses if not _GUEST_INTERFACE.search(event.message)]
    links = {(int(match[1]), match[2]): event for event in journal if (match := _LINK.search(event.message))}
    down = {key: event for key, event in links.items() if event.message.endswith("down")}
    if down:
        peers = sorted({outage.names.get(nodeid, f"node {nodeid}") for nodeid, _ in down})
        numbers = sorted({number for _, number in down})
        reason = f"corosync link{'s' if len(numbers) > 1 else ''} {listed(numbers)} to {listed(peers)} went down"
        if carrier:
            reason = f"a network interface lost its carrier, and {reason}"
        return reason, [*carrier[:2], *list(down.values())[-4:]]
    if late := matching(recent, "Retransmit List|Token has not|processor failed", "corosync"):
        return "the corosync token timed out while the links were up, as with packet loss or high latency", late[-2:]
    if left := matching(recent, "Members.* left:", "corosync"):
        return "other nodes left the cluster", left[-2:]
    return "corosync logged no reason", []


def _reason_with_quorum(journal: Sequence[Event], expiry: Event) -> _Reason:
    recent = [event for event in journal if event.when >= expiry.when - 180]
    if "exit watchdog-mux" in expiry.message:
        return "watchdog-mux was stopped while HA was active", []
    if errors := matching(recent, database_error.LOG_PATTERN, "pmxcfs"):
        cause = "the root disk was full" if matching(errors, _DISK_FULL) else "its database failed"
        return f"pmxcfs rejected all writes because {cause}, so HA could not renew its lock", errors[:1]
    if stopped := matching(recent, r"Engine exiting|^corosync.service: Main process exited"):
        return "corosync stopped, so the node lost quorum", stopped[-1:]
    if failed := matching(recent, r"^pve-cluster.service: Main process exited", "systemd"):
        return "pmxcfs stopped, so HA could not renew its lock", failed[-1:]
    if "did not stop" in expiry.message:
        killed = [event for event, _ in kernel_faults(recent, Fault.OOM_KILL)]
        return "an HA service crashed or was killed", killed[-1:]
    stalled = [event for event in recent if event.when >= expiry.when - _STALL_SECONDS]
    if storage := kernel_faults(stalled, *STORAGE_FAULTS) or kernel_faults(recent, Fault.HUNG_TASK):
        return "an HA service stalled while the kernel reported storage errors or hung tasks", [storage[0][0]]
    slow = matching(recent, "loop take too long|=> lost_|was not scheduled for")
    return "an HA service stopped updating the watchdog, and corosync logged no quorum loss", slow[-2:]


def _peer_details(outage: Outage, loss: Event) -> list[str]:
    """Return whether the fault affected only this node."""
    period = [event for event in outage.peers if abs(event.when - loss.when) <= 60]
    lost = sorted({node for event in matching(period, "non-primary") for node in event.nodes})
    kept = sorted({node for event in matching(period, "new membership") for node in event.nodes} - set(lost))
    if lost:
        return [f"{listed(lost)} lost quorum too, so check what the nodes share, such as a switch"]
    if kept:
        return [f"{listed(kept)} logged no quorum loss, so check the network connection of {outage.node}"]
    return []
