"""``node.reboot``: drain and reboot one node at a time, and return its guests before the next node's turn.

With ``--update``, the node's packages are upgraded before the reboot. The run stops at the first node that fails or
does not return. That node's guests then keep running on other nodes.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from functools import partial

from pvefleet.core.advice import NextStep, native_step, pvefleet_step, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.reboots import RESUME_FROM_ANOTHER_HOST
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import expected_findings
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import NothingToDo, Procedure
from pvefleet.engine.reports.runs import Details, RunState
from pvefleet.engine.special_hosts import SpecialHosts
from pvefleet.engine.state_machine import Phase
from pvefleet.engine.steps import ActionStep, Step, StepWithGoal
from pvefleet.engine.transfer_watch import ALL_MIGRATIONS, migrations_from
from pvefleet.features.guests.steps import guest_state
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.ha import disarm_steps
from pvefleet.features.maintenance import (
    boot_gate,
    ceph_steps,
    checks,
    node_outage,
    node_steps,
    provider_checks,
    rule_steps,
    stop_steps,
    unplanned_guests,
    update_need,
    update_packages,
)
from pvefleet.features.maintenance.ceph_steps import CephBefore
from pvefleet.features.maintenance.drain_plan import (
    DrainPlan,
    can_be_drained,
    drain_impact,
    plan_drain,
    plan_rows,
    stalled_guests,
    verdicts_in_turn,
)
from pvefleet.features.maintenance.guest_verdicts import GuestVerdicts
from pvefleet.features.maintenance.options import DrainOptions
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.nodes import next_boot
from pvefleet.model.quorum import qdevice, votes
from pvefleet.model.quorum.timers import cluster_timers
from pvefleet.model.verdict import passes_or_is_obsolete

_BOOT_TIMEOUT = 1200.0
"""Seconds. A server with a lot of memory needs minutes before it even begins to boot."""
_MIN_STABLE_SECONDS = 3.0
_HA_ROUND = 12.0
"""Seconds in which the CRM completes one round and begins to bring guests back."""
_CAPACITY_TIMEOUT = 900.0
"""Seconds to wait for a backup to end, or for memory that the previous turn's guests still hold."""


@dataclass(frozen=True, slots=True)
class Turn:
    """One node's turn.

    Attributes:
        boot: the node's boot ID before the reboot.
        rests: the node was already in maintenance mode, and stays in it.
        lists: how many times pvefleet had run ``apt-get update`` on the node before.
        blocked: a guest cannot leave the node. The plan is allowed only because it expects to skip the node.
    """

    emptied: DrainPlan
    boot: str
    rests: bool
    lists: int = 0
    blocked: bool = False


@dataclass(frozen=True, slots=True)
class Premise:
    """The turns in order, whether a QDevice votes, and for how long the cluster must be stable after a reboot."""

    turns: tuple[Turn, ...]
    device: bool
    hold: float = field(compare=False)
    ceph: CephBefore | None = None
    checks_boot: bool = False
    """False in a run of a release that had no step for the boot check."""


