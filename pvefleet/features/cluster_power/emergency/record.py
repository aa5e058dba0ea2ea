"""The stored record of one node's emergency shutdown. This source is sent to the nodes; use only the standard library.

A node stores its own record and those of its peers as ``runs/RUN/emergency/NODE.json``, so a record survives even if
its node's root disk is full or read-only.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass, fields
from enum import IntEnum, StrEnum
from typing import Any

FORMAT = 1
PROCEDURE = "cluster.shutdown --emergency"
"""The procedure name in the header of an emergency shutdown's run."""
RECORDS = "emergency"
"""The directory of the records, inside the run's directory."""


class Stage(IntEnum):
    """How far a node's job has come."""

    RECEIVED = 0
    STOPPING = 1
    READY = 2
    """The node's guests are stopped and its watchdog is released, or the time for that has run out."""
    POWERING_OFF = 3


class GuestOutcome(StrEnum):
    """What has happened to a guest."""

    RUNNING = "running"
    SHUT_DOWN = "shut-down"
    FORCED = "forced"
    SURVIVED = "survived"
    """The guest could not be stopped, and lost its power with the node."""


class DisarmMethod(StrEnum):
    """How HA is disarmed."""

    NONE = ""
    COMMAND = "command"
    """``ha-manager crm-command disarm-ha ignore``."""
    SERVICES = "services"
    """The node's HA services are stopped and disabled, for releases before 9.2."""


@dataclass(frozen=True, slots=True)
class GuestRecord:
    """A guest that had a process on the node.

    Attributes:
        order, up, down: the guest's ``startup`` option.
        ha_state: the requested state of the guest's HA resource; empty for a non-HA guest, or if it is unknown.
        lock: the lock that is still in the guest's configuration.
        was_running: False if the process only served a backup or a migration, or the node does not own the guest.
        provider_level: above 0 if the guest provides a storage or the QDevice. A higher level is shut down later.
        serves: the storages that the guest provides for the disks of running guests.
    """

    vmid: int
    type: str
    name: str = ""
    order: int | None = None
    up: int | None = None
    down: int | None = None
    ha_state: str = ""
    lock: str = ""
    was_running: bool = True
    outcome: str = GuestOutcome.RUNNING
    provider_level: int = 0
    serves: tuple[str, ...] = ()

    @property
    def effective_order(self) -> int | None:
        """The startup order. That of a provider is negative, so that it is shut down after all other guests."""
        return -self.provider_level or self.order

    @property
    def label(self) -> str:
        """The guest's type and VMID, such as ``VM 104``."""
        return f"{'VM' if self.type == 'qemu' else 'CT'} {self.vmid}"


@dataclass(frozen=True, slots=True)
class NodeRecord:
    """What one node has found and done. Each change is recorded before it is made.

    Attributes:
        node: the node's name in hosts.toml.
        sequence: of two copies from the same run, the one with the higher number is newer.
        disarmed_by: the :class:`DisarmMethod` that ``cluster.start`` must reverse.
        kept_off: the stopped HA guests whose ``onboot`` option was cleared.
        ceph: the node runs a Ceph service.
        osds: the OSDs that were up and in; empty if Ceph did not respond.
        overridden_run, overridden_epoch: the lease that was overridden.
        notes: sentences for the report.
        entries: the node's lines for the run journal.
    """

    run: str
    node: str
    boot_id: str
    sequence: int = 0
    stage: int = Stage.RECEIVED
    guests: tuple[GuestRecord, ...] = ()
    disarmed_by: str = DisarmMethod.NONE
    kept_off: tuple[GuestRecord, ...] = ()
    ceph: bool = False
    ceph_monitor: bool = False
    osds: tuple[int, ...] = ()
    set_noout: bool = False
    overridden_run: str = ""
    overridden_epoch: str = ""
    notes: tuple[str, ...] = ()
    entries: tuple[str, ...] = ()

    @property
    def line(self) -> str:
        """One line of JSON."""
        return json.dumps({"format": FORMAT, **asdict(self)}, separators=(",", ":"))


class NewerFormat(Exception):
    """A record was written by a newer version of pvefleet."""


def read_records(lines: Iterable[str]) -> tuple[NodeRecord, ...]:
    """Return the newest copy of each record, sorted by run and node. Damaged lines are skipped.

    Raises:
        NewerFormat: a record has a format that this version does not know.
    """
    newest: dict[tuple[str, str], NodeRecord] = {}
    for line in lines:
        try:
            record = _parse(json.loads(line))
            known = newest.get((record.run, record.node))
            if known is None or known.sequence < record.sequence:
                newest[record.run, record.node] = record
        except (ValueError, TypeError, KeyError, AttributeError):
            continue
    return tuple(newest[key] for key in sorted(newest))


def _parse(data: dict[str, Any]) -> NodeRecord:
    if data["format"] > FORMAT:
        raise NewerFormat(data.get("run", ""))
    values = _known_fields(NodeRecord, data)
    for key in ("guests", "kept_off"):
        values[key] = tuple(GuestRecord(**_known_fields(GuestRecord, guest)) for guest in values.get(key, ()))
    return NodeRecord(**values)


def _known_fields(kind: type[Any], data: dict[str, Any]) -> dict[str, Any]:
    names = {field.name for field in fields(kind)}
    return {key: tuple(value) if isinstance(value, list) else value for key, value in data.items() if key in names}
