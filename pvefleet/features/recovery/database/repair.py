"""``node.repair-db``: replace a node's damaged pmxcfs database."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial

from pvefleet.core.advice import NextStep, pvefleet_step, remark, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import listed
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import detached, expected_findings
from pvefleet.engine.commands import Command
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Confirmation, NothingToDo, Procedure, Secrets, Traits
from pvefleet.engine.reports.runs import Details
from pvefleet.engine.special_hosts import SpecialHosts
from pvefleet.engine.steps import ActionStep, Revert
from pvefleet.facts.database.tree_program import guest_owners, replacement_version
from pvefleet.features.guests.steps.released_starts import ReleasedStarts
from pvefleet.features.recovery.database import sources, swap_program
from pvefleet.features.recovery.database.backup_file_command import read_planned_database
from pvefleet.features.recovery.database.decision import (
    Decision,
    Method,
    SourceRequest,
    decide,
    node_blockers,
    peer_blockers,
)
from pvefleet.features.recovery.database.outdated_program import ADDED_ENTRIES
from pvefleet.features.recovery.database.swap_program import DONE, EXIT_UNCHANGED, ROLLED_BACK, SwapOrder
from pvefleet.features.recovery.sources.database_check import DATABASE_CHECK, DatabaseCopy
from pvefleet.features.recovery.sources.database_check_program import REPAIRS
from pvefleet.model.cluster import Cluster
from pvefleet.model.replicas.unreplicated import rejoin_refusals
from pvefleet.model.runs import detached_tasks
from pvefleet.model.verdict import MET, Check, Verdict, failed_permanently, unmet

_TASK_SECONDS = 2 * swap_program.HA_STOP_SECONDS + swap_program.START_SECONDS + 210.0
_UPLOAD_SECONDS = 120.0
_BACKUP_SECRET = "config.db of the backup"
_UPLOAD = """\
set -eu
umask 077
mkdir -p "$1"
cat >"$1/$2.new"
mv -T "$1/$2.new" "$1/$2"
"""
_MAX_LINES = 200
_STATUS_FILE = re.compile(r"(?:lrm_status|manager_status|crm_commands|\.tmp\.\d+)$")
TASK = "repair-db"
"""The name of the detached task on the node."""


@dataclass(frozen=True, slots=True)
class RepairPremise:
    """The facts on which the plan of a repair depends. The version is not among them: a running pmxcfs raises it.

    Attributes:
        defects: the kind of each defect.
        changes: the lines that show the defects and what differs afterwards.
        peers: the nodes that supply the database, by their names in the cluster.
        backup: the path of the backup, on the node or on the workstation.
        needs_memory: the running pmxcfs supplies the files that are lost on the disk.
        guests: the node's guests in the new database; None in the journal of an earlier release.
        holds_guests: all guests are held in the new database, because they may have changed since the backup.
    """

    method: Method
    pve_name: str
    defects: tuple[str, ...]
    changes: tuple[str, ...]
    is_clustered: bool
    was_running: bool
    peers: tuple[str, ...] = ()
    backup: str = ""
    backup_version: int = 0
    needs_memory: bool = False
    guests: tuple[int, ...] | None = None
    holds_guests: bool = False


@dataclass(frozen=True, slots=True)
class RepairDatabase(Procedure[RepairPremise]):
    """Replace config.db with the other nodes' copy, a repaired copy or a backup.

    Attributes:
        repair_id: the name of the directory on the node that keeps everything that is set aside.
        off: pairs of a node and how the operator knows that it is powered off.
    """

    name = "node.repair-db"
    traits = Traits(next_task="cluster.status", edits_cluster_files=False)

    node: str
    repair_id: str
    source: SourceRequest = field(default_factory=SourceRequest)
    off: tuple[tuple[str, str], ...] = ()
    passphrase_file: str = ""

    @property
    def summary(self) -> str:
        return f"repair the pmxcfs database of {self.node}"

    @property
    def special_hosts(self) -> SpecialHosts:
        return SpecialHosts(stated_off=self.off)

    @property
    def secrets(self) -> Secrets:
        file = self.source.file
        return {_BACKUP_SECRET: partial(read_planned_database, file, self.passphrase_file, self.node)} if file else {}

    @property
    def _directory(self) -> str:
        return f"/{REPAIRS}/{self.repair_id}"

    def confirmation(self, premise: RepairPremise | None) -> Confirmation:
        """Return no text if the other nodes supply the database, because the cluster's /etc/pve stays the same."""
        if premise is None or premise.method is Method.PEERS:
            return Confirmation()
        return Confirmation(self.special_hosts.off_confirmation or f"repair {self.node}")

    def _decide(self, cluster: Cluster) -> Decision:
        return decide(cluster, cluster.node(self.node), self.source)

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        decision = self._decide(cluster)
        yield from decision.findings
        if decision.method is not None:
            yield from rejoin_refusals(cluster, self.node)

    def premise(self, cluster: Cluster) -> RepairPremise:
        node, decision = cluster.node(self.node), self._decide(cluster)
        check, backup = node[DATABASE_CHECK].or_none, decision.backup
        if decision == Decision():
            raise NothingToDo(f"the database of {self.node} is intact")
        if check is None or decision.method is None:
            raise Refused(f"no new database can be planned for {self.node}")
        changes = defect_lines(check.copy, with_repairs=decision.method is Method.COPY)
        if decision.needs_memory:
            changes += ("+ the files that are lost on the disk are taken from the running pmxcfs",)
        if backup and backup.copy:
            changes += _limited(list(_file_changes(check.copy, backup.copy)))
        names = cluster.names
        owners = _new_owners(cluster, decision, check.copy)
        return RepairPremise(
            decision.method,
            node.pve_name,
            tuple(defect.kind for defect in check.copy.defects),
            changes,
            sources.is_clustered(cluster, node),
            sources.is_mounted(node),
            tuple(names.in_cluster(peer) for peer in decision.peers),
            backup.path if backup else "",
            backup.copy.version if backup and backup.copy else 0,
            decision.needs_memory,
            tuple(sorted(vmid for vmid, owner in owners.items() if owner == node.pve_name)),
            holds_guests=decision.method is Method.BACKUP,
        )

    def plan_details(self, premise: RepairPremise | None, cluster: Cluster) -> Details:  # noqa: ARG002
        return Details(diff=premise.changes if premise else ())

    def impact(self, premise: RepairPremise, cluster: Cluster) -> tuple[str, ...]:
        lines = [f"guests keep running; new SSH logins to {self.node} may fail until pmxcfs has started"]
        node = cluster.node(self.node)
        check, backup, quorum = node[DATABASE_CHECK].or_none, self._decide(cluster).backup, node.quorum.or_none
        if check and premise.method is not Method.PEERS:
            source, before = backup.copy if backup and backup.copy else check.copy, check.copy.version
            entries = source.entries + (ADDED_ENTRIES if premise.holds_guests else 0)
            if after := replacement_version(source.version, entries, before):
                lines.append(f"database version: at most {after} (before: {before or 'unreadable'})")
        if premise.holds_guests:
            lines.append("HA, onboot, replication and backups of all guests are off until their disks are verified")
        elif premise.method is not Method.PEERS and (not premise.is_clustered or (quorum and quorum.quorate)):
            lines.append("HA and scheduled jobs act on the new database as soon as pmxcfs has started")
        return tuple(lines)

    def advice(self, outcome: Outcome[RepairPremise]) -> Iterator[NextStep]:
        if not outcome.applied:
            return
        yield remark(
            f"{self._directory} on {self.node} has the old database (original), its readable content (files) and any "
            "entries that were set aside (lost+found). It contains secrets; delete it when you no longer need it"
        )
        if outcome.premise.method is not Method.PEERS and outcome.premise.is_clustered:
            yield pvefleet_step(
                "When another node returns, the database with the higher version replaces the other one. "
                f"Before you change /etc/pve on {self.node} alone, read",
                TaskCall("runbook.show lost-quorum"),
            )
        if outcome.premise.holds_guests:
            yield remark(
                "The guests may have changed since the backup, so they are held. node.restore without a backup "
                "compares a node's guests with the disks that exist, and releases those that match. It needs quorum"
            )
            yield suggest(TaskCall("node.restore", self.node))
        elif not outcome.premise.was_running:
            text = f"Check that the guests of {self.node} have started"
            yield pvefleet_step(text, TaskCall("-H", self.node, "guest.list"))

    def lanes(self, premise: RepairPremise) -> Iterator[Lane]:
        """Yield one step, because SSH logins may fail between stopping and starting pmxcfs."""
        order = SwapOrder(
            name=self.repair_id,
            method=premise.method.value,
            node=premise.pve_name,
            defects=premise.defects,
            backup="" if self.source.file else premise.backup,
            backup_version=premise.backup_version,
            peer=next(iter(premise.peers), ""),
            needs_memory=premise.needs_memory,
            holds_guests=premise.holds_guests,
        )
        title, action = {
            Method.PEERS: (f"get a new database from {listed(premise.peers)}", "remove config.db"),
            Method.COPY: ("replace the database with a repaired copy", "repair, verify and install a copy"),
            Method.BACKUP: (f"replace the database with the backup {premise.backup}", "verify and install the backup"),
        }[premise.method]
        note = (
            f"stop the HA services and pve-cluster; copy config.db to {self._directory}; {action}; start the services, "
            "or put the old database back if pmxcfs does not start"
        )
        uploads = [self._upload(swap_program.UPLOADED_BACKUP, secret=_BACKUP_SECRET)] if self.source.file else []
        # The old file would only stop a pmxcfs that was running, or that has the cluster's current database.
        can_undo = premise.method is not Method.PEERS and not premise.was_running
        done = partial(is_repaired, node=self.node, repair=self.repair_id)
        act, intact = (*uploads, *self._commands(order, note)), partial(is_intact, node=self.node)
        revert = Revert.on_undo(self._undo_step(premise)) if can_undo else None
        yield Lane((self._swap_step(premise, "replace", title, act, done, intact, revert=revert),))

    def _swap_step(
        self,
        premise: RepairPremise,
        action: str,
        title: str,
        act: tuple[Command, ...],
        done: Check,
        *settled: Check,
        revert: Revert | None = None,
    ) -> ActionStep:
        """Return a step that swaps the database in either direction."""
        source = has_supplying_peer if premise.method is Method.PEERS else has_no_other_source
        return ActionStep(
            id=f"{action}/{self.node}",
            title=title,
            gate=(
                partial(detached_tasks.is_not_running, node=self.node, task=TASK),
                partial(can_stop_pmxcfs, node=self.node),
                partial(source, node=self.node),
            ),
            act=act,
            gives_quorum=ReleasedStarts(
                (self.node,), prevents_all=premise.holds_guests, repairs_pmxcfs=True, assumed=premise.guests
            ),
            done=(done,),
            settled=settled,
            revert=revert,
            watch=(detached.watch_task(self.node, TASK),),
            timeout=_TASK_SECONDS,
            expects=expected_findings.service_restarts(self.node),
        )

    def _undo_step(self, premise: RepairPremise) -> ActionStep:
        order = SwapOrder(self.repair_id, swap_program.UNDO, premise.pve_name)
        act = self._commands(order, "stop the HA services and pve-cluster; put the old config.db back")
        done = partial(has_old_database, node=self.node, repair=self.repair_id)
        return self._swap_step(premise, "put-back", "put the old database back", act, done)

    def _commands(self, order: SwapOrder, note: str) -> tuple[Command, ...]:
        program = python_program(swap_program.__name__, "sys.exit(main())\n")
        argv = ("python3", "-I", "-S", f"{self._directory}/repair.py", json.dumps(order).replace("$", "\\u0024"))
        return (
            self._upload("repair.py", content=program.encode()),
            detached.start(self.node, TASK, argv, seconds=_TASK_SECONDS, note=note),
        )

    def _upload(self, name: str, *, content: bytes = b"", secret: str = "") -> Command:
        argv = ("/bin/sh", "-c", _UPLOAD, "pvefleet-upload", self._directory, name)
        return Command(
            self.node, argv, _UPLOAD_SECONDS, content, f"upload {name}", stdin_prompt=secret, public_stdin=not secret
        )


