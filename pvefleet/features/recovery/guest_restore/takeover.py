"""What differs if a backup belongs to another cluster: mappings, VMID collisions, the hold and the record.

The records of earlier takeovers let a repeated ``guest.restore --from`` continue their work.
"""

from __future__ import annotations

import re
from dataclasses import replace
from itertools import count

from parsers.guest_conf import GuestConf
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.standby import MAPPING_MISSING, VMID_COLLISION
from pvefleet.core.formatting import listed
from pvefleet.core.inventory import Standby
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.commands import Command
from pvefleet.facts.backup.takeovers import DIRECTORY, Takeover
from pvefleet.features.guests.backup import hold, other_site
from pvefleet.features.guests.backup.other_site import SiteLink
from pvefleet.features.guests.backup.restore_tests import guest_identity
from pvefleet.features.guests.placement.target_node import target_node
from pvefleet.features.guests.selector import named_vmids, parse
from pvefleet.features.guests.sources.archive_configs import ArchiveDisk
from pvefleet.features.recovery.guest_restore import checks, originals
from pvefleet.features.recovery.guest_restore.choice import ChosenBackup, points_of
from pvefleet.features.recovery.guest_restore.options import RestoreOptions
from pvefleet.features.recovery.guest_restore.placement import needs_after_restore, target_storage
from pvefleet.features.recovery.guest_restore.premise import RestoredGuest
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.guests.owed import held_guests
from pvefleet.model.verdict import MET, Verdict, unmet

_NETWORK_DEVICE = re.compile(r"net[0-9]+")
_BRIDGE = re.compile(r"(?<![^,])bridge=([^,]+)")
_VMID_OFFSET = 10000
_WRITE_RECORD = """\
{ mkdir -p "$1" || [ -d "$1" ]; } && printf '%s\\n' "$3" >"$1/$2.new" && mv "$1/$2.new" "$1/$2.json"
"""
_HOLD_FIRST = (
    pvefleet_step(
        "shut it down and hold it",
        TaskCall("-H @{here} guest.shutdown {subject} --hold-for {site}"),
        condition="To replace it with the other cluster's backup",
    ),
)
_REPLACE_INSTANCE = (
    pvefleet_step("restore it under that VMID", TaskCall("guest.restore {arguments}"), condition="If it is stopped"),
)


def mapped_backup(backup: ChosenBackup, standby: Standby, original: GuestConf | None = None) -> ChosenBackup:
    """Return the backup of a guest of ``standby.source``, with the storages and bridges of this cluster.

    Without a mapping, a guest that returns gets the storages and bridges of its held *original*.
    """
    storages, bridges, previous = (
        dict(standby.storages),
        dict(standby.bridges),
        dict(original.options if original else ()),
    )

    def storage_for(disk: ArchiveDisk) -> str:
        volume = previous.get(disk.key, "")
        return storages.get(disk.storage) or (volume.partition(":")[0] if ":" in volume else disk.storage)

    def with_bridge(key: str, value: str) -> str:
        own = _BRIDGE.search(previous.get(key, ""))
        return _BRIDGE.sub(lambda old: f"bridge={bridges.get(old[1]) or (own or old)[1]}", value)

    disks = [replace(disk, target=storage_for(disk)) for disk in backup.disks]
    allocated = [disk for disk in disks if disk.is_allocated]
    if backup.type == "qemu" and any(disk.target != disk.storage for disk in allocated):
        # A VM's disks either all keep their storages, or all go to one storage.
        target = max(allocated, key=lambda disk: disk.size or 0).target
        merged = tuple(disk.key for disk in allocated if disk.target != target)
        backup, disks = replace(backup, merged_disks=merged), [replace(disk, target=target) for disk in disks]
    devices = {key: with_bridge(key, value) for key, value in backup.options if _NETWORK_DEVICE.fullmatch(key)}
    return replace(
        backup,
        site=standby.source,
        disks=tuple(disks),
        options=tuple((key, devices.get(key, value)) for key, value in backup.options),
        overrides=tuple(device for device in devices.items() if device not in backup.options),
    )


def site_link(backup: ChosenBackup) -> SiteLink:
    """Return how to find the guest of a backup in its own cluster."""
    config = backup.config
    return SiteLink(backup.site, backup.listed_vmid, guest_identity(backup.type, config.conf), config.name)


def is_taken_over(cluster: Cluster, backup: ChosenBackup, existing: Guest | None) -> bool:
    """Check whether *existing* is the backup's guest, and was restored from the backup's cluster before."""
    record = other_site.takeover_of(cluster, existing) if existing else None
    return record is not None and record.source == backup.site and _is_same_guest(backup, existing)


def is_same_template(backup: ChosenBackup, existing: Guest) -> bool:
    """Check whether the backup is that of the template *existing*, whose disks never change."""
    return existing.is_template and needs_after_restore(backup, {}).template and _shares_identity(backup, existing)


