"""Why a service is down: quote its journal in the finding, and report one cause only once."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace

from pvefleet.core.advice import Effect, Fix, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.failure import Failure, ObjectKind
from pvefleet.core.failure_reason import first_specific_error, is_generic
from pvefleet.core.finding import Finding
from pvefleet.core.findings import ceph, ha
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.core.findings.certificates import NO_CERTIFICATE_SERVED
from pvefleet.core.findings.health import HOSTNAME_RESOLVES_WRONG, SERVICE_DOWN
from pvefleet.core.findings.node import HOSTNAME_MISMATCH
from pvefleet.core.findings.pmxcfs import PMXCFS_DISCONNECTED, PMXCFS_NOT_RUNNING
from pvefleet.core.findings.quorum import COROSYNC_NOT_RUNNING, JUST_BOOTED, QDEVICE_NOT_RUNNING
from pvefleet.core.findings.replication import REPLICATION_OVERDUE, REPLICATION_STALLED
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.host.services import LOOP_JOURNALS, UNIT_JOURNALS, WEB_DAEMONS, JournalEntry
from pvefleet.model.membership import membership
from pvefleet.model.services import ServiceState, is_shutting_down, service_state

_UNIT_OF: dict[str, str] = {
    PMXCFS_NOT_RUNNING: "pve-cluster",
    COROSYNC_NOT_RUNNING: "corosync",
    QDEVICE_NOT_RUNNING: "corosync-qdevice",
    NO_CERTIFICATE_SERVED: "pveproxy",
    ceph.MONITOR_DOWN: "ceph-mon@",
}
"""The unit, or the unit template, that a finding reports as down on the node that is its subject."""
_UNIT_ON_ANY_NODE: dict[str, str] = {ha.NO_CRM_MASTER: "pve-ha-crm", ceph.NO_MANAGER: "ceph-mgr@"}
_UNITS_IN_AFFECTED = (SERVICE_DOWN, ha.HA_DAEMON_DOWN, ha.LRM_UNRESPONSIVE, ha.IDLE_LRM_UNRESPONSIVE)
_PASSING: dict[str, tuple[str, ...]] = {
    JUST_BOOTED: (JUST_BOOTED, PMXCFS_DISCONNECTED),
    SERVICE_DOWN: (ha.HA_DAEMON_DOWN, ha.LRM_STOPPING),
}
_NEED_SCHEDULER = (REPLICATION_OVERDUE, REPLICATION_STALLED)
_NEED_PMXCFS = frozenset(
    {"pvedaemon", "pveproxy", "pvestatd", "pvescheduler", "pve-firewall", "pve-ha-crm", "pve-ha-lrm"}
)
_STARTS_SAFELY = (*WEB_DAEMONS, "pvescheduler")
"""The other units affect quorum or HA, so only their own findings advise a start."""

_MAX_ERRORS, _MAX_LENGTH = 3, 240
_CRASH_SECONDS = 10.0
"""A service that was running logs the reason for its exit within this time. Older errors did not end it."""
_ERROR = re.compile(r"crit|error|fail|unable|cannot|can't|could not|couldn't|no such|denied|invalid|not empty", re.I)
_FAILURE = re.compile(
    r"exited, code=|OOM killer|timed out|Watchdog timeout|Failed (?:with result|to execute|at step)|Dependency failed"
    r"|ordering cycle|was skipped"
)
_NOT_EXECUTED = re.compile(r"code=exited, status=(?:126|127|203)\b")
"""The program or one of its libraries is missing, so another start fails in the same way."""
_STOP = re.compile(r"^Stopped |: Deactivated successfully|: Succeeded")

_DAMAGED = re.compile(
    r"disk image is malformed|file is not a database|duplicate name|missing directory inode|parent is not a directory"
    r"|directory inode contains data|inode has (?:unknown type|no name|unexpected name)"
    r"|duplicate VMID|vmlist_add_dir: assertion|table tree has no column|malformed database schema"
    r"|unsupported file format"
)
_UNWRITABLE = re.compile(r"disk is full|disk I/O error|Read-only file system|readonly database|No space left")
_THEN_START = native_step(
    "Then start pmxcfs on {subject}",
    "systemctl reset-failed pve-cluster; systemctl start pve-cluster",
    node="{subject}",
)
_FIX_NAME: Fix = (
    manual_step(
        "In /etc/hosts on {subject}, add the node's name with its management address, and remove any loopback entry "
        "for the name"
    ),
    _THEN_START,
)
_FIX_FROM_PEERS = (
    remark("{peer} is quorate and has a copy of the database"),
    pvefleet_step("Set the damaged database aside and fetch that copy", TaskCall("node.repair-db {subject}")),
)
_FIX_ONLY_COPY = (
    remark("Do not delete the database: no quorate node is known to have another copy"),
    pvefleet_step("List its defects and its backups", TaskCall("node.check-db {subject}")),
    pvefleet_step("Then review the plan of a repair", TaskCall("node.repair-db {subject} --plan")),
)
# This is one command line, because the SSH keys of root are missing between the move and the start.
_MOVE_FILES_ASIDE = (
    remark("These files are not the configuration, which pmxcfs keeps in its database"),
    native_step(
        "Move them to /etc/pve.old and start pmxcfs on {subject}",
        "mountpoint -q /etc/pve || mv -T --backup=numbered /etc/pve /etc/pve.old; mkdir -p /etc/pve; "
        "systemctl reset-failed pve-cluster; systemctl start pve-cluster",
        node="{subject}",
    ),
)
_FIX_DISK = (
    native_step(
        "Check that the root file system is writable and has free space, on {subject}",
        "df -h /var/lib/pve-cluster",
        node="{subject}",
    ),
    manual_step("Free up space, or repair the file system"),
    _THEN_START,
)


def explain_stopped_services(facts: ClusterFacts, findings: Sequence[Finding]) -> list[Finding]:
    """Return *findings* with the journal of each stopped service as evidence, and without its consequences.

    The findings are unchanged if the journals were not requested. A second call changes nothing.
    """
    if not any(node.get(UNIT_JOURNALS) for node in facts.nodes):
        return list(findings)
    explained = [_with_reason(facts, finding) for finding in findings]
    for node in facts.responding_nodes:
        explained = _merge_consequences(node, _merge_transition(node, explained))
    return explained


def _merge_transition(node: NodeFacts, findings: list[Finding]) -> list[Finding]:
    """Keep one finding about a node that is booting or shutting down, instead of one for each service."""
    own = [finding for finding in findings if finding.subject == node.name]
    code = SERVICE_DOWN if is_shutting_down(node) else JUST_BOOTED
    if (first := next((finding for finding in own if finding.code == code), None)) is None:
        return findings
    return [
        finding for finding in findings if finding is first or finding not in own or finding.code not in _PASSING[code]
    ]


def failure_lines(journal: Sequence[JournalEntry]) -> list[str]:
    """Return the messages that say why a unit is not running: its own errors first, then systemd's."""
    from_systemd = [(index, entry) for index, entry in enumerate(journal) if entry.program == "systemd"]
    starts = [index for index, entry in from_systemd if entry.message.startswith(("Starting ", "Started "))]
    start = starts[-1] if starts else 0
    events = [entry for index, entry in from_systemd if index >= start]
    failures = [entry for entry in events if _FAILURE.search(entry.message)]
    ends = failures or [entry for entry in events if _STOP.search(entry.message)][-1:]
    own = [entry for entry in journal[start:] if entry.program != "systemd"]
    if ends and not failures and any(entry.message.startswith("Stopping ") for entry in events):
        own = []
    elif ends and starts and journal[start].message.startswith("Started "):
        own = [entry for entry in own if entry.at >= ends[0].at - _CRASH_SECONDS]
    errors = [entry for entry in own if _ERROR.search(entry.message)] or own[-1:]
    messages = list(dict.fromkeys(entry.message for entry in errors))
    quoted = [message for message in messages if not is_generic(message)] or messages
    return [_shortened(line) for line in (*quoted[:_MAX_ERRORS], *(entry.message for entry in ends[:1]))]


