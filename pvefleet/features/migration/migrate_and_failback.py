"""``guest.migrate``, ``guest.switchover`` and ``guest.failback``: move guests between running nodes.

Proxmox VE's own migration moves the guests, without data loss. A switchover is short because the replica is updated
first. A failback is safe because unreplicated data on the returned node is overwritten only if that was accepted.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import ClassVar

from pvefleet.core.advice import NextStep, pvefleet_step, remark, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.failover import REPLICA_OF_UNKNOWN_GUEST, UNREPLICATED_DATA
from pvefleet.core.findings.guest_power import GUEST_IS_LOCKED
from pvefleet.core.formatting import listed, named
from pvefleet.core.program import PROGRAM
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import expected_findings
from pvefleet.engine.detached import watch_queue
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Confirmation, NothingToDo, Procedure, Traits
from pvefleet.engine.reports.runs import Details, GuestMove
from pvefleet.engine.steps import ActionStep, OnResume, Revert, Step
from pvefleet.engine.targets import Access, Target
from pvefleet.engine.transfer_watch import STALL_SECONDS, migrations_from
from pvefleet.features.failover import from_replica
from pvefleet.features.failover.data_loss import worst_loss
from pvefleet.features.failover.from_replica import ReplicaRecovery
from pvefleet.features.guests import rescue
from pvefleet.features.guests.owed_steps import forget_failover_step
from pvefleet.features.guests.placement.fit import doubt_findings
from pvefleet.features.guests.placement.prerequisites import migration_doubts
from pvefleet.features.guests.placement.replica_fit import deletion_notes, keeps_unconfigured_disks, run_loses_no_data
from pvefleet.features.guests.placement.storage_map import SAME_STORAGES, StorageMap
from pvefleet.features.guests.placement.transfer_fit import transfer_findings
from pvefleet.features.guests.provider_findings import guest_stop_findings
from pvefleet.features.guests.replicas import last_copy
from pvefleet.features.guests.startup import DEFAULT_SHUTDOWN_TIMEOUT
from pvefleet.features.guests.steps import gates, guest_marks, guest_state, power_tasks
from pvefleet.features.guests.steps.copy_estimate import estimate_promised
from pvefleet.features.guests.steps.diagnosis import migration_diagnosis
from pvefleet.features.guests.steps.downtime import impact_line, migration_impact
from pvefleet.features.guests.steps.guest_lanes import Limits, PlacedGuest
from pvefleet.features.guests.steps.leftovers import guest_repairs
from pvefleet.features.guests.steps.pending_imports import stale_import_findings, unread_import_findings
from pvefleet.features.guests.steps.provider_gate import with_provider_gate
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.ha import move_request
from pvefleet.features.ha.move_request import MIGRATE, MoveRequest
from pvefleet.features.migration.destination import Migration, MigrationMode
from pvefleet.features.migration.guest_remedies import migration_hint
from pvefleet.features.migration.plan import MigrationPlan, migration_plan
from pvefleet.features.migration.steps import clear_step, job_place, migration_succeeded, promise_of, target_gate
from pvefleet.features.replication.run import run_job_step, wait_for_runs_step
from pvefleet.features.replication.steps import enable_step
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests import owed
from pvefleet.model.guests.guest import TYPE_LABELS
from pvefleet.model.nodes.releases import release_of
from pvefleet.model.runs import detached_tasks as detached
from pvefleet.model.verdict import Check, CheckWrapper, first_unmet

_LIMITS = Limits(node=2)
"""How many guests leave a node at the same time. More would only share its network bandwidth."""
_QUEUE_AHEAD = 16
"""How many more guests may pass their gates and wait in the node's queue."""
_GATE_TIMEOUT = 600.0
_HUNG_TASK_SECONDS = 60.0
"""A younger start or shutdown task usually ends before the guest's migration begins."""


def recovery_row(recovery: ReplicaRecovery) -> GuestMove:
    """Return the row for a guest that is recovered from its replica. Later writes were lost with its disks."""
    guest = recovery.guest
    note = f"recovered from its replica because its disks are missing on {recovery.source}"
    return GuestMove(guest.vmid, guest.name, recovery.source, guest.target, None, None, guest.start, note, ())


