"""``cluster.backup``: create a backup on every node. ``--to`` downloads the backups, without keys or encrypted."""

from __future__ import annotations

import hashlib
import io
import json
import os
import tarfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

from pvefleet.app.change import new_run_id
from pvefleet.backup.encryption import DECRYPT, encrypt
from pvefleet.backup.report import BackupReport, BackupRow
from pvefleet.backup.secret_settings import secret_settings
from pvefleet.core.errors import ExitCode, OutcomeUnknown, Refused, UsageError
from pvefleet.core.node import CommandResult, Node, Outcome
from pvefleet.engine.backup_on_node import FOLDER
from pvefleet.engine.backups import backup_program
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.paths import expand_path, project_root

_SECONDS = 60.0
_FETCH_SECONDS = 300.0
_SECRET_FILES = (
    "config.db",
    "etc/pve/priv",
    "etc/pve/nodes/*/priv",
    "*.key",
    "*.keyring",
    "*.p12",
    "etc/corosync/authkey",
    "etc/corosync/qdevice",
    "etc/corosync/qnetd",
)
"""Files that are downloaded only with ``--with-secrets``. The database contains everything in /etc/pve."""
_Fetched = tuple[Path, tuple[str, ...]]
"""The fetched file, and the settings in it that may be secret."""


def backup(fleet: Fleet, *, to: str, with_secrets: bool) -> BackupReport:
    """Create a backup on every target, and download the backups to the directory *to* if it is given.

    Keys and the database are downloaded only if *with_secrets* is set, and the download is then encrypted.
    """
    if with_secrets and not to:
        hint = "the backups that stay on the nodes always include the secrets"
        raise UsageError("--with-secrets applies only to backups that are downloaded with --to", hint=hint)
    destination = expand_path(to).resolve() if to else None
    if destination is not None and destination.is_relative_to(project_root().resolve()):
        hint = "choose another directory, so that the backup is not committed by accident"
        raise UsageError(
            f"cannot store the backup in {destination}: it is inside the pvefleet source directory", hint=hint
        )
    passphrase = _passphrase(fleet) if with_secrets else b""
    name = new_run_id(fleet)
    outcomes = fleet.fan_out(_backup_creator(name), nodes=fleet.target_nodes(), seconds=_SECONDS)
    rows = [outcome.value or BackupRow(outcome.node, error=_error_text(outcome)) for outcome in outcomes]
    if destination is not None:
        directory = _create_directory(destination / name)
        nodes_with_backup = [node for node, row in zip(fleet.target_nodes(), rows, strict=True) if row.path]
        fetch = _backup_downloader(name, directory, passphrase)
        downloads = {
            outcome.node: outcome for outcome in fleet.fan_out(fetch, nodes=nodes_with_backup, seconds=_FETCH_SECONDS)
        }
        rows = [_with_fetched(row, downloads[row.node]) if row.node in downloads else row for row in rows]
    code = ExitCode.OK
    if any(row.error for row in rows):
        code = ExitCode.STOPPED_MIDWAY if any(row.path for row in rows) else ExitCode.NO_NODE_READ
    return BackupReport(fleet.cluster or fleet.here, name, tuple(rows), DECRYPT if with_secrets else "", code)


def _with_fetched(row: BackupRow, outcome: Outcome[_Fetched]) -> BackupRow:
    if outcome.value is None:
        return replace(row, error=_error_text(outcome))
    file, secrets = outcome.value
    return replace(row, fetched=str(file), secrets=secrets)


def _create_directory(directory: Path) -> Path:
    try:
        directory.mkdir(parents=True, mode=0o700)
    except OSError as error:
        raise UsageError(f"cannot create {directory}: {error.strerror}") from error
    return directory


def _passphrase(fleet: Fleet) -> bytes:
    """Prompt twice for the passphrase. Without a terminal, read it from the next line of standard input."""
    from pvefleet.views.prompt import ask_secret, read_secret

    if not fleet.environment.interactive:
        text = read_secret()
    else:
        text = ask_secret("Passphrase for the backups: ")
        if text != ask_secret("Repeat the passphrase: "):
            raise Refused("the passphrases do not match")
    if not text:
        raise Refused("the passphrase is empty", hint="type a passphrase, or pass it as a line on standard input")
    return text.encode(errors="surrogateescape")


def _backup_creator(name: str) -> Callable[[Node], BackupRow]:
    data = backup_program().encode()

    def work(node: Node) -> BackupRow:
        result = node.run(("python3", "-ISB", "-", name, "cluster.backup"), timeout=_SECONDS, stdin=data)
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
        )

    return work


def _backup_downloader(name: str, directory: Path, passphrase: bytes) -> Callable[[Node], _Fetched]:
    exclude = () if passphrase else tuple(f"--exclude={pattern}" for pattern in _SECRET_FILES)
    argv = ("tar", "-C", str(FOLDER), "-cz", *exclude, name)

    def work(node: Node) -> _Fetched:
        result = node.run(argv, timeout=_FETCH_SECONDS)
        if result.exit != 0 or (files := _verified_files(result.stdout, name)) is None:
            reason = _last_line(result) or "checksum mismatch"
            raise OutcomeUnknown(node.name, f"the downloaded backup is incomplete: {reason}")
        data, suffix = (encrypt(result.stdout, passphrase), ".enc") if passphrase else (result.stdout, "")
        file = directory / f"{node.name}.tar.gz{suffix}"
        try:
            with os.fdopen(os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as target:
                target.write(data)
        except OSError as error:
            # The directory was just created, so the file can only be this incomplete download.
            file.unlink(missing_ok=True)
            raise UsageError(f"cannot write {file}: {error.strerror}") from error
        return file, () if passphrase else secret_settings(files)

    return work


def _verified_files(archive: bytes, name: str) -> dict[str, bytes] | None:
    """Return the files of a backup by path; None unless each has the digest that the manifest states."""
    try:
        with tarfile.open(fileobj=io.BytesIO(archive), mode="r:gz") as tar:
            files = {
                member.name.removeprefix(f"{name}/"): content.read()
                for member in tar
                if member.isfile() and (content := tar.extractfile(member))
            }
        sums = json.loads(files.pop("manifest.json"))["files"]
    except (tarfile.TarError, EOFError, OSError, KeyError, ValueError):
        return None
    return files if all(sums.get(path) == hashlib.sha256(data).hexdigest() for path, data in files.items()) else None


def _error_text(outcome: Outcome[Any]) -> str:
    return outcome.error.message if outcome.error else "the backup timed out"


def _last_line(result: CommandResult) -> str:
    return result.error_text.strip().rpartition("\n")[2]
