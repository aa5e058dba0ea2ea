"""The plan for draining a node: which guests move where, which are shut down, and what blocks the drain."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from pvefleet.core.advice import Fix, pvefleet_step, remark, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.drain import GUESTS_CANNOT_MIGRATE
from pvefleet.core.formatting import count, listed
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.reports.runs import GuestMove
from pvefleet.engine.transfer_watch import STALL_SECONDS
from pvefleet.features.guests.placement.prerequisites import migration_doubts
from pvefleet.features.guests.placement.transfer_fit import transfer_findings
from pvefleet.features.guests.provider_findings import planned_storage_impact
from pvefleet.features.guests.startup import shutdown_timeout
from pvefleet.features.guests.steps.downtime import CopyEstimate, impact_line, migration_impact
from pvefleet.features.guests.steps.gates import format_vmids, has_quorum
from pvefleet.features.guests.steps.pending_imports import stale_import_findings
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.ha import resource_steps
from pvefleet.features.ha.crm_commands import idle_crm_findings
from pvefleet.features.ha.suspended_rules import SuspendedRule
from pvefleet.features.maintenance import provider_checks
from pvefleet.features.maintenance.checks import crm_stays_idle
from pvefleet.features.maintenance.guest_verdicts import GuestVerdicts, Medium, StoppedGuest, guest_verdicts
from pvefleet.features.maintenance.options import DrainOptions
from pvefleet.features.migration.destination import Migration
from pvefleet.features.migration.guest_remedies import remedies
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.guests.ownership import unanimous_owners
from pvefleet.model.ha.node_selection import placement_constraints
from pvefleet.model.ha.state import HaModel
from pvefleet.model.verdict import MET, Verdict, blocked, unmet

_MAX_NAMED = 5
Judge = Callable[[DrainOptions], Mapping[str, GuestVerdicts]]
"""Returns the verdicts for each node of a run, as they would be with the given options."""

_SUSPENDING_TASKS = ("node.drain", "node.reboot")


@dataclass(frozen=True, slots=True)
class DrainPlan:
    """The plan for draining one node. A guest's target may change with every poll, which does not invalidate it.

    Attributes:
        through: the node that runs ``ha-manager``.
        going: the guests that are migrated. *migrations* has the details.
        pve_names: the cluster's name for each node.
        within: the seconds for which HA may make no progress in moving its guests.
        by_ha: the guests that HA moves.
        without_failback: the guests of *by_ha* that HA does not bring back.
        shutdown_timeouts: the seconds that each guest of *stops* gets, by guest ID.
        promises: the state of the guests once the node is empty. The stop steps verify the HA guests of *stops*,
            because HA may move those away first.
        suspended: the HA rules that are suspended while the node is drained.
        without_maintenance: the CRM stays idle, so the node is not put into maintenance mode.
        ha_estimates: each guest of *by_ha* with what its migration copies.
    """

    node: str
    through: str
    going: tuple[int, ...]
    stops: tuple[StoppedGuest, ...]
    media: tuple[Medium, ...]
    migrations: tuple[Migration, ...] = field(compare=False)
    pve_names: Mapping[str, str] = field(compare=False)
    within: float = field(compare=False)
    by_ha: tuple[int, ...] = field(default=(), compare=False)
    without_failback: tuple[int, ...] = field(default=(), compare=False)
    shutdown_timeouts: Mapping[str, int] = field(default_factory=dict)
    promises: tuple[GuestPromise, ...] = field(default=(), compare=False)
    suspended: tuple[SuspendedRule, ...] = ()
    without_maintenance: bool = False
    ha_estimates: tuple[tuple[int, CopyEstimate], ...] = field(default=(), compare=False)


def plan_drain(cluster: Cluster, node: str, verdicts: GuestVerdicts) -> DrainPlan:
    """Return the plan for draining *node*, based on the verdicts on its guests."""
    if not (member := has_quorum(cluster, node=node)).met:
        raise Refused(member.why, hint=suggest(TaskCall("cluster.status")))
    through = resource_steps.ha_manager_node(cluster)
    if not through:
        raise Refused("cannot send commands to HA: pmxcfs (/etc/pve) is not writable on any node")
    stopped = {guest.vmid for guest, _ in verdicts.stops}
    return DrainPlan(
        node=node,
        through=through,
        going=tuple(migration.vmid for migration in verdicts.migrations),
        stops=tuple(guest for guest, _ in verdicts.stops),
        media=tuple(verdicts.media),
        migrations=tuple(verdicts.migrations),
        pve_names=cluster.names.cluster_names,
        within=STALL_SECONDS,
        by_ha=tuple(migration.vmid for migration in verdicts.by_ha),
        without_failback=tuple(_without_failback(cluster, verdicts)),
        shutdown_timeouts={
            str(guest.vmid): shutdown_timeout(guest.conf) for guest in cluster.guests if guest.vmid in stopped
        },
        promises=(
            *(GuestPromise(move.vmid, move.type, move.running) for move in (*verdicts.migrations, *verdicts.by_ha)),
            *(GuestPromise(guest.vmid, guest.type, False) for guest, _ in verdicts.stops if guest.ha is None),
        ),
        suspended=verdicts.suspended,
        without_maintenance=crm_stays_idle(cluster),
        ha_estimates=tuple((move.vmid, move.estimate) for move in verdicts.by_ha),
    )


def fails_back(view: HaModel) -> frozenset[str]:
    """Return the HA resources that return to a node after its maintenance. A group overrides the resource's option."""
    by_group = placement_constraints(view).failback
    resources = view.resources.or_else({}).items()
    return frozenset(sid for sid, resource in resources if by_group.get(sid, resource.failback is not False))


