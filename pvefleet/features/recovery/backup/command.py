"""``cluster.backup``: create a backup on every node. ``--to`` downloads the backups, filtered or encrypted."""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from pvefleet.cli.change import new_run_id
from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import ExitCode, OutcomeUnknown, UsageError
from pvefleet.core.node import CommandResult, Node, Outcome
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.core.program import PROGRAM
from pvefleet.features.recovery.backup import store_command
from pvefleet.features.recovery.backup.archive import DamagedBackup, peer_members, read_archive, with_peers
from pvefleet.features.recovery.backup.backup_on_node import FOLDER, REQUESTED
from pvefleet.features.recovery.backup.before_change import backup_program
from pvefleet.features.recovery.backup.contents import Backup, describe_secrets
from pvefleet.features.recovery.backup.encryption import DECRYPT, require_openssl
from pvefleet.features.recovery.backup.open_command import are_same_cluster, passphrase_source
from pvefleet.features.recovery.backup.report import BackupReport, BackupRow
from pvefleet.features.recovery.backup.retention import Download
from pvefleet.features.status.sources.backup_keys import EXPORTED_KEYS
from pvefleet.transport.environment import expand_path
from pvefleet.transport.paths import project_root

_SECONDS = 60.0
_FETCH_SECONDS = 300.0
_PLAIN_PROGRAM = "pvefleet.features.recovery.backup.plain_program"
_KEY_FILE = re.compile(r"priv/storage/([\w.-]+)\.enc")
_ADD_LINES = 'file=$1; shift; for line; do grep -qsxF "$line" "$file" || echo "$line" >>"$file" || exit; done'


@dataclass(frozen=True, slots=True)
class _Fetched:
    """A node's archive, and its verified contents."""

    archive: bytes = field(repr=False)
    backup: Backup


def backup(fleet: Fleet, *, to: str, with_secrets: bool, passphrase_file: str = "", keep: str = "") -> BackupReport:
    """Create a backup on every target, and download the backups to the directory *to* if it is given.

    With *with_secrets* or a *passphrase_file*, the download is complete and encrypted. Otherwise each node sends only
    what the allow list permits.
    Older downloads are deleted only if *keep* is given.
    """
    count = _parse_keep(keep)
    with_secrets = with_secrets or bool(passphrase_file)
    if with_secrets and not to:
        option = "--passphrase-file" if passphrase_file else "--with-secrets"
        hint = "the backups that stay on the nodes always include the secrets"
        raise UsageError(f"{option} applies only to backups that are downloaded with --to", hint=hint)
    destination = expand_path(to).resolve() if to else None
    if destination is not None and destination.is_relative_to(project_root().resolve()):
        hint = "choose another directory, so that the backup is not committed by accident"
        raise UsageError(
            f"cannot store the backup in {destination}: it is inside the pvefleet source directory", hint=hint
        )
    if with_secrets:
        require_openssl()
    ask = passphrase_source(interactive=fleet.environment.interactive, file=passphrase_file, repeat=True)
    passphrase = ask() if with_secrets else b""
    name = new_run_id(fleet)
    if destination is not None:
        store_command.create_directory(destination / name)
    create = partial(_create_backup, name=name, count=count)
    outcomes = fleet.fan_out(create, nodes=fleet.target_nodes(), seconds=_SECONDS)
    rows = tuple(outcome.value or BackupRow(outcome.node, error=_error_text(outcome)) for outcome in outcomes)
    report = BackupReport(fleet.cluster or fleet.here, name, rows, DECRYPT if with_secrets else "", ExitCode.OK)
    if destination is not None:
        report = _download(fleet, report, destination / name, passphrase, count)
    if any(row.error for row in report.nodes):
        return replace(
            report, exit_code=ExitCode.STOPPED_MIDWAY if any(row.path for row in rows) else ExitCode.NO_NODE_READ
        )
    return replace(report, exit_code=ExitCode.WARNING) if any(row.warnings for row in report.nodes) else report


def _parse_keep(keep: str) -> int:
    """Return the value of ``--keep``, or 0 if it was not given."""
    if keep != "" and not re.fullmatch(r"0*[1-9][0-9]{0,5}", str(keep)):
        raise UsageError(f"--keep {keep} is not a valid number of backups", hint="use a whole number from 1 to 999999")
    return int(keep or 0)


def _create_backup(node: Node, *, name: str, count: int) -> BackupRow:
    argv = ("python3", "-ISB", "-", name, REQUESTED, str(count))
    result = node.run(argv, timeout=_SECONDS, stdin=backup_program().encode())
    if result.exit != 0:
        return BackupRow(node.name, error=_last_line(result) or f"python3 exited with status {result.exit}")
    summary = json.loads(result.text)
    return BackupRow(
        node.name,
        f"{FOLDER}/{name}",
        summary["files"],
        summary["bytes"],
        summary["database_version"],
        fingerprint=summary["fingerprint"],
        warnings=(
            *(f"{problem}; check it: {PROGRAM} node.check-db {node.name}" for problem in summary["problems"]),
            *(f"{path} was not saved: {why}" for path, why in summary["unread"].items()),
        ),
        complete=summary["complete"],
        removed=tuple(summary["removed"]),
    )