def _new_owners(cluster: Cluster, decision: Decision, damaged: DatabaseCopy) -> dict[int, str]:
    """Return the owner of each guest in the new database."""
    for peer in map(cluster.node, decision.peers):
        if peer.known_guests.is_read:
            return {guest.vmid: guest.node for guest in peer.known_guests.value}
    return guest_owners((decision.backup.copy if decision.backup and decision.backup.copy else damaged).files)


def defect_lines(damaged: DatabaseCopy, *, with_repairs: bool) -> tuple[str, ...]:
    """Return a line for each defect, which says what is done about it if the copy itself is repaired."""
    return _limited(
        [f"! {defect}" + (f"; {defect.repair}" if with_repairs and defect.repair else "") for defect in damaged.defects]
    )


def _file_changes(damaged: DatabaseCopy, backup: DatabaseCopy) -> Iterator[str]:
    """Yield a line for each file that differs between the readable part of *damaged* and *backup*."""
    for path in sorted(damaged.files.keys() | backup.files.keys()):
        if _STATUS_FILE.search(path) or path == "corosync.conf":
            continue
        if path not in backup.files:
            yield f"- {path}: not in the backup"
        elif path not in damaged.files:
            yield f"+ {path}: only in the backup"
        elif damaged.files[path] != backup.files[path]:
            yield f"~ {path}: {'older' if backup.files[path] < damaged.files[path] else 'newer'} in the backup"