def _shortened(message: str) -> str:
    """Cut a long message, and the list of directories in which Perl has searched for a module."""
    return message.partition(" (@INC ")[0][:_MAX_LENGTH]


def _journals(node: NodeFacts) -> dict[str, tuple[JournalEntry, ...]]:
    """Return the journals of the units that are down. That of a restart loop ends with its last failure."""
    journals = dict(node[UNIT_JOURNALS].or_else({}))
    for unit, journal in node[LOOP_JOURNALS].or_else({}).items():
        if service_state(node, unit).or_none is ServiceState.RESTARTING:
            ends = [index + 1 for index, entry in enumerate(journal) if "Failed with result" in entry.message]
            journals[unit] = journal[: max(ends, default=len(journal))]
    starting = {unit for unit in journals if service_state(node, unit).or_none is ServiceState.STARTING}
    return {unit: journal for unit, journal in journals.items() if unit not in starting}


def _with_reason(facts: ClusterFacts, finding: Finding) -> Finding:
    for node in facts.responding_nodes:
        journals = _journals(node)
        for unit in _stopped_units(finding, node):
            where = "" if node.name == finding.subject else f" on {node.name}"
            lines = [f"journal of {unit}{where}: {line}" for line in failure_lines(journals[unit])]
            finding = _with_evidence(finding, lines or [f"{unit}{where} has logged no reason since the boot"])
            if finding.code == PMXCFS_NOT_RUNNING:
                finding = _with_pmxcfs_cause(facts, node, finding)
            elif finding.code in _NEED_SCHEDULER:
                start = native_step(
                    f"Start the scheduler on {node.name}",
                    f"systemctl start {unit}",
                    node=node.name,
                    effect=Effect.STARTS_UNIT,
                )
                finding = finding.with_advice((start,))
            if finding.failure is None or not finding.failure.reason:
                finding = _with_failure(finding, node, unit)
    return finding