def _without_failback(cluster: Cluster, verdicts: GuestVerdicts) -> dict[int, str]:
    """Return the guests that stay where HA moves them, each with that node. A restored rule overrides failback."""
    returning = {sid.partition(":")[2] for sid in fails_back(cluster.ha)}
    returning |= set(map(str, verdicts.by_suspending))
    return {move.vmid: move.target for move in verdicts.by_ha if str(move.vmid) not in returning}


def verdicts_in_turn(
    cluster: Cluster, nodes: Iterable[str], options: DrainOptions
) -> Iterator[tuple[str, GuestVerdicts]]:
    """Judge nodes that are emptied one after another. Guests without failback count where earlier turns leave them."""
    relocated: dict[int, str] = {}
    for node in nodes:
        verdicts = guest_verdicts(cluster, node, options, relocated)
        yield node, verdicts
        relocated = relocated | _without_failback(cluster, verdicts)


def plan_rows(cluster: Cluster, nodes: Iterable[str], options: DrainOptions) -> tuple[GuestMove, ...]:
    """Return the plan's row for each guest of *nodes*, turn by turn."""
    rows = []
    for node, verdicts in verdicts_in_turn(cluster, nodes, options):
        staying = _without_failback(cluster, verdicts)
        for row in verdicts.rows(node):
            note = (
                f"the guest does not return to {node} because HA failback is disabled" if row.guest in staying else ""
            )
            rows.append(replace(row, why="; ".join(filter(None, (row.why, note)))))
    return tuple(rows)


def drain_impact(
    drains: Sequence[DrainPlan], *, until: str, and_back: bool = False, stalled: Sequence[Guest] = ()
) -> tuple[str, ...]:
    """Return the downtime that *drains* cause. Guests that are shut down stay off *until* an event.

    *stalled* is the result of :func:`stalled_guests`.
    """
    vmids = {guest.vmid for guest in stalled}
    promises = (
        promise for drain in drains for promise in drain.promises if promise.type == "lxc" or promise.vmid not in vmids
    )
    stops = (guest for drain in drains for guest in drain.stops)
    copies = {move.vmid: move.estimate for drain in drains for move in drain.migrations}
    copies.update(estimate for drain in drains for estimate in drain.ha_estimates)
    lines = (*migration_impact(promises, copies, and_back=and_back), *impact_line(f"shut down until {until}", stops))
    lines = (*planned_storage_impact(stalled), *lines)
    if rules := list(dict.fromkeys(rule.label for drain in drains for rule in drain.suspended)):
        lines += (f"suspended until {until}: {listed(rules)}",)
    return lines or ("no running guest is affected",)


