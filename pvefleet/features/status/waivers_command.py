"""Load the waivers file, which lists accepted findings with an owner, a reason and an expiry date."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import date
from pathlib import Path

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.findings.catalogue import CATALOGUE
from pvefleet.core.task_call import TaskCall
from pvefleet.features.status.check_report import Waiver
from pvefleet.transport.toml_file import read_toml
from pvefleet.transport.toml_records import Decoder, SchemaError, errors_in


@dataclass(frozen=True, slots=True)
class _WaiverTable:
    code: str
    owner: str
    reason: str
    expires: date
    subject: int | str = ""


@dataclass(frozen=True, slots=True)
class _WaiversFile:
    waiver: tuple[_WaiverTable, ...] = ()


def load_waivers(path: Path, *, required: bool) -> tuple[Waiver, ...]:
    """Return the waivers in *path*: a TOML file of ``[[waiver]]`` tables; unless *required*, it may be missing."""
    if not required and not path.exists():
        return ()
    with errors_in(path):
        tables = Decoder().decode(read_toml(path), _WaiversFile).waiver
        return tuple(_waiver(index, table) for index, table in enumerate(tables))


def _waiver(index: int, table: _WaiverTable) -> Waiver:
    for key in ("owner", "reason"):
        if not getattr(table, key):
            raise SchemaError(("waiver", index, key), "must not be empty")
    if table.code not in {entry.code for entry in CATALOGUE}:
        hint = pvefleet_step("list the codes of an area, for example", TaskCall("explain QUO"))
        raise SchemaError(("waiver", index, "code"), f"unknown finding code {table.code!r}", hint)
    return Waiver(table.code, str(table.subject), table.owner, table.reason, table.expires.isoformat())
