"""``guest.restore``: restore guests from their backups, without overwriting or freeing anything of the originals."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from pvefleet.core.advice import NextStep
from pvefleet.core.errors import Refused
from pvefleet.core.evidence import off_statement
from pvefleet.core.finding import Finding
from pvefleet.core.findings import guest_restore
from pvefleet.core.findings.catalogue import kinds_in
from pvefleet.core.findings.guest_restore import BACKUP_STORAGE_UNLISTED, MEMBER_NOT_CHECKED, THIN_STORAGE_MAY_FILL
from pvefleet.core.findings.standby import MAPPING_MISSING, VMID_COLLISION
from pvefleet.core.findings.unexplained_data import UNEXPLAINED_DISKS
from pvefleet.core.formatting import listed, named, size, span
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Confirmation, NothingToDo, Procedure, Traits
from pvefleet.engine.reports.runs import Details
from pvefleet.engine.special_hosts import SpecialHosts
from pvefleet.facts.section import STANDBYS, OtherCluster, Reads
from pvefleet.facts.storage.separate_storages import SEPARATE_STORAGES
from pvefleet.features.failover.starts import all_labels
from pvefleet.features.guests.comparison import compare
from pvefleet.features.guests.comparison.findings import data_finding
from pvefleet.features.guests.steps import gates
from pvefleet.features.guests.steps.copy_estimate import estimate_restore
from pvefleet.features.guests.steps.downtime import LONG_SECONDS
from pvefleet.features.guests.steps.pending_imports import stale_import_findings
from pvefleet.features.recovery.guest_restore import notes, steps
from pvefleet.features.recovery.guest_restore.choice import Choice, ChosenBackup
from pvefleet.features.recovery.guest_restore.decide import Decision, decide_restore, restore_row
from pvefleet.features.recovery.guest_restore.options import NAME, RestoreOptions, Start
from pvefleet.features.recovery.guest_restore.premise import Premise, RestoredGuest
from pvefleet.features.recovery.guest_restore.vmid_rules import unknown_rules_notes
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.redundancy import last_copy_lines
from pvefleet.model.membership import unresponsive_members
from pvefleet.model.unread_sources import plan_timeout_findings

CONFIRMATION = "reset to backup"
_SOURCES = ("zfs.datasets", "zfs.snapshots")


@dataclass(frozen=True, slots=True)
class RestoreGuests(Procedure[Premise]):
    """Restore guests. A guest that is blocked or fails stops no other guest.

    Attributes:
        choice: the backups, which are listed only once, because that can take minutes.
        key: when the command was started. It is part of the names of receipts, and of everything that is set aside.
        down: the offline nodes that own a selected guest.
        stranded: each of those guests with its node. A retry needs this, because a restored guest has a new owner.
    """

    name = NAME
    traits = Traits(
        stops_all=False,
        per_guest_codes=frozenset(
            kind.code for kind in (*kinds_in(guest_restore), MAPPING_MISSING, VMID_COLLISION, UNEXPLAINED_DISKS)
        )
        - {
            BACKUP_STORAGE_UNLISTED,
            MEMBER_NOT_CHECKED,
            THIN_STORAGE_MAY_FILL,
        },
        status_task="guest.list",
        next_task="guest.list",
    )

    options: RestoreOptions
    choice: Choice
    key: str
    down: tuple[str, ...] = ()
    accepted: tuple[str, ...] = ()
    stranded: tuple[tuple[int, str], ...] = ()

    @property
    def extra_reads(self) -> Reads:  # type: ignore[override]
        if not (source := self.options.source):
            return frozenset({SEPARATE_STORAGES} if self.options.as_id else {SEPARATE_STORAGES, STANDBYS})
        starts = self.options.start is not Start.NONE
        return frozenset({SEPARATE_STORAGES, OtherCluster(source.source)} if starts else {SEPARATE_STORAGES})

    @property
    def summary(self) -> str:
        guests = self.options.guests
        return f"restore {'guest' if guests.isdecimal() else 'the guests'} {guests} from {self._origin}"

    def detailed_summary(self, premise: Premise) -> str:
        labels = [guest.label for guest in premise.guests] + [f"guest {vmid}" for vmid, _ in premise.blocked]
        first = premise.guests[0]
        origin = self._origin if first.vmid == first.original else f"the backup of guest {first.original}"
        return f"restore {named(labels, 'guest')} from {origin}"

    @property
    def special_hosts(self) -> SpecialHosts:
        return SpecialHosts(presumed_down=self.down, stated_off=self.options.off)

    def with_statements(self, off: tuple[tuple[str, str], ...]) -> RestoreGuests:
        return replace(self, options=replace(self.options, off=(*self.options.off, *off)))

    def confirmation(self, premise: Premise | None) -> Confirmation:
        """Return a text to type if the restore replaces anything, or rests on a statement that a node is off."""
        statements = [off_statement(node) for node, _ in self.options.off]
        replaces = premise is not None and any(map(_replaces, premise.guests))
        if not replaces and (self.options.source or not statements):
            return Confirmation(", ".join(statements))
        return Confirmation(", ".join((*statements, CONFIRMATION)))

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        yield from self.choice.remarks
        if self.options.held:
            comparison, selected = compare.compare_with_config(cluster), self._backups.keys()
            unconfigured = comparison.by_vmid.keys() - cluster.guests_by_vmid.keys() - selected
            yield from filter(None, (data_finding(cluster, comparison, vmid) for vmid in sorted(unconfigured)))
        if self._is_empty:
            return
        for member in unresponsive_members(cluster):
            message = f"{member} is a cluster member but is unreachable, so its guests and backups are unknown"
            yield MEMBER_NOT_CHECKED.finding(member, message)
        decision = self._decide(cluster)
        vmids = [self.options.as_id or backup.vmid for backup in self.choice.backups]
        yield from timeout_findings(cluster, vmids, decision.guests)
        remarks = set(self.choice.remarks)
        yield from (finding for finding in decision.findings if finding not in remarks)
        places = (place for guest in decision.guests for place in steps.volume_places(guest))
        yield from stale_import_findings(cluster, places)

    def plan_details(self, premise: Premise | None, cluster: Cluster) -> Details:  # noqa: ARG002
        return Details(guests=() if self._is_empty else tuple(self._decide(cluster).rows))

    def premise(self, cluster: Cluster) -> Premise:
        if self._is_empty:
            raise NothingToDo("no selected guest is held" if self.options.held else "no guest is selected")
        decision = self._decide(cluster)
        if not (decision.guests or decision.blocked):
            raise NothingToDo(f"already taken over: {notes.describe_taken_over(decision, cluster)}")
        if not decision.guests:
            blocked = list(decision.blocked.values())
            codes = listed(list(dict.fromkeys(finding.code for finding in blocked)))
            raise Refused(f"blocked by {codes}")
        excluded = tuple((vmid, finding.code) for vmid, finding in sorted(decision.blocked.items()))
        return Premise(tuple(decision.guests), excluded)

    def rescued_guests(self, premise: Premise) -> tuple[int, ...]:
        return tuple(guest.vmid for guest in premise.guests)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        return steps.restore_lanes(premise, self._backups, self.options, self.key)

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:
        decision = self._decide(cluster)
        ages = {row.guest: row.copy_age or 0 for row in decision.rows}
        replaced = [guest.vmid for guest in premise.guests if _replaces(guest)]
        created = [guest.vmid for guest in premise.guests if not (_replaces(guest) or guest.is_restored)]
        started = [guest.vmid for guest in premise.guests if guest.start]
        lines = [f"newly created: {gates.format_vmids(created)}"] if created else []
        if replaced:
            oldest = span(max(ages[vmid] for vmid in replaced))
            age = f"up to {oldest}" if len(replaced) > 1 else oldest
            lines.append(
                f"reset to the state of {age} ago, without snapshots: {gates.format_vmids(replaced)}; "
                "old configurations and disks are kept"
            )
        renamed = {guest.vmid: {volume.node for volume in guest.volumes} for guest in premise.guests}
        lines += last_copy_lines(cluster, renamed, until="the next replication, which is a full transfer")
        lines += self._copy_impact(premise, cluster)
        held = [guest.vmid for guest in premise.guests if guest.stays_held]
        assumed = {guest.vmid: guest.type for guest in premise.guests if guest.start and guest.vmid in decision.assumed}
        if held or not assumed or len(assumed) < len(started):
            lines.append(f"started afterwards: {gates.format_vmids(started) if started else 'no guest'}")
        if held:
            lines[-1] += f"; held, without onboot or HA: {gates.format_vmids(held)}"
        if assumed:
            lines.append(f"assumed to have been running: {all_labels(assumed)}; if not, use --start none")
        if decision.taken_over:
            lines.append(f"already taken over, and not changed: {notes.describe_taken_over(decision, cluster)}")
        if sites := listed(sorted({guest.link.site for guest in premise.guests if guest.link and guest.is_takeover})):
            lines.append(f"pvefleet cannot stop {sites} from starting its guests when it returns")
        if premise.blocked:
            lines.append(f"not restored: {gates.format_vmids([vmid for vmid, _ in premise.blocked])}")
        return (*lines, *unknown_rules_notes(cluster))

    def _copy_impact(self, premise: Premise, cluster: Cluster) -> Iterator[str]:
        """Yield the total size of the backups, and the time of the longest restore unless that is short."""
        backups, copies = self._backups, {}
        for guest in (guest for guest in premise.guests if not guest.is_restored):
            backup = backups[guest.original]
            storages = (backup.volid.partition(":")[0], *(storage for storage, _ in guest.targets))
            copies[guest.label] = estimate_restore(cluster, backup.size, storages, is_file=backup.is_file)
        if total := sum(copy.disks for copy in copies.values()):
            label, longest = max(copies.items(), key=lambda item: item[1].seconds)
            time = f"; {label} takes {longest.describe_time(longest.seconds)}"
            yield f"to restore: {size(total)} of backups{time if longest.seconds >= LONG_SECONDS else ''}"

    def run_details(self, outcome: Outcome[Premise]) -> Details:
        backups, restored = self._backups, outcome.premise.guests if outcome.done else ()
        return Details(guests=tuple(restore_row(guest, backups[guest.original]) for guest in restored))

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        return notes.restore_advice(outcome, self._backups, self.options, self.key)

    @property
    def _origin(self) -> str:
        return f"the backups of {self.options.source.source}" if self.options.source else "backup"

    @property
    def _is_empty(self) -> bool:
        return not (self.choice.backups or self.choice.unusable)

    @property
    def _backups(self) -> dict[int, ChosenBackup]:
        return {backup.vmid: backup for backup in self.choice.backups}

    def _decide(self, cluster: Cluster) -> Decision:
        return decide_restore(
            cluster, self.options, self.choice, key=self.key, accepted=self.accepted, stranded=dict(self.stranded)
        )


def _replaces(guest: RestoredGuest) -> bool:
    return guest.old is not None or bool(guest.volumes)


def timeout_findings(cluster: Cluster, vmids: Sequence[int], planned: Sequence[RestoredGuest]) -> Iterator[Finding]:
    """Yield a finding for each ZFS listing that timed out on an owner, a target or a replication peer of *vmids*.

    A VMID without a configuration may have volumes anywhere, so it involves every node.
    """
    owners = {guest.vmid: guest.node for guest in cluster.guests}
    if owners.keys() >= (selected := set(vmids)):
        jobs = (job for job in cluster.replication.jobs if job.guest in selected)
        involved = {owners[vmid] for vmid in selected} | {guest.node for guest in planned}
        involved |= {node for job in jobs for node in (job.source, job.target) if node}
        cluster = replace(cluster, nodes=tuple(node for node in cluster.nodes if node.name in involved))
    findings = plan_timeout_findings(cluster, (), required=_SOURCES, for_safety=())
    return (finding for finding in findings if finding.subject in _SOURCES)
