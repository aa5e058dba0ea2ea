"""``guest.failover``: start the guests of a failed node from their replicas on other nodes.

The order of the steps keeps this safe. Nothing is done until the node is confirmed down. Replication is disabled before
anything moves, because it would overwrite the old disks as soon as the node returns. A guest is started only on the
node that all nodes report as its owner, and only after the failed node was checked again for signs of life.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial

from pvefleet.core.advice import NextStep, pvefleet_step, remark
from pvefleet.core.errors import Refused
from pvefleet.core.evidence import off_statement
from pvefleet.core.finding import Finding
from pvefleet.core.findings.failover import MEMBER_UNREACHABLE
from pvefleet.core.formatting import count
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Confirmation, Procedure, SafetyCritical, Traits
from pvefleet.engine.reports.runs import Details
from pvefleet.engine.special_hosts import SpecialHosts
from pvefleet.engine.steps import ActionStep, Revert, Step
from pvefleet.facts.demand import ask
from pvefleet.features.failover import data_loss, from_backup
from pvefleet.features.failover import findings as failover_findings
from pvefleet.features.failover import jobs as failover_jobs
from pvefleet.features.failover.decide import FailoverOptions, decide_failover, last_possible_write
from pvefleet.features.failover.decision import Decision, Relocated
from pvefleet.features.failover.import_steps import end_imports_step, verify_replicas_step, with_rollback_after_import
from pvefleet.features.failover.refusal import refusal_advice
from pvefleet.features.failover.salvage_steps import set_aside_steps
from pvefleet.features.failover.start_steps import health_step, start_steps
from pvefleet.features.failover.starts import guests_to_owe, start_notes
from pvefleet.features.failover.takeover_steps import (
    Takeover,
    disable_jobs_step,
    enable_jobs_step,
    move_configs_step,
    prepare_disks_step,
    release_from_ha_step,
    unlock_step,
)
from pvefleet.features.guests import rescue
from pvefleet.features.guests.owed_steps import Move, NodeFailure, record_failure_step
from pvefleet.features.guests.steps import gates
from pvefleet.features.guests.steps.downtime import impact_line
from pvefleet.features.guests.steps.pending_imports import unread_import_findings
from pvefleet.features.ha import release_guests
from pvefleet.features.ha.release_guests import ResourceInError
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.redundancy import last_copy_lines
from pvefleet.model.nodes.black_box import last_seen_findings
from pvefleet.model.quorum import departure
from pvefleet.model.replicas.unreplicated import is_down
from pvefleet.model.runs.storage import prefer_writable

_NOT_RECORDED = "not recorded for the failback: the record of owed starts could not be read"


@dataclass(frozen=True, slots=True)
class Premise:
    """The facts that a failover plan depends on.

    Attributes:
        through: the member that writes to /etc/pve.
        since: the latest Unix time at which the node can have left the cluster.
        staying: the guests that the run does not move. HA may recover them while the operator reads the plan.
        stopped: the jobs that replicate from or to the failed node. They stay disabled.
        held: the jobs to other nodes, which are disabled until the guests have moved.
        released: the service ID and the requested state of each guest that is released from HA.
        forced: the cluster is quorate only because the expected votes were lowered.
        given_up: the released resources that are in the HA state ``error``.
        owed: the guests that should be running. None if the run does not record the failure.
        left_volumes: the local volumes of the moved guests that have no job to keep track of them.
        without_replica: the guests that stay because they have no replica.
        max_loss: the seconds of writes that a guest loses in the worst case.
    """

    through: str
    pve_names: Mapping[str, str]
    since: int
    going: tuple[Relocated, ...]
    staying: tuple[int, ...] = field(compare=False)
    stopped: tuple[str, ...]
    held: tuple[str, ...]
    released: tuple[tuple[str, str], ...]
    forced: bool
    given_up: tuple[ResourceInError, ...] = ()
    owed: tuple[int, ...] | None = field(default=None, compare=False)
    without_replica: tuple[int, ...] = field(default=(), compare=False)
    max_loss: int = field(default=0, compare=False)
    left_volumes: tuple[tuple[int, tuple[str, ...]], ...] = field(default=(), compare=False)


@dataclass(frozen=True, slots=True)
class Failover(Procedure[Premise]):
    """Start the guests of a failed node on other nodes.

    Attributes:
        off: pairs of a node and the operator's reason for knowing that it is off, if no BMC can prove that.
        begun: when the command was started. It separates this run's task records from those of an earlier failover of
            the same node.
    """

    name = "guest.failover"
    traits = Traits(
        is_rescue=True,
        depends_on=("quorum", SafetyCritical("replication.jobs")),
        per_guest_codes=failover_findings.PER_GUEST_CODES,
        next_task="cluster.status",
    )

    wish: FailoverOptions
    off: tuple[tuple[str, str], ...] = ()
    accepted: tuple[str, ...] = ()
    begun: str = ""

    @property
    def summary(self) -> str:
        return f"fail over the guests of {self.wish.lost}"

    def detailed_summary(self, premise: Premise) -> str:
        return f"fail over {count(len(premise.going), 'guest')} from {self.wish.lost}"

    @property
    def special_hosts(self) -> SpecialHosts:
        """The failed node is contacted only to check for signs of life."""
        return SpecialHosts(presumed_down=(self.wish.lost,), stated_off=self.off)

    def with_statements(self, off: tuple[tuple[str, str], ...]) -> Failover:
        return replace(self, off=(*self.off, *off))

    def confirmation(self, premise: Premise | None) -> Confirmation:
        """Ask for the operator's statements, or else the node's name, and for the data loss."""
        stated = ", ".join(off_statement(node) for node, _ in self.off) or self.wish.lost
        if premise is None:
            return Confirmation(stated)
        losses = data_loss.accepted_losses(premise.going, premise.max_loss, rpo=self.wish.most_lost)
        text, *others = (f"{stated}, {loss}" for loss in losses)
        return Confirmation(text, tuple(others))

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:
        going, not_moved = premise.going, set(premise.staying)
        until = f"{self.wish.lost} is back and has been replicated to"
        staying = (guest for guest in cluster.guests if guest.vmid in not_moved)
        return (
            *impact_line("started on another node", (guest for guest in going if guest.start)),
            *start_notes(cluster, self.wish.start, self.wish.lost, going, selector=self.wish.guests),
            *impact_line("not moved by this run", staying),
            *last_copy_lines(cluster, {guest.vmid: {guest.target} for guest in going if guest.disks}, until=until),
            *((_NOT_RECORDED,) if premise.owed is None else ()),
            data_loss.failover_loss(going, last_possible_write(cluster, self.wish)),
        )

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        yield from failover_findings.failover_findings(cluster, self.wish)
        yield from failover_findings.waiting_target_findings(cluster, self.wish.lost)
        if any(unread_import_findings(cluster, {node.name for node in cluster.nodes})):
            yield from unread_import_findings(cluster, {guest.target for guest in self._decide(cluster).going})
        yield from last_seen_findings(cluster)

    def plan_details(self, premise: Premise | None, cluster: Cluster) -> Details:  # noqa: ARG002
        return Details(guests=failover_findings.guest_moves(cluster, self._decide(cluster), self.wish.lost))

    def premise(self, cluster: Cluster) -> Premise:
        members, since = cluster.quorate_nodes, departure.left_membership_at(cluster, self.wish.lost)
        if not members or since is None:
            raise Refused(f"no quorate node reports when {self.wish.lost} left the corosync membership")
        decision = self._decide(cluster)
        if not decision.going:
            if decision.without_replica and failover_findings.is_futile(cluster, self.wish):
                ask(*from_backup.READS)
            hint = refusal_advice(cluster, self.wish, decision)
            raise Refused(f"no guest of {self.wish.lost} can be failed over", hint=hint)
        # Drop the details that only the plan shows. Free memory and the time change with every poll.
        going = tuple(replace(guest, rejected=(), risks=(), lost_at_most=None) for guest in decision.going)
        going = tuple(with_rollback_after_import(cluster, guest) for guest in going)
        jobs = failover_jobs.jobs_to_disable(cluster, going)
        return Premise(
            through=prefer_writable(cluster, [member.name for member in members])[0],
            pve_names=cluster.names.cluster_names,
            since=since,
            going=going,
            staying=tuple(guest.vmid for guest in decision.staying),
            stopped=jobs.stopped,
            held=jobs.held,
            released=tuple(
                (guest.ha, release_guests.requested_state(cluster, sid=guest.ha)) for guest in going if guest.ha
            ),
            forced=failover_jobs.is_quorum_forced(cluster),
            given_up=release_guests.resources_in_error(cluster, sids=[guest.ha for guest in going if guest.ha]),
            owed=guests_to_owe(cluster, self.wish.lost, frozenset(guest.vmid for guest in going)),
            left_volumes=failover_jobs.volumes_without_job(cluster, going),
            without_replica=decision.without_replica,
            max_loss=data_loss.worst_seconds(going, last_possible_write(cluster, self.wish)),
        )

    def record_of_refusal(self, cluster: Cluster) -> ActionStep | None:
        """Record the guests that should be running if none can be moved, because no run will."""
        lost, members = self.wish.lost, [member.name for member in cluster.quorate_nodes]
        since = departure.left_membership_at(cluster, lost)
        if not members or since is None or not is_down(cluster, lost):
            return None
        vmids = None if self._decide(cluster).going else guests_to_owe(cluster, lost, frozenset())
        failure = NodeFailure(cluster.names.in_cluster(lost), since, self.name, f"{since}", vmids or ())
        return record_failure_step(prefer_writable(cluster, members)[0], failure) if vmids else None

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield one lane: end imports, disable jobs, prepare disks, move configurations, start guests."""
        yield Lane(tuple(self._steps(premise)))

    def run_details(self, outcome: Outcome[Premise]) -> Details:
        rows = (
            replace(failover_findings.failover_row(guest, self.wish.lost), or_more=self._loss_is_lower_bound(guest))
            for guest in outcome.premise.going
        )
        return Details(guests=tuple(rows) if outcome.done else ())

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        """Advise as after a complete failover once guests may be running, because the run may be aborted now."""
        premise, lost = outcome.premise, self.wish.lost
        if not (outcome.applied or (outcome.incomplete and any(step.startswith("start/") for step in outcome.acted))):
            return
        yield from release_guests.re_add_notes(dict(premise.released), premise.given_up)
        for vmid in (guest.vmid for guest in premise.going if guest.needs_rollback):
            text = f"repeat the interrupted rollback of guest {vmid} before you start it; the command is shown by"
            yield pvefleet_step(text, TaskCall("guest.list", vmid))
        yield from failover_findings.kept_snapshot_steps(premise.going if outcome.done else ())
        to_restore = premise.without_replica if outcome.observe else ()
        if staying := [vmid for vmid in premise.staying if vmid not in to_restore]:
            yield remark(f"left on {lost} and down, unless recovered by HA: {gates.format_vmids(staying)}")
        if premise.forced:
            yield pvefleet_step(
                f"expected votes were lowered manually, so the copy of /etc/pve on {lost} could overwrite the "
                f"cluster's; keep {lost} powered off or disconnected until this check reports that nothing would "
                "be lost",
                TaskCall("cluster.compare"),
            )
        if jobs := ", ".join(premise.stopped):
            yield remark(f"these replication jobs stay disabled to protect unreplicated data on their targets: {jobs}")
        if to_restore and outcome.observe:
            yield from from_backup.restore_advice(outcome.observe(from_backup.READS), self.wish, to_restore)
        yield from rescue.advice_after_run(outcome, lost)

    def _loss_is_lower_bound(self, guest: Relocated) -> bool:
        """Return whether the loss is a lower bound: the guest uses a replica, and its node may have kept running."""
        return guest.moment is not None and self.wish.died is None

    def _decide(self, cluster: Cluster) -> Decision:
        return decide_failover(cluster, self.wish, frozenset(self.accepted))

    def _steps(self, premise: Premise) -> Iterator[Step]:
        lost, going, through = self.wish.lost, premise.going, premise.through
        risks = [key.partition(":") for key in self.accepted]
        unreachable = tuple(name for code, _, name in risks if code == MEMBER_UNREACHABLE)
        handover = Takeover(lost, through, premise.pve_names, premise.since, self.begun, unreachable)
        # This comes first because HA does not wait, and disabling a job may wait two minutes for a lock.
        for node in sorted(premise.pve_names.keys() - {lost}):
            yield end_imports_step(node, going, id=f"imports/{node}", staying=premise.staying, since=premise.since)
        if premise.owed is not None:
            names, volumes = premise.pve_names, dict(premise.left_volumes)
            moves = (Move(guest.vmid, names[guest.target], guest.start, volumes.get(guest.vmid)) for guest in going)
            failure = NodeFailure(names[lost], premise.since, self.name, handover.key, premise.owed, tuple(moves))
            yield record_failure_step(through, failure)
        if premise.stopped:
            # The undo enables the jobs only if their guests are back on the failed node.
            home = partial(gates.still_owns, node=lost, vmids=tuple(guest.vmid for guest in going))
            back = enable_jobs_step("jobs/stop/back", premise.stopped, through=through, gate=(home,))
            yield disable_jobs_step("jobs/stop", premise.stopped, through=through, revert=Revert.on_undo(back))
        resume = enable_jobs_step("jobs/resume", premise.held, through=through) if premise.held else None
        if resume:
            yield disable_jobs_step("jobs/hold", premise.held, through=through, revert=Revert.in_lane(resume))
        if premise.released:
            yield release_from_ha_step(premise.released, handover, premise.given_up)
        to_prepare: dict[tuple[str, bool], list[Relocated]] = {}
        for guest in (guest for guest in going if guest.prepared_disks):
            yield from set_aside_steps(guest)
            to_prepare.setdefault((guest.target, bool(guest.kept_disks)), []).append(guest)
        for (target, _), guests in to_prepare.items():
            yield prepare_disks_step(target, guests, handover)
        if any(guest.disks for guest in going):
            yield verify_replicas_step(going, id="replicas", lost=lost, key=handover.key, since=premise.since)
        yield move_configs_step(going, handover)
        if resume:
            yield resume
        if locked := [guest for guest in going if guest.unlock]:
            yield unlock_step(locked, handover)
        yield from start_steps(going, handover)
        yield health_step(going)
