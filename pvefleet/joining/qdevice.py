"""``cluster.qdevice-setup`` and ``cluster.qdevice-remove``: add or remove an external quorum vote.

``pvecm qdevice setup`` does not roll back when it is interrupted, fails on leftovers of an earlier setup, and exits 0
even if the QDevice does not vote. Leftovers are therefore removed first, and the setup is complete only when the
QDevice votes on every node.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import ClassVar

from pvefleet.cluster import removal
from pvefleet.cluster.detached_tasks import idle, not_failed
from pvefleet.cluster.timers import cluster_timers
from pvefleet.cluster.verdict import Check
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.core.stored_names import stored_as
from pvefleet.engine import detached
from pvefleet.engine.procedure import Command, Lane, Procedure, Step
from pvefleet.engine.special_hosts import SpecialHosts
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.detached import TASKS
from pvefleet.facts.qnetd import KEYS_ON_THEIR_WAY, QNETD
from pvefleet.facts.section import Section
from pvefleet.joining import qnetd
from pvefleet.joining.restore_qdevice import REMOVE_SECONDS, TASK, able, drop_qdevice_step, restore_qdevice_step

_READS = frozenset({QNETD, TASKS})
_LOOK = 20.0
_INSTALL_SECONDS = 300.0
_ON_NODE, _ON_SERVER = "corosync-qdevice", "corosync-qnetd"

# Ignore a failure of apt-get update: one repository, such as the enterprise one, may fail while the others suffice.
_INSTALL = "export DEBIAN_FRONTEND=noninteractive; apt-get -q update; apt-get -q -y install "
_PURGE = (
    "systemctl disable --now corosync-qnetd; export DEBIAN_FRONTEND=noninteractive; "
    "apt-get -q -y purge corosync-qnetd && rm -rf /etc/corosync/qnetd"
)
_CLEAN = f"systemctl disable --now corosync-qdevice; rm -rf /etc/corosync/qdevice {KEYS_ON_THEIR_WAY}"


@dataclass(frozen=True, slots=True)
class Premise:
    """The facts on which the plan of a QDevice change depends.

    Attributes:
        through: the node that runs ``pvecm`` and logs in to the QNetd server.
        configured: whether corosync.conf has a QDevice.
        works: whether the QDevice already votes on every node.
        lacking: the nodes without the corosync-qdevice package.
        server_lacks: true if corosync-qnetd is not running on the server.
        within: seconds to wait for quorum to settle.
    """

    nodes: tuple[str, ...]
    through: str
    configured: bool
    works: bool
    lacking: tuple[str, ...] = field(metadata=stored_as("lacking"))
    server_lacks: bool = field(metadata=stored_as("server_lacks"))
    within: float = field(metadata=stored_as("within"))


@dataclass(frozen=True, slots=True)
class _QdeviceChange(Procedure[Premise]):
    """Base class of the procedures that set up and remove a QDevice.

    Attributes:
        qnetd: the IP address of the QNetd server; empty if there is no QDevice to remove.
    """

    reads: ClassVar[frozenset[Section]] = _READS
    keeps_backup: ClassVar[bool] = True
    premise_type: ClassVar[type[Premise]] = Premise
    status_command: ClassVar[str] = f"{PROGRAM} cluster.qdevice-status"

    qnetd: str

    @property
    def next_command(self) -> str:
        return f"{PROGRAM} cluster.qdevice-status"

    @property
    def special_hosts(self) -> SpecialHosts:
        return SpecialHosts(qnetd_address=self.qnetd)

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return the cluster's nodes, a node that can log in to the QNetd server, and the missing packages."""
        nodes, timers = qnetd.names(facts), cluster_timers(facts)
        if not nodes or timers is None:
            raise Refused(
                f"no node of {facts.cluster} is a cluster member; create the cluster first",
                hint=f"{PROGRAM} -H NODE cluster.create {facts.cluster}",
            )
        return Premise(
            nodes=nodes,
            through=qnetd.login(facts),
            configured=bool(qnetd.configured_host(facts)),
            works=qnetd.works(facts, address=self.qnetd),
            lacking=qnetd.lacking(facts),
            server_lacks=not qnetd.serves(facts).met,
            within=timers.rejoin,
        )


@dataclass(frozen=True, slots=True)
class SetUpQdevice(_QdeviceChange):
    """Set up a QDevice. With ``install``, first install missing packages on the nodes and on the QNetd server."""

    name: ClassVar[str] = "cluster.qdevice-setup"
    depends_on: ClassVar[tuple[str, ...]] = ("conf_running_file",)

    install: bool = False

    @property
    def summary(self) -> str:
        return f"set up the QDevice on {self.qnetd}"

    @property
    def nothing_to_do_reason(self) -> str:
        return f"the QDevice on {self.qnetd} already provides its vote to every node"

    def follow_up_notes(self, premise: Premise) -> tuple[str, ...]:  # noqa: ARG002
        return (
            "The QDevice must be set up again whenever the number of nodes changes. cluster.remove handles this "
            f"automatically. To add a node: {PROGRAM} -H NODE cluster.join --redo-qdevice",
        )

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield the blockers of the setup, and the leftovers that are removed first."""
        yield from qnetd.setup_findings(facts, install=self.install)
        yield from qnetd.leftovers(facts)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield one lane that removes leftovers, installs packages and sets up the QDevice, unless it works."""
        if premise.works:
            return
        steps = [_clean_step(premise)]
        if premise.lacking or premise.server_lacks:
            steps.append(self._packages(premise))
        yield Lane((*steps, self._set_up(premise)))

    def _packages(self, premise: Premise) -> Step:
        tasks = {(node, _ON_NODE): _install(node) for node in premise.lacking}
        packages = [f"{_ON_NODE} on {', '.join(premise.lacking)}"] if premise.lacking else []
        if premise.server_lacks:
            tasks[premise.through, _ON_SERVER] = _install_on_server(premise.through, self.qnetd)
            packages.append(f"{_ON_SERVER} on {self.qnetd}")
        done = partial(qnetd.equipped, nodes=premise.nodes)
        return _package_step("qdevice/install", f"install {' and '.join(packages)}", tasks, done)

    def _set_up(self, premise: Premise) -> Step:
        through, nodes, timeout = premise.through, premise.nodes, premise.within
        step = restore_qdevice_step(through, self.qnetd, within=timeout)
        return replace(
            step,
            title=f"set up the QDevice on {self.qnetd} (new total: {len(nodes) + 1} votes)",
            act=(*able(through, nodes, self.qnetd), *step.act),
            settled=(*step.settled, partial(qnetd.under_way, through=through, task=TASK)),
            undo=drop_qdevice_step(through, nodes, within=timeout, title="remove the QDevice"),
        )


