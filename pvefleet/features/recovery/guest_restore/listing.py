"""Apply a selector to existing and deleted guests, and build the report of ``guest.backups``."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from pvefleet.core.advice import native_step, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.output import SOURCE_NOT_RECORDED
from pvefleet.core.findings.restore_points import (
    BACKUP_KEY_UNAVAILABLE,
    BACKUPS_OMITTED,
    BACKUPS_UNLISTED,
    NEWEST_BACKUP_CORRUPT,
    SECOND_STORAGE_FIX,
)
from pvefleet.core.formatting import count, listed, named, selector_for, utc_time
from pvefleet.core.grouping import grouped
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.backup.backups import UNKNOWN_FINGERPRINT, KeyState, RestorePoint, Verification
from pvefleet.features.guests.findings import has_unparsable_output, reading_findings, uncertain_match_findings
from pvefleet.features.guests.listing import selector_scope, tags_of
from pvefleet.features.guests.selector import Candidate, Selection, Selector, SelectorError, TermKind, select
from pvefleet.features.guests.sources.archive_configs import ArchiveConfig
from pvefleet.features.recovery.guest_restore.listing_report import (
    GuestBackups,
    GuestBackupsReport,
    ListedBackup,
    ListedCopy,
)
from pvefleet.features.reporting.fields import common_fields
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.copy import Copy
from pvefleet.model.copies.listing import guest_copies
from pvefleet.model.copies.restore_points import ListingGap, RestorePoints, restore_points

_GUEST_NAME = re.compile(r"[A-Za-z][A-Za-z0-9.-]*")
"""Notes of this form are taken for the guest's name, which backup jobs write there by default."""
_SHORT_FINGERPRINT = 23
_REACH_NODE = (
    remark("Backups on the local storages of {node} need that node"),
    pvefleet_step("Check the nodes", TaskCall("cluster.nodes")),
)
_SET_PASSWORD = (
    native_step(
        "Set the password again on {node}, where the command asks for it",
        "pvesm set {storage} --password",
        node="{node}",
    ),
)


def points_to_identify(cluster: Cluster, selector: Selector) -> list[RestorePoint]:
    """Return the newest readable backup of each deleted guest whose name *selector* or the report needs."""
    deleted = _deleted_guests(cluster)
    if not selector.has_term(TermKind.NAME, TermKind.PATTERN, TermKind.TAG):
        deleted = {vmid: deleted[vmid] for vmid in _select(cluster, selector, {}).vmids if vmid in deleted}
    readable = (next((point for point in points if not point.lacks_key), None) for points in deleted.values())
    return [point for point in readable if point]


def backup_list(
    cluster: Cluster, selector: Selector, configs: Mapping[int, ArchiveConfig], on: Sequence[str] = ()
) -> GuestBackupsReport:
    """Return the report of ``guest.backups``.

    Args:
        configs: the configurations that were read from the backups of deleted guests, by VMID.
        on: list only the backups that one of these nodes can read.
    """
    found, inventory = restore_points(cluster), cluster.guest_inventory
    selection, existing = _select(cluster, selector, configs), cluster.guests_by_vmid
    now = cluster.polled_at
    guests, shown = [], []
    for vmid in selection.vmids:
        everywhere = found.by_vmid.get(vmid, ())
        points = [point for point in everywhere if not on or set(on) & set(point.nodes)]
        backups = tuple(_listed_backup(point, now) for point in points)
        shown.append(points)
        if guest := existing.get(vmid):
            copies = tuple(_listed_copy(copy, now) for copy in guest_copies(with_advice_facts(cluster), vmid))
            guests.append(GuestBackups(vmid, guest.type, guest.name.or_none, guest.node, False, backups, copies))
        elif backups:
            name = _deleted_name(everywhere, configs.get(vmid))
            guests.append(GuestBackups(vmid, backups[0].type, name, "", True if inventory.known else None, backups))
    gaps = [gap for gap in found.gaps if gap.is_not_saved] or found.gaps
    findings = (
        *reading_findings(cluster, cluster.membership),
        *uncertain_match_findings(cluster, selection),
        *(_gap_finding(cluster, gap) for gap in gaps if cluster.responding_nodes),
        *_key_findings([point for points in shown for point in points]),
        *_corrupt_findings([points[0] for points in shown if points]),
        *_omission_findings(cluster, found, selection),
    )
    return GuestBackupsReport(
        **common_fields(cluster, findings, unparsable=has_unparsable_output(cluster)),
        selector=selector.text,
        complete=not found.gaps,
        guests=tuple(guests),
    )


def _listed_copy(copy: Copy, now: int) -> ListedCopy:
    return ListedCopy(
        kind=copy.kind,
        node=copy.node,
        taken_at=None if copy.time is None else utc_time(copy.time),
        age_seconds=None if copy.time is None else max(0, now - copy.time),
        volumes=copy.volumes,
        complete=not copy.missing,
        unique=copy.is_unique.value,
        problem=copy.problem,
    )


