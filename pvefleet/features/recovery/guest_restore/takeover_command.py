"""``guest.restore --from``: the options, the other cluster's list of guests, and which backups belong to it."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from pvefleet.cli import other_clusters
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.views.present import present_note
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import BRIDGE_NAME, STORAGE_ID, Standby
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.base import BASE
from pvefleet.facts.replay import offline
from pvefleet.features.guests.backup import other_site
from pvefleet.features.guests.backup.other_site import SiteGuests
from pvefleet.features.recovery.guest_restore.choice import ChosenBackup, planning_options
from pvefleet.features.recovery.guest_restore.options import RestoreOptions
from pvefleet.features.recovery.guest_restore.takeover import mapped_backup, site_link
from pvefleet.model.cluster import Cluster, reconcile
from pvefleet.transport.environment import expand_path


def parse_source(
    fleet: Fleet,
    name: str,
    *,
    backups: str = "",
    storages: Sequence[str] = (),
    bridges: Sequence[str] = (),
    config_backup: str = "",
) -> Standby | None:
    """Return the standby table of the cluster *name*, completed by the options; None if *name* is empty."""
    options = {"--backups": backups, "--map-storage": storages, "--map-bridge": bridges}
    if not (name := name.removeprefix("@")):
        if given := [option for option, value in (options | {"--config-backup": config_backup}).items() if value]:
            raise UsageError(f"{given[0]} requires --from CLUSTER")
        return None
    if name == fleet.cluster:
        standby = next(iter((*fleet.standby_names, *fleet.other_cluster_names)), "STANDBY")
        hint = pvefleet_step(
            "select its standby", TaskCall("-H", f"@{standby}", "guest.restore", "@all", "--from", name, "--plan")
        )
        raise UsageError(f"the command acts on {name} itself, so it cannot restore from {name}", hint=hint)
    if backups and not STORAGE_ID.fullmatch(backups):
        raise UsageError(f"--backups {backups} is not a valid storage ID")
    table = next((table for table in fleet.standby_tables if table.source == name), Standby(name))
    if config_backup:
        config_backup = str(expand_path(config_backup).absolute())
        _read_config_backup(Path(config_backup))
    return Standby(
        name,
        backups or table.backups,
        tuple((dict(table.storages) | _mapping("--map-storage", storages, STORAGE_ID)).items()),
        tuple((dict(table.bridges) | _mapping("--map-bridge", bridges, BRIDGE_NAME)).items()),
        config_backup or table.config_backup,
    )


def _mapping(option: str, values: Sequence[str], name: re.Pattern[str]) -> dict[str, str]:
    mapping: dict[str, str] = {}
    for pair in (pair for value in values for pair in value.split(",")):
        old, _, new = pair.partition("=")
        if not (name.fullmatch(old) and name.fullmatch(new)):
            raise UsageError(
                f"invalid value {pair!r} for {option}", hint="use OLD=NEW, with the other cluster's name first"
            )
        if mapping.setdefault(old, new) != new:
            raise UsageError(f"{option} maps {old} to both {mapping[old]} and {new}")
    return mapping


def read_source_guests(fleet: Fleet, source: Standby) -> Cluster | None:
    """Return the guests of the other cluster, from its nodes or else from its configuration backup; None if unknown."""
    for cluster in other_clusters.read_other_clusters(fleet, (source.source,)):
        if cluster.guest_inventory.known:
            return cluster
    if not source.config_backup:
        return None
    try:
        cluster = _read_config_backup(Path(source.config_backup))
    except UsageError as error:
        # A file that was lost with the site must not block the recovery.
        present_note(f"config_backup is not used: {error.message}")
        return None
    present_note(f"the guests of {source.source} are those in its configuration backup of {cluster.taken_at}")
    return cluster


def _read_config_backup(path: Path) -> Cluster:
    """Return the facts in a file from ``cluster.backup``, or in the newest such file below a directory."""
    if path.is_dir() and not (path / "manifest.json").exists():
        files = [file for pattern in ("*.tar.gz", "*.tar.gz.enc") for file in path.rglob(pattern)]
        # Each download is a directory whose name sorts by time. A file without encryption is preferred.
        path = max(files, key=lambda file: (file.suffix != ".enc", file.parent.name, file.name), default=path)
    raw_facts, _, _ = offline.load(path, accepts_copy=False)
    return reconcile(replace(raw_facts, sections=frozenset({BASE, *other_clusters.SECTIONS})))


def with_sites(
    fleet: Fleet,
    cluster: Cluster,
    options: RestoreOptions,
    backups: Sequence[ChosenBackup],
    source_guests: Cluster | None,
) -> tuple[ChosenBackup, ...]:
    """Return *backups*, in which those of other clusters have their site and their mappings.

    Without ``--from``, a backup belongs to another cluster if a standby table names its storage, if its guest is held
    for that cluster, or if the guest does not exist here and that cluster has it.
    """
    if options.as_id and not options.source:
        return tuple(backups)
    guests = cluster.guests_by_vmid
    by_storage = {table.backups: table for table in options.standby_tables}
    known = SiteGuests(source_guests).by_vmid if source_guests else {}
    configs = {guest.vmid: guest.conf for guest in source_guests.guests} if source_guests else {}
    others: dict[str, SiteGuests] | None = None
    found = []
    for backup in backups:
        vmid = options.as_id or backup.vmid
        held_for, existing = other_site.site_held_for(cluster, vmid), guests.get(vmid)
        standby = options.source or by_storage.get(backup.volid.partition(":")[0])
        if standby is None and not (held_for or existing):
            others = _other_guests(fleet) if others is None else others
            held_for = _owning_cluster(backup, others, fleet.cluster)
        if standby is None and not held_for:
            found.append(backup)
            continue
        at_source = planning_options(configs.get(backup.vmid))
        should_run = backup.vmid in known and known[backup.vmid].should_run
        backup = replace(backup, vmid=vmid, source_vmid=backup.vmid, should_run=should_run, at_source=at_source)
        original = existing.conf if existing and held_for else None
        found.append(mapped_backup(backup, standby or Standby(held_for), original))
    return tuple(found)


def _other_guests(fleet: Fleet) -> dict[str, SiteGuests]:
    """Return the guests of the other clusters, except for clusters whose login would prompt."""
    names = other_clusters.without_prompts(fleet, fleet.other_cluster_names)
    return {cluster.name: SiteGuests(cluster) for cluster in other_clusters.read_other_clusters(fleet, names)}


def _owning_cluster(backup: ChosenBackup, others: dict[str, SiteGuests], here: str) -> str:
    """Return the cluster that has the backup's guest. A copy that is held for this cluster does not count."""
    identity = site_link(backup).identity
    for name, guests in others.items():
        if any(guest.is_active or guest.held_for != here for guest in guests.with_identity(identity)):
            return name
    return ""
