"""What the report of a restore tells the operator: where the originals are, and what remains to do."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import count

from pvefleet.core.advice import NextStep, native_step, pvefleet_step, remark, suggest
from pvefleet.core.findings.rescue import failback_command, salvage_command
from pvefleet.core.formatting import listed, selector_for
from pvefleet.core.program import PROGRAM
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.state_machine import Phase
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.runs.detached import TASKS
from pvefleet.features.guests.backup.hold import KEEP_HA
from pvefleet.features.guests.backup.other_site import site_held_for
from pvefleet.features.guests.sources.archive_configs import DiskContent
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.features.guests.volume_users import search_command, volume_is_unreferenced
from pvefleet.features.recovery.guest_restore.checks import has_damaged_archive
from pvefleet.features.recovery.guest_restore.choice import ChosenBackup
from pvefleet.features.recovery.guest_restore.decide import Decision, lacking_disk_note
from pvefleet.features.recovery.guest_restore.options import RestoreOptions
from pvefleet.features.recovery.guest_restore.premise import Premise, RestoredGuest
from pvefleet.features.recovery.guest_restore.scripts import ASIDE, LEFTOVERS
from pvefleet.model.advice.deletion import Deletion
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import PROGRAMS
from pvefleet.model.runs.detached_tasks import task_on

_BEFORE_START = ("verify", "hold", "aside", "restore")


@dataclass(frozen=True, slots=True)
class _Progress:
    """How far the steps of one guest have come. A step is given by its action, such as ``restore``."""

    guest: RestoredGuest
    outcome: Outcome[Premise]

    def acted(self, *actions: str) -> bool:
        return any(f"{action}/{self.guest.vmid}" in self.outcome.acted for action in actions)

    def failed(self, *actions: str) -> bool:
        phases = (self.outcome.phases.get(f"{action}/{self.guest.vmid}") for action in actions)
        return any(phase in (Phase.STUCK, Phase.REFUSED) for phase in phases)

    @property
    def awaits_release(self) -> bool:
        released = self.acted("release") or (self.guest.stays_held and self.acted("restore"))
        return self.guest.needs_release and self.acted("hold", "aside", "restore") and not released

    @property
    def is_restored(self) -> bool:
        return self.acted("restore") and not (self.failed("restore") or self.awaits_release)

    def has_damaged_backup(self, cluster: Cluster) -> bool:
        unreadable = self.failed("verify") or (self.guest.skips_verification and self.failed("restore"))
        return unreadable and has_damaged_archive(cluster, self.guest)


def restore_advice(
    outcome: Outcome[Premise], backups: Mapping[int, ChosenBackup], options: RestoreOptions, key: str
) -> Iterator[NextStep]:
    """Yield the advice of ``guest.restore``."""
    guests = outcome.premise.guests
    cluster = outcome.observe(frozenset({TASKS, GUEST_CONFIGS})) if outcome.observe else None
    lanes = [_Progress(guest, outcome) for guest in guests]
    if cluster:
        yield from leftover_notes(cluster, guests, key)
    if outcome.undone:
        text = "guests that were already restored are kept; check them, and their holds"
        yield pvefleet_step(text, TaskCall("cluster.status"))
    if outcome.applied:
        yield from kept_notes(guests, key)
        yield from next_steps(guests, backups)
        if any(guest.owed_start for guest in guests):
            # The status has the repair, and keeps the start until it is met.
            yield suggest(TaskCall("cluster.status"))
    elif outcome.incomplete:
        yield from kept_notes([lane.guest for lane in lanes if lane.acted("aside", "restore")], key)
        yield from next_steps([lane.guest for lane in lanes if lane.is_restored], backups)
    if outcome.incomplete and (held := [lane.guest.vmid for lane in lanes if lane.awaits_release]):
        yield remark(
            f"HA, onboot, replication and backups stay disabled for {format_vmids(held)}, including the whole backup "
            "job of a pool; run.resume continues with the missing steps, and run.undo puts back the guests that are "
            "not restored"
        )
    if not (cluster and outcome.failed):
        return
    damaged = [lane.guest for lane in lanes if lane.has_damaged_backup(cluster)]
    yield from (suggest(command_for_damaged_backup(backups[guest.original], options)) for guest in damaged)
    if outcome.incomplete and any(lane.failed("restore") and lane.guest not in damaged for lane in lanes):
        # The guest is held, and may have no configuration or an incomplete one. Only this run can replace that.
        yield suggest(outcome.resume_command)
    unstarted = (lane.guest for lane in lanes if lane.failed("start") and not lane.failed(*_BEFORE_START))
    if vmids := [guest.vmid for guest in unstarted if guest.link]:
        # The command checks the other cluster again, and then starts and releases the guests.
        yield suggest(TaskCall("guest.start", selector_for(sorted(vmids))).stating_off(options.off))


def kept_notes(guests: Sequence[RestoredGuest], key: str) -> Iterator[NextStep]:
    """Yield where the configurations and volumes of the originals are."""
    if any(guest.old for guest in guests):
        yield remark(f"the old configurations are in {ASIDE}/{key}")
    if nodes := sorted({volume.node for guest in guests for volume in guest.volumes}):
        yield native_step(
            f"the old ZFS volumes and replicas on {listed(nodes)} are renamed, and keep using space until "
            "you destroy them. List them",
            f"zfs list | grep /old-{key}",
            node=nodes[0],
        )
    for guest in guests:
        for option, volume in guest.unsaved:
            name = volume.partition(":")[2].rpartition("/")[2]
            renamed = [f"{old.aside} on {old.node}" for old in guest.volumes if old.dataset.endswith(f"/{name}")]
            is_renamed = any(old.node == guest.node and old.dataset.endswith(f"/{name}") for old in guest.volumes)
            moved = guest.old is not None and guest.old.node != guest.node
            place = listed(renamed) if renamed and (is_renamed or moved) else volume
            if guest.old or renamed:
                yield remark(f"do not destroy {place}: it holds {option} of {guest.label}, which is not in the backup")
    if others := [guest.vmid for guest in guests if _unrecorded_storages(guest)]:
        storages = sorted({name for guest in guests for name in _unrecorded_storages(guest)})
        yield native_step(
            f"old volumes of {format_vmids(others)} on {listed(storages)}, if any, keep their names; a VM "
            "lists them as unused disks. List them",
            "pvesm list STORAGE --vmid VMID",
            node="",
        )
    for node in sorted({guest.old.node for guest in guests if guest.old and guest.old.offline}):
        yield pvefleet_step(
            f"the old volumes on {node} are unchanged; when it is back, save them", salvage_command(node)
        )
        ways = [(guest.node, guest.way_back) for guest in guests if guest.old and guest.old.node == node]
        homes = {way_back.home or node for target, way_back in ways if way_back and way_back.home != target}
        yield from (pvefleet_step("then fail back the guests", failback_command(home)) for home in sorted(homes))


def _unrecorded_storages(guest: RestoredGuest) -> set[str]:
    """Return the non-ZFS storages with old volumes that the status will not name when the guest's node is back."""
    recorded = {volume.partition(":")[0] for volume in guest.way_back.volumes} if guest.way_back else set()
    return set(guest.other_storages) - recorded if guest.old else set()


