"""``guest.restore``: validate the options, find the backups and build the procedure."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

from pvefleet.cli.evidence.command import parse_off_statements
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.views.present import present_note
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import STORAGE_ID, Standby
from pvefleet.core.typed_time import parse_time
from pvefleet.features.failover.command import listed_node
from pvefleet.features.guests.selector import parse
from pvefleet.features.recovery.guest_restore.choice_command import find_backups
from pvefleet.features.recovery.guest_restore.options import RestoreOptions, Start
from pvefleet.features.recovery.guest_restore.procedure import RestoreGuests

_VMID = re.compile(r"[1-9][0-9]{2,8}")
_MAX_PARALLEL = 64


def parse_options(
    fleet: Fleet,
    guests: str,
    *,
    before: str,
    archive: str,
    to: str,
    storage: str,
    as_id: str,
    start: str,
    parallel: str,
    held: bool,
    verify: bool,
    off: Sequence[str],
    source: Standby | None = None,
) -> RestoreOptions:
    """Return the options as typed on the command line. Raise UsageError for an invalid one."""
    parse(guests)
    if source and fleet.selected_node_names:
        raise UsageError("-H cannot select nodes together with --from", hint=f"use -H @{fleet.cluster} and --to NODE")
    if archive and before:
        raise UsageError("--archive cannot be combined with --before", hint="omit one of the two options")
    if as_id and not _VMID.fullmatch(as_id):
        raise UsageError(f"--as {as_id} is not a valid VMID", hint="use a number from 100 to 999999999")
    if storage and not STORAGE_ID.fullmatch(storage):
        raise UsageError(f"--storage {storage} is not a valid storage ID")
    if start not in set(Start):
        raise UsageError(f"invalid value {start!r} for --start; use one of: {', '.join(Start)}")
    if not (parallel.isascii() and parallel.isdecimal() and 1 <= int(parallel) <= _MAX_PARALLEL):
        raise UsageError(f"invalid value {parallel!r} for --parallel; use a number from 1 to {_MAX_PARALLEL}")
    if source and not source.backups:
        source = replace(source, backups=archive.partition(":")[0])
    if source and source.source not in fleet.other_cluster_names:
        # The plan reports the unknown cluster together with all other problems.
        off = ()
    return RestoreOptions(
        guests=guests,
        before=_parse_before(before, now=fleet.environment.clock()) if before else None,
        to=listed_node(fleet, "to", to) if to else "",
        storage=storage,
        as_id=int(as_id) if as_id else None,
        start=Start(start),
        parallel=int(parallel),
        held=held,
        off=parse_off_statements(fleet, off, (source.source,) if source else ()),
        on=fleet.selected_node_names,
        archive=archive,
        verify=verify,
        source=source,
        standby_tables=fleet.standby_tables,
    )


def _parse_before(text: str, *, now: float) -> int:
    typed = parse_time("--before", text, now=now, default_zone=None)
    present_note(typed.reading)
    return typed.seconds


def restore(fleet: Fleet, options: RestoreOptions) -> RestoreGuests:
    """Return the procedure that restores the selected guests."""
    cluster, choice = find_backups(fleet, options)
    vmids = {backup.vmid for backup in choice.backups}
    if options.as_id in {backup.listed_vmid for backup in choice.backups}:
        raise UsageError(f"--as {options.as_id} is the guest's own VMID", hint="to replace the guest, omit --as")
    listed = {entry.name for entry in fleet.entries}
    selected = (guest for guest in cluster.guests if guest.vmid in vmids)
    stranded = {guest.vmid: guest.node for guest in selected if guest.owner_down and guest.node in listed}
    key = "".join(filter(str.isdigit, fleet.environment.timestamp()))
    return RestoreGuests(options, choice, key, tuple(sorted(set(stranded.values()))), stranded=tuple(stranded.items()))
