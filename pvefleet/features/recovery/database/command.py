"""``node.repair-db``: build the procedure from the command line."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.cli.change import new_run_id
from pvefleet.cli.evidence.command import parse_off_statements
from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import UsageError
from pvefleet.features.recovery.database.backup_file_command import describe_backup_file
from pvefleet.features.recovery.database.decision import NEWEST, SourceRequest
from pvefleet.features.recovery.database.repair import RepairDatabase
from pvefleet.transport.environment import expand_path

_ON_NODE = ("/var/lib/pvefleet/backups/", "/var/lib/pve-cluster/backup/")


def build_repair(
    fleet: Fleet, *, backup: str, salvage: bool, off: Sequence[str], passphrase_file: str
) -> RepairDatabase:
    """Return the procedure for the single target. *backup* names a backup on the node, or a local file."""
    (target,) = fleet.targets
    if backup and salvage:
        raise UsageError("--backup and --salvage cannot be combined")
    statements = parse_off_statements(fleet, off)
    passphrase_file = str(expand_path(passphrase_file).absolute()) if passphrase_file else ""
    source = SourceRequest(salvage, backup)
    if (
        backup not in ("", NEWEST)
        and not backup.startswith(_ON_NODE)
        and ("/" in backup or expand_path(backup).exists())
    ):
        path, interactive = str(expand_path(backup).absolute()), fleet.environment.interactive
        source = SourceRequest(file=describe_backup_file(path, passphrase_file, target.name, interactive=interactive))
    return RepairDatabase(target.name, new_run_id(fleet), source, statements, passphrase_file)
