"""Steps that take over the guests of a failed node: replication jobs, HA, disks, configurations and locks.

Each step uses one script for all guests of a node, so that fifty guests do not take fifty round trips. The result for
each guest is read from the cluster, never from the script.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.formatting import listed
from pvefleet.core.grouping import grouped
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import attempts, expected_findings
from pvefleet.engine.commands import REFUSED, Command
from pvefleet.engine.steps import ActionStep, OnResume, Revert
from pvefleet.engine.targets import guest_targets, guests_of_jobs, resource_targets
from pvefleet.facts.runs.detached import FOLDER
from pvefleet.features.failover import takeover_checks
from pvefleet.features.failover.decision import Relocated
from pvefleet.features.failover.prepare_disks import (
    IS_HELD_BY_HA,
    preparation_target,
    preparation_title,
    prepare_command,
)
from pvefleet.features.guests.locks.removal import unlock_command
from pvefleet.features.guests.placement.replica_fit import reenabling_loses_no_data
from pvefleet.features.guests.replicas import jobs as replication_jobs
from pvefleet.features.guests.steps import gates
from pvefleet.features.guests.steps.guest_lanes import PlacedGuest
from pvefleet.features.ha import release_guests
from pvefleet.features.ha.release_guests import ResourceInError
from pvefleet.features.replication.steps import COMMAND_TIMEOUT, STEP_TIMEOUT
from pvefleet.model import cluster_health
from pvefleet.model.guests.guest import CONFIG_DIRECTORIES
from pvefleet.model.quorum import departure
from pvefleet.model.quorum import expected_votes as expected
from pvefleet.model.runs import detached_tasks as detached_rules
from pvefleet.model.verdict import Check

_MOVE_SECONDS = 5.0
"""A rename in /etc/pve takes milliseconds, but it waits for the other nodes if the cluster is under load."""
PROPAGATION_SECONDS = 15.0
"""Seconds until every node sees a change in /etc/pve."""

_MOVE = shell_script(
    __package__,
    "move_configs.sh",
    attempts.RECORD_FUNCTION,
    IS_HELD_BY_HA,
    FOLDER=FOLDER,
    MOVE_SECONDS=round(_MOVE_SECONDS),
    REFUSED=REFUSED,
)


def disable_jobs_step(id: str, jobs: Sequence[str], *, through: str, revert: Revert | None = None) -> ActionStep:
    """Return the step that disables replication jobs through a quorate node."""
    restoring = revert.step.id if revert and revert.step and revert.is_temporary else ""
    return ActionStep(
        id=id,
        title=f"disable {_name_jobs(jobs)}",
        gate=(partial(cluster_health.is_pmxcfs_writable, node=through),),
        # Disabling is always safe, because a disabled job overwrites nothing.
        allow_cached_facts=True,
        continues_after_failure=True,
        act=tuple(Command(through, ("pvesr", "disable", job), COMMAND_TIMEOUT) for job in jobs),
        targets=guests_of_jobs(jobs),
        done=tuple(partial(replication_jobs.job_is_disabled, job=job) for job in jobs),
        timeout=STEP_TIMEOUT,
        expects=expected_findings.disabled_jobs(*jobs, until=restoring),
        on_resume=OnResume.REPEAT if restoring else OnResume.REQUIRE,
        revert=revert,
    )


def enable_jobs_step(id: str, jobs: Sequence[str], *, through: str, gate: tuple[Check, ...] = ()) -> ActionStep:
    """Return the step that enables replication jobs again through a quorate node.

    The jobs stay disabled if one of them would overwrite data: their guests may have moved since the plan.
    """
    others = f", and then {listed(jobs[1:])}" if jobs[1:] else ""
    review = pvefleet_step(
        f"Review and enable job {jobs[0]}{others}", TaskCall("replication.enable", jobs[0], "--plan")
    )
    return ActionStep(
        id=id,
        title=f"enable {_name_jobs(jobs)}",
        gate=(partial(cluster_health.is_pmxcfs_writable, node=through), *gate),
        data_checks=(partial(reenabling_loses_no_data, jobs=tuple(jobs)),),
        continues_after_failure=True,
        act=tuple(Command(through, ("pvesr", "enable", job), COMMAND_TIMEOUT) for job in jobs),
        targets=guests_of_jobs(jobs),
        done=tuple(partial(replication_jobs.job_is_enabled, job=job) for job in jobs),
        timeout=STEP_TIMEOUT,
        expects=expected_findings.disabled_jobs(*jobs, until=""),
        on_resume=OnResume.REPORT,
        repair=(review,),
    )


def _name_jobs(jobs: Sequence[str]) -> str:
    return f"{'replication job' if len(jobs) == 1 else 'replication jobs'} {listed(jobs)}"


@dataclass(frozen=True, slots=True)
class Takeover:
    """The failed node whose guests are taken over, and the context that all steps of the failover share.

    Attributes:
        since: the Unix time at which the node failed.
        begun: distinguishes this failover from an earlier one of the same node.
        unreachable: the unreachable members that the operator has accepted, so that no gate waits for them.
    """

    lost: str
    through: str
    pve_names: Mapping[str, str]
    since: int
    begun: str = ""
    unreachable: tuple[str, ...] = ()

    @property
    def key(self) -> str:
        """The suffix of the names of all tasks of this failover."""
        return f"{self.since}{self.begun and '-'}{self.begun}"

    def recorded(self, action: str, guest: Relocated, command: Command) -> Command:
        """Return *command* so that its failure leaves a task record for the guest, and does not block other guests."""
        task = takeover_checks.task_name(action, guest, self.key)
        return attempts.recorded_command(guest.target, task, command.argv, seconds=command.timeout, note=command.note)

    def take(self, guests: Sequence[Relocated]) -> Iterator[Command]:
        """Yield the commands that move the guests' configurations to their target nodes.

        If a guest's disks were prepared, its target node runs the move, because that node knows whether that failed.
        """
        by_node = grouped((guest.target if guest.prepared_disks else self.through, guest) for guest in guests)
        for number, (node, node_guests) in enumerate(by_node.items()):
            # Only the first command may refuse. Once a guest has moved, the step has acted.
            yield replace(self.move(node_guests), node=node, may_refuse=number == 0)

    def move(self, guests: Sequence[Relocated], *, back: bool = False) -> Command:
        """Return the command that moves the guests' configurations to their target nodes, or *back*."""
        arguments, shown = [], []
        for guest in guests:
            path = f"{CONFIG_DIRECTORIES[guest.type]}/{guest.vmid}.conf"
            direction = (self.pve_names[self.lost], self.pve_names[guest.target])
            direction = (direction[1], direction[0]) if back else direction
            disks = [f"{key}: {present if back else old}" for key, present, old in guest.reattached]
            name = f"{guest.vmid}-{self.key}{'-home' if back else ''}"
            arguments += [*direction, path, name, "" if back else guest.ha, " ".join(disks)]
            shown += [f"in {direction[0]}/{path}, set the volume of {disk}" for disk in disks]
            shown.append(f"mv -n {direction[0]}/{path} {direction[1]}/{path}")
        return Command(
            self.through,
            ("/bin/sh", "-c", _MOVE, "pvefleet-move", "" if back else self.pve_names[self.lost], *arguments),
            _MOVE_SECONDS * (2 * len(guests) + 1 + sum(bool(guest.reattached) for guest in guests)),
            note=f"in /etc/pve/nodes: {'; '.join(shown)}",
            may_refuse=True,
        )