def _shares_identity(backup: ChosenBackup, guest: Guest) -> bool:
    identity = guest_identity(guest.type, guest.conf) if guest.conf else ()
    return bool(set(site_link(backup).identity) & set(identity))


def _is_same_guest(backup: ChosenBackup, guest: Guest | None) -> bool:
    return guest is not None and guest.conf is not None and not originals.identity_finding(backup, guest)


def own_instance(cluster: Cluster, backup: ChosenBackup) -> Guest | None:
    """Return the backup's guest in this cluster, which may have another VMID, or else the guest that has its VMID."""
    guests = cluster.guests_by_vmid
    existing, link = guests.get(backup.vmid), site_link(backup)
    if _is_same_guest(backup, existing):
        return existing
    records, held = other_site.takeover_records(cluster).value, held_guests(cluster).value
    # Clones share their UUID, so the VMID at the source or the name must match too.
    vmids = [vmid for vmid, record in records.items() if (record.source, record.source_vmid) == (link.site, link.vmid)]
    vmids += [
        vmid
        for vmid, guest in held.items()
        if guest.site == link.site and vmid not in records and vmid in guests and guests[vmid].name.or_none == link.name
    ]
    return next((guests[vmid] for vmid in vmids if _is_same_guest(backup, guests.get(vmid))), existing)


def _arguments_as(backup: ChosenBackup, options: RestoreOptions, vmid: int) -> tuple[str, ...]:
    options = replace(options, as_id=None, source=options.source or Standby(backup.site))
    return (*options.arguments_for(backup.listed_vmid), *(() if vmid == backup.listed_vmid else ("--as", str(vmid))))


def collision_finding(
    cluster: Cluster, backup: ChosenBackup, existing: Guest | None, options: RestoreOptions
) -> Finding | None:
    """Return a finding unless the VMID is unused, or belongs to the same guest and is held or was taken over.

    *existing* is the result of :func:`own_instance`.
    """
    prefix = f"cannot restore guest {backup.listed_vmid} of {backup.site}"
    if existing and existing.vmid != backup.vmid:
        message = f"{prefix} as {backup.vmid}: the same guest exists here as guest {existing.vmid}"
        arguments = _arguments_as(backup, options, existing.vmid)
        return VMID_COLLISION.finding(str(backup.vmid), message, fix=_REPLACE_INSTANCE, arguments=arguments)
    vmid, is_same = backup.vmid, existing is None or _is_same_guest(backup, existing)
    if (is_same and other_site.site_held_for(cluster, vmid) == backup.site) or is_taken_over(cluster, backup, existing):
        return None
    stopped = checks.runs_nowhere(cluster, vmid=vmid)
    # If the running guests are unknown, originals.running_finding excludes the guest for that reason.
    if not (stopped.met or stopped.final or existing) or not (use := originals.use_of_vmid(cluster, vmid)):
        return None
    if existing and _shares_identity(backup, existing):
        message = f"{prefix}: the same guest exists on {existing.node}, and is not held for {backup.site}"
        return VMID_COLLISION.finding(str(vmid), message, fix=_HOLD_FIRST, here=cluster.name, site=backup.site)
    evidence = (
        [f"name in the backup: {backup.config.name or 'none'}; here: {existing.known_name or 'none'}"]
        if existing
        else []
    )
    # The offset keeps the suggestions for several guests apart, and away from the other cluster's VMIDs.
    unused = next(new for new in count(vmid + _VMID_OFFSET, _VMID_OFFSET) if not originals.use_of_vmid(cluster, new))
    arguments = _arguments_as(backup, options, unused)
    return VMID_COLLISION.finding(str(vmid), f"{prefix}: {use}", evidence, arguments=arguments)


def held_for_site(
    cluster: Cluster, guest: RestoredGuest, backup: ChosenBackup, existing: Guest | None
) -> RestoredGuest:
    """Return the plan of *guest* with the hold for its cluster. A guest that returns keeps its own ``onboot``."""
    is_original = existing is not None and other_site.takeover_of(cluster, existing) is None
    needs = needs_after_restore(backup, {})
    onboot = not is_original and (backup.should_run or needs.onboot)
    return replace(
        guest,
        needs_hold=not guest.is_restored,
        link=site_link(backup),
        held_for=hold.HeldFor(backup.site, backup.taken, onboot),
        interim_hold=None if other_site.site_held_for(cluster, guest.vmid) else hold.HeldFor(backup.site),
        is_template=needs.template,
        is_takeover=not is_original,
    )


def data_loss(cluster: Cluster, backup: ChosenBackup, age: int) -> int:
    """Return the seconds of writes that the backup lacks at most. *age* is the age of the backup."""
    stopped = other_site.stopped_at(cluster, site_link(backup))
    return age if stopped is None else max(0, stopped - backup.taken)


