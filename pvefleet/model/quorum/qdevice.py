"""The state of the QDevice: whether it is connected on every node, and whether it casts its votes."""

from __future__ import annotations

from collections.abc import Iterator

from parsers.corosync_conf import ConfQdevice, CorosyncConf
from parsers.corosync_qdevice_tool import CONNECTED, QdeviceStatus
from pvefleet.core.advice import Effect, Fix, native_step, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.quorum import QDEVICE_NOT_CONNECTED, QDEVICE_NOT_RUNNING, QDEVICE_WITHOUT_VOTE
from pvefleet.core.report import QdeviceNode, QdeviceRow
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.model.membership import Membership, membership, newest_corosync_conf
from pvefleet.model.verdict import MET, Verdict, unmet

_NO_DAEMON = frozenset({ProblemKind.FAILED, ProblemKind.ABSENT})
_NO_VOTE = "NV"
_INSTALL = native_step("Install the package on {subject}", "apt install corosync-qdevice", node="{subject}")
_RESTART = native_step(
    "Restart the service and check its log on {subject}",
    "systemctl restart corosync-qdevice; journalctl -u corosync-qdevice -n 50",
    node="{subject}",
    effect=Effect.RESTARTS_UNIT,
)
_REPAIR_SERVER: Fix = (
    *QDEVICE_NOT_CONNECTED.fix,
    native_step(
        "read its log on {server}",
        "journalctl -u corosync-qnetd -n 20",
        node="{server}",
        condition="If the service does not start",
    ),
    native_step(
        "let the package create a new one on {server}",
        "dpkg-reconfigure corosync-qnetd; systemctl restart corosync-qnetd",
        node="{server}",
        condition="If the service cannot open its NSS database",
    ),
    pvefleet_step(
        "remove the QDevice, whose certificates are no longer valid",
        TaskCall("cluster.qdevice-remove"),
        condition="If the server was reinstalled or its NSS database is new",
    ),
    pvefleet_step(
        "set it up again", TaskCall("cluster.qdevice-setup {server} --install"), condition="If you removed the QDevice"
    ),
)


def configured_qdevice_votes(conf: CorosyncConf) -> int | None:
    """Return the votes of the configured QDevice: 0 if there is no QDevice, None if the file does not define them.

    With the lms algorithm, the QDevice has one vote less than the number of nodes. Proxmox VE does not write that down.
    """
    if conf.qdevice is None:
        return 0
    if conf.qdevice.votes is None and conf.qdevice.algorithm == "lms":
        return len(conf.nodes) - 1
    return conf.qdevice.votes


def algorithm_suits_node_count(device: ConfQdevice, nodes: int) -> bool:
    """Return whether the QDevice's algorithm suits this number of *nodes*: ffsplit if it is even, lms if it is odd."""
    return (device.algorithm == "lms") == bool(nodes % 2)


def qdevice_row(facts: ClusterFacts, members: Membership) -> QdeviceRow | None:
    """Return the QDevice state that the responding nodes report, or None if the newest corosync.conf has no QDevice."""
    record = newest_corosync_conf(facts)
    if record is None or record.conf.qdevice is None:
        return None
    answers = [(node.name, node.qdevice) for node in facts.responding_nodes if node.qdevice is not None]
    hosts = [seen.value.host for _, seen in answers if seen.or_none]
    connected = tuple(name for name, seen in answers if seen.or_none and seen.value.state == CONNECTED)
    return QdeviceRow(
        host=hosts[0] if hosts else record.conf.qdevice.host or "",
        algorithm=record.conf.qdevice.algorithm or "",
        votes=configured_qdevice_votes(record.conf),
        votes_cast=_votes_cast(facts, members),
        connected=connected,
        others=tuple(_node_state(name, seen) for name, seen in answers if name not in connected),
    )


def _node_state(name: str, seen: Seen[QdeviceStatus]) -> QdeviceNode:
    if seen.or_none:
        return QdeviceNode(name, seen.value.state)
    return QdeviceNode(name, seen.problem.message if seen.problem else "", is_known=seen.kind in _NO_DAEMON)


def qdevice_findings(facts: ClusterFacts, members: Membership) -> Iterator[Finding]:
    """Yield findings for a QNetd server that some or all nodes cannot reach, stopped daemons, and votes not cast.

    Nodes on which corosync itself is not running are skipped, because they have their own finding.
    """
    queried = [node for node in facts.responding_nodes if node.qdevice is not None and not node.quorum.problem]
    answers = {node.name: node.qdevice.value for node in queried if node.qdevice and node.qdevice.or_none}
    disconnected = {name: status for name, status in answers.items() if status.state != CONNECTED}
    if len(disconnected) > 1 and len(disconnected) == len(answers):
        host = next(iter(disconnected.values())).host
        evidence = [f"{name}: {status.state}" for name, status in disconnected.items()]
        subject = facts.cluster or facts.here or "cluster"
        message = f"no node is connected to the QNetd server {host}, which is unreachable or rejects them"
        server = host.rpartition(":")[0] or host
        yield QDEVICE_NOT_CONNECTED.finding(subject, message, evidence, fix=_REPAIR_SERVER, server=server)
    else:
        for name, status in disconnected.items():
            message = f"corosync-qdevice on {name} is not connected to the QNetd server {status.host}"
            yield QDEVICE_NOT_CONNECTED.finding(name, message, [f"state: {status.state}"], fix=(_RESTART,))
    voting = (answers.keys() - disconnected.keys()).intersection(members.main.viewers if members.main else ())
    for node in queried:
        problem = node.qdevice.problem if node.qdevice else None
        if problem and problem.kind in _NO_DAEMON:
            message = f"corosync-qdevice is not running on {node.name}"
            # If corosync-qdevice-tool is missing, the package is not installed.
            fix = (_INSTALL,) if problem.kind is ProblemKind.ABSENT else ()
            yield QDEVICE_NOT_RUNNING.finding(node.name, message, [problem.message], fix=fix)
        elif node.name in voting and _is_voteless(node):
            message = f"the QDevice is connected on {node.name} but is not casting a vote"
            yield QDEVICE_WITHOUT_VOTE.finding(node.name, message)


def is_qdevice_voting(facts: ClusterFacts) -> Verdict:
    """Check that the QDevice is connected on every node and casts all of its votes."""
    row = qdevice_row(facts, membership(facts))
    if row is None:
        return unmet("no QDevice is configured")
    disconnected = [node.name for node in facts.nodes if node.name not in row.connected]
    if disconnected:
        return unmet(f"the QDevice is not connected on {', '.join(disconnected)}")
    return MET if row.votes and row.votes_cast == row.votes else unmet("the QDevice is not casting a vote")


def _is_voteless(node: NodeFacts) -> bool:
    rows = node.quorum.value.members if node.quorum.or_none else ()
    return any(_NO_VOTE in (row.qdevice or "").split(",") for row in rows if row.local)


def _votes_cast(facts: ClusterFacts, members: Membership) -> int | None:
    viewers = members.main.viewers if members.main else ()
    views = [facts.node(name).quorum.value for name in viewers]
    return next((view.qdevice.votes for view in views if view.qdevice), 0 if views else None)
