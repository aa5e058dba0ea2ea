"""The shortest form of each history that has found a fault. A change of the generator does not affect them."""

from __future__ import annotations

from tests.ageing.history import Action, Change, Guest, History, Kind

_ONBOOT = Guest(200, "pve01")
_WITHOUT_ONBOOT = Guest(200, "pve01", onboot=False)
_RECREATED = Guest(200, "pve01", replica="pve02", onboot=False)

PINNED = {
    "rebuild after a disk was moved and one was added": History(
        Kind.REBUILD,
        (_ONBOOT, Guest(201, "pve01", replica="pve02")),
        (Change(Action.MOVE_DISK, 200), Change(Action.ADD_DISK, 201), Change(Action.REPLICATE, 201)),
    ),
    "rebuild with replicas of a VMID whose former guest has lost its disks": History(
        Kind.REBUILD,
        (Guest(200, "pve03", is_container=True),),
        (
            Change(Action.DESTROY, 200),
            Change(Action.CREATE, 200, guest=_RECREATED),
            Change(Action.MIGRATE, 200, "pve02"),
        ),
    ),
    "rebuild after a guest has migrated to its replica": History(
        Kind.REBUILD, (Guest(200, "pve01", replica="pve02"),), (Change(Action.MIGRATE, 200, "pve02"),)
    ),
    "rebuild in which replication.status is shown while a migrated guest is held": History(
        Kind.REBUILD,
        (Guest(200, "pve01", replica="pve02"), Guest(201, "pve02", onboot=False, replica="pve01")),
        (Change(Action.DESTROY, 200), Change(Action.MIGRATE, 201, "pve01")),
    ),
    "restored node with an onboot guest": History(Kind.NODE_RESTORE, (_ONBOOT,), node="pve01"),
    "database from a backup after a disk was moved": History(
        Kind.REPAIR_DB, (_ONBOOT,), (Change(Action.MOVE_DISK, 200),), node="pve01"
    ),
    "database from a backup that lacks a running guest": History(
        Kind.REPAIR_DB,
        (_ONBOOT, Guest(201, "pve01")),
        (Change(Action.CREATE, 202, guest=Guest(202, "pve01", has_backup=False)), Change(Action.DESTROY, 201)),
        node="pve01",
    ),
    "guest restored from a backup that lacks a disk": History(
        Kind.OLD_SERVER, (_ONBOOT,), (Change(Action.ADD_DISK, 200),), node="pve01"
    ),
    "guest moved before the automatic start": History(
        Kind.AUTO_START, (_WITHOUT_ONBOOT,), after=(Change(Action.MIGRATE, 200, "pve02"),), is_late=True
    ),
    "late node with only HA resources after a shutdown": History(
        Kind.SHUTDOWN, (Guest(200, "pve01", onboot=False, replica="pve03", is_ha=True),), node="pve01", is_late=True
    ),
    "old site that was shut down before the takeover": History(Kind.TAKEOVER, (_WITHOUT_ONBOOT,), is_orderly=True),
}