def next_steps(guests: Sequence[RestoredGuest], backups: Mapping[int, ChosenBackup]) -> Iterator[NextStep]:
    """Yield what the operator must check or do for these restored guests."""
    for guest in guests:
        for disk in backups[guest.original].config.lacking:
            yield remark(f"{guest.label}: {lacking_disk_note(disk)}")
        if guest.vmid == guest.original and (guest.old or not guest.link):
            yield from _attach_notes(guest, backups[guest.original])
        if guest.vmid != guest.original:
            yield remark(
                f"{guest.label} has the IP addresses of guest {guest.original}; change them before both guests run"
            )
    released = [guest for guest in guests if not guest.stays_held]
    if jobs := [job for guest in released for job in guest.keep_held if job != KEEP_HA]:
        yield pvefleet_step(
            f"replication job {listed(jobs)} stays disabled, because its target may have old volumes; once "
            "they are saved",
            TaskCall("replication.enable", jobs[0] if len(jobs) == 1 else "JOB"),
        )
    if ignored := [guest.vmid for guest in released if KEEP_HA in guest.keep_held]:
        yield pvefleet_step(
            f"HA still ignores {format_vmids(ignored)}; once replication works and HA may start the guests",
            TaskCall("ha.set", selector_for(sorted(ignored)), "--state", "started"),
        )
    templates = {vmid for vmid, backup in backups.items() if ("template", "1") in backup.options}
    if stopped := [guest.vmid for guest in guests if not guest.start and guest.original not in templates]:
        yield pvefleet_step(
            "", TaskCall("guest.start", selector_for(sorted(stopped))), condition="to start the guests that are stopped"
        )


