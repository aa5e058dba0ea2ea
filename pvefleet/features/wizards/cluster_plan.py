"""The questions, checks and stages of ``cluster.wizard``, derived only from the preflight report."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.findings.architecture import SINGLE_LINK
from pvefleet.core.findings.catalogue import CATALOGUE
from pvefleet.core.findings.config import AUTHKEYS_DIFFER
from pvefleet.core.findings.health import NTP_NOT_SYNCHRONIZED
from pvefleet.core.findings.preflight import (
    API_PORT_CLOSED,
    CLOCKS_DIFFER,
    CLUSTER_HAS_QDEVICE,
    CLUSTER_LEFTOVERS,
    CLUSTER_NAME_TAKEN,
    CONNECTIVITY_TEST_NOT_RUN,
    COROSYNC_TEST_INCONCLUSIVE,
    COROSYNC_UDP_BLOCKED,
    GUESTS_UNDER_SAME_NODE_NAME,
    IN_CLUSTER_BUT_OFFLINE,
    JOIN_INCOMPLETE,
    JOINING_NAME_RESOLVES_WRONG,
    JOINING_NODE_HAS_GUESTS,
    LATENCY_TOO_HIGH,
    LINK_ADDRESS_INVALID,
    MAJOR_VERSION_MISMATCH,
    MTU_MISMATCH,
    NAME_RESOLVES_WRONG_ON_PEER,
    NETWORK_UNMEASURED,
    PACKET_LOSS,
    PVE_VERSION_MISMATCH,
    SSH_PORT_CLOSED,
)
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.acceptance import Accept, assess_risks, require_valid_accepts
from pvefleet.features.membership.candidates import NO_LINK
from pvefleet.features.membership.preflight_records import PreflightReport
from pvefleet.features.wizards.cluster_report import Answers, NodeLinks, Point, Stage, StageKind, Topic
from pvefleet.model.nodes.standing import Standing

MAX_LINKS = 8
"""The maximum number of links that corosync supports."""

CODES = {
    Topic.VERSIONS: (MAJOR_VERSION_MISMATCH, PVE_VERSION_MISMATCH),
    Topic.NAMES: (JOINING_NAME_RESOLVES_WRONG, NAME_RESOLVES_WRONG_ON_PEER),
    Topic.CLOCKS: (CLOCKS_DIFFER, NTP_NOT_SYNCHRONIZED),
    Topic.ADDRESSES: (LINK_ADDRESS_INVALID, AUTHKEYS_DIFFER),
    Topic.LINKS: (SINGLE_LINK,),
    Topic.PORTS: (SSH_PORT_CLOSED, COROSYNC_UDP_BLOCKED, API_PORT_CLOSED, COROSYNC_TEST_INCONCLUSIVE),
    Topic.NETWORK: (MTU_MISMATCH, LATENCY_TOO_HIGH, NETWORK_UNMEASURED, CONNECTIVITY_TEST_NOT_RUN, PACKET_LOSS),
    Topic.GUESTS: (JOINING_NODE_HAS_GUESTS, GUESTS_UNDER_SAME_NODE_NAME),
    Topic.LEFTOVERS: (CLUSTER_NAME_TAKEN, JOIN_INCOMPLETE, IN_CLUSTER_BUT_OFFLINE, CLUSTER_LEFTOVERS),
}
"""The findings that fail each item of the checklist."""
_CHECKED = frozenset(code for code in CATALOGUE if code.startswith("PFL"))
"""The codes that the preflight checks. An ``--accept`` for one of these must match a finding."""


def checklist(findings: Sequence[Finding]) -> tuple[Point, ...]:
    """Return the checklist. An item passes if none of its findings was raised."""
    found = {finding.code for finding in findings}
    return tuple(Point(topic, found.isdisjoint(codes)) for topic, codes in CODES.items())


def blocking_findings(findings: Sequence[Finding], accepts: Sequence[Accept] = ()) -> tuple[Finding, ...]:
    """Return the findings that would make a stage refuse. They must be fixed or accepted before the first stage.

    An existing QDevice and an interrupted join do not block, because the join handles both. *accepts* may name risks
    that only a stage can find.
    """
    risks = assess_risks(
        [finding for finding in findings if finding.code not in (CLUSTER_HAS_QDEVICE, JOIN_INCOMPLETE)], accepts
    )
    require_valid_accepts(
        replace(risks, unmatched=tuple(accept for accept in risks.unmatched if accept.code in _CHECKED))
    )
    return risks.blocking


def members(report: PreflightReport) -> tuple[str, ...]:
    """Return the nodes that are already in the cluster."""
    return tuple(row.name for row in report.nodes if row.standing in (Standing.MEMBER, Standing.AWAY))


def newcomers(report: PreflightReport) -> tuple[str, ...]:
    """Return the nodes that could join."""
    return tuple(row.name for row in report.nodes if row.comes)


def links(answers: Answers, report: PreflightReport) -> tuple[NodeLinks, ...]:
    """Return the corosync link addresses of all current and planned members."""
    named = {*members(report), *answers.nodes}
    return tuple(NodeLinks(row.name, row.addresses) for row in report.nodes if row.name in named)


def suggested_first_node(report: PreflightReport) -> str:
    """Return the node on which to create the cluster: one with guests, because joining nodes must have none."""
    with_guests = [row.name for row in report.nodes if row.comes and row.guests]
    return with_guests[0] if with_guests else report.founder


def validate_answers(answers: Answers, report: PreflightReport) -> Answers:
    """Return *answers* if they fit the cluster, else raise UsageError."""
    known = {*members(report), *newcomers(report)}
    unknown = [name for name in answers.nodes if name not in known]
    if unknown:
        raise UsageError(
            f"{unknown[0]} is not a member of cluster {report.cluster} or a node that can join it",
            hint=f"choose from these nodes in hosts.toml: {', '.join(sorted(known))}",
        )
    if not answers.nodes:
        raise UsageError("no nodes were specified", hint="add nodes = ['pve01', 'pve02'] to the answers file")
    if not 0 <= answers.links <= MAX_LINKS:
        raise UsageError(f"corosync supports 1 to {MAX_LINKS} links, not {answers.links}")
    others = [text for text in answers.addresses if _node_of(text) not in answers.nodes]
    if others:
        message = f"address {others[0]!r} does not name one of the nodes {', '.join(answers.nodes)}"
        raise UsageError(message, hint="write it as NODE:LINK=IP")
    if not members(report) and answers.first not in answers.nodes:
        hint = f"set first = {answers.nodes[0]!r} in the answers file"
        if not answers.first:
            raise UsageError("the cluster does not exist yet, and no node was chosen to create it on", hint=hint)
        raise UsageError(f"cannot create the cluster on {answers.first}: it is not in the list of nodes", hint=hint)
    return answers


def link_numbers(nodes: Sequence[NodeLinks], wanted: int = 0) -> tuple[int, ...]:
    """Return *wanted* link numbers, or for 0 the numbers of all links on which any of *nodes* has an address."""
    known = sorted({address.link for node in nodes for address in node.addresses})
    free = (number for number in range(MAX_LINKS) if number not in known)
    return tuple(sorted([*known, *free][: wanted or len(known)]))


def addresses(answers: Answers, report: PreflightReport) -> tuple[str, ...]:
    """Return the ``--address`` values for the joining nodes whose links differ from hosts.toml.

    *report* must come from a preflight that used only hosts.toml.
    """
    found: dict[str, str] = {}
    for row in (row for row in report.nodes if row.comes and row.name in answers.nodes):
        given = [text for text in answers.addresses if _node_of(text) == row.name]
        kept = row.addresses[: answers.links or None]
        if given or kept != row.addresses:
            # List every link, because a single --address would replace all links of the node.
            found |= {f"{row.name}:{link.link}": link.address if link in kept else NO_LINK for link in row.addresses}
            found |= {text.partition("=")[0].strip(): text.partition("=")[2].strip() for text in given}
    return tuple(f"{where}={address}" for where, address in found.items())


def stages(answers: Answers, report: PreflightReport, given: Sequence[str] = ()) -> tuple[Stage, ...]:
    """Return the remaining stages in order: create, join, set up the QDevice. *given* are ``--address`` values."""
    current_members, found = members(report), []

    def stage(kind: StageKind, nodes: tuple[str, ...], call: TaskCall, *, redo_qdevice: bool = False) -> Stage:
        stage_addresses = tuple(text for text in given if _node_of(text) in nodes)
        options = [part for text in stage_addresses for part in ("--address", text)]
        command = call.on(",".join(nodes)).plus(*options, *(["--redo-qdevice"] if redo_qdevice else []))
        return Stage(kind, nodes, command, addresses=stage_addresses, redo_qdevice=redo_qdevice)

    if not current_members:
        found.append(stage(StageKind.CREATE, (answers.first,), TaskCall("cluster.create", report.cluster)))
    joining = tuple(
        name for name in answers.nodes if name not in (*current_members, answers.first if not current_members else "")
    )
    if joining:
        found.append(stage(StageKind.JOIN, joining, TaskCall("cluster.join"), redo_qdevice=_has_qdevice(report)))
    if answers.qdevice:
        command = TaskCall("cluster.qdevice-setup", answers.qdevice, "--install")
        found.append(Stage(StageKind.QDEVICE, (), command, answers.qdevice))
    return tuple(found)


def wants_qdevice(answers: Answers, report: PreflightReport) -> bool:
    """Check whether the cluster would have an even number of nodes and no QDevice. A join restores an existing one."""
    return len({*members(report), *answers.nodes}) % 2 == 0 and not _has_qdevice(report)


def _node_of(address: str) -> str:
    """Return the node name in an ``--address`` value."""
    return address.partition(":")[0].strip()


def _has_qdevice(report: PreflightReport) -> bool:
    return any(finding.code == CLUSTER_HAS_QDEVICE for finding in report.findings)
