"""The options of ``guest.restore``. Run journals store these fields."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from pvefleet.core.formatting import utc_time
from pvefleet.core.inventory import Standby
from pvefleet.core.task_call import TaskCall

NAME = "guest.restore"
DEFAULT_PARALLEL = 2


class Start(StrEnum):
    """Which of the restored guests are started."""

    AUTO = "auto"
    """A failed node's guests start as after a failover, and all others as with ``ONBOOT``."""
    ONBOOT = "onboot"
    """The guests that start at boot, or that HA is set to run. Never a copy."""
    ALL = "all"
    NONE = "none"


@dataclass(frozen=True, slots=True)
class RestoreOptions:
    """The validated options.

    Attributes:
        guests: the selector.
        before: use the newest backup that began before this Unix time; None for the newest backup.
        to: the target node; empty to choose one for each guest.
        storage: the storage for all disks; empty to return each disk to its original storage.
        as_id: the VMID of a copy; None to replace the original.
        parallel: how many restores write to one storage, and run on one node, at the same time.
        held: select only guests that are held.
        off: pairs of a node and the operator's reason for knowing that it is powered off.
        on: the nodes whose guests are selected; empty for the whole cluster.
        archive: the volume ID of the backup to use for the only guest; empty to choose by time.
        verify: read each vzdump archive through before an original is changed. Without it, *archive* may also name a
            backup that has failed its verification on the backup server.
        source: the other cluster whose guests are restored, with the mappings; None for this cluster's guests.
        standby_tables: this cluster's tables in hosts.toml, which say whose backups a storage has.
    """

    guests: str
    before: int | None = None
    to: str = ""
    storage: str = ""
    as_id: int | None = None
    start: Start = Start.AUTO
    parallel: int = DEFAULT_PARALLEL
    held: bool = False
    off: tuple[tuple[str, str], ...] = ()
    on: tuple[str, ...] = ()
    archive: str = ""
    verify: bool = True
    source: Standby | None = None
    standby_tables: tuple[Standby, ...] = ()

    @property
    def chooses_backup(self) -> bool:
        """Whether the operator chooses the backup, with ``--before`` or ``--archive``."""
        return self.before is not None or bool(self.archive)

    @property
    def source_arguments(self) -> tuple[str, ...]:
        """The arguments for :attr:`source`, without the settings that hosts.toml has."""
        if (source := self.source) is None:
            return ()
        table = next((table for table in self.standby_tables if table.source == source.source), Standby(""))
        values = {
            "--from": source.source,
            "--backups": "" if source.backups == table.backups else source.backups,
            "--map-storage": ",".join("=".join(pair) for pair in source.storages if pair not in table.storages),
            "--map-bridge": ",".join("=".join(pair) for pair in source.bridges if pair not in table.bridges),
            "--config-backup": "" if source.config_backup == table.config_backup else source.config_backup,
        }
        return tuple(word for pair in values.items() if pair[1] for word in pair)

    def arguments_for(self, vmid: int, *, before: int | None = None, archive: str = "") -> tuple[str, ...]:
        """Return the arguments that restore one guest with these options, but from another backup."""
        values = {
            "--before": "" if before is None else utc_time(before),
            "--archive": archive,
            "--to": self.to,
            "--storage": self.storage,
            "--as": str(self.as_id or ""),
            "--start": "" if self.start is Start.AUTO else self.start.value,
        }
        pairs = [*values.items(), *(("--off", f"{node}={how}") for node, how in self.off)]
        return (str(vmid), *self.source_arguments, *(word for pair in pairs if pair[1] for word in pair))

    def command_for(self, vmid: int, *, before: int) -> TaskCall:
        """Return the command line for :meth:`arguments_for`."""
        return TaskCall("guest.restore", *self.arguments_for(vmid, before=before))