def _attach_notes(guest: RestoredGuest, backup: ChosenBackup) -> Iterator[NextStep]:
    """Yield the commands that attach each old volume whose data is not in the backup."""
    values, node, program = dict(backup.options), guest.node, PROGRAMS[guest.type]
    own = {volume.dataset.rpartition("/")[2]: volume for volume in guest.volumes if volume.node == node}
    # The restore takes the lowest free disk numbers.
    numbers = count(len(backup.disks) + len(own) + len(guest.unsaved))
    for disk in (disk for disk in backup.config.lacking if disk.content is not DiskContent.REFERENCED):
        volume = dict(guest.unsaved).get(disk.key, disk.volume)
        condition = f"if the old {disk.key} of {guest.label} has survived as {volume}, and is not another disk now"
        storage, _, name = volume.partition(":")
        if old := own.get(name):
            name = f"{name.partition('-')[0]}-{guest.vmid}-disk-{next(numbers)}"
            rename = shlex.join(("zfs", "rename", old.aside, f"{old.dataset.rpartition('/')[0]}/{name}"))
            text = f"give the old {disk.key} of {guest.label} a volume name on {node}"
            volume, condition = f"{storage}:{name}", ""
            yield native_step(text, rename, node=node)
        value = values.get(disk.key, disk.volume).replace(disk.volume, volume, 1)
        attach = shlex.join((program, "set", str(guest.vmid), f"--{disk.key}", value))
        yield native_step(f"attach the volume on {node}", attach, node=node, condition=condition)


def leftover_notes(cluster: Cluster, guests: Sequence[RestoredGuest], key: str) -> Iterator[NextStep]:
    """Yield a note for each volume that a failed restore has left."""
    read = {node.name for node in cluster.responding_nodes if node.detached_tasks.is_read}
    if unread := sorted({guest.node for guest in guests} - read):
        yield native_step(
            f"the tasks on {listed(unread)} could not be read, so it is unknown whether a failed restore "
            "has left incomplete volumes; list them",
            "pvesm list STORAGE --vmid VMID",
            node=unread[0],
        )
    for guest in guests:
        record = task_on(cluster, node=guest.node, task=f"{LEFTOVERS}-{guest.vmid}-{key}")
        for volume in dict.fromkeys(filter(None, record.last_line.split(",") if record else ())):
            yield leftover_step(cluster, guest, volume)


def leftover_step(cluster: Cluster, guest: RestoredGuest, volume: str) -> NextStep:
    """Return the step that lists, inspects or deletes what a failed restore has left."""
    restore = f"a failed restore of {guest.label} on {guest.node}"
    if volume.endswith(":"):
        command = f"pvesm list {volume[:-1]} --vmid {guest.vmid}"
        return native_step(f"{restore} may have left incomplete volumes; list them", command, node=guest.node)
    is_dataset = any(parent and volume.startswith(f"{parent}/") for _, parent in guest.targets)
    argv = ("zfs", "destroy", "-r", volume) if is_dataset else ("pvesm", "free", volume)
    proof = volume_is_unreferenced(cluster, node=guest.node, volume=volume)
    deletion = Deletion(guest.node, shlex.join(argv), search_command(volume), proof)
    return deletion.step("delete it", situation=f"{restore} has left the volume {volume}, which may be incomplete")


def command_for_damaged_backup(backup: ChosenBackup, options: RestoreOptions) -> TaskCall:
    """Return the command that restores the previous backup or, if there is none, that lists the backup storages."""
    if backup.previous is None:
        return TaskCall("guest.backups", backup.listed_vmid)
    return options.command_for(backup.listed_vmid, before=backup.taken)


def describe_taken_over(decision: Decision, cluster: Cluster) -> str:
    """Return the guests that an earlier takeover has restored, and what the operator can still do with them."""
    parts = [format_vmids(decision.taken_over)]
    if decision.kept:
        kept = format_vmids(sorted(decision.kept))
        parts.append(f"to replace the backup that you chose for {kept}, pass --archive or --before")
    if stopped := [vmid for vmid in decision.taken_over if site_held_for(cluster, vmid)]:
        parts.append(f"held until you run {PROGRAM} guest.start {selector_for(sorted(stopped))}")
    return "; ".join(parts)
