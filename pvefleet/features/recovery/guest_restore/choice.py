"""Choose a backup for each guest to restore."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from parsers.guest_conf import GuestConf, Options
from pvefleet.core.advice import Fix, manual_step, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.guest_restore import (
    BACKUP_STORAGE_UNLISTED,
    BACKUP_UNREADABLE,
    KEY_MISSING,
    NO_BACKUP,
    NODE_BACKUPS_UNLISTED,
)
from pvefleet.core.findings.restore_points import SECOND_STORAGE_FIX
from pvefleet.core.formatting import utc_time
from pvefleet.core.node_runtime.allow_list.lines import without_digits
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.backup.backups import RESTORE_POINTS, KeyState, RestorePoint, Verification
from pvefleet.facts.backup.jobs import BACKUP_JOBS
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.held import HELD_GUESTS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.features.guests.backup.backups import job_coverage
from pvefleet.features.guests.sources.archive_configs import ArchiveConfig, ArchiveDisk
from pvefleet.features.recovery.guest_restore.options import RestoreOptions
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.restore_points import restore_points

READS = frozenset({GUESTS, GUEST_CONFIGS, BACKUP_JOBS, RESTORE_POINTS, HELD_GUESTS})
_RETRY_FIX = (
    manual_step("Run the command again"),
    pvefleet_step("check it", TaskCall("cluster.check"), condition="If the storage is still slow"),
)

# Run journals are copied to every node and workstation, so they get no free text, in which passwords are common.
_PLANNING_OPTION = re.compile(
    r"(?:ide|sata|scsi|virtio|efidisk|tpmstate|mp|net|hostpci|usb|serial|parallel|virtiofs|dev)\d+|rootfs|name|hostname"
    r"|memory|cores|sockets|cpu|machine|startup|onboot|template|smbios1|hookscript|cicustom|agent|protection|meta"
)


@dataclass(frozen=True, slots=True)
class ChosenBackup:
    """The backup from which a guest is restored. Run journals store these fields.

    Attributes:
        taken: the start of the backup, in seconds since the epoch.
        size: the size of the backup in bytes.
        nodes: the nodes that can read the backup.
        is_file: the backup is a vzdump file, which a node can read through to verify it.
        previous: when the next older backup was taken; None if there is none.
        newest_offered: if the operator has chosen this backup, when the guest's newest one was taken; otherwise 0.
        options: the options of the backed-up configuration that a plan needs.
        earlier: for a deleted guest, the options in the next older backup, with which its identity is compared.
        copies: the other storages that have a usable copy of the backup.
        site: the other cluster to which the guest belongs; empty for a guest of this cluster. *vmid*, *options* and
            *disks* are then those that the guest gets here, and the following attributes apply.
        source_vmid: the guest's VMID in the other cluster.
        overrides: the options that differ from those in the backup.
        merged_disks: the disks of a VM that cannot go to their mapped storage, because it differs from the others.
        at_source: the options of the guest that has the VMID in the other cluster, if that is known.
        should_run: the other cluster starts the guest at boot or through HA, or did so before it held the guest.
    """

    volid: str
    vmid: int
    type: str
    taken: int
    size: int
    nodes: tuple[str, ...]
    is_file: bool = True
    previous: int | None = None
    options: Options = ()
    disks: tuple[ArchiveDisk, ...] = ()
    earlier: Options = ()
    copies: tuple[str, ...] = ()
    site: str = ""
    source_vmid: int = 0
    overrides: Options = ()
    merged_disks: tuple[str, ...] = ()
    at_source: Options = ()
    should_run: bool = False
    newest_offered: int = 0

    @property
    def listed_vmid(self) -> int:
        """The VMID under which the storage lists the backup."""
        return self.source_vmid or self.vmid

    @property
    def config(self) -> ArchiveConfig:
        """The configuration in the backup, reduced to :attr:`options`."""
        return ArchiveConfig(self.type, GuestConf("", self.options, (), ()), self.disks)


@dataclass(frozen=True, slots=True)
class Choice:
    """The result of the search for backups. Run journals store these fields.

    Attributes:
        unusable: a finding for each selected guest without a usable backup. Its subject is the VMID.
        remarks: the findings about the search as a whole.
        kept: the guests, by their VMIDs at the source, that keep the backup which an earlier takeover chose.
    """

    backups: tuple[ChosenBackup, ...] = ()
    unusable: tuple[Finding, ...] = ()
    remarks: tuple[Finding, ...] = ()
    kept: tuple[int, ...] = ()


def points_of(cluster: Cluster, options: RestoreOptions, vmid: int) -> list[RestorePoint]:
    """Return the restore points of one guest, newest first. Another cluster's guest with this VMID is a different one.

    Without ``--from``, its backups count only if this cluster has none, or ``--archive`` names one of them.
    """
    points = restore_points(cluster).by_vmid.get(vmid, ())
    if options.source:
        return [point for point in points if point.storage == options.source.backups]
    foreign = {table.backups for table in options.standby_tables}
    own = [point for point in points if point.storage not in foreign]
    if own and options.archive.partition(":")[0] not in foreign:
        return own
    return [point for point in points if point.storage in foreign]


def newest_points(
    cluster: Cluster, vmids: Sequence[int], options: RestoreOptions, kept: Mapping[int, str] | None = None
) -> dict[int, RestorePoint]:
    """Return each guest's newest restore point that the options allow. A guest without one is omitted.

    *kept* has the volume IDs of backups that are preferred to newer ones, if they still exist.
    """
    found = {}
    for vmid in vmids:
        allowed = [
            point
            for point in points_of(cluster, options, vmid)
            if (options.before is None or point.taken < options.before) and options.archive in ("", point.volid)
        ]
        if allowed:
            preferred = [point for point in allowed if kept and point.volid == kept.get(vmid)]
            found[vmid] = min(preferred or allowed, key=partial(_rank, cluster, options.to))
    return found


def _rank(cluster: Cluster, target: str, point: RestorePoint) -> tuple[int, bool, bool, bool]:
    """Rank the newest backup first. A sync job copies backups to a second server, which is usually the slower one."""
    coverage = job_coverage(cluster).get(point.vmid)
    is_original = coverage is not None and any(job.storage == point.storage for job in coverage.active)
    return -point.taken, not point.is_usable, target not in point.nodes, not is_original


def _other_copies(cluster: Cluster, options: RestoreOptions, point: RestorePoint) -> list[RestorePoint]:
    points = points_of(cluster, options, point.vmid)
    return [other for other in points if other.taken == point.taken and other.volid != point.volid and other.is_usable]


def points_to_read(
    cluster: Cluster, vmids: Sequence[int], options: RestoreOptions, kept: Mapping[int, str] | None = None
) -> Iterator[RestorePoint]:
    """Yield the restore points whose configuration :func:`choose_backups` needs."""
    for vmid, point in newest_points(cluster, vmids, options, kept).items():
        older = (
            None if vmid in cluster.guests_by_vmid and not options.source else _previous_point(cluster, options, point)
        )
        yield from (wanted for wanted in (point, older) if wanted and not wanted.lacks_key)


def _previous_point(cluster: Cluster, options: RestoreOptions, point: RestorePoint) -> RestorePoint | None:
    return next((older for older in points_of(cluster, options, point.vmid) if older.taken < point.taken), None)


def choose_backups(
    cluster: Cluster,
    options: RestoreOptions,
    vmids: Sequence[int],
    configs: Mapping[RestorePoint, Seen[ArchiveConfig]],
    kept: Mapping[int, str] | None = None,
) -> Choice:
    """Return the backups of *vmids*. *configs* covers :func:`points_to_read`."""
    points = newest_points(cluster, vmids, options, kept)
    backups, unusable = [], []
    for vmid in vmids:
        if (point := points.get(vmid)) is None:
            unusable.append(_no_backup_finding(cluster, vmid, options))
            continue
        older = _previous_point(cluster, options, point)
        previous = older.taken if older else None
        copies = _other_copies(cluster, options, point)
        if point.lacks_key:
            unusable.append(_key_finding(point))
        elif point.verification is Verification.FAILED and (options.verify or not options.archive):
            finding = _unreadable_finding(point, "has failed its verification", previous, copies, options)
            unusable.append(finding.with_advice((*finding.advice, *_verification_fix(point, options))))
        elif (problem := configs[point].problem) and problem.kind in (ProblemKind.FAILED, ProblemKind.NOT_UNDERSTOOD):
            unusable.append(_unreadable_finding(point, f"cannot be read: {problem.message}", previous, copies, options))
        elif (config := configs[point].or_none) is None:
            message = f"cannot restore guest {vmid}: {point.volid} was not read: {problem.message if problem else ''}"
            unusable.append(BACKUP_UNREADABLE.finding(str(vmid), message, fix=_RETRY_FIX))
        else:
            earlier = configs[older].or_none if older and older in configs else None
            backup = ChosenBackup(
                volid=point.volid,
                vmid=point.vmid,
                type=point.type,
                taken=point.taken,
                size=point.size,
                nodes=point.nodes,
                is_file="/vzdump-" in point.volid,
                previous=previous,
                options=planning_options(config.conf),
                disks=config.disks,
                earlier=planning_options(earlier.conf if earlier else None),
                copies=tuple(dict.fromkeys(copy.storage for copy in copies)),
                newest_offered=points_of(cluster, options, vmid)[0].taken if options.chooses_backup else 0,
            )
            backups.append(backup)
    return Choice(tuple(backups), tuple(unusable), tuple(_remarks(cluster, options, vmids)), tuple(kept or ()))


def planning_options(conf: GuestConf | None) -> Options:
    """Return the options that a plan needs, and that may be stored in a run journal."""
    options = conf.options if conf else ()
    return tuple((key, without_digits(value)) for key, value in options if _PLANNING_OPTION.fullmatch(key))


def _no_backup_finding(cluster: Cluster, vmid: int, options: RestoreOptions) -> Finding:
    points, of_guest = restore_points(cluster), points_of(cluster, options, vmid)
    cause = f"no backup was found{f' on storage {options.source.backups}' if options.source else ''}"
    if options.archive:
        cause = f"{options.archive} was not found among its backups"
    elif of_guest and options.before is not None:
        oldest = utc_time(of_guest[-1].taken)
        cause += f" before {utc_time(options.before)}; the oldest is from {oldest}"
    evidence = (
        *(gap.reason for gap in points.gaps),
        *(f"storage {storage} is disabled and was not searched" for storage in points.disabled),
        *(f"{volid} was renamed, so its time is unknown" for _, guest, volid in points.undated if guest == vmid),
    )
    return NO_BACKUP.finding(str(vmid), f"cannot restore guest {vmid}: {cause}", evidence)


def _key_finding(point: RestorePoint) -> Finding:
    is_missing = point.key_state is KeyState.MISSING
    state = "is missing" if is_missing else "holds a different key"
    message = f"cannot restore guest {point.vmid}: {point.volid} is encrypted, and {point.key_file} {state}"
    fix = () if is_missing else SECOND_STORAGE_FIX
    return KEY_MISSING.finding(
        str(point.vmid), message, fix=fix, file=point.key_file, storage=point.storage, node=point.nodes[0]
    )


def _verification_fix(point: RestorePoint, options: RestoreOptions) -> Fix:
    """Return the alternatives to an older backup. The server keeps a failed state until the next verification."""
    command = TaskCall("guest.restore", *options.arguments_for(point.vmid, archive=point.volid))
    return (
        manual_step(
            "verify the snapshot again on the backup server",
            condition="If a later backup has uploaded the damaged data again",
        ),
        pvefleet_step("", command.plus("--no-verify"), condition="To try the restore anyway"),
    )


def _unreadable_finding(
    point: RestorePoint, cause: str, previous: int | None, copies: Sequence[RestorePoint], options: RestoreOptions
) -> Finding:
    message = f"cannot restore guest {point.vmid}: {point.volid} {cause}"
    arguments = options.arguments_for(point.vmid, before=point.taken)
    restore = TaskCall("guest.restore {arguments}")
    if copies:
        arguments = options.arguments_for(point.vmid, archive=copies[0].volid)
        fix: Fix = (pvefleet_step(f"Restore the copy on {copies[0].storage}", restore),)
    elif previous is None:
        fix = (
            remark("The guest has no older backup"),
            pvefleet_step("Check the backup storages", TaskCall("guest.backups {subject}")),
        )
    else:
        fix = (pvefleet_step(f"Restore the previous backup, from {utc_time(previous)}", restore),)
    return BACKUP_UNREADABLE.finding(str(point.vmid), message, fix=fix, arguments=arguments)


def _remarks(cluster: Cluster, options: RestoreOptions, vmids: Sequence[int]) -> Iterator[Finding]:
    points = restore_points(cluster)
    # A node without /etc/pve cannot list its storages, just like a node that is down.
    able = {node.name for node in cluster.responding_nodes if not node.pmxcfs.is_read or node.pmxcfs.value.mounted}
    for gap in points.gaps if (vmids or options.source) and not options.archive else ():
        if options.source and gap.storage not in ("", options.source.backups):
            continue
        kind = BACKUP_STORAGE_UNLISTED if gap.node in able else NODE_BACKUPS_UNLISTED
        yield kind.finding(gap.storage or gap.node, f"newer backups may exist: {gap.reason}")
