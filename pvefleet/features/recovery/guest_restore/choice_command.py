"""Search the cluster for the backups that ``guest.restore`` will use."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import UsageError
from pvefleet.core.formatting import count
from pvefleet.facts.agent.boot_records import TASK_HISTORY
from pvefleet.facts.backup.takeovers import TAKEOVERS
from pvefleet.facts.runs.detached import TASKS
from pvefleet.features.guests.backup.other_site import unknown_site_finding
from pvefleet.features.guests.selector import named_vmids, parse
from pvefleet.features.recovery.guest_restore.archive_command import read_archive_configs
from pvefleet.features.recovery.guest_restore.choice import READS, Choice, choose_backups, points_to_read
from pvefleet.features.recovery.guest_restore.listing_command import read_restore_points
from pvefleet.features.recovery.guest_restore.options import RestoreOptions
from pvefleet.features.recovery.guest_restore.selection import selected_vmids, source_findings, source_storage_finding
from pvefleet.features.recovery.guest_restore.takeover import backups_to_keep, mapped_backup
from pvefleet.features.recovery.guest_restore.takeover_command import read_source_guests, with_sites
from pvefleet.model.cluster import Cluster
from pvefleet.transport.fanout import start_in_background

_SNAPSHOT_OWNER = re.compile(r":backup/(?:vm|ct)/([0-9]{3,9})/")


def find_backups(
    fleet: Fleet,
    options: RestoreOptions,
    *,
    for_test: bool = False,
    reading: Callable[[], Cluster | None] | None = None,
) -> tuple[Cluster, Choice]:
    """List the backups, choose one for each selected guest, and read its configuration. Also return the poll.

    With *for_test*, the poll is certain to include the backups of the other guests. *reading* returns the result of
    :func:`read_source_guests`, if the caller has already started that.
    """
    source = options.source
    if source and not reading:
        reading = start_in_background(partial(read_source_guests, fleet, source))
    named = named_vmids(parse(options.guests)) or set(map(int, _SNAPSHOT_OWNER.findall(options.archive)))
    is_takeover = source is not None and not for_test
    reads = READS | {TAKEOVERS, TASKS, TASK_HISTORY} if is_takeover else READS
    cluster = read_restore_points(fleet, () if for_test else named, *reads)
    source_guests = reading() if reading else None
    is_unknown = source is not None and source.source not in fleet.other_cluster_names
    problems = (unknown_site_finding(source.source),) if source and is_unknown else ()
    if source and (unavailable := source_storage_finding(cluster, source)):
        return cluster, Choice(remarks=(*problems, unavailable))
    vmids = selected_vmids(cluster, options, source_guests)
    if (options.as_id or options.archive) and len(vmids) != 1:
        option, selected = "--as" if options.as_id else "--archive", count(len(vmids), "guest")
        raise UsageError(f"{option} needs exactly one guest, but {options.guests!r} selects {selected}")
    kept = backups_to_keep(cluster, options) if is_takeover else {}
    configs = read_archive_configs(fleet, points_to_read(cluster, vmids, options, kept))
    choice = choose_backups(cluster, options, vmids, configs, kept)
    if for_test:
        backups = tuple(mapped_backup(backup, source) if source else backup for backup in choice.backups)
    else:
        backups = with_sites(fleet, cluster, options, choice.backups, source_guests)
    remarks = (*problems, *choice.remarks, *source_findings(cluster, options, vmids, source_guests))
    return cluster, replace(choice, backups=backups, remarks=remarks)