def _with_failure(finding: Finding, node: NodeFacts, unit: str) -> Finding:
    """Describe the failure of *unit*. If the fix only starts the unit, count how often that has failed already."""
    journals = _journals(node)
    reason, failed_at = _reason(journals[unit]), _failure_times(journals[unit])
    alike = [other for other in journals if other == unit or (reason and _reason(journals[other]) == reason)]
    attempts = sum(len(_failure_times(journals[other])) for other in alike)
    starts = next((step.effect for step in finding.advice if step.command), None) is Effect.STARTS_UNIT
    has_no_cause = kind_by_code(finding.code).has_generic_fix(finding) or starts
    failure = Failure(
        ObjectKind.SERVICE,
        unit,
        (node.name,),
        errors=tuple(failure_lines(journals[unit])),
        first_failed_at=min(failed_at, default=0.0),
        reason=reason if has_no_cause else "",
        is_lasting=has_no_cause and (attempts > 1 or any(_NOT_EXECUTED.search(row.message) for row in journals[unit])),
        last_failed_at=max(failed_at, default=0.0),
    )
    others = " ".join(other for other in alike if other != unit and other in _STARTS_SAFELY)
    start = native_step(f"Also start the other services on {node.name}", f"systemctl start {others}", node=node.name)
    if has_no_cause and others and start not in finding.advice:
        finding = finding.with_advice((*finding.advice, start))
    return replace(finding, failure=failure)


def _reason(journal: Sequence[JournalEntry]) -> str:
    """Return the first specific error of a unit that has failed. systemd's own messages are alike for all units."""
    own = {_shortened(entry.message) for entry in journal if entry.program != "systemd"}
    lines = [line for line in failure_lines(journal) if line in own]
    return first_specific_error(lines) if _failure_times(journal) else ""


def _failure_times(journal: Sequence[JournalEntry]) -> list[float]:
    """Return the times of the unit's failures since it last ran normally."""
    times, started_at = list[float](), None
    for entry in (entry for entry in journal if entry.program == "systemd"):
        if started_at is not None and entry.at - started_at > _CRASH_SECONDS:
            times = []
        started_at = entry.at if entry.message.startswith("Started ") else None
        if "Failed with result" in entry.message or "Start request repeated too quickly" in entry.message:
            times.append(entry.at)
    return times


