"""Decide what a restore does with each guest, or why it excludes the guest."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace

from parsers.storage_cfg import Storage
from pvefleet.core.advice import suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.guest_restore import TARGET_STORAGE_FULL, VMID_IN_USE
from pvefleet.core.formatting import listed
from pvefleet.core.storage.types import is_local_zfs, is_shared
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.reports.runs import GuestMove
from pvefleet.facts.backup import takeovers
from pvefleet.features.failover.starts import (
    DEFAULT_START,
    guests_to_owe,
    intended_states,
    is_wanted_running,
)
from pvefleet.features.guests.backup import hold, other_site, standby
from pvefleet.features.guests.needs import Needs, needs_from_config
from pvefleet.features.guests.selector import named_vmids, parse
from pvefleet.features.guests.sources.archive_configs import ArchiveDisk, DiskContent
from pvefleet.features.guests.startup import start_rank
from pvefleet.features.guests.storages import storages_of
from pvefleet.features.recovery.guest_restore import checks, originals, takeover
from pvefleet.features.recovery.guest_restore.archive_check import restore_detects_damage
from pvefleet.features.recovery.guest_restore.choice import Choice, ChosenBackup
from pvefleet.features.recovery.guest_restore.options import NAME, RestoreOptions, Start
from pvefleet.features.recovery.guest_restore.placement import Placement, Placer, needs_after_restore, target_storage
from pvefleet.features.recovery.guest_restore.premise import OldConfig, RestoredGuest, WayBack
from pvefleet.features.recovery.guest_restore.vmid_rules import refused_vmid_finding
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.old_volumes import own_local_volumes
from pvefleet.model.guests import owed
from pvefleet.model.guests.guest import Guest
from pvefleet.model.guests.owed import held_guests
from pvefleet.model.quorum.departure import left_membership_at

_RUNNING_STATES = ("started", "enabled")
_LACKING = {
    DiskContent.DROPPED: "is left out; an old volume that the node can access becomes an unused disk",
    DiskContent.EMPTY: "is restored empty",
    DiskContent.REFERENCED: "still refers to {volume}",
}


@dataclass(slots=True)
class Decision:
    """The outcome for all guests, in startup order. *blocked* has the finding that excludes each of the others.

    *taken_over* are the guests that need nothing, because an earlier takeover has restored them. *kept* are those among
    them for which the operator chose the backup. *start_problems* says why a guest that should be started does not
    fit its node. *assumed* are the guests of a failed node whose last state is unknown.
    """

    guests: list[RestoredGuest] = field(default_factory=list)
    rows: list[GuestMove] = field(default_factory=list)
    findings: list[Finding] = field(default_factory=list)
    blocked: dict[int, Finding] = field(default_factory=dict)
    taken_over: list[int] = field(default_factory=list)
    kept: list[int] = field(default_factory=list)
    start_problems: dict[int, str] = field(default_factory=dict)
    assumed: set[int] = field(default_factory=set)


def decide_restore(
    cluster: Cluster,
    options: RestoreOptions,
    choice: Choice,
    *,
    key: str,
    accepted: Collection[str] = (),
    stranded: Mapping[int, str] | None = None,
) -> Decision:
    """Return the decision. *accepted* risks are ``CODE:SUBJECT``, and remain among the findings.

    *stranded* has the node of each guest whose node was offline when the command was started.
    """
    planner = _Planner(cluster, options, key, accepted, choice)
    decision = planner.decision
    for finding in choice.unusable:
        planner.add_unusable(finding)
    guests = [(needs_after_restore(backup, planner.storages), backup) for backup in choice.backups]
    for needs, backup in sorted(guests, key=lambda pair: (start_rank(pair[0].startup.order), pair[0].vmid)):
        planner.add(backup, needs, (stranded or {}).get(backup.vmid, ""))
    started = {
        guest.link: guest.held_for.taken for guest in decision.guests if guest.start and guest.link and guest.held_for
    }
    decision.findings += other_site.start_findings(cluster, tuple(started))
    decision.findings += other_site.newer_data_findings(cluster, started)
    replaced = [guest for guest in decision.guests if guest.vmid == guest.original]
    compared = [
        guest.vmid for guest in replaced if not (guest.link and _is_superseded(cluster, guest.vmid, guest.link.site))
    ]
    decision.findings += originals.unsearched_findings(cluster, compared)
    decision.findings += standby.start_findings(
        cluster, [guest.vmid for guest in replaced if guest.start and not guest.link]
    )
    decision.taken_over.sort()
    to_hold = {guest.vmid for guest in decision.guests if guest.needs_hold}
    decision.findings += planner.placer.overcommit_findings(cluster.guests)
    held = [guest for guest in cluster.guests if guest.vmid in to_hold]
    decision.findings += originals.disabled_backup_jobs_findings(cluster, held)
    return decision


def _is_superseded(cluster: Cluster, vmid: int, site: str) -> bool:
    """Check whether the guest is held for *site* or was taken over from it. The checks of two sites judge its data."""
    guest = cluster.guests_by_vmid.get(vmid)
    record = other_site.takeover_of(cluster, guest) if guest else None
    return bool(site) and site in (other_site.site_held_for(cluster, vmid), record.source if record else "")


def _parent_dataset(storage: Storage) -> str:
    return (storage.get("pool") or "") if is_local_zfs(storage) else ""


def restore_row(guest: RestoredGuest, backup: ChosenBackup) -> GuestMove:
    """Return the guest's row in a report."""
    source = guest.old.node if guest.old else ""
    return GuestMove(
        guest.vmid, backup.config.name, source, guest.node, None, None, guest.start, "", (), backup=backup.volid
    )