def release_from_ha_step(
    released: Sequence[tuple[str, str]], handover: Takeover, given_up: Sequence[ResourceInError] = ()
) -> ActionStep:
    """Return the step that releases guests from HA, which would not allow them to be moved or started by hand.

    A guest that HA does not release stays where it is. *released* holds the service IDs with their requested states,
    which the undo restores. *given_up* are the resources in the HA state ``error``.
    """
    sids = tuple(sid for sid, _ in released)
    writable = partial(cluster_health.is_pmxcfs_writable, node=handover.through)
    home = partial(gates.still_owns, node=handover.lost, vmids=tuple(int(sid.partition(":")[2]) for sid in sids))
    back = ActionStep(
        id="ha/back",
        title=f"return {listed(sids)} to HA management",
        gate=(writable, home),
        continues_after_failure=True,
        act=release_guests.restore_commands(handover.through, dict(released), given_up),
        consequences=release_guests.restore_consequences(dict(released), given_up),
        targets=resource_targets(sids),
        done=tuple(partial(release_guests.has_requested_state, sid=sid, state=state) for sid, state in released),
        timeout=STEP_TIMEOUT,
    )
    return ActionStep(
        id="ha/ignore",
        title=f"set the HA state of {listed(sids)} to ignored{release_guests.error_state_note(given_up)}",
        gate=(writable, partial(expected.are_confirmed_down, names=(handover.lost,))),
        act=(release_guests.ignore_command(handover.through, sids, given_up, key=handover.key),),
        targets=resource_targets(sids),
        done=(partial(takeover_checks.ignored_by_ha_or_failed, sids=sids, key=handover.key),),
        timeout=STEP_TIMEOUT,
        revert=Revert.on_undo(back),
    )