@dataclass(frozen=True, slots=True)
class Reboot(Procedure[Premise]):
    """Reboot nodes, one after another.

    Attributes:
        here: the name of the host on which the run was started.
        update: upgrade each node's packages before its reboot.
        if_needed: skip the nodes that have no pending kernel and, with *update*, nothing to upgrade.
    """

    name = "node.reboot"
    traits = node_outage.TRAITS

    nodes: tuple[str, ...]
    stop_rest: bool = False
    eject: bool = False
    here: str = ""
    accepted: tuple[str, ...] = ()
    update: bool = False
    if_needed: bool = False
    suspend_rules: bool = False

    @property
    def summary(self) -> str:
        return f"{'update and ' if self.update else ''}reboot {', '.join(self.nodes)}{' if needed' * self.if_needed}"

    @property
    def drain_options(self) -> DrainOptions:
        """The operator's drain options."""
        return DrainOptions(self.stop_rest, self.eject, suspend_rules=self.suspend_rules)

    @property
    def special_hosts(self) -> SpecialHosts:
        """A node that does not return must not prevent aborting the run."""
        return SpecialHosts(optional_for_undo=self.nodes)

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Yield the blockers for all nodes, before the first node goes down."""
        command = (self.name, *self.nodes, *("--update",) * self.update, *("--if-needed",) * self.if_needed)
        order = self._order(cluster)
        if not order:
            return
        if not self.if_needed:
            yield from update_need.cheaper_remedies(cluster, self.nodes, update=self.update)
        idle = self._idle_nodes(cluster)
        yield from node_outage.findings(cluster, order, self.drain_options, here="", command=command, idle=idle)
        yield from ceph_steps.recovery_findings(cluster, order)
        yield from provider_checks.replica_findings(cluster, order)
        yield from boot_gate.findings(cluster, [node for node in order if node not in idle])
        for node in (name for name in order if self._runs_on(cluster, name)):
            yield RESUME_FROM_ANOTHER_HOST.finding(
                node, f"{node} is rebooted last, after you resume the run from another host"
            )
        if self.update:
            yield from update_packages.findings(cluster, self.nodes)

    def late_findings(self, cluster: Cluster) -> Iterator[Finding]:
        return boot_gate.findings(cluster, self.nodes)

    def plan_details(self, premise: Premise | None, cluster: Cluster) -> Details:  # noqa: ARG002
        packages = tuple(update_need.pending_packages(cluster, node) for node in self.nodes if self.update)
        return Details(guests=plan_rows(cluster, self._order(cluster), self.drain_options), packages=packages)

    def premise(self, cluster: Cluster) -> Premise:
        if self.if_needed and (
            unread := [node for node in self.nodes if update_need.needs_reboot(cluster, node) is None]
        ):
            raise Refused(f"it is unknown whether {listed(unread)} must be rebooted: the kernels could not be read")
        order = self._order(cluster)
        if not order:
            raise NothingToDo(f"no kernel is pending on {listed(self.nodes)}")
        timers = cluster_timers(cluster)
        if timers is None:
            raise Refused("the corosync timeouts could not be read on any node")
        turns = tuple(
            self._turn_of(cluster, *judged) for judged in verdicts_in_turn(cluster, order, self.drain_options)
        )
        hold = max(_MIN_STABLE_SECONDS, 2 * (timers.worst_case - timers.token))
        ceph = ceph_steps.state_before(cluster, order)
        return Premise(turns, qdevice.is_qdevice_voting(cluster).met, hold, ceph, checks_boot=True)

    def _turn_of(self, cluster: Cluster, node: str, verdicts: GuestVerdicts) -> Turn:
        """Return the turn of *node*: its drain plan, and the boot ID by which its reboot is recognized."""
        drain, machine = plan_drain(cluster, node, verdicts), cluster.machines.get(node)
        if machine is None:
            raise Refused(f"the boot ID of {node} could not be read")
        lists = update_packages.apt_update_count(cluster, node) if self.update else 0
        if lists is None:
            raise Refused(f"the package status of {node} could not be read")
        rests = checks.in_maintenance(cluster, node=node).met
        return Turn(drain, machine.boot_id, rests, lists, blocked=bool(verdicts.blocked))

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:
        node = self.nodes[0] if len(self.nodes) == 1 else "the guest's node"
        until = f"{node} has {'been updated and ' if self.update else ''}rebooted"
        idle = self._idle_nodes(cluster)
        drains = [turn.emptied for turn in premise.turns if turn.emptied.node not in idle]
        stalled = stalled_guests(cluster, drains, powers_off=True)
        lines = drain_impact(drains, until=until, and_back=True, stalled=stalled) if drains else ()
        if not idle:
            return lines
        if not self.update:
            return (*lines, f"skipped, because no kernel is pending: {listed(idle)}")
        return (*lines, f"skipped, or drained as shown above if apt-get update finds an upgrade: {listed(idle)}")

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield one lane, so that a node's turn begins only after the previous node has its guests back."""
        first: list[Step] = [update_packages.apt_update_step(_update_counts(premise))] if self.update else []
        steps: list[Step] = []
        for turn in premise.turns:
            node, turn_steps = turn.emptied.node, list(self._turn(turn, premise))
            if self.update and self.if_needed:
                first.append(
                    update_need.decision_step(node, turn.lists, turn_steps, reboots=True, blocked=turn.blocked)
                )
            steps += turn_steps
        yield Lane((*first, *ceph_steps.with_noout(steps, premise.ceph, by=f"{self.name} {','.join(self.nodes)}")))

    def _turn(self, turn: Turn, premise: Premise) -> Iterator[Step]:
        """Yield the steps for one node. The steps before the reboot are not repeated after it."""
        end_maintenance = _end_maintenance_step(turn)
        yield from self._drain_steps(turn, end_maintenance)
        if self.update:
            node = turn.emptied.node
            nothing_runs = partial(unplanned_guests.nothing_runs, node=node, targets=_targets(turn, premise))
            is_empty = (partial(checks.ha_guests_have_left, node=node), nothing_runs)
            yield _before_reboot(update_packages.lists_step(node, turn.lists), turn)
            upgrade = update_packages.upgrade_step(node, turn.lists).with_gate(*is_empty, timeout=turn.emptied.within)
            yield _before_reboot(upgrade, turn)
            if premise.checks_boot:
                yield boot_gate.check_step(node, self.accepted)
        yield self._reboot(turn, premise)
        if end_maintenance:
            yield end_maintenance
        yield from self._return_steps(turn)
        boots = {other.emptied.node: other.boot for other in premise.turns}
        yield from ceph_steps.recovery_steps(premise.ceph, turn.emptied.node, boots, may_skip_nodes=self.if_needed)
        holds_noout = premise.ceph is not None and not premise.ceph.noout
        promises = _promises_after(turn, premise)
        yield from guest_state.verification_step(promises, id=f"verify/{turn.emptied.node}", open_run=holds_noout)

    def _order(self, cluster: Cluster) -> tuple[str, ...]:
        """Return the nodes in the order of their turns: the CRM master late, and the local node last."""
        order = votes.corosync_restart_order(cluster, self.nodes)
        if self.if_needed and not self.update:
            order = tuple(node for node in order if not update_need.is_idle(cluster, node, update=False))
        return tuple(sorted(order, key=lambda node: self._runs_on(cluster, node)))

    def _idle_nodes(self, cluster: Cluster) -> list[str]:
        """Return the nodes that ``--if-needed`` skips according to their current package lists."""
        return [
            node for node in self.nodes if self.if_needed and update_need.is_idle(cluster, node, update=self.update)
        ]

    def _runs_on(self, cluster: Cluster, node: str) -> bool:
        machine = cluster.machines.get(node)
        return next_boot.runs_on_or_through(cluster, node) or (machine is not None and machine.hostname == self.here)

    def _drain_steps(self, turn: Turn, end_maintenance: ActionStep | None) -> Iterator[Step]:
        """Yield the steps that empty a node. Capacity is checked before the first, and before HA moves its guests."""
        planned = turn.emptied
        capacity = partial(can_be_drained, planned=planned, options=self.drain_options, accepted=self.accepted)
        # run.clean leaves the guests where they are.
        stops = [
            step for guest in planned.stops for step in stop_steps.stop_steps(guest, planned, start_on_abort=False)
        ]
        steps = [_before_reboot(step, turn) for step in (*node_steps.eject_steps(planned), *stops)]
        steps += node_steps.suspend_steps(planned, restored_in_lane=True)
        maintenance = node_steps.maintenance_step(planned, ended_by=end_maintenance) if end_maintenance else None
        if maintenance:
            steps.append(maintenance)
        steps += [_before_reboot(step, turn) for step in node_steps.migration_steps(planned)]
        for step in steps:
            if step is steps[0] or step is maintenance:
                yield step.with_gate(capacity, timeout=_CAPACITY_TIMEOUT)
            else:
                yield step

    def _return_steps(self, turn: Turn) -> Iterator[Step]:
        drain = turn.emptied

        yield from (stop_steps.start_step(guest, drain.node, drain.through) for guest in drain.stops)
        for migration in drain.migrations:
            # The step does not move a guest that an operator has stopped or started.
            as_planned = partial(checks.is_in_planned_state, migration=migration)
            step = node_steps.migrate_back_step(migration, drain.pve_names, allow_maintenance=turn.rests)
            yield step.with_gate(as_planned)
        pve_name = drain.pve_names[drain.node]
        for rule in drain.suspended:
            yield from rule_steps.restore_steps(rule, drain.node, pve_name, drain.through, drain.within)

    def _reboot(self, turn: Turn, premise: Premise) -> ActionStep:
        node = turn.emptied.node
        return ActionStep(
            id=f"reboot/{node}",
            title=f"reboot {node} and wait for it to rejoin the cluster",
            gate=(
                partial(next_boot.can_observe_reboot, node=node),
                *node_outage.outage_gate(turn.emptied, self.accepted, _targets(turn, premise)),
                partial(boot_gate.has_no_known_boot_failure, node=node, accepted=self.accepted),
            ),
            gate_timeout=turn.emptied.within,
            gate_transfers=migrations_from(node),
            act=(node_outage.reboot(node),),
            stops_node=node,
            done=(partial(node_outage.has_rebooted, node=node, since=turn.boot),),
            settled=(
                cluster_health.all_nodes_are_members,
                cluster_health.all_links_connected,
                partial(cluster_health.is_pmxcfs_writable, node=node),
                cluster_health.is_ha_settled,
                *((qdevice.is_qdevice_voting,) if premise.device else ()),
                *ceph_steps.node_return_checks(premise.ceph),
            ),
            steady=cluster_health.ring_ids,
            timeout=_BOOT_TIMEOUT,
            expects=expected_findings.outage(node),
            stable_for=premise.hold,
        )

    def run_details(self, outcome: Outcome[Premise]) -> Details:
        return update_need.package_results(outcome, _update_counts(outcome.premise)) if self.update else Details()

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        for row in self.run_details(outcome).packages:
            if outcome.done and row.needs_reboot:
                text = f"{row.node} did not boot kernel {row.kernel}; check its boot loader"
                yield native_step(text, "proxmox-boot-tool kernel list", node=row.node)
        if outcome.incomplete:
            yield from self._unfinished_work(outcome)
        for verb, _, node in (step.partition("/") for step in outcome.stuck):
            if verb == "reboot":
                yield from node_outage.no_return_advice(node)
            yield from update_packages.apt_log_hint(verb, (node,) if node else self.nodes)

    def _unfinished_work(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        """Name the guests that the run has stopped or moved away, and the nodes that it has not rebooted."""
        drains = [turn.emptied for turn in outcome.premise.turns]
        remaining = [drain.node for drain in drains if f"reboot/{drain.node}" not in outcome.acted]
        for drain in drains:
            if stopped := stop_steps.stopped_guests_advice(drain, outcome):
                yield from stopped
            elif drain.node in remaining and any(f"move/{guest.vmid}" in outcome.acted for guest in drain.migrations):
                text = f"bring back the guests that have left {drain.node}"
                yield from stop_steps.undrain_advice(text, drain.node, outcome)
        # A resume of a closed run would reboot the finished nodes again.
        was_blocked = outcome.state is RunState.CLEANED and Phase.REFUSED in outcome.phases.values()
        continues = was_blocked or (outcome.failed and len(remaining) < len(drains))
        if remaining and (continues or len(remaining) < len(drains)):
            command = TaskCall("node.reboot", *remaining, *self._flags())
            how = "If you abort the run, continue with" if outcome.is_open else "Continue with"
            yield pvefleet_step(f"some nodes were not rebooted. {how}", command)
            yield from (suggest(command),) if continues else ()
        for drain in drains if was_blocked else ():
            if drain.node not in remaining and any(f"home/{vmid}" not in outcome.acted for vmid in drain.going):
                text = f"bring back the guests that have left {drain.node}"
                yield from stop_steps.undrain_advice(text, drain.node, outcome)

    def _flags(self) -> tuple[str, ...]:
        return (*self.drain_options.flags, *("--update",) * self.update, *("--if-needed",) * self.if_needed)


def _targets(turn: Turn, premise: Premise) -> tuple[set[str], set[str]]:
    """Return where an unplanned guest may go. The nodes that are not rebooted later come first."""
    later = {other.emptied.node for other in premise.turns[premise.turns.index(turn) + 1 :]}
    return turn.emptied.pve_names.keys() - later, later


def _update_counts(premise: Premise) -> dict[str, int]:
    return {turn.emptied.node: turn.lists for turn in premise.turns}


def _end_maintenance_step(turn: Turn) -> ActionStep | None:
    """Return the step that ends the maintenance mode of the turn, or None if the turn does not enable that mode."""
    drain = turn.emptied
    if turn.rests or drain.without_maintenance:
        return None
    staying = f", except {listed(drain.without_failback)} (failback is disabled)" if drain.without_failback else ""
    return node_steps.end_maintenance_step(
        drain.node,
        drain.pve_names[drain.node],
        drain.through,
        title=f"disable maintenance mode on {drain.node}, so that HA migrates its guests back{staying}",
        # HA brings its guests back by itself, and the next node must wait for that.
        settled=(disarm_steps.no_resource_in_transition,),
        timeout=drain.within,
        transfers=ALL_MIGRATIONS,
        stable_for=_HA_ROUND,
    )


def _promises_after(turn: Turn, premise: Premise) -> tuple[GuestPromise, ...]:
    """Return the promises for the guests of this turn and of all earlier ones. HA chooses the node of an HA guest."""
    promises: dict[int, GuestPromise] = {}
    for done in premise.turns[: premise.turns.index(turn) + 1]:
        planned = done.emptied
        for promise in planned.promises:
            promises[promise.vmid] = replace(promise, node="" if promise.vmid in planned.by_ha else planned.node)
        for guest in planned.stops:
            promises[guest.vmid] = GuestPromise(guest.vmid, guest.type, True, "" if guest.ha else planned.node)
    return tuple(promises.values())


def _before_reboot(step: StepWithGoal, turn: Turn) -> StepWithGoal:
    """Return *step* so that a resumed run does not repeat it after the reboot."""
    has_rebooted = partial(node_outage.has_rebooted, node=turn.emptied.node, since=turn.boot)
    return step.wrap_done(partial(passes_or_is_obsolete, later=has_rebooted))
