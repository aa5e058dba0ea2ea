"""Steps that drain a node and reverse the drain: maintenance mode, migrations and ejected ISO images."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Unpack

from pvefleet.engine import expected_findings
from pvefleet.engine.commands import Command
from pvefleet.engine.consequences import maintenance_mode
from pvefleet.engine.lanes import Lane, Use, steps_of
from pvefleet.engine.steps import (
    ActionOptions,
    ActionStep,
    DecisionStep,
    Revert,
    Step,
    StepWithGoal,
    VerificationStep,
)
from pvefleet.engine.targets import Target
from pvefleet.engine.transfer_watch import migrations_from
from pvefleet.features.guests.steps import gates, guest_state
from pvefleet.features.guests.steps.diagnosis import evacuation_diagnosis
from pvefleet.features.guests.steps.pending_imports import no_stale_import
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.ha.crm_commands import crm_accepts_commands
from pvefleet.features.maintenance import checks, rule_steps
from pvefleet.features.maintenance.drain_plan import DrainPlan
from pvefleet.features.maintenance.guest_verdicts import Medium
from pvefleet.features.migration.destination import Migration
from pvefleet.features.migration.migrate_and_failback import Migrate
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import MET, Check, Verdict, first_unmet, unmet

_ORDER_SECONDS = 30.0
"""The timeout of each ``ha-manager`` call, which waits up to 10 s for its lock."""
_HA_TIMEOUT = 120.0
"""HA works in rounds of 10 s, and an idle CRM has to become active first."""
_GATE_TIMEOUT = 900.0


def maintenance_step(premise: DrainPlan, *, ended_by: ActionStep | None = None) -> ActionStep:
    """Return the step that enables maintenance mode until the later step *ended_by* or until ``node.undrain``."""
    node, pve_name, through = premise.node, premise.pve_names[premise.node], premise.through
    return ActionStep(
        id=f"maintenance/{node}",
        title=f"enable maintenance mode on {node}, so that HA migrates its guests away",
        gate=(
            crm_accepts_commands,
            partial(cluster_health.is_pmxcfs_writable, node=through),
            partial(no_stale_import_on_targets, node=node),
            partial(checks.is_not_leaving_maintenance, node=node),
        ),
        gate_timeout=_HA_TIMEOUT,
        act=(_order(through, "enable", pve_name),),
        consequences=maintenance_mode(node, enabled=True),
        done=(partial(checks.in_maintenance, node=node),),
        timeout=_HA_TIMEOUT,
        expects=expected_findings.maintenance(node, until=f"service/{node}"),
        revert=Revert.in_lane(ended_by) if ended_by else Revert.on_abort(end_maintenance_step(node, pve_name, through)),
    )


def no_stale_import_on_targets(cluster: Cluster, *, node: str) -> Verdict:
    """Check every node to which HA could migrate a guest of *node*. In a rolling run, the plan may be hours old."""
    leaving = [vmid for vmid, (owner, _) in cluster.ha.guests.value.items() if owner == node]
    targets = (member.name for member in cluster.quorate_nodes if member.name != node)
    return no_stale_import(cluster, places=((target, vmid) for target in targets for vmid in leaving))


def end_maintenance_step(
    node: str,
    pve_name: str,
    through: str,
    *,
    title: str = "",
    settled: tuple[Check, ...] = (),
    timeout: float = _HA_TIMEOUT,
    **options: Unpack[ActionOptions],
) -> ActionStep:
    """Return the step that disables maintenance mode. HA then brings back the guests that it has moved away."""
    return ActionStep(
        id=f"service/{node}",
        title=title or f"disable maintenance mode on {node}, so that HA migrates its guests back",
        gate=(crm_accepts_commands, partial(cluster_health.is_pmxcfs_writable, node=through)),
        act=(_order(through, "disable", pve_name),),
        consequences=maintenance_mode(node, enabled=False),
        done=(partial(checks.in_service, node=node),),
        settled=settled,
        timeout=timeout,
        expects=expected_findings.maintenance(node),
        **options,
    )


def wait_for_ha_step(premise: DrainPlan, *, done: Sequence[Check] = ()) -> VerificationStep:
    """Return the step that waits until HA has moved its own guests, and until the checks *done* pass."""
    return VerificationStep(
        id=f"left/{premise.node}",
        title=f"wait until the HA guests have left {premise.node} and its watchdog is released",
        done=(partial(checks.ha_guests_have_left, node=premise.node), *done),
        timeout=premise.within,
        diagnosis=evacuation_diagnosis(premise.node),
        transfers=migrations_from(premise.node),
    )


def suspend_steps(premise: DrainPlan, *, restored_in_lane: bool = False) -> tuple[ActionStep, ...]:
    """Return the steps that suspend the HA rules that block the drain.

    *restored_in_lane* means that :func:`.rule_steps.restore_steps` follow in the same lane.
    """
    return tuple(
        rule_steps.suspend_step(rule, premise, restored_in_lane=restored_in_lane) for rule in premise.suspended
    )


def _order(through: str, verb: str, pve_name: str) -> Command:
    argv = ("ha-manager", "crm-command", "node-maintenance", verb, pve_name)
    return Command(through, argv, _ORDER_SECONDS)


def migration_lane(migration: Migration, pve_names: Mapping[str, str], *, target_returns: bool = False) -> Lane:
    """Return the lane that migrates a guest. Its undo migrates the guest back.

    With *target_returns*, the lane waits for another lane to disable maintenance mode on its target.
    """
    accepts = partial(checks.accepts_guests, node=migration.target, is_returning=target_returns)
    undo = migrate_back_step(migration, pve_names, allow_maintenance=True)
    move = _move_step(migration, pve_names, accepts, undo=undo)
    move = move.with_gate(partial(checks.is_in_planned_state, migration=migration))
    return Migrate(migration.target, str(migration.vmid)).guest_lane(migration, move)


def migrate_back_step(migration: Migration, pve_names: Mapping[str, str], *, allow_maintenance: bool) -> ActionStep:
    """Return the step that migrates a guest back. A replication job to its new node has been reversed by then.

    With *allow_maintenance*, the original node may still be in maintenance mode, because undoing a drain disables that
    last.
    """
    home = replace(migration, source=migration.target, target=migration.source, in_the_way=(), tight="")
    gate = () if allow_maintenance else (partial(checks.accepts_guests, node=home.target),)
    return _move_step(home, pve_names, *gate)


def _move_step(move: Migration, names: Mapping[str, str], *gate: Check, undo: ActionStep | None = None) -> ActionStep:
    """Return the step of ``guest.migrate`` with a further *gate*, and the check that the guest still fits."""
    arrived = partial(_arrived_or_rolled_back, migration=move)
    step = Migrate(move.target, str(move.vmid)).move_step(move, names[move.target], arrived, undo)
    fits = partial(checks.still_fits, vmid=move.vmid, node=move.target, unverified=move.unverified)
    return step.with_gate(*gate, fits, timeout=_GATE_TIMEOUT)


def _arrived_or_rolled_back(cluster: Cluster, *, checks: tuple[Check, ...], migration: Migration) -> Verdict:
    """Check a migration. A failed one that left the guest unlocked and as it was needs no manual intervention."""
    verdict = first_unmet(checks, cluster)
    if not verdict.final:
        return verdict
    unchanged = gates.arrived_on_target(
        cluster, guest=replace(migration, target=migration.source), runs=migration.running
    )
    return replace(verdict, undone=unchanged.met)


def eject_steps(premise: DrainPlan) -> list[ActionStep]:
    """Return the steps that eject the local ISO images of all VMs."""
    return [eject_step(premise, vmid) for vmid in dict.fromkeys(medium.vmid for medium in premise.media)]


def migration_steps(premise: DrainPlan) -> list[StepWithGoal]:
    """Return the steps that migrate the non-HA guests one after another."""
    lanes = (migration_lane(migration, premise.pve_names) for migration in premise.migrations)
    return [step for step in steps_of(lanes) if not isinstance(step, DecisionStep)]


def eject_step(premise: DrainPlan, vmid: int) -> ActionStep:
    """Return the step that ejects the local ISO images of one VM."""
    node, media = premise.node, [medium for medium in premise.media if medium.vmid == vmid]
    return ActionStep(
        id=f"eject/{vmid}",
        title=f"eject the local ISO image {', '.join(medium.name for medium in media)} from VM {vmid}",
        gate=(partial(cluster_health.is_pmxcfs_writable, node=node),),
        act=tuple(
            Command(node, ("qm", "set", str(vmid), f"--{medium.drive}", "none,media=cdrom"), _ORDER_SECONDS)
            for medium in media
        ),
        targets=(Target(vmid),),
        done=(partial(checks.passes_or_guest_left, checks=(partial(_ejected, media=media),), node=node, vmid=vmid),),
        timeout=_HA_TIMEOUT,
    )


def _ejected(cluster: Cluster, *, media: Sequence[Medium]) -> Verdict:
    for medium in media:
        guest = cluster.guests_by_vmid.get(medium.vmid)
        if guest is None or guest.conf is None:
            return unmet(f"the configuration of guest {medium.vmid} could not be read")
        if (guest.conf.get(medium.drive) or "").startswith(medium.name):
            return unmet(f"{medium.name} is still in drive {medium.drive} of VM {medium.vmid}")
    return MET


def then_verify(
    lanes: Iterable[Lane],
    promises: Sequence[GuestPromise],
    node: str,
    *,
    before: Sequence[Step] = (),
    give_up: Sequence[Check] = (),
) -> Iterator[Lane]:
    """Yield *lanes*, and a last lane that verifies *promises* after all of them have ended.

    Unlike a ``final`` lane it also runs after a failure: a failed migration must not hide an HA guest that is down.

    Args:
        before: steps that the last lane runs first.
        give_up: checks that fail permanently if waiting for *promises* cannot help.
    """
    uses = []
    for number, lane in enumerate(lanes):
        # Each lane holds a use of its own. The last lane needs them all, so it cannot begin earlier.
        uses.append(Use(f"lane:{number}"))
        yield replace(lane, uses=(*lane.uses, uses[-1]))
    verify = guest_state.verification_step(promises, id=f"verify/{node}", give_up=give_up)
    if steps := (*before, *verify):
        yield Lane(steps, tuple(uses))