def migration_row(guest: Migration, *, by_ha: bool = False) -> GuestMove:
    """Return the row for a guest that is migrated, which loses no data."""
    # A disk that is copied in full has no snapshot in common with the existing replicas.
    resync = f"the guest's replicas may need a full resync afterwards: {PROGRAM} replication.status"
    resync_note = resync if guest.elsewhere else ""
    note = "; ".join(part for part in (guest.estimate.note, resync_note, guest.tight) if part)
    how = "while off" if not guest.running else "short stop" if guest.type == "lxc" else "live"
    how += ", by HA" if by_ha else ""
    return GuestMove(guest.vmid, guest.name, guest.source, guest.target, None, 0, guest.running, note, (), how=how)


@dataclass(frozen=True, slots=True)
class Premise:
    """The facts that a migration plan depends on.

    Attributes:
        target: the cluster's name of the target node.
        trips: the migrations to the named target. Journals use this field name.
        from_copies: the guests that are recovered from a replica because their node has lost their disks.
        names: the cluster's names of those guests' nodes.
        orders: the requests to HA, for the guests of *trips* that HA moves.
        going: the guests that move to any node with capacity, because no target was named.
        spread: their migrations. The chosen node may change with every poll, which does not invalidate the plan.
        takers: the cluster's names of their target nodes.
        spread_orders: the requests to HA, for the guests of *spread* that HA moves.
        recorded: the guests whose recorded failover the run forgets once they are back.
    """

    target: str
    trips: tuple[Migration, ...]
    from_copies: tuple[ReplicaRecovery, ...] = ()
    names: Mapping[str, str] = field(default_factory=dict)
    orders: tuple[move_request.Premise, ...] = ()
    going: tuple[int, ...] = ()
    spread: tuple[Migration, ...] = field(default=(), compare=False)
    takers: Mapping[str, str] = field(default_factory=dict, compare=False)
    spread_orders: tuple[move_request.Premise, ...] = field(default=(), compare=False)
    recorded: tuple[int, ...] = field(default=(), compare=False)

    @property
    def migrations(self) -> tuple[Migration, ...]:
        """The migrations, whether or not a target was named."""
        return (*self.trips, *self.spread)

    @property
    def promises(self) -> tuple[GuestPromise, ...]:
        """The planned state of each guest that is migrated or recovered."""
        recovered = (from_replica.promise_of(recovery.guest) for recovery in self.from_copies)
        return (*map(promise_of, self.migrations), *recovered)


