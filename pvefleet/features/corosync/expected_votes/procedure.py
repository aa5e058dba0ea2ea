"""``cluster.expected N``: restore quorum on the remaining nodes, after all offline nodes are confirmed down.

The setting lasts until corosync is reloaded or restarted. The undo is such a reload, and requires that all nodes are
back.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from functools import partial

from pvefleet.core.advice import NextStep, pvefleet_step, remark, run_next, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import listed
from pvefleet.core.stored_names import NOT_STORED
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.commands import Command
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Confirmation, Procedure, Traits
from pvefleet.engine.special_hosts import SpecialHosts
from pvefleet.engine.steps import ActionStep, Revert
from pvefleet.facts.pve.ha import HA
from pvefleet.features.guests import rescue
from pvefleet.features.guests.steps.released_starts import ReleasedStarts
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.quorum import expected_votes as expected
from pvefleet.model.quorum.timers import cluster_timers
from pvefleet.model.replicas.unreplicated import endangered_by_power_on

_COMMAND_SECONDS = 10.0
_LOCK_SECONDS = 60
"""Proxmox VE aborts any operation that holds one of its cluster locks for this many seconds."""

_IGNORE_QDEVICE = ("corosync-cmapctl", "-s", "quorum.device.votes", "u32", "0")
_SET_VOTES_SCRIPT = f"""\
set -u
lock=/etc/pve/priv/lock/file-corosync_conf
age() {{ echo "$(($(date +%s) - $(timeout 5 stat -c %Y "$lock" 2>/dev/null || date +%s)))"; }}
made=$(timeout 5 stat -c %Y "$lock" 2>/dev/null)
corosync-quorumtool -e "$1" || exit
[ -n "$made" ] || exit 0
# pvecm delnode cannot release its lock if its own reload has cost quorum. Without quorum, no other process can have
# taken the lock since. The stale lock would block the next delnode for two minutes.
until [ "$(age)" -ge {_LOCK_SECONDS} ] || {{ [ "$2" = alone ] && ! pgrep -x pvecm >/dev/null; }}; do sleep 1; done
tries=40
while [ "$(timeout 5 stat -c %Y "$lock" 2>/dev/null)" = "$made" ] && ! timeout 5 rmdir "$lock" 2>/dev/null; do
  tries=$((tries - 1))
  [ "$tries" -gt 0 ] || exit 0
  sleep 0.5
