"""Build the ``cluster.corosync`` report: the configuration, its copies, drift, effective timers and findings."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TypeVar

from parsers.corosync_conf import CorosyncConf, Section
from parsers.errors import ParseError
from pvefleet.core.finding import Finding
from pvefleet.core.findings.config import CONF_FAILS_RESTART
from pvefleet.core.findings.kind import Kind
from pvefleet.core.findings.totem import (
    ADDRESS_CHANGED_IN_PLACE,
    LINK_TIMERS_NEED_RELOAD,
    RELOAD_REJECTED,
    RESTART_PENDING,
    RUNNING_SETTINGS_DIFFER,
    SAME_VERSION_OTHER_CONTENT,
)
from pvefleet.core.grouping import grouped
from pvefleet.core.report import LinkAddress
from pvefleet.features.corosync.conf_edit import interface_of, syntax_findings
from pvefleet.features.corosync.drift import drift_rows, flatten_conf
from pvefleet.features.corosync.report import (
    CopyRow,
    CorosyncReport,
    DriftRow,
    MemberRow,
    NodeValue,
    Origin,
    Reload,
    Setting,
    TimerRow,
    Waits,
)
from pvefleet.features.corosync.totem_plan import timer_or_syntax_findings
from pvefleet.features.reporting.fields import common_fields
from pvefleet.model.cluster import Cluster
from pvefleet.model.membership import in_no_cluster
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.health import node_findings
from pvefleet.model.nodes.unreachable import unreachable_node_findings
from pvefleet.model.quorum.config_consistency import config_findings, running_config_version
from pvefleet.model.quorum.state import corosync_findings, quorum_findings
from pvefleet.model.quorum.timers import TOTEM_DEFAULTS, cluster_timers, configured_timers, slowest_timers
from pvefleet.model.quorum.timers import running_timers as running
from pvefleet.model.quorum.totem import TotemTimers

_RELOADED, _NOT_YET = 1, 0
_NODE_CODE_PREFIXES = ("OUT", "PMX-E", "NOD", CONF_FAILS_RESTART)
"""Code prefixes of the node findings that explain an unreadable configuration, or which node it belongs to."""

T = TypeVar("T")
_TIMERS = {
    "token": "ms",
    "consensus": "ms",
    "join": "ms",
    "token_retransmit": "ms",
    "token_retransmits_before_loss_const": "",
    "hold": "ms",
}
"""The totem timers in the report, each with its unit."""
_LINK_TIMERS = {"ping_timeout": "ms", "ping_interval": "ms", "pong_count": ""}


def corosync_report(cluster: Cluster) -> CorosyncReport:
    """Build the report. If the facts include HA, the timers are also checked against HA's time limit."""
    record, drift = cluster.corosync_conf, drift_rows(cluster)
    findings = _findings(cluster, drift)
    return CorosyncReport(
        **common_fields(cluster, findings),
        config_version=record.conf.config_version if record else None,
        settings=tuple(
            Setting(key, value)
            for key, value in (flatten_conf(record.conf).items() if record else ())
            if not key.startswith("node.")
        ),
        members=tuple(
            MemberRow(peer.name, peer.nodeid, peer.votes, tuple(LinkAddress(*link) for link in peer.addresses))
            for peer in cluster.membership.peers
        ),
        copies=tuple(_copy_row(node) for node in cluster.nodes),
        drift=drift,
        timers=tuple(_timer_rows(cluster, record.conf if record else None)),
        times=_or_none(lambda: cluster_timers(cluster)),
    )


def _copy_row(node: ClusterNode) -> CopyRow:
    record, local = node.conf_cluster_file.or_none, node.conf_running_file.or_none
    return CopyRow(
        name=node.name,
        cluster_version=record.conf.config_version if record else None,
        local_version=local.conf.config_version if local else None,
        running_version=running_config_version(node),
        same=record.digest == local.digest if record and local else None,
        reload=_reload_result(node),
        note=_note(node),
    )


def _reload_result(node: ClusterNode) -> Reload:
    cmap = node.cmap.or_none
    if cmap is None:
        return Reload.UNKNOWN
    status = cmap.int("config.reload_status")
    if status is None or status == _NOT_YET:
        return Reload.NONE
    return Reload.OK if status == _RELOADED else Reload.REFUSED