def _stopped_units(finding: Finding, node: NodeFacts) -> Iterator[str]:
    """Yield the units of *node* that *finding* reports as down, and whose journal was read."""
    names: Sequence[str] = ()
    if finding.code == ceph.OSD_DOWN:
        names = [f"ceph-osd@{finding.subject}"]
    elif finding.code in _UNIT_ON_ANY_NODE:
        names = [_UNIT_ON_ANY_NODE[finding.code]]
    elif finding.subject == node.name and finding.code in _UNIT_OF:
        names = [_UNIT_OF[finding.code]]
    elif finding.subject == node.name and finding.code in _UNITS_IN_AFFECTED:
        names = finding.affected
    elif finding.code in _NEED_SCHEDULER and finding.advice[-1].node == node.name:
        names = ["pvescheduler"]
    return (unit for unit in _journals(node) if unit in names or f"{unit.partition('@')[0]}@" in names)


def _with_evidence(finding: Finding, lines: Sequence[str]) -> Finding:
    return replace(finding, evidence=(*finding.evidence, *(line for line in lines if line not in finding.evidence)))


def _pmxcfs_errors(node: NodeFacts) -> str:
    return "\n".join(failure_lines(_journals(node).get("pve-cluster", ())))


def _is_name_unresolved(node: NodeFacts) -> bool:
    return "Unable to resolve node name" in _pmxcfs_errors(node)


def _with_pmxcfs_cause(facts: ClusterFacts, node: NodeFacts, finding: Finding) -> Finding:
    """Name the cause in the message if it is a usual one. Starting pmxcfs again would then only fail again."""
    peer = _quorate_peer_with_pmxcfs(facts, node)
    if _is_name_unresolved(node):
        cause, fix = "its hostname does not resolve to a non-loopback address", _FIX_NAME
    elif _UNWRITABLE.search(_pmxcfs_errors(node)):
        cause, fix = "it cannot write to /var/lib/pve-cluster", _FIX_DISK
    elif _DAMAGED.search(_pmxcfs_errors(node)):
        cause, fix = "its database is damaged", _FIX_FROM_PEERS if peer else _FIX_ONLY_COPY
    elif "mountpoint is not empty" in _pmxcfs_errors(node):
        cause, fix = "the directory /etc/pve contains files, so it cannot be mounted", _MOVE_FILES_ASIDE
    else:
        return finding
    message = f"pmxcfs is not running on {node.name}: {cause}"
    return PMXCFS_NOT_RUNNING.finding(node.name, message, finding.evidence, fix=fix, peer=peer)


def _quorate_peer_with_pmxcfs(facts: ClusterFacts, node: NodeFacts) -> str:
    """Return a node in the same quorate partition whose /etc/pve is writable; empty if there is none."""
    main = membership(facts).main
    viewers = main.viewers if main and main.quorate and node.name in main.viewers else ()
    writable = (peer for peer in facts.responding_nodes if peer.pmxcfs.or_none and peer.pmxcfs.value.writable)
    return next((peer.name for peer in writable if peer.name in viewers), "")


def _merge_consequences(node: NodeFacts, findings: list[Finding]) -> list[Finding]:
    """Merge the findings about *node* that only repeat that pmxcfs or pveproxy is down."""
    own = [finding for finding in findings if finding.subject == node.name]
    stopped = [finding for finding in own if finding.code == SERVICE_DOWN]
    pmxcfs = next((finding for finding in own if finding.code == PMXCFS_NOT_RUNNING), None)
    if pmxcfs is None:
        is_reported = any(finding.code == NO_CERTIFICATE_SERVED for finding in own)
        repeated = [finding for finding in stopped if is_reported and finding.affected == ("pveproxy",)]
        return [finding for finding in findings if finding not in repeated]
    dependent = [finding for finding in stopped if _NEED_PMXCFS.issuperset(finding.affected)]
    units = [unit for finding in dependent for unit in finding.affected]
    merged = _with_evidence(pmxcfs, [f"also not running: {', '.join(units)}"] if units else [])
    if _is_name_unresolved(node):
        dependent += [finding for finding in own if finding.code == HOSTNAME_RESOLVES_WRONG]
        # If /etc/hosts resolved the wrong name, pmxcfs would start as a new node without guests.
        renamed = [finding for finding in own if finding.code == HOSTNAME_MISMATCH and finding.advice[-1].node]
        if renamed:
            merged = merged.with_advice((*renamed[0].advice, *merged.advice))
    return [merged if finding is pmxcfs else finding for finding in findings if finding not in dependent]