@dataclass(frozen=True, slots=True)
class _MigrationProcedure(Procedure[Premise]):
    """The base of the three migration procedures. *to* is the target node, and *guests* is the selector."""

    traits = Traits(
        stops_all=False,
        status_task="guest.list",
        per_guest_codes=frozenset({UNREPLICATED_DATA, REPLICA_OF_UNKNOWN_GUEST}),
        step_guard=with_provider_gate,
    )
    mode: ClassVar[MigrationMode]
    action: ClassVar[str]
    """The template of the summary, with ``{guests}`` and ``{to}``."""
    nothing_to_move: ClassVar[str] = "all selected guests are already on {to}"
    """The reason for having nothing to do, if no guest moves and no guest is blocked."""

    to: str
    guests: str
    accepted: tuple[str, ...] = ()
    storage_map: StorageMap = SAME_STORAGES

    @property
    def summary(self) -> str:
        return self.action.format(guests="guests", to=self.to or "other nodes")

    def detailed_summary(self, premise: Premise) -> str:
        guests = named([promise.label for promise in premise.promises], "guest")
        return self.action.format(guests=guests, to=self.to or "other nodes")

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        plan = self._plan(cluster)
        yield from plan.risks
        yield from doubt_findings(plan.doubts)
        for guest in plan.migrations:
            if guest.job:
                yield from deletion_notes(cluster, job_place(guest))
            yield from _hung_task_findings(cluster, guest)
        places = ((guest.target, guest.vmid) for guest in plan.migrations if not guest.ha)
        yield from migration_doubts(cluster, {guest.vmid: guest.target for guest in plan.migrations})
        restarted = {guest.vmid for guest in plan.migrations if guest.running and guest.type == "lxc"}
        yield from guest_stop_findings(cluster, restarted)
        yield from stale_import_findings(cluster, places)
        yield from unread_import_findings(cluster, {recovery.guest.target for recovery in plan.from_replicas})
        yield from transfer_findings(cluster, ((guest.source, guest.target) for guest in plan.migrations))
        yield from dict.fromkeys(finding for order in _orders(plan) for finding in order.findings(cluster))

    def plan_details(self, premise: Premise | None, cluster: Cluster) -> Details:  # noqa: ARG002
        plan, now = self._plan(cluster), cluster.replication.clock
        return Details(
            guests=(
                *(_with_unread_version(cluster, guest, self._row(guest)) for guest in plan.migrations),
                *(
                    replace(recovery_row(recovery), copy_age=int(now - (recovery.guest.moment or 0)))
                    for recovery in plan.from_replicas
                ),
                *(
                    GuestMove(guest.vmid, guest.name, "", "", None, None, False, guest.why, ())
                    for guest in plan.staying
                ),
            )
        )

    def confirmation(self, premise: Premise | None) -> Confirmation:
        """Return a text if guests are recovered from replicas, because later writes are lost."""
        if premise is None or not premise.from_copies:
            return Confirmation()
        vmids = ", ".join(str(replica.guest.vmid) for replica in premise.from_copies)
        return Confirmation(f"recover {vmids} from replica")

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:
        migrations = premise.migrations
        targets, orders = {guest.ha: guest.target for guest in migrations}, (*premise.orders, *premise.spread_orders)
        along = [promise for order in orders for promise in order.promises(targets[order.sid])]
        copies = estimate_promised(cluster, along) | {guest.vmid: guest.estimate for guest in migrations}
        lines = migration_impact((*migrations, *along), copies)
        if not any(guest.running for guests in (migrations, along) for guest in guests):
            lines = (*impact_line("no downtime (already stopped)", migrations), *lines)
        if replicas := [replica.guest for replica in premise.from_copies]:
            now = int(cluster.replication.clock)
            lines += (*impact_line("recovered from a replica", replicas), worst_loss(replicas, now))
        replicated = (guest for guest in migrations if guest.job)
        discarded = (guest for guest in replicated if f"{UNREPLICATED_DATA}:{guest.vmid}" in self.accepted)
        return lines + impact_line(f"unreplicated data on {self.to} is overwritten", discarded)

    def premise(self, cluster: Cluster) -> Premise:
        plan = self._plan(cluster)
        plan.require_complete()
        where = self.to or "another node"
        if not plan.migrations and not plan.from_replicas:
            if plan.staying:
                hint = migration_hint(cluster, plan.staying[0].vmid, self.to, self.storage_map)
                raise Refused(f"none of the selected guests can be migrated to {where}", hint=hint)
            raise NothingToDo(self.nothing_to_move.format(to=self.to))
        pve_names = cluster.names.cluster_names
        names = {recovery.source: pve_names[recovery.source] for recovery in plan.from_replicas}
        orders: dict[str, move_request.Premise] = {}
        moved_along: set[str] = set()
        for order in (request.premise(cluster) for request in _orders(plan)):
            # One request moves all guests that a rule keeps together.
            if order.sid not in moved_along:
                orders[order.sid] = order
                moved_along.update(order.along)
        ha_orders = tuple(orders.values())
        if not self.to:
            takers = {migration.target: pve_names[migration.target] for migration in plan.migrations}
            going = tuple(migration.vmid for migration in plan.migrations)
            return Premise("", (), going=going, spread=plan.migrations, takers=takers, spread_orders=ha_orders)
        return Premise(pve_names[self.to], plan.migrations, plan.from_replicas, names, ha_orders)

    def rescued_guests(self, premise: Premise) -> tuple[int, ...]:
        return tuple(promise.vmid for promise in premise.promises)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield a lane for each guest, then verify all guests: a guest can die while other guests still migrate."""
        lanes = tuple(self._guest_lanes(premise))
        yield from lanes
        if len(lanes) > 1:
            yield Lane(guest_state.verification_step(premise.promises), final=True)

    def _guest_lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield a lane for each guest, so that a failed guest does not block the others."""
        by_sid = {migration.ha: migration for migration in premise.migrations}
        for order in (*premise.orders, *premise.spread_orders):
            together = [by_sid[sid] for sid in (order.sid, *order.along) if sid in by_sid]
            before = tuple(
                step for guest in together if self._updates_replica(guest) for step in self._preparation(guest)
            )
            for lane in MoveRequest(MIGRATE, order.sid, by_sid[order.sid].target).lanes(order):
                yield replace(lane, steps=(*before, *lane.steps, *_forget_steps(premise, together)))
        for guest in (migration for migration in premise.migrations if not migration.ha):
            move = self.move_step(guest, premise.takers.get(guest.target, premise.target))
            yield self.guest_lane(guest, move, *_forget_steps(premise, [guest]))
        for recovery in premise.from_copies:
            place = PlacedGuest(recovery.guest.vmid, recovery.guest.type, recovery.guest.target)
            steps = tuple(
                from_replica.recovery_steps(
                    recovery, (premise.names[recovery.source], premise.target), max_parallel=_LIMITS.node
                )
            )
            yield place.lane(steps, _LIMITS, ahead=_QUEUE_AHEAD)

    def run_details(self, outcome: Outcome[Premise]) -> Details:
        premise = outcome.premise
        rows = (*map(self._row, premise.migrations), *map(recovery_row, premise.from_copies))
        return Details(guests=rows if outcome.done else ())

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        premise = outcome.premise
        for recovery in premise.from_copies if outcome.applied else ():
            for job in recovery.stopped:
                yield pvefleet_step(
                    f"replication job {job} stays disabled; when no data of guest {recovery.guest.vmid} on "
                    f"{recovery.source} is needed any more, enable the job",
                    TaskCall("replication.enable", job),
                )
            if not recovery.guest.start:
                yield suggest(TaskCall("cluster.status"))
        for guest in premise.trips:
            if guest.old_volumes and f"move/{guest.vmid}" in outcome.acted:
                yield remark(
                    f"copy the old data of guest {guest.vmid} from {listed(guest.old_volumes)} on {guest.target}: the "
                    "guest does not use it, but removing the guest or its unused disks can delete it"
                )
        if outcome.undone:
            moved = [guest for guest in premise.migrations if f"move/{guest.vmid}" in outcome.acted]
            for source in dict.fromkeys(guest.source for guest in moved):
                vmids = ",".join(str(guest.vmid) for guest in moved if guest.source == source)
                text = f"migrated guests stay on their new nodes; to move them back to {source}"
                text += ", add their previous --target-storage to" if self.storage_map.pairs else ""
                yield pvefleet_step(text, TaskCall("guest.migrate", vmids, source))

    def _plan(self, cluster: Cluster) -> MigrationPlan:
        with_ha = self.mode is not MigrationMode.SWITCHOVER
        return migration_plan(
            cluster, self.guests, self.to, self.mode, self.accepted, with_ha=with_ha, storage_map=self.storage_map
        )

    def _row(self, guest: Migration) -> GuestMove:
        """Return the row for a migrated guest. Switchover and failback show the data loss, and not the method."""
        row = migration_row(guest, by_ha=bool(guest.ha))
        return row if self.mode is MigrationMode.MIGRATE else replace(row, how="")

    def _updates_replica(self, guest: Migration) -> bool:
        return bool(guest.job) and self.mode is not MigrationMode.MIGRATE

    def guest_lane(self, guest: Migration, move: ActionStep, *after: Step) -> Lane:
        """Return the lane of a non-HA guest, which prepares the target before the step *move*."""
        place = PlacedGuest(guest.vmid, guest.type, guest.source)
        return place.lane((*self._preparation(guest), move, *after), _LIMITS, ahead=_QUEUE_AHEAD)

    def _preparation(self, guest: Migration) -> Iterator[Step]:
        """Yield the steps that prepare the target, with the gates that protect the target's disks."""
        if guest.replicating and self._updates_replica(guest):
            yield wait_for_runs_step(job_place(guest), since=guest.last_started, timeout=guest.within)
        for step in self._before(guest):
            yield step.with_gate(*target_gate(guest))

    def _before(self, guest: Migration) -> Iterator[ActionStep]:
        """Yield the steps before the move: remove blocking images, and update the replica on the target."""
        if guest.in_the_way:
            yield clear_step(guest)
        if not self._updates_replica(guest):
            return
        run = partial(run_job_step, job_place(guest), since=guest.last_started, timeout=guest.within)
        if guest.off:
            yield enable_step(guest.job, through=guest.source, gate=self._nothing_lost(guest))
            yield run()
        else:
            yield run(gate=self._nothing_lost(guest))

    def _nothing_lost(self, guest: Migration) -> tuple[Check, ...]:
        """Return the gates that protect unreplicated data on the target. A migration runs even a disabled job."""
        if not guest.job:
            return ()
        if f"{UNREPLICATED_DATA}:{guest.vmid}" in self.accepted:
            return (partial(last_copy.no_last_copy_lost, removed=((guest.vmid, guest.target),), overwritten=True),)
        return (partial(run_loses_no_data, copy=job_place(guest)),)

    def move_step(
        self, guest: Migration, target: str, judge: CheckWrapper | None = None, undo: ActionStep | None = None
    ) -> ActionStep:
        """Return the step that migrates a non-HA guest. *target* is the cluster's name of the target node.

        A drain passes the *judge* of the result, and the *undo*. Its step without an undo is the way back.
        """
        is_way_back = judge is not None and undo is None
        place = PlacedGuest(guest.vmid, guest.type, guest.source)
        online = ["--online", "1", "--with-local-disks", "1"] if guest.type == "qemu" else ["--restart", "1"]
        if guest.type == "qemu" and guest.elsewhere:
            online += ("--force", "1")
        if guest.type == "qemu" and guest.conntrack:
            online += ("--with-conntrack-state", "1")
        if guest.type == "lxc" and guest.shutdown_timeout != DEFAULT_SHUTDOWN_TIMEOUT:
            # pct migrate does not read the container's down= option.
            online += ("--timeout", str(guest.shutdown_timeout))
        options = online if guest.running else []
        if guest.target_storage:
            options += ("--targetstorage" if guest.type == "qemu" else "--target-storage", guest.target_storage)
        has_left = partial(gates.no_longer_owns, node=guest.source, vmids=(guest.vmid,))
        task_ended = partial(first_unmet, (has_left, partial(migration_succeeded, guest=guest, task=place.task)))
        result = (
            partial(guest_state.as_promised_after_task, task_ended=task_ended, promise=promise_of(guest)),
            partial(gates.arrived_on_target, guest=guest, runs=guest.running),
        )
        return ActionStep(
            id=f"{'home' if is_way_back else 'move'}/{guest.vmid}",
            title=f"migrate {TYPE_LABELS[guest.type]} {guest.vmid} from {guest.source} to {guest.target}",
            gate=(
                partial(gates.is_quorate_and_owners_agree, node=guest.target),
                *self._nothing_lost(guest),
                *((partial(keeps_unconfigured_disks, copy=job_place(guest)),) if guest.job else ()),
                partial(guest_marks.is_free_to_change, node=guest.source, vmid=guest.vmid),
                partial(detached.is_not_running, node=guest.source, task=place.task),
                *target_gate(guest),
            ),
            gate_timeout=_GATE_TIMEOUT,
            act=(place.migrate(target, *options, max_parallel=_LIMITS.node),),
            targets=(Target(guest.vmid, Access.INTERRUPTS if guest.type == "lxc" else Access.USES),),
            done=(has_left,),
            settled=(partial(judge, checks=result),) if judge else result,
            timeout=max(STALL_SECONDS, 2.0 * guest.shutdown_timeout),
            transfers=migrations_from(guest.source, guest.vmid),
            watch=(watch_queue(guest.source),),
            diagnosis=migration_diagnosis((guest.vmid,), guest.target, self.storage_map),
            leftovers=partial(guest_repairs, promise=promise_of(guest)),
            expects=expected_findings.migration(guest.source),
            on_resume=OnResume.REPORT if is_way_back else OnResume.REQUIRE,
            revert=Revert.on_undo(undo) if undo else None,
        )