def mapping_finding(cluster: Cluster, backup: ChosenBackup, options: RestoreOptions) -> Finding | None:
    """Return a finding with all storages and bridges of the guest that no possible target node has."""
    storages = cluster.storages.value
    names = [name for name in checks.writable_nodes(cluster) if name in backup.nodes and options.to in ("", name)]
    hosts = [target_node(cluster, name).machinery for name in names]
    bridges = set(needs_after_restore(backup, storages).bridges) if hosts and all(hosts) else set()
    bridges -= {bridge for host in hosts if host for bridge in host.bridges}
    targets = {target_storage(disk, options.storage) for disk in backup.disks if disk.is_allocated}
    missing = [("storage", name) for name in sorted(targets - storages.keys())]
    missing += [("bridge", name) for name in sorted(bridges)]
    if not missing:
        return None
    source = options.source or Standby(backup.site)
    mapped_from = {"storage": _inverted(source.storages), "bridge": _inverted(source.bridges)}
    flags = [word for kind, name in missing for word in (f"--map-{kind}", f"{mapped_from[kind].get(name, name)}=NEW")]
    lacking = listed([f"{kind} {name}" for kind, name in missing])
    message = f"cannot restore guest {backup.listed_vmid} of {backup.site}: {cluster.name} has no {lacking}"
    return MAPPING_MISSING.finding(str(backup.vmid), message, options=flags, node=names[0] if names else "")


def _inverted(mapping: tuple[tuple[str, str], ...]) -> dict[str, str]:
    return {new: old for old, new in mapping}


def record_command(node: str, backup: ChosenBackup, key: str) -> Command:
    """Return the command that records where the guest comes from."""
    link = site_link(backup)
    record = Takeover(
        backup.vmid,
        link.site,
        link.vmid,
        link.identity,
        backup.volid,
        backup.taken,
        key,
        link.name,
        backup.newest_offered,
    )
    argv = ("/bin/sh", "-c", _WRITE_RECORD, "pvefleet-takeover", DIRECTORY, str(backup.vmid), record.text)
    return Command(node, argv, 30.0, note=f"record the takeover in {DIRECTORY}/{backup.vmid}.json")


def is_recorded(cluster: Cluster, *, vmid: int, key: str, newest_offered: int = 0) -> Verdict:
    """Check that the restore *key* has recorded the guest's takeover, and any choice up to *newest_offered*."""
    record = other_site.takeover_records(cluster).value.get(vmid)
    if record and record.key == key and record.newest_offered >= newest_offered:
        return MET
    return unmet(f"the takeover of guest {vmid} is not recorded in {DIRECTORY}")


def _is_restored_and_held(cluster: Cluster, guest: Guest, record: Takeover) -> bool:
    """Check that the recorded restore has finished, and that pvefleet has not started the guest since."""
    held = held_guests(cluster).value.get(guest.vmid)
    if not (held and held.complete and held.from_backup):
        return False
    return checks.has_receipt(cluster, node=guest.node, receipts=(f"restored-{guest.vmid}-{record.key}",)).met


def restore_key(cluster: Cluster, backup: ChosenBackup, existing: Guest | None) -> str:
    """Return the key of the restore that has created *existing* from this backup, if the guest is still held."""
    if existing is None or (record := other_site.takeover_of(cluster, existing)) is None:
        return ""
    return record.key if record.backup == backup.volid and _is_restored_and_held(cluster, existing, record) else ""


def current_takeovers(cluster: Cluster, source: Standby | None) -> dict[int, Takeover]:
    """Return the records of the guests that were restored from *source* and not handed back, by their VMIDs there."""
    held, found = held_guests(cluster).or_none, {}
    for guest in cluster.guests:
        record = other_site.takeover_of(cluster, guest)
        if held is None or record is None or source is None or record.source != source.source:
            continue
        if guest.vmid not in held or _is_restored_and_held(cluster, guest, record):
            found[record.source_vmid] = record
    return found


def backups_to_keep(cluster: Cluster, options: RestoreOptions) -> dict[int, str]:
    """Return the backups of earlier takeovers that a newer one must not replace, by their guests' VMIDs at the source.

    A backup that the operator chose is kept until the command names its guest, and that guest has a backup which is
    newer than all those that the operator could choose from. A held guest that has run since its newest backup was
    taken is kept too. A new ``--before`` or ``--archive`` replaces either.
    """
    records = {} if options.chooses_backup else current_takeovers(cluster, options.source)
    named, guests = named_vmids(parse(options.guests)), other_site.SiteGuests(cluster).by_vmid if records else {}

    def is_kept(vmid: int, record: Takeover) -> bool:
        newest = max((point.taken for point in points_of(cluster, options, vmid)), default=0)
        guest = guests.get(record.vmid)
        if guest and guest.is_used_copy and (guest.running_on or guest.started > newest):
            return True
        return bool(record.newest_offered) and not (vmid in named and newest > record.newest_offered)

    return {
        vmid: record.backup
        for vmid, record in records.items()
        if options.as_id in (None, record.vmid) and is_kept(vmid, record)
    }