done
"""


@dataclass(frozen=True, slots=True)
class Premise:
    """The online and offline nodes, the previous expected votes and quorum state, and the timeout for quorum.

    *idle_qdevice* means that corosync would keep expecting the votes of a QDevice that casts none.
    """

    present: tuple[str, ...]
    absent: tuple[str, ...]
    before: int
    quorate: bool
    within: float
    idle_qdevice: bool = False


@dataclass(frozen=True, slots=True)
class SetExpectedVotes(Procedure[Premise]):
    """Lower expected votes. *off* says how each node is known to be off, if no BMC can confirm it.

    With *is_held*, the change is repeated without the operator, so only ``--off`` may give the statements.
    """

    name = "cluster.expected"
    traits = Traits(is_rescue=True, members_only=True, next_task="cluster.status")

    votes: int
    off: tuple[tuple[str, str], ...] = ()
    is_held: bool = field(default=False, metadata=NOT_STORED)

    @property
    def summary(self) -> str:
        return f"set expected votes to {self.votes}"

    @property
    def special_hosts(self) -> SpecialHosts:
        return SpecialHosts(stated_off=self.off)

    def with_statements(self, off: tuple[tuple[str, str], ...]) -> SetExpectedVotes | None:
        return None if self.is_held else replace(self, off=(*self.off, *off))

    def confirmation(self, premise: Premise | None) -> Confirmation:  # noqa: ARG002
        """Return the statement that the nodes are off, or the number of votes if their BMCs confirm it."""
        return Confirmation(self.special_hosts.off_confirmation or f"expected {self.votes}")

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Yield a finding for each doubt about an offline node, and for a number that corosync would reject."""
        yield from expected.expected_votes_findings(cluster, self.votes)

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:
        """Return what is at risk if one of the offline nodes is still running."""
        if not premise.absent:
            return ()
        offline = listed(premise.absent)
        guests = sorted(vmid for node in premise.absent for vmid in cluster.reported_on(node))
        lines = []
        if guests:
            lines.append(f"guests of {offline} that could run twice: {listed(guests)}")
        return (*lines, f"worst case: split brain and data loss if any of these nodes still runs: {offline}")

    def premise(self, cluster: Cluster) -> Premise:
        status, timers = expected.main_quorum_status(cluster), cluster_timers(cluster)
        if status is None or timers is None:
            raise Refused("could not read the corosync membership on any node")
        present, absent = expected.online_nodes(cluster), expected.offline_nodes(cluster)
        idle_qdevice = expected.qdevice_raises_expected_votes(status, self.votes)
        return Premise(present, absent, status.expected_votes, status.quorate, timers.rejoin, idle_qdevice)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield the only step. Its undo reloads corosync, which recalculates expected votes from the nodelist."""
        yield Lane(
            (
                ActionStep(
                    id=f"expect/{self.votes}",
                    title=f"{self.summary} (was {premise.before}) on {', '.join(premise.present)}",
                    gate=(
                        partial(expected.has_exact_members, names=premise.present),
                        partial(expected.are_confirmed_down, names=premise.absent),
                    ),
                    act=(*self._qdevice_commands(premise), self._command(premise)),
                    gives_quorum=ReleasedStarts(premise.present),
                    done=(partial(expected.has_expected_votes, votes=self.votes, names=premise.present),),
                    settled=(
                        partial(expected.are_nodes_quorate, names=premise.present),
                        *(partial(cluster_health.is_pmxcfs_writable, node=name) for name in premise.present),
                    ),
                    timeout=premise.within,
                    revert=Revert.on_abort(
                        restore_step(premise.present[0], premise.before, premise.present, premise.within)
                    ),
                ),
            )
        )

    def _qdevice_commands(self, premise: Premise) -> Iterator[Command]:
        """Yield the commands that set the QDevice's votes to 0 until corosync is reloaded."""
        for node in premise.present if premise.idle_qdevice else ():
            yield Command(node, _IGNORE_QDEVICE, _COMMAND_SECONDS)

    def _command(self, premise: Premise) -> Command:
        node, native = premise.present[0], ("corosync-quorumtool", "-e", str(self.votes))
        if premise.quorate:
            return Command(node, native, _COMMAND_SECONDS)
        alone = "alone" if len(premise.present) == 1 else ""
        return Command(
            node,
            ("/bin/sh", "-c", _SET_VOTES_SCRIPT, "pvefleet-expect", str(self.votes), alone),
            _LOCK_SECONDS + 3 * _COMMAND_SECONDS,
            note=f"{' '.join(native)}; also removes a stale corosync.conf lock left by pvecm delnode",
        )

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        if outcome.is_open and outcome.observe:
            members = outcome.observe(frozenset()).membership
            if returned := [node for node in outcome.premise.absent if members.seen_by(node)]:
                yield remark(f"This run no longer applies, because {listed(returned)} rejoined the cluster")
                yield suggest(outcome.abort_command)
        if not outcome.applied:
            return
        away = ", ".join(node for node, _ in self.off) or "the offline nodes"
        yield remark(
            "Expected votes are reset when corosync is reloaded or restarted, which any change to corosync.conf "
            "causes. Repeat this command afterwards, or use --hold to do so automatically"
        )
        yield pvefleet_step(
            "When the nodes reconnect, the copy of /etc/pve with more changes overwrites the other. Keep "
            f"{away} powered off or disconnected until this check shows that nothing would be lost",
            TaskCall("cluster.compare"),
        )
        remove, restore = TaskCall("cluster.remove NODE --dead"), TaskCall("cluster.expected --restore")
        yield pvefleet_step("remove it", remove, condition="If a node is permanently lost")
        yield pvefleet_step("restore expected votes", restore, condition="When all nodes are back online")
        if outcome.premise.idle_qdevice:
            yield pvefleet_step(
                "The QDevice has no votes until expected votes are restored, and corosync-qdevice may have "
                "exited. When QNetd is back, check the QDevice",
                TaskCall("cluster.qdevice-status"),
            )
        if outcome.done and outcome.observe:
            cluster = outcome.observe(rescue.READS | {HA})
            # The status protects the data of the missing nodes before it advises a failover.
            is_endangered = any(endangered_by_power_on(cluster).values())
            guests = rescue.rescued_guests(cluster).values()
            yield from run_next(TaskCall("cluster.status") if is_endangered else rescue.next_command(guests))


@dataclass(frozen=True, slots=True)
class RestorePremise:
    """The online nodes, the total votes of all nodes and the QDevice, and the timeout in seconds."""

    present: tuple[str, ...]
    configured: int
    within: float


@dataclass(frozen=True, slots=True)
class RestoreExpectedVotes(Procedure[RestorePremise]):
    """Make corosync recalculate expected votes from the nodelist."""

    name = "cluster.expected-restore"
    traits = Traits(members_only=True, next_task="cluster.status", edits_cluster_files=False)

    @property
    def summary(self) -> str:
        return "restore expected votes to the total of all nodes"

    @property
    def nothing_to_do_reason(self) -> str:
        return "expected votes already equal the total of all nodes"

    def premise(self, cluster: Cluster) -> RestorePremise:
        configured, timers = expected.configured_votes(cluster), cluster_timers(cluster)
        if configured is None or timers is None:
            raise Refused("could not read the configured votes from corosync.conf on any node")
        if not expected.online_nodes(cluster):
            hint = pvefleet_step("check the nodes", TaskCall("cluster.status"))
            raise Refused("could not read the corosync membership on any node", hint=hint)
        return RestorePremise(expected.online_nodes(cluster), configured, timers.rejoin)

    def lanes(self, premise: RestorePremise) -> Iterator[Lane]:
        yield Lane((restore_step(premise.present[0], premise.configured, premise.present, premise.within),))


def restore_step(node: str, votes: int, present: tuple[str, ...], timeout: float) -> ActionStep:
    """Return the step that reloads corosync on *node*, which recalculates expected votes from the nodelist."""
    return ActionStep(
        id="restore-expected",
        title=f"reload corosync to restore expected votes to {votes}",
        gate=(expected.all_nodes_online, cluster_health.all_run_same_config, cluster_health.all_links_connected),
        act=(Command(node, ("corosync-cfgtool", "-R"), timeout=_COMMAND_SECONDS),),
        gives_quorum=ReleasedStarts(),
        done=(
            partial(expected.has_expected_votes, votes=votes, names=present),
            partial(expected.qdevice_has_votes, names=present),
        ),
        settled=(partial(expected.are_nodes_quorate, names=present),),
        timeout=timeout,
    )