def _download(fleet: Fleet, report: BackupReport, directory: Path, passphrase: bytes, count: int) -> BackupReport:
    """Download each node's backup into *directory*. If all are verified, keep only *count* downloads."""
    rows = {row.node: row for row in report.nodes}
    nodes = [node for node in fleet.target_nodes() if rows[node.name].path]
    if not nodes:
        with suppress(OSError):
            directory.rmdir()
        return report
    fetch = partial(_fetch_backup, name=report.name, with_secrets=bool(passphrase))
    outcomes = fleet.fan_out(fetch, nodes=nodes, seconds=_FETCH_SECONDS)
    fetched = {outcome.node: outcome.value for outcome in outcomes if outcome.value is not None}
    rows |= {out.node: replace(rows[out.node], error=_error_text(out)) for out in outcomes if out.value is None}
    members = {node: peer_members(copy.archive, copy.backup.node) for node, copy in fetched.items()}
    digests, stored = {}, []
    for node, own in fetched.items():
        peers = tuple(peer for peer in fetched if peer != node and are_same_cluster(fetched[peer].backup, own.backup))
        file = directory / f"{node}.tar.gz{'.enc' if passphrase else ''}"
        try:
            archive = with_peers(own.archive, [members[peer] for peer in peers])
            written, digests[file.name] = store_command.store(file, archive, passphrase)
        except UsageError as error:
            rows[node] = replace(rows[node], error=error.message)
            continue
        stored.append(written)
        rows[node] = replace(
            rows[node],
            fetched=str(file),
            withheld=written.withheld_of(written.node),
            missing_secrets=describe_secrets(written.missing_secrets_of(written.node)),
            peers=peers,
        )
    keys, notes = _key_records(stored), []
    if keys and (fleet.here or fleet.origin_node) and not store_command.is_on_network_share(directory):
        keys, notes = [], ["The encryption keys of the backup storages are still only on this cluster's disks."]
    notes += [
        f"The file of {backup.node} has an outdated /etc/pve. Keep the file of {newer[0]} instead."
        for backup in stored
        if (newer := sorted(backup.nodes_with_newer_database, key=lambda name: -backup.hosts[name].database_version))
    ]
    for node, warning in _record_exported_keys(fleet, nodes, keys).items():
        rows[node] = replace(rows[node], warnings=(*rows[node].warnings, warning))
    report = replace(report, nodes=tuple(rows.values()))
    if any(row.error or not row.complete for row in report.nodes):
        notes += ["No older download was removed, because this one is incomplete."] if count else []
        return replace(report, notes=tuple(notes))
    download = Download(report.name, bool(passphrase), {row.node: row.fingerprint for row in report.nodes}, digests)
    store_command.write_index(directory, download)
    removed, failures = store_command.remove_expired(directory.parent, download, count) if count else ([], [])
    return replace(report, removed=tuple(removed), notes=(*notes, *failures))


def _fetch_backup(node: Node, *, name: str, with_secrets: bool) -> _Fetched:
    argv: tuple[str, ...] = ("tar", "-C", str(FOLDER), "-cz", name)
    program = ""
    if not with_secrets:
        argv, program = ("python3", "-ISB", "-", f"{FOLDER}/{name}"), python_program(_PLAIN_PROGRAM)
    result = node.run(argv, timeout=_FETCH_SECONDS, stdin=program.encode())
    reason = _last_line(result) or f"{argv[0]} exited with status {result.exit}"
    if result.exit == 0:
        try:
            contents = read_archive(result.stdout, f"of {node.name}")
        except DamagedBackup as error:
            reason = error.reason
        else:
            if not (with_secrets and (missing := contents.missing_secrets_of(contents.node))):
                return _Fetched(result.stdout, contents)
            reason = f"{missing[0]} is missing"
    raise OutcomeUnknown(node.name, f"the downloaded backup is incomplete: {reason}")


def _key_records(stored: Sequence[Backup]) -> list[str]:
    """Return the line for :data:`EXPORTED_KEYS` of each encryption key in the *stored* files."""
    files = (file for written in stored for file in written.pve_files.items())
    keys = ((match[1], data) for path, data in files if (match := _KEY_FILE.fullmatch(path)))
    return sorted({f"{hashlib.sha256(data).hexdigest()} {storage}" for storage, data in keys})


def _record_exported_keys(fleet: Fleet, nodes: Sequence[Node], lines: Sequence[str]) -> Mapping[str, str]:
    """Add *lines* to the record of exported keys on *nodes*. Return a warning for each node on which that fails."""
    if not lines:
        return {}
    argv = ("/bin/sh", "-c", _ADD_LINES, "pvefleet-record", EXPORTED_KEYS, *lines)
    outcomes = fleet.fan_out(lambda node: node.run(argv, timeout=_SECONDS), nodes=nodes, seconds=_SECONDS)
    return {
        outcome.node: "cannot record the export of the encryption keys: "
        + (_last_line(outcome.value) if outcome.value else _error_text(outcome))
        for outcome in outcomes
        if outcome.value is None or outcome.value.exit != 0
    }


def _error_text(outcome: Outcome[Any]) -> str:
    return outcome.error.message if outcome.error else "the backup timed out"


def _last_line(result: CommandResult) -> str:
    return result.error_text.strip().rpartition("\n")[2]