def stalled_guests(cluster: Cluster, drains: Sequence[DrainPlan], *, powers_off: bool) -> list[Guest]:
    """Return the running guests whose storage goes down during *drains*. With *powers_off*, the nodes go down too."""
    stalled = []
    for drain in drains:
        stopped = {guest.vmid for guest in drain.stops}
        stalled += provider_checks.drain_outage(cluster, drain.node, stopped, powers_off=powers_off)[1]
    return stalled


def can_be_drained(
    cluster: Cluster, *, planned: DrainPlan, options: DrainOptions, accepted: Collection[str]
) -> Verdict:
    """Check again that every running guest can leave the node, except those that the plan shuts down."""
    node = planned.node
    try:
        verdicts = guest_verdicts(cluster, node, options)
    except Refused as unread:
        return unmet(unread.message)
    allowed = {guest.vmid for guest in planned.stops}
    staying = [(guest.vmid, guest.why) for guest in verdicts.blocked]
    staying += [(guest.vmid, why) for guest, why in verdicts.stops if guest.vmid not in allowed]
    if staying:
        why = "; ".join(f"cannot migrate guest {vmid} off {node}: {why}" for vmid, why in staying[:_MAX_NAMED])
        others = len(cluster.membership.peers) - 1
        refusals = (sum(fit.is_lasting_refusal for fit in verdicts.fits.get(vmid, {}).values()) for vmid, _ in staying)
        return blocked(why) if others in refusals else unmet(why)
    if unplanned := [rule.label for rule in verdicts.suspended if rule not in planned.suspended]:
        return blocked(f"{listed(unplanned)} now keeps guests from leaving {node}, but the plan does not suspend it")
    for finding in verdicts.unknown_findings(node):
        if f"{finding.code}:{finding.subject}" not in accepted:
            return unmet(finding.message)
    return MET


def drain_findings(cluster: Cluster, node: str, options: DrainOptions) -> Iterator[Finding]:
    """Yield the findings that block the drain of *node*."""
    return findings_in_turn(cluster, (node,), options, ("node.drain", node))


def findings_in_turn(
    cluster: Cluster,
    nodes: Sequence[str],
    options: DrainOptions,
    command: Sequence[str],
    idle: Collection[str] = (),
    *,
    powers_off: bool = False,
) -> Iterator[Finding]:
    """Yield the findings that block emptying *nodes* one after another.

    Args:
        command: the task and its arguments, without the options of *options*, for fixes that repeat it.
        idle: nodes that are expected to be skipped, so that their guests may be unable to leave.
        powers_off: each node is rebooted or powered off once it is empty.
    """
    yield from idle_crm_findings(cluster)
    pairs: set[tuple[str, str]] = set()
    for node, verdicts in verdicts_in_turn(cluster, nodes, options):
        moves = (*verdicts.migrations, *verdicts.by_ha)
        yield from migration_doubts(cluster, {move.vmid: move.target for move in moves})
        yield from verdicts.unknown_findings(node)
        yield from provider_checks.outage_findings(cluster, node, verdicts, powers_off=powers_off)
        pairs.update((node, move.target) for move in moves)
    yield from transfer_findings(cluster, pairs)
    # HA chooses the targets of its guests, so every node counts.
    leaving = [vmid for vmid, owner in unanimous_owners(cluster).or_else({}).items() if owner in nodes]
    yield from stale_import_findings(
        cluster, ((node.name, vmid) for node in cluster.responding_nodes for vmid in leaving)
    )

    def judge(tried: DrainOptions) -> dict[str, GuestVerdicts]:
        return {node: verdicts for node, verdicts in verdicts_in_turn(cluster, nodes, tried) if node not in idle}

    yield from blocked_guests_findings(cluster, judge, options, command)


