"""The lanes of a restore. Each guest is verified, held, set aside, restored, started and released, in that order."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.core.formatting import utc_time
from pvefleet.engine import detached
from pvefleet.engine.commands import Command, Queued
from pvefleet.engine.lanes import Lane, Use
from pvefleet.engine.steps import ActionStep, OnResume, Revert, Step, blocked_step
from pvefleet.engine.targets import Access, Target
from pvefleet.engine.transfer_watch import STALL_SECONDS, Transfers
from pvefleet.facts.guests.transfers import TransferKind
from pvefleet.features.failover import start_steps as failover_start
from pvefleet.features.failover.takeover_checks import is_down_or_rejoined
from pvefleet.features.guest_power.checks import can_start_guests
from pvefleet.features.guests.backup import hold, other_site
from pvefleet.features.guests.owed_steps import Move, NodeFailure, owe_starts_step, record_failure_step
from pvefleet.features.guests.placement.replica_fit import reenabling_loses_no_data
from pvefleet.features.guests.startup import Position, start_waves
from pvefleet.features.guests.steps import gates, guest_lanes, guest_state, pending_imports, start_stop
from pvefleet.features.guests.steps.guest_marks import is_not_locked_by_task
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.recovery.guest_restore import checks, takeover
from pvefleet.features.recovery.guest_restore.choice import ChosenBackup
from pvefleet.features.recovery.guest_restore.options import NAME, RestoreOptions
from pvefleet.features.recovery.guest_restore.premise import Premise, RestoredGuest, WayBack
from pvefleet.features.recovery.guest_restore.scripts import GuestCommands
from pvefleet.model.cluster import Cluster
from pvefleet.model.quorum.expected_votes import are_confirmed_down
from pvefleet.model.runs import detached_tasks
from pvefleet.model.verdict import Check, Verdict, failed_permanently, passes_or_is_obsolete

_QUEUE_AHEAD = 100
_SMALL_BACKUP = 256 * 2**20
"""Restores of this size end faster than polls can follow, so a node gets many of them in advance. Otherwise its queue
is kept short, because starts wait in the same queue."""
_GATE_TIMEOUT = 30.0
"""Seconds. The nodes briefly disagree about the guests' owners while any guest is created."""
_SYNC_TIMEOUT = 1800.0
"""Seconds to wait for a replication run that began before the hold."""
_STEP_TIMEOUT = 30.0
_UNLESS_RESTORED = ", unless it was restored"


def restore_lanes(
    premise: Premise, backups: Mapping[int, ChosenBackup], options: RestoreOptions, key: str
) -> Iterator[Lane]:
    """Yield a lane for each guest, and later waves for the starts that must wait for other guests.

    The guests that come first in the startup order start as soon as they are restored.
    """
    started = (guest for guest in premise.guests if guest.start)
    waves = start_waves(started, lambda guest: Position(guest.vmid, guest.node, guest.order, guest.pause))
    numbers = {guest.vmid: number for number, wave in enumerate(waves) for guest in wave.guests}
    per_node = Counter(guest.node for guest in premise.guests)
    writers: dict[str, set[str]] = defaultdict(set)
    for guest in premise.guests:
        for storage in guest.shared:
            writers[storage].add(guest.node)
    are_small = sum(backup.size for backup in backups.values()) < _SMALL_BACKUP * len(backups)
    lanes_per_node = options.parallel + (_QUEUE_AHEAD if are_small else options.parallel + 1)
    later = []
    for guest in premise.guests:
        steps = _GuestSteps(GuestCommands(guest, backups[guest.original], options, guest.earlier_key or key))
        wave = numbers.get(guest.vmid, 0)
        pause = guest.pause if wave < len(waves) - 1 else 0
        finish = tuple(steps.finish(pause=pause, queues=per_node[guest.node] > 1))
        if wave:
            later.append(Lane(finish, queued=True, wave=wave))
        # A node's queue limits its own restores, so only a storage that several nodes write to needs a further limit.
        uses = [Use(f"storage:{name}", options.parallel) for name in guest.shared if len(writers[name]) > 1]
        if first := (*steps.replace_guest(), *(() if wave else finish)):
            yield Lane(first, (Use(f"node:{guest.node}", lanes_per_node), *uses), queued=True)
    yield from sorted(later, key=lambda lane: lane.wave)
    for vmid, code in premise.blocked:
        reason = f"{kind_by_code(code).name} ({code})"
        yield Lane((blocked_step(f"blocked/{vmid}", f"restore guest {vmid} (blocked)", reason),))
    promises = [GuestPromise(guest.vmid, guest.type, True) for guest in premise.guests if guest.start]
    if verification := guest_state.verification_step(promises, id="health"):
        yield Lane(verification, final=True)


