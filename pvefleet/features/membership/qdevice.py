"""``cluster.qdevice-setup`` and ``cluster.qdevice-remove``: add or remove an external quorum vote.

``pvecm qdevice setup`` does not roll back when it is interrupted, fails on leftovers of an earlier setup, and exits 0
even if the QDevice does not vote. Leftovers are therefore removed first, and the setup is complete only when the
QDevice votes on every node.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Unpack

from pvefleet.core.advice import NextStep, pvefleet_step, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.stored_names import stored_as
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import detached
from pvefleet.engine.commands import Command
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.engine.special_hosts import SpecialHosts
from pvefleet.engine.steps import ActionOptions, ActionStep, OnResume, Revert
from pvefleet.facts.quorum.qnetd import KEY_TRANSFER_FILE
from pvefleet.features.guests.steps.released_starts import ReleasedStarts
from pvefleet.features.membership import qnetd_checks, removal
from pvefleet.features.membership.qdevice_steps import (
    QDEVICE_TASK,
    REMOVE_TIMEOUT,
    remove_qdevice_step,
    setup_precheck_commands,
    setup_qdevice_step,
)
from pvefleet.model.cluster import Cluster
from pvefleet.model.quorum.timers import cluster_timers
from pvefleet.model.runs.detached_tasks import is_not_running, not_failed
from pvefleet.model.verdict import Check

_POLL_TIMEOUT = 20.0
_INSTALL_TIMEOUT = 300.0
_NODE_PACKAGE, _SERVER_PACKAGE = "corosync-qdevice", "corosync-qnetd"

# Ignore a failure of apt-get update: one repository, such as the enterprise one, may fail while the others suffice.
_INSTALL = "export DEBIAN_FRONTEND=noninteractive; apt-get -q update; apt-get -q -y install "
_PURGE = (
    "systemctl disable --now corosync-qnetd; export DEBIAN_FRONTEND=noninteractive; "
    "apt-get -q -y purge corosync-qnetd && rm -rf /etc/corosync/qnetd"
)
_CLEAN = f"systemctl disable --now corosync-qdevice; rm -rf /etc/corosync/qdevice {KEY_TRANSFER_FILE}"


@dataclass(frozen=True, slots=True)
class QdevicePremise:
    """The facts on which the plan of a QDevice change depends.

    Attributes:
        through: the node that runs ``pvecm`` and logs in to the QNetd server.
        configured: whether corosync.conf has a QDevice.
        works: whether the QDevice already votes on every node.
        without_package: the nodes without the corosync-qdevice package.
        qnetd_not_running: true if corosync-qnetd is not running on the server.
        timeout: seconds to wait for quorum to settle.
    """

    nodes: tuple[str, ...]
    through: str
    configured: bool
    works: bool
    without_package: tuple[str, ...] = field(metadata=stored_as("lacking"))
    qnetd_not_running: bool = field(metadata=stored_as("server_lacks"))
    timeout: float = field(metadata=stored_as("within"))


@dataclass(frozen=True, slots=True)
class _QdeviceChange(Procedure[QdevicePremise]):
    """Base class of the procedures that set up and remove a QDevice.

    Attributes:
        qnetd: the IP address of the QNetd server; empty if there is no QDevice to remove.
    """

    traits = Traits(keeps_backup=True, status_task="cluster.qdevice-status", next_task="cluster.qdevice-status")

    qnetd: str

    @property
    def special_hosts(self) -> SpecialHosts:
        return SpecialHosts(qnetd_address=self.qnetd)

    def premise(self, cluster: Cluster) -> QdevicePremise:
        """Return the cluster's nodes, a node that can log in to the QNetd server, and the missing packages."""
        nodes, timers = qnetd_checks.cluster_node_names(cluster), cluster_timers(cluster)
        if not nodes or timers is None:
            raise Refused(
                f"no node of {cluster.name} is a cluster member; create the cluster first",
                hint=suggest(TaskCall("-H", cluster.nodes[0].name, "cluster.create", cluster.name)),
            )
        states = qnetd_checks.member_states(cluster)
        return QdevicePremise(
            nodes=nodes,
            through=next((state.node for state in states if state.server), nodes[0]),
            configured=bool(qnetd_checks.configured_qnetd_host(cluster)),
            works=qnetd_checks.qdevice_works(cluster, address=self.qnetd),
            without_package=tuple(state.node for state in states if not state.installed),
            qnetd_not_running=not qnetd_checks.qnetd_is_running(cluster).met,
            timeout=timers.rejoin,
        )