def _deleted_guests(cluster: Cluster) -> dict[int, tuple[RestorePoint, ...]]:
    return {
        vmid: points for vmid, points in restore_points(cluster).by_vmid.items() if vmid not in cluster.guests_by_vmid
    }


def _deleted_name(points: Sequence[RestorePoint], config: ArchiveConfig | None) -> str | None:
    if config:
        return config.name
    notes = (point.notes.strip() for point in points)
    return next(filter(_GUEST_NAME.fullmatch, notes), None)


def _select(cluster: Cluster, selector: Selector, configs: Mapping[int, ArchiveConfig]) -> Selection:
    """Select among the existing and the deleted guests. A deleted guest is stopped, and has no node and no pool."""
    inventory, candidates = cluster.guest_inventory, []
    for vmid, points in _deleted_guests(cluster).items():
        config = configs.get(vmid)
        tags = frozenset(tags_of(config.conf)) if config else None
        candidates.append(Candidate(vmid, _deleted_name(points, config), "", False, tags, ""))
    if not (inventory.known or inventory.guests or candidates):
        return Selection((), ())  # The findings explain why nothing was read.
    scope = selector_scope(cluster, inventory)
    try:
        return select(selector, replace(scope, guests=(*scope.guests, *candidates)))
    except SelectorError as error:
        if gaps := restore_points(cluster).gaps:
            hint = f"a deleted guest may be missing from the list, because {gaps[0].reason}"
            raise SelectorError(error.message, hint=hint) from None
        raise


def _listed_backup(point: RestorePoint, now: int) -> ListedBackup:
    return ListedBackup(
        volid=point.volid,
        type=point.type,
        taken_at=utc_time(point.taken),
        age_seconds=max(now - point.taken, 0),
        size_bytes=point.size,
        storage=point.storage,
        storage_type=point.storage_type,
        nodes=point.nodes,
        notes=point.notes.partition("\n")[0],
        protected=point.protected,
        verification=point.verification,
        key_fingerprint=point.key,
        key_state=point.key_state,
    )


def _gap_finding(cluster: Cluster, gap: ListingGap) -> Finding:
    if gap.is_not_saved:
        return SOURCE_NOT_RECORDED.finding("file", "the saved file does not list the backups", ["restore-points"])
    is_reachable = cluster.node(gap.node).responded
    fix = _SET_PASSWORD if gap.lacks_password else () if is_reachable else _REACH_NODE
    return BACKUPS_UNLISTED.finding(gap.storage or gap.node, gap.reason, fix=fix, node=gap.node, storage=gap.storage)


def _key_findings(points: Sequence[RestorePoint]) -> Iterator[Finding]:
    readable = {(point.vmid, point.taken) for point in points if not point.lacks_key}
    by_storage = grouped((point.storage, point) for point in points if (point.vmid, point.taken) not in readable)
    for storage, locked in by_storage.items():
        file = locked[0].key_file
        problem = "is missing" if locked[0].key_state is KeyState.MISSING else "holds another key"
        message = f"{count(len(locked), 'backup')} on {storage} cannot be read: {file} {problem}"
        keys = sorted({point.key[:_SHORT_FINGERPRINT] for point in locked} - {"", UNKNOWN_FINGERPRINT})
        evidence = [f"fingerprint of the required key: {key}" for key in keys]
        fix = () if locked[0].key_state is KeyState.MISSING else SECOND_STORAGE_FIX
        yield BACKUP_KEY_UNAVAILABLE.finding(
            storage, message, evidence, fix=fix, file=file, storage=storage, node=locked[0].nodes[0]
        )


def _corrupt_findings(newest: Sequence[RestorePoint]) -> Iterator[Finding]:
    if corrupt := [point for point in newest if point.verification is Verification.FAILED]:
        vmids = [point.vmid for point in corrupt]
        guests = f"guest {vmids[0]}" if len(vmids) == 1 else f"guests {listed(vmids)}"
        message = f"the newest backup of {guests} has failed verification"
        yield NEWEST_BACKUP_CORRUPT.finding(named(vmids, "guest"), message, guests=selector_for(vmids))


def _omission_findings(cluster: Cluster, found: RestorePoints, selection: Selection) -> Iterator[Finding]:
    for storage in found.disabled:
        message = f"backup storage {storage} is disabled and was not listed"
        yield BACKUPS_OMITTED.finding(storage, message, node=cluster.responding_nodes[0].name)
    unselected = ({guest.vmid for guest in cluster.guests} | found.by_vmid.keys()) - set(selection.vmids)
    if renamed := [(node, volid) for node, vmid, volid in found.undated if vmid not in unselected]:
        message = f"the list omits {count(len(renamed), 'renamed archive')}"
        evidence = [listed([f"{volid} on {node}" for node, volid in renamed])]
        yield BACKUPS_OMITTED.finding(renamed[0][0], message, evidence, node=renamed[0][0])
