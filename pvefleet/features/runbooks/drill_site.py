"""``runbook.drill --lost CLUSTER``: predict how a standby would recover another cluster, by the rules of a restore."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from parsers.storage_cfg import Storage
from pvefleet.core.advice import Fix
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings import drill as kinds
from pvefleet.core.findings import guest_restore, standby
from pvefleet.core.findings.backups import BACKUP_EXEMPTION_IGNORED
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.core.findings.kind import Kind, PlaceholderValue
from pvefleet.core.formatting import listed
from pvefleet.core.objectives import GuestObjectives
from pvefleet.features.drill import fixes
from pvefleet.features.drill import predict as drill
from pvefleet.features.drill.report import DrillMethod, DrillReport, GuestDrill, GuestListSource, LostSite
from pvefleet.features.guests.backup.restore_tests import last_test_of_config
from pvefleet.features.guests.placement.node_fit import can_start
from pvefleet.features.guests.placement.target_node import target_node
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.features.recovery.guest_restore import originals
from pvefleet.features.recovery.guest_restore.choice import Choice, ChosenBackup, newest_points
from pvefleet.features.recovery.guest_restore.decide import Decision, decide_restore
from pvefleet.features.recovery.guest_restore.options import RestoreOptions
from pvefleet.features.recovery.guest_restore.placement import needs_after_restore
from pvefleet.features.reporting.fields import common_fields
from pvefleet.features.status.guest_objectives import checked_guests
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.restore_points import node_listings, restore_points
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.nodes.health import unread_source_findings
from pvefleet.model.nodes.unreachable import unreachable_node_findings

_LOCATION = ("server", "port", "datastore", "namespace", "export", "share", "subdir")
"""The options that say where a network storage keeps its backups."""


def predict_site_recovery(
    cluster: Cluster,
    options: RestoreOptions,
    search: tuple[Cluster, Choice] | None,
    source_guests: Cluster | None,
    objectives: GuestObjectives,
) -> DrillReport:
    """Return the drill for the loss of the cluster ``options.source``.

    Args:
        cluster: the standby, with the sections that a restore reads and RESTORE_TESTS.
        search: the result of ``find_backups``; None if the standby could not be searched.
        source_guests: the other cluster, from its nodes or its configuration backup; None if it is unknown.
        objectives: those of the other cluster.
    """
    site = _SiteDrill(cluster, options, source_guests, objectives)
    rows = site.predict(search)
    return DrillReport(
        **common_fields(cluster, site.findings),
        lost=site.source.source,
        rpo_seconds=objectives.backup_rpo_seconds,
        rto_seconds=None,
        guests=tuple(rows),
        site=_lost_site(site.source.backups, source_guests),
    )


def _lost_site(storage: str, source_guests: Cluster | None) -> LostSite:
    if source_guests is None:
        return LostSite(storage, GuestListSource.BACKUPS)
    # A configuration backup is the view of the one node that made it.
    origin = GuestListSource.CONFIG_BACKUP if source_guests.here else GuestListSource.NODES
    return LostSite(storage, origin, source_guests.taken_at)


class _SiteDrill:
    """Turns the decision of a restore into rows, and collects their findings."""

    def __init__(
        self,
        cluster: Cluster,
        options: RestoreOptions,
        source_guests: Cluster | None,
        objectives: GuestObjectives,
    ) -> None:
        assert options.source is not None
        self._facts, self._options, self._rpo = cluster, options, objectives.backup_rpo_seconds
        self.source, self._view = options.source, cluster.replication
        self._is_source_known = source_guests is not None
        self._guests = source_guests.guests_by_vmid if source_guests else {}
        self._omitted = _guests_without_objective(source_guests, objectives.backup_exempt) if source_guests else set()
        self._names: dict[str, PlaceholderValue] = {
            "here": cluster.name,
            "site": self.source.source,
            "storage": self.source.backups,
            "source": options.source_arguments,
            "arguments": ("--lost", *options.source_arguments[1:]),
        }
        self.findings: list[Finding] = []

    def predict(self, search: tuple[Cluster, Choice] | None) -> list[GuestDrill]:
        """Return the rows, and add the findings."""
        self.findings += (*_standby_findings(self._facts), *self._shared_storage_findings())
        if not self._is_source_known:
            message = f"it is unknown which guests of {self.source.source} have no backup: its nodes could not be read"
            self._add(kinds.RECOVERY_BLOCKED, self.source.source, message, fixes.PROVIDE_GUEST_LIST)
        if search is None:
            return self._undecided(f"the guests of {self._facts.cluster} could not be read")
        listing, choice = search
        for finding in choice.remarks:
            if finding.code in (standby.SITE_UNKNOWN, standby.SOURCE_BACKUPS_MISSING):
                self._adopt(finding)
            if finding.code == standby.SOURCE_BACKUPS_MISSING:
                return self._unknown_rows()
        is_listed = self._check_listing(listing)
        try:
            decision = decide_restore(self._facts, self._options, choice, key="drill")
        except Refused as refusal:
            return self._undecided(refusal.message)
        backups = {backup.vmid: backup for backup in choice.backups}
        self._omitted |= {vmid for vmid, backup in backups.items() if needs_after_restore(backup, {}).template}
        rows = _with_total_times(
            [
                self._restored_row(backups[guest.original], guest.node, decision, start=guest.start)
                for guest in decision.guests
            ]
        )
        for vmid in sorted(decision.blocked.keys() - self._omitted):
            rows.append(self._blocked_row(listing, vmid, backups.get(vmid), decision, is_listed=is_listed))
        rows = [row for row in rows if row.vmid not in self._omitted]
        self._add_remaining_findings(rows, decision)
        return rows

    def _add_remaining_findings(self, rows: Sequence[GuestDrill], decision: Decision) -> None:
        for row in rows:
            self.findings += drill.failed_test_findings(row, fixes.REPEAT_TEST, **self._names)
            self.findings += drill.rpo_findings(row, self._rpo, fixes.COPY_BACKUPS, **self._names)
        # The decision's other findings are about the evidence and about originals, neither of which a drill has.
        for finding in decision.findings:
            if finding.code == guest_restore.THIN_STORAGE_MAY_FILL:
                self._adopt(finding)
        if decision.taken_over:
            message = f"already taken over from {self.source.source}: {format_vmids(decision.taken_over)}"
            self._add(standby.GUESTS_TAKEN_OVER, self.source.source, message, ())

    def _add(self, kind: Kind, subject: str | int, message: str, fix: Fix, evidence: Sequence[str] = ()) -> None:
        """Add a finding, unless it is about a guest that the report omits."""
        if subject not in self._omitted:
            self.findings.append(kind.finding(str(subject), message, evidence, fix=fix, affected=(), **self._names))

    def _adopt(self, finding: Finding) -> None:
        """Add a finding of the restore, with a fix that suits a drill."""
        if fix := fixes.RESTORE_FIXES.get(finding.code, fixes.SHOW_RESTORE_PLAN):
            self._add(kind_by_code(finding.code), finding.subject, finding.message, fix, finding.evidence)
        else:
            self.findings.append(finding)

    def _undecided(self, reason: str) -> list[GuestDrill]:
        message = f"it is unknown whether {self._facts.cluster} could replace {self.source.source}: {reason}"
        self._add(kinds.RECOVERY_BLOCKED, self._facts.cluster, message, fixes.CHECK_STANDBY)
        return self._unknown_rows()

    def _unknown_rows(self) -> list[GuestDrill]:
        return [self._row(vmid, DrillMethod.UNKNOWN) for vmid in sorted(self._guests.keys() - self._omitted)]

    def _check_listing(self, listing: Cluster) -> bool:
        """Return whether all backups of the other cluster were listed, and add a finding for each gap."""
        storage = self.source.backups
        values = node_listings(listing)
        copies = (copy for value in values for copy in value.listings if copy.storage == storage)
        if any(copy.shared and copy.backups is not None for copy in copies):
            return True
        gaps = [gap for gap in restore_points(listing).gaps if gap.storage in ("", storage)]
        self.findings += (kinds.BACKUPS_UNREAD.finding(gap.node, gap.reason) for gap in gaps)
        return not gaps

    def _row(
        self, vmid: int, way: DrillMethod, backup: ChosenBackup | None = None, *, seconds: int | None = None
    ) -> GuestDrill:
        """Return a row with the guest's backup and its last restore test. *seconds* is the estimated restore time."""
        guest = self._guests.get(vmid)
        name = (guest and guest.known_name) or (backup.config.name if backup else "")
        row = GuestDrill(vmid, name, guest.node if guest else "", way, recovery_seconds=seconds)
        if backup:
            row = self._with_backup(row, backup.volid, backup.taken)
            test = last_test_of_config(self._facts, vmid, backup.type, backup.config.conf)
        else:
            test = last_test_of_config(self._facts, vmid, guest.type, guest.conf) if guest and guest.conf else None
        tested = drill.with_restore_test(row, test)
        # A test has no network and a spare VMID, so it can pass although the restore is blocked.
        return replace(row, restore_test=tested.restore_test) if seconds is None else tested

    def _with_backup(self, row: GuestDrill, volid: str, taken: int) -> GuestDrill:
        return replace(row, backup=volid, moment=taken, age_seconds=max(0, int(self._view.clock) - taken))

    def _restored_row(self, backup: ChosenBackup, node: str, decision: Decision, *, start: bool) -> GuestDrill:
        vmid, obstacles = backup.vmid, self._check_content(backup)
        doubts = can_start(
            needs_after_restore(backup, self._view.storages.or_else({})), target_node(self._facts, node)
        ).doubts
        if problem := decision.start_problems.get(vmid):
            obstacles.append(f"not started: {problem}")
            message = f"guest {vmid} would be restored on {node}, but not started: {problem}"
            self._add(kinds.RECOVERY_BLOCKED, vmid, message, fixes.MAKE_GUEST_FIT)
        elif doubts:
            obstacles.append(doubts[0].why)
            message = f"it is unknown whether guest {vmid} would start: {doubts[0].why}"
            self._add(kinds.RECOVERY_BLOCKED, vmid, message, fixes.CHECK_STANDBY)
        elif not (start or obstacles) and vmid in self._guests and self._guests[vmid].state is GuestState.RUNNING:
            obstacles.append("not started: the guest has neither onboot nor HA")
            message = f"guest {vmid} is running, but would stay stopped after a takeover: it has neither onboot nor HA"
            self._add(kinds.RECOVERY_BLOCKED, vmid, message, fixes.START_AT_BOOT)
        way = DrillMethod.UNKNOWN if doubts and not problem else DrillMethod.BACKUP
        row = self._row(vmid, way, backup, seconds=drill.estimated_restore_seconds(backup.size))
        return replace(row, target=node, obstacles=tuple(obstacles), start=None if start and doubts else start)

    def _check_content(self, backup: ChosenBackup) -> list[str]:
        """Return what the backup lacks of the guest as it is now, and add the findings."""
        guest, obstacles = self._guests.get(backup.vmid), []
        lacking = (*(disk.key for disk in backup.config.lacking), *originals.detached_disks(backup, guest))
        if disks := listed(list(dict.fromkeys(lacking))):
            obstacles.append(f"not in the backup: {disks}")
            message = f"guest {backup.vmid} would lose the data of {disks}, which its backup lacks"
            self._add(kinds.RECOVERY_BLOCKED, backup.vmid, message, fixes.INCLUDE_DISKS)
        return obstacles

    def _blocked_row(
        self, listing: Cluster, vmid: int, backup: ChosenBackup | None, decision: Decision, *, is_listed: bool
    ) -> GuestDrill:
        code = decision.blocked[vmid].code
        if code == guest_restore.NO_BACKUP and not is_listed:
            return replace(self._row(vmid, DrillMethod.UNKNOWN), obstacles=("the backups could not be listed",))
        if code == guest_restore.NO_BACKUP:
            reason = f"storage {self.source.backups} has no backup of the guest"
            message = f"guest {vmid} would be lost with {self.source.source}: {reason}"
            self._add(kinds.GUEST_WOULD_BE_LOST, vmid, message, fixes.COPY_BACKUPS)
            return replace(self._row(vmid, DrillMethod.NONE), obstacles=(reason,))
        blockers = [finding for finding in decision.findings if finding.subject == str(vmid)]
        for finding in blockers:
            self._adopt(finding)
        # An older backup may be readable.
        row = self._row(
            vmid, DrillMethod.UNKNOWN if code == guest_restore.BACKUP_UNREADABLE else DrillMethod.BACKUP, backup
        )
        if code == guest_restore.KEY_MISSING:
            point = newest_points(listing, (vmid,), self._options)[vmid]
            row = self._with_backup(row, point.volid, point.taken)
        lacking = self._check_content(backup) if backup else ()
        return replace(row, obstacles=(*(finding.message for finding in blockers), *lacking))

    def _shared_storage_findings(self) -> Iterator[Finding]:
        """Yield a finding for each enabled backup job of the standby that writes to the other cluster's backups."""
        readers = [node for node in self._facts.deciding_nodes if node.backup_jobs.is_read]
        storages, theirs = self._view.storages.or_else({}), self.source.backups
        for job in readers[0].backup_jobs.value if readers else ():
            if job.enabled and job.storage and _location(storages, job.storage) == _location(storages, theirs):
                alias = "" if job.storage == theirs else f", under the name {theirs},"
                message = (
                    f"backup job {job.id} of {self._facts.cluster} writes to storage {job.storage}, which{alias} has "
                    f"the backups of {self.source.source}"
                )
                yield kinds.SITES_SHARE_BACKUP_STORAGE.finding(job.id, message, node=readers[0].name)