def lacking_disk_note(disk: ArchiveDisk) -> str:
    """Return what becomes of a disk that is not in the backup."""
    return f"{disk.key} is not in the backup and {_LACKING[disk.content].format(volume=disk.volume)}"


class _Planner:
    def __init__(
        self, cluster: Cluster, options: RestoreOptions, key: str, accepted: Collection[str], choice: Choice
    ) -> None:
        view, held = cluster.replication, held_guests(cluster)
        checks.require_ready_cluster(cluster, "restore guests", records="held guests", has_records=held.is_read)
        if options.source and not other_site.takeover_records(cluster).is_read:
            unread = f"the records in {takeovers.DIRECTORY} could not be read"
            raise Refused(f"cannot restore guests: {unread}", hint=suggest(TaskCall("cluster.check")))
        self._facts, self._options, self._key, self._accepted = cluster, options, key, accepted
        self._view, self._held, self.storages = view, held.value, view.storages.value
        self._guests = cluster.guests_by_vmid
        self.placer = Placer(cluster, to=options.to, storage=options.storage)
        self._placer_of_all = Placer(cluster, to=options.to, storage=options.storage)
        self._kept, self._named = choice.kept, named_vmids(parse(options.guests))
        self._selected = frozenset(backup.vmid for backup in choice.backups)
        self._takeovers = takeover.current_takeovers(cluster, options.source) if options.source else {}
        self.decision = Decision()

    def add_unusable(self, finding: Finding) -> None:
        """Exclude the guest that has no usable backup, unless it needs none."""
        record = self._takeovers.get(vmid := int(finding.subject))
        if record and (vmid in self._kept or not (vmid in self._named or record.vmid in self._held)):
            self._leave_alone(record.vmid, vmid)
        else:
            self.decision.findings.append(finding)
            self.decision.blocked[vmid] = finding

    def add(self, backup: ChosenBackup, needs: Needs, failed_node: str) -> None:
        """Plan one guest, or record why it is excluded. *failed_node* is the guest's node if that was offline."""
        cluster, vmid = self._facts, self._options.as_id or backup.vmid
        existing, is_copy = self._guests.get(vmid), vmid != backup.vmid
        receipts = (f"restored-{vmid}-{self._key}",)
        is_restored = existing is not None and checks.has_receipt(cluster, node=existing.node, receipts=receipts).met
        earlier_key = takeover.restore_key(cluster, backup, existing) if backup.site else ""
        is_restored |= bool(earlier_key)
        should_start = replace(needs, onboot=needs.onboot or backup.should_run)
        if not is_restored and self._is_excluded(backup, vmid, should_start):
            return
        if existing and failed_node and (is_restored or existing.owner_down) and self._follows_last_state(backup, vmid):
            start = self._starts_as_after_failover(existing, needs, failed_node)
        else:
            start = self._starts(vmid, should_start, existing, is_copy=is_copy)
        start &= self._options.source is not None or not self._owning_site(backup)
        detached = originals.detached_disks(backup, None if is_restored else existing)
        awaits_data = start and bool(detached) and self._options.start is not Start.ALL
        start = start and not awaits_data
        if existing and is_restored:
            placement = Placement(existing.node)
        else:
            allow_full = f"{TARGET_STORAGE_FULL}:{backup.vmid}" in self._accepted
            has_devices = not self._is_held_by_node_restore(vmid) and originals.has_same_devices(backup, existing)
            placement = self.placer.place(
                backup, home=self._home(backup.vmid), start=start, allow_full=allow_full, has_devices=has_devices
            )
        if self._blocks(backup, placement.finding):
            return
        if not is_restored and self._blocks(backup, originals.replica_target_finding(cluster, vmid, placement.node)):
            return
        if placement.start_problem:
            self.decision.start_problems[vmid] = placement.start_problem
        if awaits_data:
            problem = (
                f"the guest would run without the data of {listed(detached)}; to start it anyway, pass --start all"
            )
            placement = replace(placement, start_problem=problem)
        names = {target_storage(disk, self._options.storage) for disk in backup.disks if disk.is_allocated}
        used = {name: self.storages[name] for name in sorted(names) if name in self.storages}
        guest = RestoredGuest(
            vmid=vmid,
            original=backup.vmid,
            type=backup.type,
            node=placement.node,
            targets=tuple((name, _parent_dataset(storage)) for name, storage in used.items()),
            shared=tuple(name for name, storage in used.items() if is_shared(storage)),
            start=start and not placement.start_problem,
            order=needs.startup.order,
            pause=needs.startup.up or 0,
            media=needs.media,
            is_restored=is_restored,
            earlier_key=earlier_key,
        )
        if not is_copy:
            guest = self._with_hold(guest if is_restored else self._with_original(guest, backup, existing), backup)
        if not (guest.old or guest.volumes or guest.needs_release) and restore_detects_damage(backup.volid):
            guest = replace(guest, skips_verification=True)
        if backup.site:
            guest = takeover.held_for_site(cluster, guest, backup, existing)
        if not (is_copy or is_restored or guest.link or hold.KEEP_HA in guest.keep_held):
            guest = replace(guest, owed_start=placement.start_problem)
        if existing and guest.old and guest.old.offline and not guest.link:
            guest = replace(guest, way_back=self._way_back(guest, existing))
        if not (is_copy or is_restored) and (newer := originals.newer_replica_finding(cluster, backup, existing)):
            self.decision.findings.append(newer)
        age = max(0, int(self._view.clock) - backup.taken)
        lost = takeover.data_loss(cluster, backup, age) if backup.site else None
        notes = "; ".join(self._notes(guest, backup, placement))
        self.decision.guests.append(guest)
        self.decision.rows.append(replace(restore_row(guest, backup), copy_age=age, lost=lost, why=notes))

    def _leave_alone(self, vmid: int, source_vmid: int) -> None:
        self.decision.taken_over.append(vmid)
        if source_vmid in self._kept:
            self.decision.kept.append(vmid)

    def _needs_nothing(self, backup: ChosenBackup, own: Guest, needs: Needs) -> bool:
        """Check whether an earlier takeover has done for *own*, the backup's guest, all that this restore would do."""
        is_held, is_named = own.vmid in self._held, backup.listed_vmid in self._named
        if not is_held and takeover.is_same_template(backup, own):
            return True
        if not (self._options.source and takeover.is_taken_over(self._facts, backup, own)):
            return False
        is_kept = backup.listed_vmid in self._kept and backup.listed_vmid in self._takeovers
        if is_named and not is_kept:
            return False
        if takeover.restore_key(self._facts, backup, own):
            # The guest is held under another VMID. The advice for that collision starts it.
            return not self._starts(own.vmid, needs, own, is_copy=False)
        return is_kept or not is_held

    def _is_excluded(self, backup: ChosenBackup, vmid: int, needs: Needs) -> bool:
        """Record why the guest is left out, if it is."""
        cluster, options = self._facts, self._options
        own = takeover.own_instance(cluster, backup) if backup.site else None
        if own and self._needs_nothing(backup, own, needs):
            self._leave_alone(own.vmid, backup.listed_vmid)
            return True
        collision = takeover.collision_finding(cluster, backup, own, options) if backup.site else None
        is_blocked = any(self._blocks(backup, finding) for finding in (collision, *self._obstacles(backup, vmid)))
        if not backup.site or (own and own.vmid != vmid):
            return is_blocked
        # Report a full storage now, and not only after the mapping was added.
        full = self._placer_of_all.place(backup, home="", start=False).finding
        if not self._blocks(backup, takeover.mapping_finding(cluster, backup, options)):
            return is_blocked
        if full and full.code == TARGET_STORAGE_FULL:
            self.decision.findings.append(full)
        return True

    def _owning_site(self, backup: ChosenBackup) -> str:
        """Return the other cluster that a backup is known to belong to. The backup for a copy has no site."""
        storage = backup.volid.partition(":")[0]
        return backup.site or next(
            (table.source for table in self._options.standby_tables if table.backups == storage), ""
        )

    def _home(self, vmid: int) -> str:
        """Return the guest's node or, without a configuration, the source of its replication job, if any."""
        if vmid in self._guests:
            return self._guests[vmid].node
        return next((job.source for job in self._view.jobs_of(vmid) if job.source), "")

    def _obstacles(self, backup: ChosenBackup, vmid: int) -> Iterator[Finding | None]:
        if vmid == backup.vmid:
            yield originals.running_finding(self._facts, vmid, self._guests.get(vmid))
            if not _is_superseded(self._facts, vmid, backup.site):
                yield originals.unexplained_data_finding(self._facts, backup)
            if self._options.held and vmid in self._guests and self._is_held_by_node_restore(vmid):
                yield originals.surviving_disks_finding(self._facts, self._guests[vmid])
        elif use := originals.use_of_vmid(self._facts, vmid):
            yield VMID_IN_USE.finding(str(vmid), f"cannot restore guest {backup.vmid} as {vmid}: {use}")
        yield refused_vmid_finding(self._facts, backup.vmid, vmid)
        yield originals.identity_finding(backup, self._guests.get(backup.vmid))

    def _is_held_by_node_restore(self, vmid: int) -> bool:
        """Check whether the guest's node was reinstalled, which may also have changed its hardware."""
        return vmid in self._held and self._held[vmid].by != NAME and not self._held[vmid].site

    def _blocks(self, backup: ChosenBackup, finding: Finding | None) -> bool:
        """Record a finding, and return whether it excludes the guest."""
        if finding is None:
            return False
        self.decision.findings.append(finding)
        if f"{finding.code}:{finding.subject}" in self._accepted:
            return False
        self.decision.blocked.setdefault(backup.vmid, finding)
        return True

    def _ha_state(self, vmid: int) -> str:
        """Return the HA state that the guest has after its release; empty if HA does not manage it."""
        state = originals.ha_states(self._facts).get(vmid, "")
        if state != "ignored":
            return state
        return self._held[vmid].ha_state if vmid in self._held else ""

    def _starts(self, vmid: int, needs: Needs, existing: Guest | None, *, is_copy: bool) -> bool:
        policy = self._options.start
        if needs.template or policy is Start.NONE:
            return False
        if policy is Start.ALL or is_copy:
            return policy is Start.ALL
        onboot = needs.onboot or (vmid in self._held and self._held[vmid].onboot)
        return _starts_at_boot(existing, self._ha_state(vmid), onboot=onboot)

    def _follows_last_state(self, backup: ChosenBackup, vmid: int) -> bool:
        """Check that nothing but its state before the failure decides whether a failed node's guest starts."""
        if self._options.start is not Start.AUTO or vmid != backup.vmid or backup.site:
            return False
        held = self._held.get(vmid)
        is_held_for_other_reason = held is not None and (held.by != NAME or bool(held.site))
        return not is_held_for_other_reason and self._ha_state(vmid) in ("", "ignored")

    def _starts_as_after_failover(self, existing: Guest, restored: Needs, failed_node: str) -> bool:
        was_running = intended_states(self._facts, failed_node).get(existing.vmid)
        if was_running is None:
            self.decision.assumed.add(existing.vmid)
        guest = needs_from_config(existing.vmid, existing.type, existing.conf, {}) if existing.conf else restored
        is_template = guest.template or restored.template
        return not is_template and is_wanted_running(DEFAULT_START, guest, was_running, may_be_held=False)

    def _with_original(self, guest: RestoredGuest, backup: ChosenBackup, existing: Guest | None) -> RestoredGuest:
        volumes = originals.volumes_to_rename(self._facts, backup, target=guest.node, key=self._key)
        guest = replace(guest, volumes=volumes, unsaved=tuple(originals.unsaved_disks(backup, existing).items()))
        if existing is None:
            return guest
        pve_name = self._facts.names.in_cluster(existing.node)
        old = OldConfig(existing.node, pve_name, existing.type, existing.owner_down)
        used = storages_of(existing.conf) if existing.conf else frozenset[str]()
        others = sorted(name for name in used if name in self.storages and not is_local_zfs(self.storages[name]))
        return replace(guest, old=old, other_storages=tuple(others))

    def _way_back(self, guest: RestoredGuest, existing: Guest) -> WayBack | None:
        """Return None if the record is unreadable, so that the restore does not fail because of it."""
        cluster, node = self._facts, existing.node
        vmids = guests_to_owe(cluster, node, self._selected)
        if vmids is None:
            return None
        volumes = own_local_volumes(guest.vmid, existing.conf, self.storages) if existing.conf else ()
        is_first = not any(other.way_back and other.old == guest.old for other in self.decision.guests)
        staying = tuple(vmid for vmid in vmids if vmid != guest.vmid) if is_first else ()
        target, home = cluster.names.in_cluster(guest.node), owed.owed_failbacks(cluster).get(guest.vmid, "")
        return WayBack(volumes, guest.vmid in vmids, left_membership_at(cluster, node) or 0, staying, target, home)

    def _with_hold(self, guest: RestoredGuest, backup: ChosenBackup) -> RestoredGuest:
        held, state = self._held.get(guest.vmid), self._ha_state(guest.vmid)
        jobs = self._view.jobs_of(guest.vmid)
        # The operator may have enabled something since the hold was recorded.
        is_active = originals.ha_states(self._facts).get(guest.vmid, "ignored") != "ignored"
        is_active |= any(not job.disabled for job in jobs)
        needs_hold = not guest.is_restored and (is_active or (not held.complete if held else guest.old is not None))
        # An unread node or pool may have old volumes, which a replication run or an HA migration would delete.
        unread = [
            job
            for job in jobs
            if (peer := job.source if job.target == guest.node else job.target)
            and originals.may_keep_old_volumes(self._facts, backup, peer)
        ]
        enabled = [job.id for job in jobs if not job.disabled or (held and job.id in held.replication_jobs)]
        keep = [job.id for job in unread if job.id in enabled]
        has_stale_copy = bool(unread or (jobs and guest.old and guest.old.offline))
        if state and (has_stale_copy or (state in _RUNNING_STATES and not guest.start)):
            keep.append(hold.KEEP_HA)
        return replace(
            guest,
            needs_hold=needs_hold,
            was_held=held is not None,
            keep_held=tuple(keep),
            released_jobs=tuple(job for job in enabled if job not in keep),
            enables_ha=bool(state) and state not in _RUNNING_STATES and guest.start and not has_stale_copy,
        )

    def _notes(self, guest: RestoredGuest, backup: ChosenBackup, placement: Placement) -> Iterator[str]:
        if guest.is_restored:
            is_kept = backup.listed_vmid in self._kept
            yield "already restored from the backup that you chose" if is_kept else "already restored"
        elif guest.vmid != guest.original:
            yield f"a copy of guest {guest.original}, with new MAC addresses but the same IP addresses"
        if backup.listed_vmid != backup.vmid:
            yield f"guest {backup.listed_vmid} of {backup.site}"
        if self._options.source is None and (site := self._owning_site(backup)):
            yield f"not started{' and held' if guest.stays_held else ''}, because the guest belongs to cluster {site}"
        if backup.merged_disks and not self._options.storage:
            storage = guest.targets[0][0]
            yield f"{listed(backup.merged_disks)} is on storage {storage} too, because a VM is restored to one storage"
        yield from map(lacking_disk_note, backup.config.lacking)
        if backup.copies:
            yield f"the backup also exists on storage {listed(backup.copies)}"
        known = {disk.key for disk in backup.disks}
        if added := [key for key, _ in guest.unsaved if key not in known]:
            yield f"the backup does not have {listed(added)}, so the restored guest lacks that data"
        if guest.vmid == guest.original:
            peers = (node for job in self._view.jobs_of(guest.vmid) for node in (job.source, job.target))
            for node in dict.fromkeys((self._home(guest.vmid), *peers)):
                if node and (unavailable := originals.pool_hiding_volumes(self._facts, backup, node)):
                    yield f"{unavailable.why}, and may have volumes that are newer than the backup"
        if placement.tight:
            yield f"at their full size, the disks exceed the free space on storage {listed(placement.tight)}"
        if placement.start_problem:
            yield f"not started: {placement.start_problem}"
        if jobs := [job for job in guest.keep_held if job != hold.KEEP_HA]:
            yield f"replication job {listed(jobs)} stays disabled, to protect old volumes that could not be read"
        if hold.KEEP_HA in guest.keep_held and not guest.stays_held:
            yield "the HA resource stays ignored"
        if guest.enables_ha:
            yield "the HA state becomes started"


def _starts_at_boot(existing: Guest | None, ha_state: str, *, onboot: bool) -> bool:
    """Return whether HA or ``onboot`` starts the guest. *onboot* comes from its backup or its hold."""
    if ha_state not in ("", "ignored"):
        return ha_state in _RUNNING_STATES
    if existing is None or existing.conf is None:
        return onboot
    return onboot or needs_from_config(existing.vmid, existing.type, existing.conf, {}).onboot
