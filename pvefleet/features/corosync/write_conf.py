"""The steps that every change of corosync.conf uses to write the file safely.

A rollback timer is first armed on every node. After an edit partitions the cluster, nodes still report quorum and a
writable /etc/pve for several seconds. Links are therefore checked first, and all checks must keep passing for longer
than that before the timer is cancelled.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial

from parsers.corosync_conf import CorosyncConf, read, serialise
from pvefleet.core.errors import Refused
from pvefleet.core.findings.changes import LINK_CHANGE_WATCHDOG_ARMED
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.engine import expected_findings
from pvefleet.engine.cfs_locks import COROSYNC_CONF
from pvefleet.engine.commands import REFUSED, Command
from pvefleet.engine.steps import ActionStep, OnResume, Remedy, Revert
from pvefleet.features.corosync import change_checks, rollback_timer
from pvefleet.features.corosync.conf_edit import with_version
from pvefleet.features.corosync.link_edit import link_numbers
from pvefleet.features.corosync.sources.fallback import FOLDER, UNIT
from pvefleet.features.guests.steps.released_starts import ReleasedStarts
from pvefleet.features.ha import disarm_steps
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.quorum import votes
from pvefleet.model.quorum.config_consistency import running_config_version
from pvefleet.model.quorum.timers import cluster_timers, configured_timers, derive_timeouts, max_timers
from pvefleet.model.quorum.totem import ConfEdit, Timers
from pvefleet.model.verdict import MET, Check, Verdict, passes_or_is_obsolete, unmet

_POLL_TIMEOUT = 5.0
"""Seconds allowed for polling and for cancelling over a slow connection."""
_VERIFY_TIMEOUT = 20.0
"""Seconds for every node to report the result of a step. A busy node may miss the first poll."""
_SECONDS_PER_NODE = 1.5
"""Seconds allowed to arm or cancel the timer on one node over a slow connection."""
_SLACK = 12.0
_RELOAD_TIMEOUT = 20.0

_WRITE = shell_script(
    __package__, "write_conf.sh", rollback_timer.LOCK_FUNCTIONS, FOLDER=FOLDER, UNIT=UNIT, REFUSED=REFUSED
)


@dataclass(frozen=True, slots=True)
class ConfChangePremise:
    """The facts on which a change of corosync.conf depends.

    Attributes:
        ids: the corosync node IDs of all members.
        base: the SHA-256 digest of the current file.
        edits: the edits in order. Each causes one reload.
        timers: the longest timers of the configurations before and after the edits.
        disarms: whether HA is disarmed during the change.
        without_quorum: whether the edit adds a link that reconnects partitions, none of which is quorate.
    """

    editor: str
    nodes: tuple[str, ...]
    ids: tuple[int, ...]
    base: str
    edits: tuple[ConfEdit, ...]
    timers: Timers
    disarms: bool = False
    without_quorum: bool = False


def conf_change_premise(cluster: Cluster, edits: Sequence[ConfEdit], *, disarms: bool = False) -> ConfChangePremise:
    """Return the premise for writing *edits* in order."""
    record, longest = cluster.corosync_conf, cluster_timers(cluster)
    if record is None or longest is None:
        raise Refused("corosync.conf or the running corosync timers could not be read from any node")
    for edit in edits:
        longest = max_timers(longest, derive_timeouts(configured_timers(read(edit.text))))
    # The CRM master is last in this order, so that it is disturbed least.
    editor = votes.corosync_restart_order(cluster, ())[0]
    ids = tuple(peer.nodeid for peer in cluster.membership.peers)
    names = tuple(node.name for node in cluster.nodes)
    return ConfChangePremise(editor, names, ids, record.digest, tuple(edits), longest, disarms)


def highest_version(cluster: Cluster) -> int:
    """Return the highest config_version that any node has in a file or at runtime. A new one must be higher.

    pmxcfs rejects a version lower than a node's, and writes an equal version without noticing the different content.
    """
    versions = []
    for node in cluster.responding_nodes:
        files = (node.conf_running_file, node.conf_cluster_file)
        versions += [file.value.conf.config_version for file in files if file.is_read]
        versions.append(running_config_version(node) or 0)
    return max(versions)


def digest(text: str) -> str:
    """Return the SHA-256 digest of *text* in hexadecimal."""
    return hashlib.sha256(text.encode()).hexdigest()


def conf_change_steps(premise: ConfChangePremise, *, accepted: tuple[str, ...], guarded: bool) -> Iterator[ActionStep]:
    """Yield four steps for each edit: stage, arm, write and cancel.

    Set *guarded* for a change that could cost quorum. No watchdog may be armed then, unless that risk is *accepted*.
    """
    for edit in edit_steps(premise, accepted=accepted, guarded=guarded):
        yield from edit.steps()


def edit_steps(premise: ConfChangePremise, *, accepted: tuple[str, ...], guarded: bool) -> Iterator[EditSteps]:
    """Yield the builder of each edit's steps. The arguments are those of :func:`conf_change_steps`."""
    edits, base = premise.edits, premise.base
    # An undo reverts the edits in reverse order, so the old content of the last edit gets the next version.
    undo_confs = [
        with_version(read(edit.revert), edits[-1].version + len(edits) - index) for index, edit in enumerate(edits)
    ]
    for index, edit in enumerate(edits):
        later = tuple(digest(pending.text) for pending in edits[index:])
        replaceable = [later[0]]
        if index + 1 < len(edits):
            replaceable += [digest(serialise(undo_confs[index + 1])), digest(edits[index + 1].revert)]
        yield EditSteps(premise, edit, base, later, undo_confs[index], tuple(replaceable), accepted, guarded)
        base = later[0]