def _location(storages: Mapping[str, Storage], name: str) -> tuple[str | None, ...]:
    """Return a value that is equal for two storages that are configured to hold the same backups."""
    if (storage := storages.get(name)) is None:
        return (name,)
    keys = _LOCATION if storage.get("server") else ("path",)
    return (storage.type, storage.get("content-dirs"), *map(storage.get, keys))


def _standby_findings(cluster: Cluster) -> Iterator[Finding]:
    yield from unreachable_node_findings(cluster, cluster.membership)
    yield from drill.unread_findings(cluster)
    for node in cluster.responding_nodes:
        yield from unread_source_findings(node, (node.backup_jobs,))


def _guests_without_objective(source_guests: Cluster, exempt: str) -> set[int]:
    """Return the templates, the guests of restore tests, and the guests that the selector *exempt* matches."""
    inventory = source_guests.guest_inventory
    # If the pools are unknown, so are the exempt guests.
    selector = "" if inventory.pools is None else exempt
    checked = {guest.vmid for guest in checked_guests(source_guests, selector, "", BACKUP_EXEMPTION_IGNORED)[0]}
    guests = (guest for guest in inventory.guests if guest.conf)
    return {guest.vmid for guest in guests if guest.vmid not in checked or not drill.needs_recovery(guest)}


def _with_total_times(rows: Sequence[GuestDrill]) -> list[GuestDrill]:
    """Add the restore times of the earlier guests to each row, because all restores read the same storage."""
    totals, seconds, measured = [], 0, True
    for row in rows:
        seconds, measured = seconds + (row.recovery_seconds or 0), measured and row.measured
        totals.append(replace(row, recovery_seconds=seconds, measured=measured))
    return totals