def _limited(lines: list[str]) -> tuple[str, ...]:
    rest = [f"  and {len(lines) - _MAX_LINES} more"] if len(lines) > _MAX_LINES else []
    return (*lines[:_MAX_LINES], *rest)


def can_stop_pmxcfs(cluster: Cluster, *, node: str) -> Verdict:
    """Check that the HA watchdog of *node* can be released, and that corosync is running if it is a cluster member."""
    blocker = next(node_blockers(cluster, cluster.node(node)), None)
    return unmet(blocker.message) if blocker else MET


def has_supplying_peer(cluster: Cluster, *, node: str) -> Verdict:
    """Check that another node would fill an empty database on *node*."""
    peers = sources.supplying_peers(cluster, cluster.node(node))
    return MET if peers else unmet(f"no other node can supply a database to {node}")


def has_no_other_source(cluster: Cluster, *, node: str) -> Verdict:
    """Check that every other member is still confirmed down, or still unable to load its own database."""
    blocker = next(peer_blockers(cluster, cluster.node(node)), None)
    return unmet(blocker.message) if blocker else MET


def is_repaired(cluster: Cluster, *, node: str, repair: str) -> Verdict:
    """Check that pmxcfs has started on the new database, and that the repair has nothing left to do."""
    return _has_ended_in(cluster, node, repair, (DONE,), f"the database of {node} has not been replaced")