def _hung_task_findings(cluster: Cluster, guest: Migration) -> Iterator[Finding]:
    for task in power_tasks.power_tasks(cluster, guest.source, guest.vmid)[:1]:
        if (task.age or 0) >= _HUNG_TASK_SECONDS:
            message = f"cannot migrate {TYPE_LABELS[guest.type]} {guest.vmid}: {task.description}"
            yield GUEST_IS_LOCKED.finding(str(guest.vmid), message, fix=task.fix)


def _forget_steps(premise: Premise, guests: Iterable[Migration]) -> Iterator[Step]:
    for guest in guests:
        if guest.vmid in premise.recorded:
            yield forget_failover_step(guest.target, [guest.vmid], id=f"forget/{guest.vmid}")


def _orders(plan: MigrationPlan) -> tuple[MoveRequest, ...]:
    """Return the migration requests for HA."""
    return tuple(MoveRequest(MIGRATE, migration.ha, migration.target) for migration in plan.migrations if migration.ha)


def _with_unread_version(cluster: Cluster, guest: Migration, row: GuestMove) -> GuestMove:
    """Return *row* with a note if an unread version keeps the VM's connection states from being migrated."""
    unread = [node for node in (guest.source, guest.target) if not release_of(cluster, node)]
    if not (unread and guest.type == "qemu" and guest.running and not guest.ha):
        return row
    note = f"the version of {unread[0]} could not be read, so the firewall's connection states are not migrated"
    return replace(row, why="; ".join(filter(None, (row.why, note))))