@dataclass(frozen=True, slots=True)
class EditSteps:
    """The steps of one edit in a series. File contents are identified by their SHA-256 digests.

    Attributes:
        base: the content that this edit replaces.
        later: the contents that this edit and the following edits write.
        undo_conf: the configuration that undoes this edit.
        replaceable: the contents that the undo may replace: this edit's own, or the result of undoing the next edit.
    """

    premise: ConfChangePremise
    edit: ConfEdit
    base: str
    later: tuple[str, ...]
    undo_conf: CorosyncConf
    replaceable: tuple[str, ...]
    accepted: tuple[str, ...]
    guarded: bool

    @property
    def verify_seconds(self) -> float:
        """Seconds from the rename until links, membership and versions must be healthy."""
        return self.premise.timers.reload + self.premise.timers.link_return + _POLL_TIMEOUT

    def steps(self) -> Iterator[ActionStep]:
        """Yield the steps of an edit in a quorate cluster."""
        preconditions = self._preconditions(link_numbers(read(self.edit.text)))
        cancel = self.cancel_step(
            gate=(
                cluster_health.all_nodes_are_members,
                cluster_health.all_run_same_config,
                change_checks.pmxcfs_writable_on_all,
                _current_links_connected,
                change_checks.no_rollback_running,
            )
        )
        yield self.stage_step(
            cancel,
            # Include the gates of the write, so that an unhealthy cluster is refused before anything is staged.
            gate=(
                cluster_health.all_nodes_responded,
                change_checks.no_rollback_running,
                change_checks.disk_space_on_all,
                *preconditions,
            ),
            # Wait for a stale lock here, because the rollback timer would fire during a wait before the write.
            cfs_locks=(COROSYNC_CONF,),
        )
        yield self.arm_step(cancel, gate=(change_checks.staged_conf_is_valid, *preconditions))
        yield self.write_step()
        yield cancel

    @property
    def _gate_timeout(self) -> float:
        """Seconds for which a link may be down, as can happen on a busy node."""
        return self.premise.timers.link_return

    @property
    def _rollback_seconds(self) -> int:
        """The time from just before the rename until the timer is cancelled on all nodes."""
        verified = self.verify_seconds + self.premise.timers.cut_shows
        return math.ceil(verified + self._gate_timeout + _POLL_TIMEOUT + _SECONDS_PER_NODE * len(self.premise.nodes))

    @property
    def _rearm_seconds(self) -> float:
        """The time needed to re-arm the timer on every node before the previous deadline."""
        return _SLACK + _SECONDS_PER_NODE * len(self.premise.nodes)

    @property
    def _is_written(self) -> Check:
        """The check that this edit or a later one is written."""
        return partial(change_checks.conf_is_written, digests=self.later)

    def _arm_commands(self) -> tuple[Command, ...]:
        seconds = self._rollback_seconds + math.ceil(self._rearm_seconds)
        return tuple(rollback_timer.arm_command(name, seconds) for name in self.premise.nodes)

    def stage_step(self, cancel: ActionStep, *, gate: tuple[Check, ...], cfs_locks: tuple[str, ...] = ()) -> ActionStep:
        """Return the step that copies the new and the old file to every node. The later step *cancel* removes them."""
        version, premise = self.edit.version, self.premise
        connections = len(link_numbers(read(self.edit.text))) * (len(premise.ids) - 1)
        return ActionStep(
            id=f"stage/{version}",
            title=f"stage corosync.conf version {version} on all nodes: {self.edit.what}",
            gate=gate,
            # Refusing is harmless before the first edit. Between two edits, it would leave the change half done.
            gate_timeout=0.0 if self.base == premise.base else self._gate_timeout,
            cfs_locks=cfs_locks,
            parallel=True,
            act=tuple(
                rollback_timer.stage_command(name, self.edit, premise.ids, connections) for name in premise.nodes
            ),
            done=(partial(change_checks.conf_is_staged, digest=self.later[0]),),
            timeout=_VERIFY_TIMEOUT,
            on_resume=OnResume.REPEAT,
            revert=Revert.in_lane(cancel),
        ).wrap_done(partial(passes_or_is_obsolete, later=self._is_written))

    def arm_step(self, cancel: ActionStep, *, gate: tuple[Check, ...]) -> ActionStep:
        """Return the step that arms the rollback timer on every node, until the later step *cancel*."""
        version = self.edit.version
        # Leave time to wait for a write that was already started, and to re-arm the timer afterwards.
        min_remaining = self._rearm_seconds + _POLL_TIMEOUT + self.verify_seconds
        return ActionStep(
            id=f"arm/{version}",
            title=f"arm the rollback timer for corosync.conf version {version} on all nodes",
            gate=gate,
            gate_timeout=self._gate_timeout,
            parallel=True,
            act=self._arm_commands(),
            done=(partial(change_checks.rollback_is_armed, version=version, seconds=min_remaining),),
            timeout=_VERIFY_TIMEOUT,
            on_resume=OnResume.REPEAT,
            revert=Revert.in_lane(cancel),
        ).wrap_done(partial(passes_or_is_obsolete, later=self._is_written))

    def write_step(self) -> ActionStep:
        """Return the step that writes the file to /etc/pve and verifies the cluster."""
        version, links, arm = self.edit.version, link_numbers(read(self.edit.text)), self._arm_commands()
        is_armed = partial(change_checks.rollback_is_armed, version=version, seconds=self._rearm_seconds)
        return ActionStep(
            id=f"write/{version}",
            title=f"write corosync.conf version {version}: {self.edit.what}",
            gate=(change_checks.disk_space_on_all, *self._preconditions(links), is_armed),
            gate_timeout=self._gate_timeout,
            # Re-arm just before the write, so that the edit gets its full time however long ago the timer was armed.
            act=(
                *arm,
                write_command(self.premise.editor, self.edit.text, version, (self.base,), self._rollback_seconds),
            ),
            gives_quorum=ReleasedStarts(),
            done=(self._is_written,),
            # Check the links first: they are the earliest sign that the change has isolated a node.
            settled=(
                partial(change_checks.links_are_connected, links=links),
                partial(change_checks.all_run_version, version=version),
                cluster_health.all_nodes_are_members,
                change_checks.pmxcfs_writable_on_all,
                cluster_health.is_ha_settled,
            ),
            steady=cluster_health.ring_ids,
            timeout=self.verify_seconds,
            expects=expected_findings.CONF_CHANGE,
            stable_for=self.premise.timers.cut_shows,
            revert=Revert.on_undo(self._undo_step()),
            # Postpone the rollback only while it is not due and the edit has not isolated a node.
            remedy=self._reload_again(version, digest(self.edit.text), arm, is_armed),
        )

    def cancel_step(self, *, gate: tuple[Check, ...]) -> ActionStep:
        """Return the step that removes the rollback timer and the staged files from every node."""
        version = self.edit.version
        return ActionStep(
            id=f"cancel/{version}",
            title=f"cancel the rollback timer for corosync.conf version {version} on all nodes",
            gate=gate,
            gate_timeout=self._gate_timeout,
            parallel=True,
            act=tuple(rollback_timer.cancel_command(name) for name in self.premise.nodes),
            done=(change_checks.rollback_is_removed,),
            # The next edit arms the timer again.
            on_resume=OnResume.TRUST_JOURNAL,
            timeout=_VERIFY_TIMEOUT,
        )

    def _undo_step(self) -> ActionStep:
        text, version = serialise(self.undo_conf), self.undo_conf.config_version
        # The original content, or the content that the rollback timer restored, also counts as undone.
        equivalent = (self.base, digest(self.edit.revert), digest(text))
        return ActionStep(
            id=f"unwrite/{self.edit.version}",
            title=f"restore the previous corosync.conf as version {version}",
            gate=(
                cluster_health.all_nodes_responded,
                change_checks.pmxcfs_writable_on_all,
                change_checks.no_rollback_running,
            ),
            act=(write_command(self.premise.editor, text, version, self.replaceable, 0),),
            gives_quorum=ReleasedStarts(),
            done=(partial(change_checks.conf_is_written, digests=equivalent),),
            settled=(
                partial(change_checks.links_are_connected, links=link_numbers(self.undo_conf)),
                cluster_health.all_nodes_are_members,
                cluster_health.all_run_same_config,
            ),
            steady=cluster_health.ring_ids,
            timeout=self.verify_seconds,
            expects=expected_findings.CONF_CHANGE,
            stable_for=self.premise.timers.cut_shows,
            remedy=self._reload_again(version, digest(text), ()),
        )

    def _reload_again(self, version: int, content: str, first: tuple[Command, ...], *gate: Check) -> Remedy:
        """Return the remedy for a node that has missed the reload of *version*, whose SHA-256 is *content*."""
        return Remedy(
            f"reload corosync again, because a node is not running config version {version}",
            gate=(
                partial(change_checks.conf_is_written, digests=(content,)),
                partial(_reload_was_missed, version=version),
                cluster_health.all_nodes_are_members,
                change_checks.pmxcfs_writable_on_all,
                *gate,
            ),
            act=(*first, reload_command(self.premise.editor)),
        )

    def _preconditions(self, links: tuple[int, ...]) -> tuple[Check, ...]:
        """Return the gates that must pass just before any change. *links* are the links after the edit."""
        staying = tuple(link for link in link_numbers(self.undo_conf) if link in links)
        checks: tuple[Check, ...] = (
            cluster_health.all_nodes_are_members,
            cluster_health.all_run_same_config,
            partial(change_checks.conf_is_written, digests=(self.base,), rollback_digest=digest(self.edit.revert)),
            partial(change_checks.links_are_connected, links=staying),
            change_checks.pmxcfs_writable_on_all,
            cluster_health.is_ha_settled,
            disarm_steps.no_resource_in_transition,
        )
        if not self.guarded:
            return checks
        code = LINK_CHANGE_WATCHDOG_ARMED
        return (*checks, partial(change_checks.watchdogs_allow_change, code=code, accepted=self.accepted))