def volume_places(guest: RestoredGuest) -> Iterator[pending_imports.Place]:
    """Yield the nodes on which the restore creates or renames volumes of *guest*."""
    return ((node, guest.vmid) for node in dict.fromkeys((guest.node, *(volume.node for volume in guest.volumes))))


def _requires_restore(cluster: Cluster, *, restored: Check, idle: Check) -> Verdict:
    """Check that the restore has succeeded. If its task has ended without success, waiting does not help."""
    verdict = restored(cluster)
    return failed_permanently("the guest was not restored") if not verdict.met and idle(cluster).met else verdict


@dataclass(frozen=True, slots=True)
class _GuestSteps:
    commands: GuestCommands

    @property
    def guest(self) -> RestoredGuest:
        return self.commands.guest

    def replace_guest(self) -> Iterator[Step]:
        """Yield the steps up to the restore."""
        guest = self.guest
        if guest.earlier_key and self.commands.backup.newest_offered:
            yield self._record_choice()
        if guest.is_restored:
            return
        if guest.old and guest.way_back:
            yield self._record_failure(guest.old.pve_node, guest.way_back)
        revert = Revert.on_undo(self._put_back())
        if self.commands.backup.is_file and self.commands.options.verify and not guest.skips_verification:
            yield self._verify()
        if guest.needs_hold:
            yield self._hold()
        if guest.has_aside_step:
            yield pending_imports.with_import_gate(self._set_aside(revert), *volume_places(guest))
        yield pending_imports.with_import_gate(self._restore(revert), (guest.node, guest.vmid))
        if guest.link and guest.old:
            yield self._renew_hold()

    def finish(self, *, pause: int, queues: bool) -> Iterator[Step]:
        """Yield the start and the release, which comes later because HA ignores the startup order."""
        if self.guest.start:
            yield self._start(pause, queues=queues)
        elif reason := self.guest.owed_start:
            vmid = self.guest.vmid
            yield owe_starts_step(self.guest.node, {vmid: reason}, id=f"owed/{vmid}", by=NAME, event=self.commands.key)
        if self.guest.needs_release and not self.guest.stays_held:
            yield self._release()

    def _record_failure(self, node: str, way_back: WayBack) -> ActionStep:
        guest = self.guest
        move = Move(guest.vmid, way_back.target or guest.node, guest.start, way_back.volumes)
        owed = (guest.vmid, *way_back.staying) if way_back.keeps_start else way_back.staying
        failure = NodeFailure(node, way_back.failed_at, NAME, f"{self.commands.key}/failure", owed, (move,))
        return record_failure_step(guest.node, failure, id=f"record/{guest.vmid}")

    def _receipts(self, *kinds: str) -> tuple[str, ...]:
        return tuple(f"{kind}-{self.guest.vmid}-{self.commands.key}" for kind in kinds)

    def _restored(self) -> Check:
        return partial(checks.has_receipt, node=self.guest.node, receipts=self._receipts("restored"))

    def _idle(self) -> Check:
        return partial(detached_tasks.is_not_running, node=self.guest.node, task=self.commands.task)

    def _no_native_restore(self) -> Check:
        return partial(checks.no_native_restore_runs, node=self.guest.node, vmid=self.guest.vmid)

    def _owned_by(self, *nodes: str) -> Check:
        return partial(checks.is_owned_by, vmid=self.guest.vmid, nodes=nodes)

    def _stopped(self) -> Check:
        return partial(checks.runs_nowhere, vmid=self.guest.vmid)

    def _writable(self) -> Check:
        return partial(can_start_guests, node=self.guest.node)

    def _still_held(self) -> tuple[Check, ...]:
        guest = self.guest
        return (partial(hold.are_held, node=guest.node, vmids=(guest.vmid,)),) if guest.needs_release else ()

    def _original_is_idle(self) -> tuple[Check, ...]:
        old = self.guest.old
        if old is None or old.offline:
            return ()
        return (partial(is_not_locked_by_task, node=old.node, vmid=self.guest.vmid),)

    def _old_node_down(self) -> tuple[Check, ...]:
        old = self.guest.old
        if old is None or not old.offline:
            return ()
        return (partial(are_confirmed_down, names=(old.node,)),)

    def _task_step(
        self,
        action: str,
        title: str,
        act: tuple[Command, ...],
        receipts: Sequence[str],
        *,
        gate: tuple[Check, ...],
        revert: Revert,
        lead: str = "",
        targets: tuple[Target, ...] = (),
        atomic: bool = False,
    ) -> ActionStep:
        """Return a step that runs the guest's queued task. *lead* introduces the command for the previous backup."""
        guest, backup = self.guest, self.commands.backup
        advice = ""
        if backup.previous is not None:
            previous = self.commands.options.command_for(backup.listed_vmid, before=backup.taken)
            advice = f"; {lead}restore the previous backup, from {utc_time(backup.previous)}: {previous}"
        task = self.commands.task
        return ActionStep(
            id=f"{action}/{guest.vmid}",
            title=title,
            allow_cached_facts=True,
            gate=gate,
            gate_timeout=_GATE_TIMEOUT,
            act=act,
            targets=targets,
            done=(partial(checks.task_succeeded, node=guest.node, task=task, receipts=receipts, advice=advice),),
            watch=(detached.watch_queue(guest.node),),
            timeout=STALL_SECONDS,
            transfers=Transfers(TransferKind.RESTORE, guest.node, (guest.vmid,)),
            on_resume=OnResume.TRUST_JOURNAL,
            revert=revert,
            atomic=atomic,
        )

    def _verify(self) -> ActionStep:
        title, receipts = f"verify the backup of {self.guest.label}", self._receipts("verified", "restored")
        act = (self.commands.verify(),)
        return self._task_step(
            "verify", title, act, receipts, gate=(self._idle(),), revert=Revert.not_needed(), atomic=True
        )

    def _hold(self) -> ActionStep:
        guest = self.guest
        before: list[Command] = []
        done: list[Check] = []
        if guest.is_takeover:
            before.append(takeover.record_command(guest.node, self.commands.backup, self.commands.key))
            done.append(partial(takeover.is_recorded, vmid=guest.vmid, key=self.commands.key))
        return hold.hold_step(
            guest.node,
            (guest.vmid,),
            id=f"hold/{guest.vmid}",
            by=NAME,
            site=guest.interim_hold if guest.old else guest.held_for,
            gate=(self._stopped(), self._owned_by(guest.old.node if guest.old else ""), *self._old_node_down()),
            gate_timeout=_GATE_TIMEOUT,
            before=before,
            done=done,
            revert=None if guest.was_held else Revert.on_undo(self._undo_hold()),
        )

    def _undo_hold(self) -> ActionStep:
        guest = self.guest
        release = hold.release_step(
            guest.node,
            (guest.vmid,),
            id=f"undo-hold/{guest.vmid}",
            title_suffix=_UNLESS_RESTORED,
            gate=(self._idle(),),
            data_checks=(partial(hold.release_loses_no_data, node=guest.node, vmid=guest.vmid),),
        )
        return self._unless_restored(release)

    def _record_choice(self) -> ActionStep:
        """Return the step that records that the operator has chosen the backup which the guest already has."""
        guest, backup, key = self.guest, self.commands.backup, self.commands.key
        return ActionStep(
            id=f"choose/{guest.vmid}",
            title=f"record that {guest.label} keeps its backup",
            gate=(self._writable(),),
            act=(takeover.record_command(guest.node, backup, key),),
            done=(partial(takeover.is_recorded, vmid=guest.vmid, key=key, newest_offered=backup.newest_offered),),
            timeout=_STEP_TIMEOUT,
        )

    def _renew_hold(self) -> ActionStep:
        """Return the step that records the backup's time. Before the restore, it would describe the old disks."""
        guest = self.guest
        gate = (partial(_requires_restore, restored=self._restored(), idle=self._idle()),)
        return hold.hold_step(
            guest.node,
            (guest.vmid,),
            id=f"renew/{guest.vmid}",
            title=f"record the age of the data of {guest.label}",
            by=NAME,
            gate=gate,
            site=guest.held_for,
            is_renewal=True,
        )

    def _set_aside(self, revert: Revert) -> ActionStep:
        guest, old = self.guest, self.guest.old
        replicates = old is not None and not old.offline and bool(guest.volumes)
        idle = (partial(checks.is_not_replicating, vmid=guest.vmid, node=old.node),) if old and replicates else ()
        parts = (*(["configuration"] if old else []), *(["ZFS volumes"] if guest.volumes else []))
        return ActionStep(
            id=f"aside/{guest.vmid}",
            title=f"set aside the old {' and '.join(parts)} of {guest.label}",
            gate=(
                self._writable(),
                self._stopped(),
                _final(self._owned_by("", old.node if old else "")),
                *map(_final, (*self._still_held(), *self._old_node_down())),
                *idle,
                *self._original_is_idle(),
            ),
            gate_timeout=_SYNC_TIMEOUT if replicates else _GATE_TIMEOUT,
            act=tuple(self.commands.set_aside()),
            targets=(Target(guest.vmid, Access.DISCARDS),),
            done=(self._owned_by(""), partial(checks.volumes_are_renamed, volumes=guest.volumes)),
            timeout=_STEP_TIMEOUT,
            on_resume=OnResume.TRUST_JOURNAL,
            revert=revert,
        )

    def _restore(self, revert: Revert) -> ActionStep:
        guest = self.guest
        source = "" if guest.vmid == guest.original else f" as a copy of guest {guest.original}"
        act: tuple[Command, ...] = (self.commands.restore(),)
        if guest.needs_release and not guest.needs_hold:
            # Take over an earlier hold, so that its holder does not mistake the leftovers of a failure for the guest.
            act = (hold.hold_command(guest.node, (guest.vmid,), by=NAME), *act)
        # Without a step of its own for that, the restore sets the original aside.
        original = (Target(guest.vmid, Access.DISCARDS),) if guest.old and not guest.has_aside_step else ()
        no_task = self._original_is_idle() if original else ()
        return self._task_step(
            "restore",
            f"restore {guest.label} on {guest.node}{source}",
            act,
            self._receipts("restored"),
            lead="if the backup is damaged, ",
            gate=(
                self._writable(),
                self._stopped(),
                self._owned_by("", guest.node),
                *self._still_held(),
                self._idle(),
                self._no_native_restore(),
                *no_task,
            ),
            targets=(*original, Target(guest.vmid, Access.CREATES)),
            revert=revert,
        )

    def _put_back(self) -> ActionStep:
        guest = self.guest
        owner = guest.old.node if guest.old else ""
        step = ActionStep(
            id=f"undo-aside/{guest.vmid}",
            title=f"put back the previous state of {guest.label}{_UNLESS_RESTORED}",
            gate=(self._writable(), self._idle(), self._no_native_restore(), self._owned_by("", guest.node, owner)),
            gate_timeout=_GATE_TIMEOUT,
            act=tuple(self.commands.put_back()),
            targets=(Target(guest.vmid, Access.CREATES),),
            done=(
                partial(checks.has_receipt, node=guest.node, receipts=self._receipts("returned")),
                self._owned_by(owner),
                partial(checks.volumes_are_renamed, volumes=guest.volumes, back=True),
            ),
            timeout=_STEP_TIMEOUT,
        )
        renamed = ((volume.node, guest.vmid) for volume in guest.volumes)
        return self._unless_restored(pending_imports.with_import_gate(step, *renamed))

    def _unless_restored(self, step: ActionStep) -> ActionStep:
        """Return an undo step that skips a restored guest, which may already have new data."""
        return step.wrap_done(partial(passes_or_is_obsolete, later=self._restored()))

    def _start(self, pause: int, *, queues: bool) -> ActionStep:
        guest, old = self.guest, self.guest.old
        start = start_stop.plain_start(guest.place)
        if guest.media:
            queued = Queued(guest.place.task, guest_lanes.TASK_SECONDS, start_stop.MAX_PARALLEL)
            notes = [
                f"if {iso} is missing: qm set {guest.vmid} --{drive} none,media=cdrom" for drive, iso in guest.media
            ]
            script = f"program=$1 id=$2\n{failover_start.EJECT_MISSING_MEDIA}"
            start = start_stop.start_after_script(guest.place, script, notes=notes, queued=queued)
        offline = [old.node] if old and old.offline else []
        links = [guest.link] if guest.link else []
        return start_stop.start_step(
            [start],
            id=f"start/{guest.vmid}",
            title=f"start {guest.place.label}",
            gate=(
                partial(_requires_restore, restored=self._restored(), idle=self._idle()),
                self._writable(),
                self._owned_by(guest.node),
                *(partial(is_down_or_rejoined, node=node) for node in offline),
                *(partial(other_site.other_site_cannot_run, link=link) for link in links),
            ),
            gate_timeout=_GATE_TIMEOUT,
            allow_cached_facts=True,
            # The start shares the node's queue with the restores of other guests.
            timeout=guest_lanes.TASK_SECONDS if queues else None,
            transfers=Transfers(TransferKind.RESTORE, guest.node, (guest.vmid,)) if queues else None,
            settled=(partial(checks.is_online, node=guest.node), *start_stop.starts_succeeded([start])),
            stable_for=float(pause),
            on_resume=OnResume.TRUST_JOURNAL,
        )

    def _release(self) -> ActionStep:
        guest, jobs = self.guest, self.guest.released_jobs
        gate = (partial(_requires_restore, restored=self._restored(), idle=self._idle()),)

        # The release keeps an HA state that has changed since the hold.
        enable = Command(guest.node, ("ha-manager", "set", guest.place.sid, "--state", "started"), _STEP_TIMEOUT)
        return hold.release_step(
            guest.node,
            (guest.vmid,),
            id=f"release/{guest.vmid}",
            gate=gate,
            keep=guest.keep_held,
            before=(enable,) if guest.enables_ha else (),
            data_checks=(partial(reenabling_loses_no_data, jobs=jobs),) if jobs else (),
            allow_cached_facts=True,
        )


def _final(check: Check) -> Check:
    """Return *check* for a gate that waits long for another reason. Two failures in a row end the wait."""
    return partial(_without_waiting, check=check)


def _without_waiting(cluster: Cluster, *, check: Check) -> Verdict:
    verdict = check(cluster)
    return verdict if verdict.met or verdict is gates.OWNERS_DISAGREE else replace(verdict, final=True, transient=False)