def blocked_guests_findings(
    cluster: Cluster, judge: Judge, options: DrainOptions, command: Sequence[str]
) -> Iterator[Finding]:
    """Yield a finding for each node whose guests cannot all leave. One fix covers all nodes, as one command does.

    Args:
        command: the refused task and its arguments, without the options of *options*.
    """
    refused = {node: verdicts for node, verdicts in judge(options).items() if verdicts.blocked}
    if not refused:
        return
    advice, retry = _advice(cluster, judge, options, command)
    fix = (*advice, pvefleet_step("Then check the plan again", TaskCall("{retry}")))
    for node, verdicts in refused.items():
        vmids = [guest.vmid for guest in verdicts.blocked]
        message = f"{count(len(vmids), 'guest')} cannot be migrated off {node}: {', '.join(map(str, vmids))}"
        placeable = ", ".join(map(str, verdicts.by_memory))
        scheduler = f"the basic HA scheduler only counts guests; with crs: ha=static, HA could place {placeable}"
        evidence = [scheduler] if placeable else []
        if len(refused) > 1:
            # Findings with the same message are printed as one, so the fix appears once.
            message, evidence = f"{node}: {GUESTS_CANNOT_MIGRATE.name}", [message, *evidence]
        yield GUESTS_CANNOT_MIGRATE.finding(node, message, evidence, fix=fix, retry=retry)


def _advice(
    cluster: Cluster, judge: Judge, options: DrainOptions, command: Sequence[str]
) -> tuple[Fix, tuple[str, ...]]:
    """Return the advice and the next command. An option is offered only if it helps, and ``--stop-rest`` is last."""
    given = judge(options).values()
    staying = {guest.vmid for verdicts in given for guest in verdicts.blocked}
    # A node that is emptied permanently never returns, so a suspended rule would never be restored.
    best = judge(replace(options, eject=True, suspend_rules=not options.include_stopped)).values()
    by_rules = [] if options.suspend_rules else sorted(staying & {vmid for turn in best for vmid in turn.by_suspending})
    ejectable = [] if options.eject else sorted(staying & {medium.vmid for turn in best for medium in turn.media})
    advised = replace(
        options, eject=options.eject or bool(ejectable), suspend_rules=options.suspend_rules or bool(by_rules)
    )
    remaining = judge(advised).values()
    stoppable = sorted({vmid for verdicts in remaining for vmid in verdicts.stoppable})

    # The options are remarks, because the final command already contains them.
    steps = []
    if by_rules:
        rules = listed(list(dict.fromkeys(rule.label for verdicts in remaining for rule in verdicts.suspended)))
        lead = "Add" if command[0] in _SUSPENDING_TASKS else "Drain the node first, with"
        command = command if command[0] in _SUSPENDING_TASKS else ("node.drain", *command[1:])
        steps.append(
            remark(f"{lead} --suspend-rules to suspend {rules} temporarily and migrate {format_vmids(by_rules)}")
        )
    if ejectable:
        steps.append(remark(f"Add --eject to eject the local ISO images from {format_vmids(ejectable)}"))
    steps += remedies(
        cluster, {guest.vmid: turn.fits.get(guest.vmid, {}) for turn in remaining for guest in turn.blocked}
    )
    if stoppable:
        steps.append(remark(f"Otherwise, add --stop-rest to shut down {format_vmids(stoppable)}"))
    elif by_rules and all(any(vmid in verdicts.stoppable for verdicts in given) for vmid in by_rules):
        steps.append(
            remark(f"If no rule may be suspended, add --stop-rest instead to shut down {format_vmids(by_rules)}")
        )
    flags = {
        "--suspend-rules": advised.suspend_rules,
        "--eject": advised.eject,
        "--stop-rest": advised.stop_rest or bool(stoppable),
    }
    return tuple(steps), (*command, *(flag for flag, needed in flags.items() if needed), "--plan")