def write_command(node: str, text: str, version: int, replaceable: tuple[str, ...], needed: int) -> Command:
    """Return the command that writes *text*. The timer must have *needed* seconds left; 0 if none is armed."""
    argv = ("/bin/sh", "-c", _WRITE, "pvefleet-write", " ".join(replaceable), str(needed))
    note = f"lock corosync.conf; write /etc/pve/corosync.conf.new (version {version}); mv it to corosync.conf"
    return Command(node, argv, 60.0, text.encode(), note, may_refuse=True, public_stdin=True)


def reload_command(node: str) -> Command:
    """Return the command that makes every member reload its corosync.conf."""
    return Command(node, ("corosync-cfgtool", "-R"), _RELOAD_TIMEOUT)


def _reload_was_missed(cluster: Cluster, *, version: int) -> Verdict:
    """Check that a node is seen to run a configuration older than *version*."""
    running = map(running_config_version, cluster.responding_nodes)
    missed = any(running_version is not None and running_version < version for running_version in running)
    return MET if missed else unmet(f"no node reports a corosync config version older than {version}")


def _current_links_connected(cluster: Cluster) -> Verdict:
    """Check that all links of the current configuration are connected, whether that is the old or the new one."""
    record = cluster.corosync_conf
    return change_checks.links_are_connected(cluster, links=link_numbers(record.conf) if record else ())
