"""The other clusters in hosts.toml as runbook templates see them, with the guests that a standby takes over."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from parsers.guest_conf import GuestConf
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import NodeEntry, Standby
from pvefleet.features.guests.backup import other_site
from pvefleet.features.guests.backup.restore_tests import guest_identity
from pvefleet.features.guests.startup import start_rank
from pvefleet.features.recovery.guest_restore.choice import ChosenBackup
from pvefleet.features.recovery.guest_restore.native import native_commands
from pvefleet.features.recovery.guest_restore.originals import detached_disks
from pvefleet.features.recovery.guest_restore.placement import needs_after_restore, target_storage
from pvefleet.features.recovery.guest_restore.takeover import mapped_backup
from pvefleet.features.runbooks.values import GuestValue, NodeValue
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.guests.owed import held_guests

NONE = "none"
"""The value of a parameter with an empty list. A parameter cannot be empty."""
_PLACEHOLDER = "VMIDS"
_VMID_PAIR = re.compile(r"([1-9][0-9]{2,8})(?:=([1-9][0-9]{2,8}))?")
_NETWORK_DEVICE = re.compile(r"net[0-9]+")


@dataclass(eq=False, repr=False)
class SiteGuestValue(GuestValue):
    """A guest of another cluster, with its VMID, node and storage on the standby.

    Attributes:
        old_id: the VMID in the other cluster.
        mark: a text in the configuration that distinguishes the guest from others with its VMID.
        starts: a restore starts the guest, because it starts at boot or through HA and its backup has all disks.
        pause: the seconds to wait after the start.
        options, settings: the options of the restore on the standby, and the command that completes it, if any.
        old_options: the options of a restore in the other cluster, with the storage and bridges that it has there.
    """

    old_id: str = ""
    mark: str = ""
    starts: bool = True
    pause: int = 0
    bridges: tuple[str, ...] = ()
    options: tuple[str, ...] = ()
    settings: tuple[str, ...] = ()
    old_options: tuple[str, ...] = ("--storage", "OLD_STORAGE", "--onboot", "0")
    _originals: Callable[[], Mapping[str, GuestValue]] = dict

    @property
    def is_renumbered(self) -> bool:
        """Whether the guest has another VMID on the standby."""
        return self.id != self.old_id

    @property
    def original(self) -> GuestValue:
        """The guest in the other cluster, which is polled for this. Its node is a placeholder if it is unknown."""
        unknown = GuestValue(self.old_id, NodeValue("OLD_NODE", "OLD_NODE"), self.container, exists=False)
        return self._originals().get(self.old_id, unknown)


@dataclass(frozen=True, slots=True)
class SiteRestores:
    """The guests in startup order, and a message for each reason why others may be missing."""

    guests: Sequence[SiteGuestValue]
    problems: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class SiteQuery:
    """The parameters of a runbook, as typed. With *only_named*, *vmids* also selects the guests."""

    backups: str
    vmids: Mapping[int, int]
    only_named: bool = False
    storages: tuple[str, ...] = ()
    bridges: tuple[str, ...] = ()
    config_backup: str = ""


def placeholder_restores(problems: Sequence[str] = ()) -> SiteRestores:
    """Return a VM and a container with placeholders, for a page whose guests are unknown."""
    options, node = ("--storage", "STORAGE", "--onboot", "0"), NodeValue("NODE", "NODE")
    guest = SiteGuestValue("", node, storage="STORAGE", onboot=True, mark="MAC_ADDRESS", options=options)
    guests = [replace(guest, id=name, old_id=f"OLD_{name}", container=name == "CTID") for name in ("VMID", "CTID")]
    return SiteRestores(guests, problems)


@dataclass(eq=False, repr=False)
class SiteValue:
    """Another cluster. It renders as its name.

    Attributes:
        addresses: those of its nodes that this cluster can probe directly.
        backups: the storage that has its backups, according to the standby table or an earlier takeover.
        storages, bridges: the mappings of the standby table, as ``OLD=NEW,…``.
        return_backups: its storage that has this cluster's backups, if it has a standby table too.
        taken_over: its guests that have run here and are not held, as ``VMID,OLD=NEW,…``.
    """

    name: str
    addresses: tuple[str, ...] = ()
    backups: str = ""
    storages: str = ""
    bridges: str = ""
    return_backups: str = ""
    taken_over: str = ""
    _read: Callable[[SiteQuery], SiteRestores] = field(default=lambda _: placeholder_restores())

    def __str__(self) -> str:
        return self.name

    def vmid_pairs(self, text: str) -> list[tuple[int, int]]:
        """Parse ``VMID,OLD=NEW,…`` into pairs of the VMID there and here. ``none`` is an empty list."""
        matches = [] if text == _PLACEHOLDER else [_VMID_PAIR.fullmatch(pair) for pair in _items(text)]
        pairs = [(int(match[1]), int(match[2] or match[1])) for match in matches if match]
        if not len(matches) == len(dict(pairs)) == len({new for _, new in pairs}):
            hint = f"name each guest once, as VMID or as OLD=NEW with its VMID on {self.name} first: 100,103=203"
            raise UsageError(f"invalid list of VMIDs {text!r}", hint=hint)
        return pairs

    def restores(self, backups: str, vmids: str, storages: str, bridges: str, config_backup: str) -> SiteRestores:
        """Return all guests that have a backup on the storage *backups*. This reads the backups."""
        path = "" if config_backup == NONE else config_backup
        pairs = dict(self.vmid_pairs(vmids))
        return self._read(SiteQuery(backups, pairs, False, _items(storages), _items(bridges), path))

    def returns(self, backups: str, vmids: str, final_backups: str) -> SiteRestores:
        """Return the guests *vmids* or, for its placeholder, those that a takeover would start.

        *final_backups* is the storage to which this cluster writes their last backups.
        """
        if vmids == NONE:
            raise UsageError("the list of VMIDs is empty", hint="name the guests to return: 100,103=203")
        if final_backups == backups:
            hint = "choose a storage of the standby itself, so that the sites do not prune each other's backups"
            raise UsageError(f"storage {backups} has the backups of {self.name}", hint=hint)
        pairs = dict(self.vmid_pairs(vmids))
        found = self._read(SiteQuery(backups, pairs, only_named=bool(pairs)))
        return found if pairs else replace(found, guests=[guest for guest in found.guests if guest.starts])


def _items(text: str) -> tuple[str, ...]:
    return () if text == NONE else tuple(item.strip() for item in text.split(","))


def site_value(cluster: Cluster, table: Standby, entries: Sequence[NodeEntry]) -> SiteValue:
    """Return the cluster ``table.source``, whose nodes are *entries*. The facts are those of this cluster."""
    taken, held = recorded_guests(cluster, table.source), held_guests(cluster).or_else({})
    running = other_site.SiteGuests(cluster).by_vmid if taken else {}
    records = other_site.takeover_records(cluster).or_else({})
    storages = {records[guest.vmid].backup.partition(":")[0] for guest in taken.values()}
    # A held guest has not run since its restore, or has been returned already. Its data is outdated in both cases.
    current = {
        old: guest.vmid for old, guest in taken.items() if guest.vmid not in held or running[guest.vmid].running_on
    }
    direct = (entry.endpoint for entry in entries if entry.is_probed_from_here)
    return SiteValue(
        table.source,
        addresses=tuple(endpoint.host for endpoint in direct if endpoint.host and not endpoint.is_loopback),
        backups=table.backups or (storages.pop() if len(storages) == 1 else ""),
        storages=",".join(map("=".join, table.storages)),
        bridges=",".join(map("=".join, table.bridges)),
        taken_over=",".join(str(old) if old == new else f"{old}={new}" for old, new in sorted(current.items())),
    )


def recorded_guests(cluster: Cluster, site: str) -> dict[int, Guest]:
    """Return the guests that have a record of their takeover from *site*, by their VMID there."""
    records = ((other_site.takeover_of(cluster, guest), guest) for guest in cluster.guests)
    return {record.source_vmid: guest for record, guest in records if record and record.source == site and guest.conf}


def guest_of_backup(backup: ChosenBackup, source: Standby, vmid: int, node: NodeValue) -> SiteGuestValue:
    """Return the guest that ``guest.restore --from`` would create from *backup* as *vmid*."""
    mapped = replace(mapped_backup(backup, source), vmid=vmid)
    needs = needs_after_restore(mapped, {})
    restore, settings = native_commands(mapped, vmid, "")
    onboot = needs.onboot or backup.should_run
    devices = [word for key, value in backup.options if _NETWORK_DEVICE.fullmatch(key) for word in (f"--{key}", value)]
    old_storage = ("--storage", _main_storage(backup)) if _main_storage(backup) else ()
    return SiteGuestValue(
        str(vmid),
        node,
        container=backup.type == "lxc",
        name=backup.config.name,
        onboot=onboot,
        startup_rank=start_rank(needs.startup.order),
        storage=_main_storage(mapped) or "local",
        old_id=str(backup.vmid),
        mark=_mark(backup.type, backup.config.conf),
        starts=onboot and not (needs.template or detached_disks(backup, None)),
        pause=needs.startup.up or 0,
        bridges=tuple(sorted(needs.bridges)),
        options=restore[restore.index(backup.volid) + 1 :],
        settings=settings,
        old_options=(*old_storage, "--onboot", "0", *devices),
    )


def guest_of_record(guest: Guest, own: GuestValue, old_id: int) -> SiteGuestValue:
    """Return a guest that was taken over, and whose backup from the other cluster is no longer readable."""
    assert guest.conf is not None
    return SiteGuestValue(
        own.id,
        own.node,
        container=own.container,
        name=own.name,
        onboot=own.onboot,
        startup_rank=own.startup_rank,
        old_id=str(old_id),
        mark=_mark(guest.type, guest.conf),
    )


def _main_storage(backup: ChosenBackup) -> str:
    disks = [disk for disk in backup.disks if disk.is_allocated]
    return target_storage(max(disks, key=lambda disk: disk.size or 0), "") if disks else ""


def _mark(kind: str, conf: GuestConf) -> str:
    """Return the guest's UUID, MAC address or name, as the configuration spells it."""
    label, _, value = guest_identity(kind, conf)[0].partition("=")
    if label == kind:
        return f"{'name' if kind == 'qemu' else 'hostname'}: {value}"
    found = re.search(re.escape(value), " ".join(text for _, text in conf.options), re.IGNORECASE)
    return found[0] if found else value