@dataclass(frozen=True, slots=True)
class RemoveQdevice(_QdeviceChange):
    """Remove the QDevice from the cluster.

    Attributes:
        purge_host: also uninstall corosync-qnetd from the server, provided that no other cluster uses it.
    """

    name: ClassVar[str] = "cluster.qdevice-remove"
    depends_on: ClassVar[tuple[str, ...]] = ("qdevice",)

    purge_host: bool = False

    @property
    def summary(self) -> str:
        return f"remove the QDevice on {self.qnetd}" if self.qnetd else "remove the QDevice"

    @property
    def nothing_to_do_reason(self) -> str:
        return "the cluster has no QDevice and no leftover QDevice configuration"

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        yield from qnetd.away(facts)
        yield from qnetd.leftovers(facts)
        if self.purge_host:
            yield from qnetd.purge_findings(facts)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield one lane that removes the QDevice, its leftovers and, if requested, corosync-qnetd."""
        steps = []
        if premise.configured:
            title = f"remove the QDevice on {self.qnetd} (new total: {len(premise.nodes)} votes)"
            drop = drop_qdevice_step(premise.through, premise.nodes, within=premise.within, title=title)
            restore = restore_qdevice_step(premise.through, self.qnetd, within=premise.within)
            steps.append(replace(drop, undo=restore))
        steps.append(_clean_step(premise))
        if self.purge_host:
            steps.append(self._purge(premise.through))
        yield Lane(tuple(steps))

    def _purge(self, through: str) -> Step:
        purge = _on_server(through, self.qnetd, _PURGE, note=f"apt-get purge {_ON_SERVER}")
        title = f"uninstall {_ON_SERVER} from {self.qnetd}, which no other cluster uses"
        step = _package_step("qdevice/purge", title, {(through, _ON_SERVER): purge}, qnetd.gone)
        install = _install_on_server(through, self.qnetd)
        title = f"reinstall {_ON_SERVER} on {self.qnetd}"
        undo = _package_step("qdevice/install", title, {(through, _ON_SERVER): install}, qnetd.serves)
        return replace(step, gate=(qnetd.unused, *step.gate), gate_timeout=_LOOK, undo=undo)


def _package_step(name: str, title: str, tasks: Mapping[tuple[str, str], Command], done: Check) -> Step:
    """Return a step that runs the detached *tasks*, which are keyed by node and task name."""
    return Step(
        id=name,
        title=title,
        reads=_READS,
        gate=tuple(partial(idle, node=node, task=task) for node, task in tasks),
        act=tuple(tasks.values()),
        done=(done,),
        settled=tuple(partial(not_failed, node=node, task=task) for node, task in tasks),
        timeout=_INSTALL_SECONDS,
    )


def _clean_step(premise: Premise) -> Step:
    """Return the step that removes the leftovers of an interrupted QDevice setup or removal."""
    nodes, through = premise.nodes, premise.through
    remove = Command(through, ("pvecm", "qdevice", "remove"), REMOVE_SECONDS)
    clean = tuple(Command(node, ("/bin/sh", "-c", _CLEAN), 30.0, note=_CLEAN) for node in nodes)
    return Step(
        id="qdevice/clean",
        title="remove the leftover configuration of a previous QDevice",
        reads=_READS,
        gate=(partial(removal.whole_cluster, names=nodes), partial(idle, node=through, task=TASK)),
        act=(remove, *clean, Command(through, ("corosync-cfgtool", "-R"), 20.0)),
        done=(partial(qnetd.nothing_left, nodes=nodes, through=through, task=TASK),),
        settled=(partial(removal.well, staying=nodes),),
        timeout=_LOOK + premise.within,
        is_cleanup=True,
    )


def _install(node: str) -> Command:
    argv = ("/bin/sh", "-c", _INSTALL + _ON_NODE)
    return detached.start(node, _ON_NODE, argv, seconds=_INSTALL_SECONDS, note=f"apt-get install {_ON_NODE}")


def _install_on_server(through: str, server: str) -> Command:
    text = f"{_INSTALL}{_ON_SERVER} && systemctl enable --now {_ON_SERVER}"
    return _on_server(through, server, text, note=f"apt-get install {_ON_SERVER}")


def _on_server(through: str, server: str, text: str, *, note: str) -> Command:
    argv = ("ssh", "-o", "BatchMode=yes", f"root@{server}", text)
    return detached.start(through, _ON_SERVER, argv, seconds=_INSTALL_SECONDS, note=f"ssh root@{server} {note}")