@dataclass(frozen=True, slots=True)
class Migrate(_MigrationProcedure):
    """Migrate guests, with or without a replica on the target. Without a target, use any node with capacity.

    No guest is migrated if a guest that was named explicitly cannot be migrated.
    """

    name = "guest.migrate"
    mode: ClassVar[MigrationMode] = MigrationMode.MIGRATE
    nothing_to_move: ClassVar[str] = "all selected guests are already on the target node"
    action: ClassVar[str] = "migrate {guests} to {to}"


@dataclass(frozen=True, slots=True)
class Switchover(_MigrationProcedure):
    """Migrate guests to the node that has their replicas, after updating the replicas."""

    name = "guest.switchover"
    traits = replace(_MigrationProcedure.traits, depends_on=("replication.states",))
    mode: ClassVar[MigrationMode] = MigrationMode.SWITCHOVER
    action: ClassVar[str] = "switch over {guests} to {to}"


@dataclass(frozen=True, slots=True)
class Failback(_MigrationProcedure):
    """Migrate guests back to a node that has returned."""

    name = "guest.failback"
    traits = replace(_MigrationProcedure.traits, depends_on=("replication.states",), next_task="replication.status")
    mode: ClassVar[MigrationMode] = MigrationMode.FAILBACK
    nothing_to_move: ClassVar[str] = (
        "no guest needs to fail back to {to}: no guest is known to have been failed over from {to}; select other "
        "guests with --guests"
    )
    action: ClassVar[str] = "fail back {guests} to {to}"

    def premise(self, cluster: Cluster) -> Premise:
        premise = _MigrationProcedure.premise(self, cluster)
        # The record of a guest that is still owed a start remains until that start.
        recorded = owed.owed_failbacks(cluster).keys() - owed.owed_starts(cluster).or_else({}).keys()
        return replace(premise, recorded=tuple(guest.vmid for guest in premise.trips if guest.vmid in recorded))

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        """Continue the rescue. Without a recorded failover, a guest whose job has run must be named from now on."""
        yield from _MigrationProcedure.advice(self, outcome)
        if outcome.done:
            yield from rescue.advice_after_run(outcome)
        vmids = ",".join(str(guest.vmid) for guest in outcome.premise.trips if f"enable/{guest.job}" in outcome.acted)
        if vmids and outcome.incomplete:
            repeat = TaskCall("guest.failback --to", self.to, "--guests", vmids)
            yield pvefleet_step("to repeat the failback, name its guests", repeat)