def _note(node: ClusterNode) -> str:
    if node.error is not None:
        return node.error.message
    if in_no_cluster(node):
        return "not in a cluster"
    for reading in (node.conf_running_file, node.cmap, node.conf_cluster_file):
        if reading.problem is not None:
            return f"{reading.source}: {reading.problem.message}"
    return ""


def _timer_rows(cluster: Cluster, conf: CorosyncConf | None) -> Iterator[TimerRow]:
    cmaps = cluster.answers(lambda node: node.cmap)
    running_timers = {name: timers for name, cmap in cmaps.items() if (timers := running(cmap))}
    expected = _or_none(lambda: configured_timers(conf)) if conf else None
    known = expected or slowest_timers(running_timers.values())
    if known is None:
        return
    totem = conf.section("totem") if conf else Section("totem", ())
    for name, unit in _TIMERS.items():
        values = {node: getattr(node_timers, name) for node, node_timers in running_timers.items()}
        yield _timer_row(name, unit, values, getattr(expected, name) if expected else None, _origin(name, totem, known))
    expected_links = {link.link: link for link in expected.links} if expected else {}
    running_links = {
        node: {link.link: link for link in node_timers.links} for node, node_timers in running_timers.items()
    }
    for number in sorted(expected_links.keys() | {link for links in running_links.values() for link in links}):
        interface = interface_of(totem, number)
        for name, unit in _LINK_TIMERS.items():
            values = {node: getattr(links[number], name) for node, links in running_links.items() if number in links}
            key = f"interface.{number}.knet_{name}"
            value = getattr(expected_links[number], name) if number in expected_links else None
            yield _timer_row(key, unit, values, value, _link_origin(f"knet_{name}", interface, number))


def _timer_row(
    key: str, unit: str, values: Mapping[str, int], expected: int | None, origin: tuple[Origin, str]
) -> TimerRow:
    """Return the row of one timer from each node's running value and the value that the configuration gives."""
    differ = len(set(values.values())) > 1
    differing = tuple(NodeValue(node, value) for node, value in values.items()) if differ else ()
    return TimerRow(key, max(values.values(), default=None), expected, unit, *origin, differing)


def _origin(name: str, totem: Section, known: TotemTimers) -> tuple[Origin, str]:
    """Return the origin of a timer's value, and the setting or formula that produces it."""
    written = totem.get(name)
    if name == "token":
        coefficient = totem.get("token_coefficient") or str(TOTEM_DEFAULTS["token_coefficient"])
        if known.counted > 2 and coefficient != "0":
            return Origin.COMPUTED, f"{written or TOTEM_DEFAULTS['token']} + {known.counted - 2} x {coefficient}"
    if written and written != "0":
        return Origin.SET, f"totem.{name}"
    formulas = {
        "consensus": "1.2 x token",
        "token_retransmit": f"token / {known.token_retransmits_before_loss_const}.2",
        "hold": f"0.8 x {known.token_retransmit} - 10",
    }
    return (Origin.COMPUTED, formulas[name]) if name in formulas else (Origin.DEFAULT, "")


def _link_origin(name: str, interface: Section, number: int) -> tuple[Origin, str]:
    if interface.get(name) not in (None, "0"):
        return Origin.SET, f"totem.interface.{number}.{name}"
    pongs = interface.get("knet_pong_count") or ""
    count = int(pongs) if pongs.isdecimal() and int(pongs) else TOTEM_DEFAULTS["knet_pong_count"]
    formulas = {"knet_ping_timeout": f"token / {count}", "knet_ping_interval": f"token / {2 * count}"}
    return (Origin.COMPUTED, formulas[name]) if name in formulas else (Origin.DEFAULT, "")


def _findings(cluster: Cluster, drift: tuple[DriftRow, ...]) -> Iterator[Finding]:
    members, record = cluster.membership, cluster.corosync_conf
    yield from quorum_findings(cluster, members)
    yield from unreachable_node_findings(cluster, members)
    yield from corosync_findings(cluster)
    yield from (finding for finding in node_findings(cluster) if finding.code.startswith(_NODE_CODE_PREFIXES))
    yield from config_findings(cluster, members)
    yield from _content_findings(cluster)
    yield from _rejected_reload_findings(cluster)
    yield from _drift_findings(cluster, drift)
    if record is not None:
        conf, subject = record.conf, cluster.name or record.conf.cluster_name
        yield from syntax_findings(conf, subject)
        yield from timer_or_syntax_findings(conf, subject, len(conf.nodes), cluster.ha.has_resources, one_more=False)