def prepare_disks_step(node: str, guests: Sequence[Relocated], handover: Takeover) -> ActionStep:
    """Return the step that rolls back the guests' replicas, or saves their old disks. It does the same for all.

    A guest for which that fails stays where it is and does not block the others.
    """
    vmids, keeps = tuple(guest.vmid for guest in guests), bool(guests[0].kept_disks)
    return ActionStep(
        id=f"{'keep' if keeps else 'back'}/{node}",
        title=preparation_title(format_guests(guests), node, keeps=keeps),
        gate=(
            partial(expected.are_confirmed_down, names=(handover.lost,)),
            partial(departure.is_still_offline, lost=handover.lost, since=handover.since),
            partial(gates.still_owns, node=handover.lost, vmids=vmids),
        ),
        continues_after_failure=True,
        act=tuple(handover.recorded("back", guest, prepare_command(guest, handover.key)) for guest in guests),
        targets=tuple(map(preparation_target, guests)),
        done=(
            partial(
                takeover_checks.disks_rolled_back, node=node, guests=tuple(guests), lost=handover.lost, key=handover.key
            ),
        ),
        timeout=PROPAGATION_SECONDS,
    )


def move_configs_step(guests: Sequence[Relocated], handover: Takeover) -> ActionStep:
    """Return the step that moves the guests' configurations, which makes the target nodes their owners."""
    targets = sorted({guest.target for guest in guests})
    return ActionStep(
        id="take",
        title=f"move the configuration of {format_guests(guests)} from {handover.lost} to {', '.join(targets)}",
        gate=(
            partial(expected.are_confirmed_down, names=(handover.lost,)),
            partial(departure.is_still_offline, lost=handover.lost, since=handover.since),
            partial(cluster_health.is_pmxcfs_writable, node=handover.through),
            partial(gates.all_members_responded, except_nodes=handover.unreachable),
            partial(takeover_checks.owned_by_source_or_target, lost=handover.lost, guests=tuple(guests)),
            partial(gates.runs_nowhere_else, guests=tuple(guests)),
        ),
        continues_after_failure=True,
        act=tuple(handover.take(guests)),
        targets=guest_targets(guest.vmid for guest in guests),
        done=(partial(takeover_checks.moved_or_failed, guests=tuple(guests), lost=handover.lost, key=handover.key),),
        timeout=PROPAGATION_SECONDS,
        revert=Revert.on_undo(_give_back_step(guests, handover)),
    )


def _give_back_step(guests: Sequence[Relocated], handover: Takeover) -> ActionStep:
    """Return the step that moves the configurations back, provided that no guest has written on its new node.

    No start may be pending either: a start task continues even if the process that began it has ended.
    """
    starts = [
        (guest.target, takeover_checks.task_name("start", guest, handover.key)) for guest in guests if guest.start
    ]
    return ActionStep(
        id="take/back",
        title=f"move the configuration of {format_guests(guests)} back to {handover.lost}",
        gate=(
            partial(cluster_health.is_pmxcfs_writable, node=handover.through),
            *(partial(detached_rules.is_not_running, node=node, task=name) for node, name in starts),
            partial(takeover_checks.never_ran_on_target, guests=tuple(guests), lost=handover.lost),
        ),
        act=(handover.move(guests, back=True),),
        targets=guest_targets(guest.vmid for guest in guests),
        done=(partial(gates.still_owns, node=handover.lost, vmids=tuple(guest.vmid for guest in guests)),),
        timeout=PROPAGATION_SECONDS,
    )


def unlock_step(guests: Sequence[Relocated], handover: Takeover) -> ActionStep:
    """Return the step that removes the locks of tasks that died with the node."""
    unlocks = (
        (guest, unlock_command(PlacedGuest(guest.vmid, guest.type, guest.target), (guest.unlock,))) for guest in guests
    )
    return ActionStep(
        id="unlock",
        title=f"remove the stale lock from {format_guests(guests)}",
        gate=(),
        continues_after_failure=True,
        act=tuple(handover.recorded("unlock", guest, command) for guest, command in unlocks),
        targets=guest_targets(guest.vmid for guest in guests),
        on_resume=OnResume.REPORT,
        done=tuple(
            partial(takeover_checks.unlocked_or_failed, guest=guest, lost=handover.lost, key=handover.key)
            for guest in guests
        ),
        timeout=PROPAGATION_SECONDS,
    )


def format_guests(guests: Sequence[Relocated]) -> str:
    """Format the guests' VMIDs for a message: ``guest 101`` or ``guests 101, 100``."""
    return gates.format_vmids([guest.vmid for guest in guests])