@dataclass(frozen=True, slots=True)
class SetUpQdevice(_QdeviceChange):
    """Set up a QDevice. With ``install``, first install missing packages on the nodes and on the QNetd server."""

    name = "cluster.qdevice-setup"
    traits = replace(_QdeviceChange.traits, depends_on=("conf_running_file",))

    install: bool = False

    @property
    def summary(self) -> str:
        return f"set up the QDevice on {self.qnetd}"

    @property
    def nothing_to_do_reason(self) -> str:
        return f"the QDevice on {self.qnetd} already provides its vote to every node"

    def advice(self, outcome: Outcome[QdevicePremise]) -> Iterator[NextStep]:
        if outcome.applied:
            yield pvefleet_step(
                "The QDevice must be set up again whenever the number of nodes changes. cluster.remove handles "
                "this automatically. To add a node",
                TaskCall("-H NODE cluster.join --redo-qdevice"),
            )

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Yield the blockers of the setup, and the leftovers that are removed first."""
        yield from qnetd_checks.setup_findings(cluster, install=self.install)
        yield from qnetd_checks.leftover_findings(cluster)

    def lanes(self, premise: QdevicePremise) -> Iterator[Lane]:
        """Yield one lane that removes leftovers, installs packages and sets up the QDevice, unless it works."""
        if premise.works:
            return
        steps = [_clean_step(premise)]
        if premise.without_package or premise.qnetd_not_running:
            steps.append(self._install_step(premise))
        yield Lane((*steps, self._setup_step(premise)))

    def _install_step(self, premise: QdevicePremise) -> ActionStep:
        tasks = {(node, _NODE_PACKAGE): _install_on_node(node) for node in premise.without_package}
        packages = [f"{_NODE_PACKAGE} on {', '.join(premise.without_package)}"] if premise.without_package else []
        if premise.qnetd_not_running:
            tasks[premise.through, _SERVER_PACKAGE] = _install_on_server(premise.through, self.qnetd)
            packages.append(f"{_SERVER_PACKAGE} on {self.qnetd}")
        done = partial(qnetd_checks.packages_are_ready, nodes=premise.nodes)
        return _package_step("qdevice/install", f"install {' and '.join(packages)}", tasks, done)

    def _setup_step(self, premise: QdevicePremise) -> ActionStep:
        through, nodes, timeout = premise.through, premise.nodes, premise.timeout
        return setup_qdevice_step(
            through,
            self.qnetd,
            timeout=timeout,
            is_new=True,
            total=len(nodes) + 1,
            before=setup_precheck_commands(through, nodes, self.qnetd),
            settled=(partial(qnetd_checks.setup_has_not_failed, through=through),),
            revert=Revert.on_undo(remove_qdevice_step(through, nodes, timeout=timeout, title="remove the QDevice")),
        )


@dataclass(frozen=True, slots=True)
class RemoveQdevice(_QdeviceChange):
    """Remove the QDevice from the cluster.

    Attributes:
        purge_host: also uninstall corosync-qnetd from the server, provided that no other cluster uses it.
    """

    name = "cluster.qdevice-remove"
    traits = replace(_QdeviceChange.traits, depends_on=("qdevice",))

    purge_host: bool = False

    @property
    def summary(self) -> str:
        return f"remove the QDevice on {self.qnetd}" if self.qnetd else "remove the QDevice"

    @property
    def nothing_to_do_reason(self) -> str:
        return "the cluster has no QDevice and no leftover QDevice configuration"

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        yield from qnetd_checks.offline_node_findings(cluster)
        yield from qnetd_checks.leftover_findings(cluster)
        if self.purge_host:
            yield from qnetd_checks.purge_findings(cluster)

    def lanes(self, premise: QdevicePremise) -> Iterator[Lane]:
        """Yield one lane that removes the QDevice, its leftovers and, if requested, corosync-qnetd."""
        steps = []
        if premise.configured:
            title = f"remove the QDevice on {self.qnetd} (new total: {len(premise.nodes)} votes)"
            revert = Revert.on_undo(setup_qdevice_step(premise.through, self.qnetd, timeout=premise.timeout))
            steps.append(
                remove_qdevice_step(premise.through, premise.nodes, timeout=premise.timeout, title=title, revert=revert)
            )
        steps.append(_clean_step(premise))
        if self.purge_host:
            steps.append(self._purge_step(premise.through))
        yield Lane(tuple(steps))

    def _purge_step(self, through: str) -> ActionStep:
        purge = _run_on_server(through, self.qnetd, _PURGE, note=f"apt-get purge {_SERVER_PACKAGE}")

        install = _install_on_server(through, self.qnetd)
        title = f"reinstall {_SERVER_PACKAGE} on {self.qnetd}"
        undo = _package_step(
            "qdevice/install", title, {(through, _SERVER_PACKAGE): install}, qnetd_checks.qnetd_is_running
        )
        return _package_step(
            "qdevice/purge",
            f"uninstall {_SERVER_PACKAGE} from {self.qnetd}, which no other cluster uses",
            {(through, _SERVER_PACKAGE): purge},
            qnetd_checks.qnetd_is_uninstalled,
            gate=(qnetd_checks.qnetd_is_unused,),
            gate_timeout=_POLL_TIMEOUT,
            revert=Revert.on_undo(undo),
        )


def _package_step(
    name: str,
    title: str,
    tasks: Mapping[tuple[str, str], Command],
    done: Check,
    *,
    gate: Sequence[Check] = (),
    **options: Unpack[ActionOptions],
) -> ActionStep:
    """Return a step that runs the detached *tasks*, which are keyed by node and task name."""
    return ActionStep(
        id=name,
        title=title,
        gate=(*gate, *(partial(is_not_running, node=node, task=task) for node, task in tasks)),
        act=tuple(tasks.values()),
        done=(done,),
        settled=tuple(partial(not_failed, node=node, task=task) for node, task in tasks),
        timeout=_INSTALL_TIMEOUT,
        **options,
    )


def _clean_step(premise: QdevicePremise) -> ActionStep:
    """Return the step that removes the leftovers of an interrupted QDevice setup or removal."""
    nodes, through = premise.nodes, premise.through
    remove = Command(through, ("pvecm", "qdevice", "remove"), REMOVE_TIMEOUT)
    clean = tuple(Command(node, ("/bin/sh", "-c", _CLEAN), 30.0, note=_CLEAN) for node in nodes)
    return ActionStep(
        id="qdevice/clean",
        title="remove the leftover configuration of a previous QDevice",
        gate=(
            partial(removal.is_whole_cluster_online, names=nodes),
            partial(is_not_running, node=through, task=QDEVICE_TASK),
        ),
        continues_after_failure=True,  # pvecm fails if corosync.conf no longer has the QDevice.
        act=(remove, *clean, Command(through, ("corosync-cfgtool", "-R"), 20.0)),
        gives_quorum=ReleasedStarts(),
        done=(partial(qnetd_checks.has_no_leftovers, nodes=nodes, through=through),),
        settled=(partial(removal.are_remaining_nodes_healthy, staying=nodes),),
        timeout=_POLL_TIMEOUT + premise.timeout,
        hidden_if_done=True,
        on_resume=OnResume.REPEAT,
        revert=Revert.not_needed(),
    )


def _install_on_node(node: str) -> Command:
    argv = ("/bin/sh", "-c", _INSTALL + _NODE_PACKAGE)
    return detached.start(node, _NODE_PACKAGE, argv, seconds=_INSTALL_TIMEOUT, note=f"apt-get install {_NODE_PACKAGE}")


def _install_on_server(through: str, server: str) -> Command:
    text = f"{_INSTALL}{_SERVER_PACKAGE} && systemctl enable --now {_SERVER_PACKAGE}"
    return _run_on_server(through, server, text, note=f"apt-get install {_SERVER_PACKAGE}")


def _run_on_server(through: str, server: str, text: str, *, note: str) -> Command:
    argv = ("ssh", "-o", "BatchMode=yes", f"root@{server}", text)
    return detached.start(through, _SERVER_PACKAGE, argv, seconds=_INSTALL_TIMEOUT, note=f"ssh root@{server} {note}")
