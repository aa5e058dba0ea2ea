"""Load the waivers file, which lists accepted findings with an owner, a reason and an expiry date."""

from __future__ import annotations

from datetime import date
from pathlib import Path
from typing import Any

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import UsageError
from pvefleet.core.program import PROGRAM
from pvefleet.findings.catalogue import CATALOGUE
from pvefleet.fleet.toml_file import read_toml
from pvefleet.status.check_report import Waiver

_KEYS = frozenset({"code", "subject", "owner", "reason", "expires"})
_NEEDED = ("code", "owner", "reason", "expires")


def load_waivers(path: Path, *, required: bool) -> tuple[Waiver, ...]:
    """Return the waivers in *path*: a TOML file of ``[[waiver]]`` tables; unless *required*, it may be missing."""
    if not required and not path.exists():
        return ()
    tables = read_toml(path)
    if set(tables) - {"waiver"}:
        raise UsageError(f"{path}: unknown key {min(set(tables) - {'waiver'})!r}; only [[waiver]] tables are allowed")
    rows = tables.get("waiver", [])
    if not isinstance(rows, list):
        raise UsageError(f"{path}: waiver must be an array of tables, written as [[waiver]]")
    return tuple(_waiver(path, number, row) for number, row in enumerate(rows, 1))


def _waiver(path: Path, number: int, row: Any) -> Waiver:
    where = f"{path}: waiver {number}"
    if not isinstance(row, dict):
        raise UsageError(f"{where} is not a table", hint="start each waiver with the line [[waiver]]")
    unknown = set(row) - _KEYS
    if unknown:
        raise UsageError(f"{where}: unknown key {min(unknown)!r}", hint=f"valid keys: {', '.join(sorted(_KEYS))}")
    missing = [key for key in _NEEDED if not row.get(key)]
    if missing:
        raise UsageError(f"{where}: {missing[0]} is missing", hint="each waiver needs code, owner, reason and expires")
    expires = row["expires"]
    if isinstance(expires, str):
        try:
            expires = date.fromisoformat(expires)
        except ValueError:
            expires = None
    if type(expires) is not date:
        raise UsageError(f"{where}: expires must be a date, such as 2027-06-30")
    if type(row.get("subject")) is int:
        row = {**row, "subject": str(row["subject"])}  # A VMID.
    for key in ("code", "subject", "owner", "reason"):
        if not isinstance(row.get(key, ""), str):
            raise UsageError(f"{where}: {key} must be a string")
    if row["code"] not in {entry.code for entry in CATALOGUE}:
        hint = pvefleet_step("list the codes of an area, for example", f"{PROGRAM} explain QUO")
        raise UsageError(f"{where}: unknown finding code {row['code']}", hint=hint)
    return Waiver(row["code"], row.get("subject", ""), row["owner"], row["reason"], expires.isoformat())
