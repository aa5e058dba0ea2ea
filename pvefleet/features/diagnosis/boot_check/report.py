"""The report of ``node.check-boot``, as a pure function of the facts."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum

from pvefleet.core.finding import Finding, Severity
from pvefleet.core.findings.output import SOURCE_UNREAD
from pvefleet.core.report import ClusterReport
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION_CONFIG
from pvefleet.facts.host.upgrade import UPGRADE
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.storage.boot_mounts import MANUAL_MOUNTS
from pvefleet.features.diagnosis.boot_check import checks, system
from pvefleet.features.diagnosis.boot_check.checks import CheckOutcome
from pvefleet.features.diagnosis.sources.boot_files import BOOT_FILES
from pvefleet.features.reporting.fields import common_fields
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.health import unread_source_findings
from pvefleet.model.nodes.unreachable import unreachable_node_findings
from pvefleet.model.unread_sources import timeout_findings

SECTIONS = (*sorted(checks.READS), GUESTS, GUEST_CONFIGS, UPGRADE, REPLICATION_CONFIG, MANUAL_MOUNTS)


class BootResult(StrEnum):
    """The result of a check, worst first."""

    FAILURE = "failure"
    UNKNOWN = "unknown"
    RISK = "risk"
    NOTE = "note"
    NOTHING_FOUND = "nothing-found"
    NOT_APPLICABLE = "not-applicable"


@dataclass(frozen=True, slots=True)
class BootCheckRow:
    """One check on one node, with the codes of its findings."""

    name: str
    result: BootResult
    codes: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class BootRow:
    """One node.

    Attributes:
        running_kernel, next_kernel: None if unknown.
        result: the worst result of its checks. ``nothing-found`` does not prove that the node will boot.
    """

    node: str
    running_kernel: str | None
    next_kernel: str | None
    result: BootResult
    checks: tuple[BootCheckRow, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class BootCheckReport(ClusterReport):
    """The known obstacles to the next boot of the selected nodes."""

    scope = "the boot configuration"

    nodes: tuple[BootRow, ...]


_RESULTS = {Severity.CRITICAL: BootResult.FAILURE, Severity.WARNING: BootResult.RISK, Severity.INFO: BootResult.NOTE}


def boot_check_report(cluster: Cluster, names: Sequence[str]) -> BootCheckReport:
    """Return the report for the nodes *names*, or for all nodes if none is named."""
    nodes = [node for node in cluster.nodes if node.name in names] or list(cluster.nodes)
    selected = {node.name for node in nodes}
    rows, findings = [], []
    for node in nodes:
        outcomes = dict(checks.boot_checks(cluster, node))
        # An older recording lacks the mounts, which has its own finding.
        is_read = node.manual_mounts.is_read or node.manual_mounts.kind is ProblemKind.NOT_READ
        unread_mounts = () if is_read else (node.manual_mounts,)
        outcomes["guests"] = CheckOutcome(tuple(system.guest_findings(cluster, node.name)), unread_mounts)
        unknown = {name for name, outcome in outcomes.items() if outcome.unread}
        unread_guests = _unread_guests(cluster, node)
        rows.append(_row(node, outcomes, unknown | ({"guests"} if unread_guests else set())))
        if node.responded:
            findings += [*checks.findings_of(outcomes), *unread_source_findings(node, checks.unread_of(outcomes))]
            findings += unread_guests
    others = (*unreachable_node_findings(cluster, cluster.membership), *timeout_findings(cluster, findings))
    findings += [finding for finding in others if finding.subject in selected]
    fields = common_fields(cluster, findings, nodes_read=sum(node.responded for node in nodes), timeouts_reported=True)
    fields["nodes_total"] = len(nodes)
    return BootCheckReport(**fields, nodes=tuple(rows))


def _unread_guests(cluster: Cluster, node: ClusterNode) -> list[Finding]:
    """Return a finding unless the configuration and HA state of every guest that runs on *node* are known."""
    running = node.guest_processes.or_none
    guests = cluster.guests
    known = {guest.vmid for guest in guests if guest.conf is not None and not guest.ha_managed.is_unknown}
    if running is not None and known >= running.with_process:
        return []
    if node.guest_processes.was_polled and node.guest_processes.kind is ProblemKind.NOT_READ:
        return list(unread_source_findings(node, (node.guest_processes,)))
    return [SOURCE_UNREAD.finding(node.name, f"could not determine which guests of {node.name} start at boot")]


def _row(node: ClusterNode, outcomes: dict[str, CheckOutcome], unknown: set[str]) -> BootRow:
    boot, files = node.kernels.or_none, node[BOOT_FILES].or_none
    absent = {"boot-loader"} if files and not files.menus else set()
    absent |= {"kernel", "space"} if absent and boot and not boot.installed else set()
    rows = []
    for name, outcome in outcomes.items():
        default = BootResult.NOT_APPLICABLE if name in absent else BootResult.NOTHING_FOUND
        results = [BootResult.UNKNOWN if name in unknown else default]
        results += [_RESULTS[finding.severity] for finding in outcome.findings]
        codes = tuple(dict.fromkeys(finding.code for finding in outcome.findings))
        rows.append(BootCheckRow(name, _worst(results), codes))
    result = _worst([row.result for row in rows])
    return BootRow(node.name, boot.running if boot else None, checks.kernel_of(node), result, tuple(rows))


def _worst(results: Sequence[BootResult]) -> BootResult:
    return min(results, key=list(BootResult).index)