def _content_findings(cluster: Cluster) -> Iterator[Finding]:
    digests: dict[int, dict[str, list[str]]] = {}
    for node in cluster.responding_nodes:
        for reading in (node.conf_cluster_file, node.conf_running_file):
            if reading.is_read:
                files_by_digest = digests.setdefault(reading.value.conf.config_version, {})
                files_by_digest.setdefault(reading.value.digest, []).append(f"{node.name}:{reading.source}")
    for version, contents in digests.items():
        if len(contents) > 1:
            evidence = [f"{digest[:12]}…: {', '.join(files)}" for digest, files in contents.items()]
            message = f"{len(contents)} different corosync.conf files have the same config_version {version}"
            yield SAME_VERSION_OTHER_CONTENT.finding(cluster.subject, message, evidence)


def _rejected_reload_findings(cluster: Cluster) -> Iterator[Finding]:
    nodes_by_evidence: dict[tuple[str, ...], list[str]] = {}
    for node in cluster.responding_nodes:
        if _reload_result(node) is Reload.REFUSED:
            reason = node.cmap.value.get("config.reload_error_message")
            status = f"config.reload_status is {node.cmap.value.get('config.reload_status')}"
            nodes_by_evidence.setdefault((status, reason) if reason else (status,), []).append(node.name)
    for evidence, names in nodes_by_evidence.items():
        yield _finding_for_nodes(
            cluster, RELOAD_REJECTED, names, "corosync on {} rejected the last configuration reload", evidence
        )


def _drift_findings(cluster: Cluster, drift: tuple[DriftRow, ...]) -> Iterator[Finding]:
    """Yield drift that a version mismatch does not explain. Version mismatches have their own findings."""
    files = cluster.answers(lambda node: node.conf_running_file).items()
    behind = {name for name, file in files if file.conf.config_version != running_config_version(cluster.node(name))}
    for waits, kind, template in (
        (Waits.RELOAD, RUNNING_SETTINGS_DIFFER, "corosync on {} is running with values that differ from corosync.conf"),
        (Waits.RESTART, RESTART_PENDING, "corosync on {} must be restarted to apply changed settings"),
        (Waits.REFUSED, ADDRESS_CHANGED_IN_PLACE, "corosync on {} cannot apply a changed address to an active link"),
    ):
        by_node = grouped((name, _describe_drift(row)) for row in drift if row.waits is waits for name in row.nodes)
        explained = behind if waits is Waits.RELOAD else set()
        nodes_by_evidence = grouped((tuple(lines), name) for name, lines in by_node.items() if name not in explained)
        for evidence, names in nodes_by_evidence.items():
            yield _finding_for_nodes(cluster, kind, names, template, evidence)
    late = sorted({name for row in drift if row.waits is Waits.NEXT_RELOAD for name in row.nodes})
    if late:
        message = "the corosync link timers on {} are outdated until the next configuration reload"
        yield _finding_for_nodes(cluster, LINK_TIMERS_NEED_RELOAD, late, message, ())


def _finding_for_nodes(
    cluster: Cluster, kind: Kind, names: Sequence[str], message: str, evidence: tuple[str, ...]
) -> Finding:
    """Return one finding for all of *names*. Its subject is the node if there is only one, otherwise the cluster."""
    subject = names[0] if len(names) == 1 else cluster.name or "cluster"
    return kind.finding(subject, message.format(", ".join(names)), evidence, node=names[0])


def _describe_drift(row: DriftRow) -> str:
    in_file, at_runtime = ("not set" if value is None else value for value in (row.local, row.running))
    return f"{row.key}: {in_file} in corosync.conf, {at_runtime} at runtime"


def _or_none(read: Callable[[], T | None]) -> T | None:
    """Return the result of *read*, or None if a timer is not a number. That error has its own finding."""
    try:
        return read()
    except ParseError:
        return None