def has_old_database(cluster: Cluster, *, node: str, repair: str) -> Verdict:
    """Check that the repair has not replaced the database, or has put the old one back, and is no longer running."""
    return _has_ended_in(cluster, node, repair, ("", ROLLED_BACK), f"{node} still has the new database")


def _has_ended_in(cluster: Cluster, node: str, repair: str, states: tuple[str, ...], otherwise: str) -> Verdict:
    """Check the state that the task has left. A failure after which the node is unchanged counts as a refusal."""
    node_facts, task = cluster.node(node), detached_tasks.task_on(cluster, node=node, task=TASK)
    check = node_facts[DATABASE_CHECK].or_none
    if task and task.running:
        return unmet(f"{node}: {task.last_line or 'the repair has started'}")
    if check is None or not node_facts.detached_tasks.is_read:
        return unmet(f"the state of the repair on {node} could not be read")
    is_half_done = repair in check.repairs and sources.has_defect(check.copy, "interrupted")
    if check.repairs.get(repair, "") in states and not is_half_done:
        return MET
    if task and task.failure:
        return failed_permanently(f"{node}: {task.failure}", undone=task.exit == EXIT_UNCHANGED)
    return Verdict(False, otherwise, final=True, needs_second_poll=True)


def is_intact(cluster: Cluster, *, node: str) -> Verdict:
    """Check that pmxcfs is running on *node*, and that its database has no defects."""
    node_facts = cluster.node(node)
    if defects := node_facts[DATABASE_CHECK].value.copy.defects:
        return unmet(f"the database of {node} is damaged: {defects[0]}")
    return MET if sources.is_mounted(node_facts) else unmet(f"/etc/pve is not mounted on {node}")
