"""Search the cluster for the backups that ``guest.restore`` will use."""

from __future__ import annotations

from pvefleet.core.errors import UsageError
from pvefleet.core.formatting import count
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.fleet.fleet import Fleet
from pvefleet.guest_restore.archive_command import read_archive_configs
from pvefleet.guest_restore.choice import READS, Choice, choose_backups, points_to_read, selected_vmids
from pvefleet.guest_restore.options import RestoreOptions


def find_backups(fleet: Fleet, options: RestoreOptions) -> tuple[ClusterFacts, Choice]:
    """List the backups, choose one for each selected guest, and read its configuration. Also return the poll."""
    facts = fleet.facts(*READS)
    vmids = selected_vmids(facts, options)
    if (options.as_id or options.archive) and len(vmids) != 1:
        option, selected = "--as" if options.as_id else "--archive", count(len(vmids), "guest")
        raise UsageError(f"{option} needs exactly one guest, but {options.guests!r} selects {selected}")
    configs = read_archive_configs(fleet, points_to_read(facts, vmids, options))
    return facts, choose_backups(facts, options, vmids, configs)
