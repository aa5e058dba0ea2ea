"""``cluster.backup``: every node keeps a backup; with ``--to`` they are fetched, without keys or encrypted."""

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

from pvefleet.app.change import new_run
from pvefleet.backup.encryption import DECRYPT, encrypt
from pvefleet.backup.report import BackupReport, BackupRow
from pvefleet.backup.secret_settings import secret_settings
from pvefleet.core.errors import ExitCode, OutcomeUnknown, Refused, UsageError
from pvefleet.core.node import CommandResult, Node, Outcome
from pvefleet.engine.backup_on_node import FOLDER
from pvefleet.engine.backups import program
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.places import project_root, typed_path

_SECONDS = 60.0
_FETCH_SECONDS = 300.0
_SECRET = (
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
"""What is not fetched unless it is asked for. The database holds everything that is in /etc/pve."""
_Fetched = tuple[Path, tuple[str, ...]]
"""The fetched file, and the settings in it that may be secret."""


def backup(fleet: Fleet, *, to: str, with_secrets: bool) -> BackupReport:
    """Let every target keep a backup, and fetch them where a folder *to* put them is named.

    Keys and the database come *with_secrets* alone, and encrypted.
    """
    if with_secrets and not to:
        hint = "the backups that stay on the nodes always include the secrets"
        raise UsageError("--with-secrets applies only to backups that are downloaded with --to", hint=hint)
    place = typed_path(to).resolve() if to else None
    if place is not None and place.is_relative_to(project_root().resolve()):
        hint = "choose another directory, so that the backup is not committed by accident"
        raise UsageError(f"cannot store the backup in {place}: it is inside the pvefleet source directory", hint=hint)
    passphrase = _passphrase(fleet) if with_secrets else b""
    name = new_run(fleet)
    kept = fleet.fan_out(_keep(name), nodes=fleet.target_nodes(), seconds=_SECONDS)
    rows = [one.value or BackupRow(one.node, error=_why(one)) for one in kept]
    if place is not None:
        folder = _made(place / name)
        having = [node for node, row in zip(fleet.target_nodes(), rows, strict=True) if row.path]
        fetch = _fetch(name, folder, passphrase)
        got = {one.node: one for one in fleet.fan_out(fetch, nodes=having, seconds=_FETCH_SECONDS)}
        rows = [_with_fetched(row, got[row.node]) if row.node in got else row for row in rows]
    code = ExitCode.OK
    if any(row.error for row in rows):
        code = ExitCode.STOPPED_MIDWAY if any(row.path for row in rows) else ExitCode.NO_NODE_READ
    return BackupReport(fleet.cluster or fleet.here, name, tuple(rows), DECRYPT if with_secrets else "", code)


def _with_fetched(row: BackupRow, outcome: Outcome[_Fetched]) -> BackupRow:
    if outcome.value is None:
        return replace(row, error=_why(outcome))
    file, secrets = outcome.value
    return replace(row, fetched=str(file), secrets=secrets)


def _made(folder: Path) -> Path:
    try:
        folder.mkdir(parents=True, mode=0o700)
    except OSError as error:
        raise UsageError(f"cannot create {folder}: {error.strerror}") from error
    return folder


def _passphrase(fleet: Fleet) -> bytes:
    """Return what is typed twice, or the next line of standard input where nobody is there to type."""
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


def _keep(name: str) -> Callable[[Node], BackupRow]:
    data = program().encode()

    def work(node: Node) -> BackupRow:
        result = node.run(("python3", "-ISB", "-", name, "cluster.backup"), timeout=_SECONDS, stdin=data)
        if result.exit != 0:
            return BackupRow(node.name, error=_last_line(result) or f"python3 exited with status {result.exit}")
        about = json.loads(result.text)
        return BackupRow(
            node.name,
            f"{FOLDER}/{name}",
            about["files"],
            about["bytes"],
            about["database_version"],
            fingerprint=about["fingerprint"],
        )

    return work


def _fetch(name: str, place: Path, passphrase: bytes) -> Callable[[Node], _Fetched]:
    exclude = () if passphrase else tuple(f"--exclude={one}" for one in _SECRET)
    argv = ("tar", "-C", str(FOLDER), "-cz", *exclude, name)

    def work(node: Node) -> _Fetched:
        result = node.run(argv, timeout=_FETCH_SECONDS)
        if result.exit != 0 or (files := _verified_files(result.stdout, name)) is None:
            reason = _last_line(result) or "checksum mismatch"
            raise OutcomeUnknown(node.name, f"the downloaded backup is incomplete: {reason}")
        data, kind = (encrypt(result.stdout, passphrase), ".enc") if passphrase else (result.stdout, "")
        file = place / f"{node.name}.tar.gz{kind}"
        try:
            with os.fdopen(os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as target:
                target.write(data)
        except OSError as error:
            # The folder is new: what is there is ours.
            file.unlink(missing_ok=True)
            raise UsageError(f"cannot write {file}: {error.strerror}") from error
        return file, () if passphrase else secret_settings(files)

    return work


def _verified_files(archive: bytes, name: str) -> dict[str, bytes] | None:
    """Return the files of a backup by path; None unless each has the digest that the manifest states."""
    try:
        with tarfile.open(fileobj=io.BytesIO(archive), mode="r:gz") as made:
            files = {
                member.name.removeprefix(f"{name}/"): content.read()
                for member in made
                if member.isfile() and (content := made.extractfile(member))
            }
        sums = json.loads(files.pop("manifest.json"))["files"]
    except (tarfile.TarError, EOFError, OSError, KeyError, ValueError):
        return None
    return files if all(sums.get(path) == hashlib.sha256(data).hexdigest() for path, data in files.items()) else None


def _why(outcome: Outcome[Any]) -> str:
    return outcome.error.message if outcome.error else "the backup timed out"


def _last_line(result: CommandResult) -> str:
    return result.error_text.strip().rpartition("\n")[2]
