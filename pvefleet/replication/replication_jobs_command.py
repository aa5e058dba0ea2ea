"""``replication.create``, ``update``, ``delete``, ``apply``: what a command line and a file say, as procedures."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from unicodedata import category

from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import key_of
from pvefleet.core.node_name import hint_at
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.toml_file import read_toml
from pvefleet.guests.replication_jobs import JobSettings
from pvefleet.guests.replication_view import DEFAULT_SCHEDULE
from pvefleet.guests.selector import parse
from pvefleet.replication.declared_jobs import Declaration
from pvefleet.replication.job_schedule import plain_schedule
from pvefleet.replication.replication_apply import ApplyJobs
from pvefleet.replication.replication_change import UpdateJob
from pvefleet.replication.replication_create import CreateJob
from pvefleet.replication.replication_delete import DeleteJob
from pvefleet.replication.replication_steps import Removal

NO_RATE = "none"
_LONGEST_COMMENT = 4096
_VALUES: dict[str, tuple[tuple[type, ...], str]] = {
    "guests": ((str, int), "text, or one number"),
    "nodes": ((list,), "a list of names"),
    "schedule": ((str,), "text"),
    "rate": ((int, float), "a number"),
    "comment": ((str,), "text"),
    "disabled": ((bool,), "true or false"),
}
_EXAMPLE = 'guests = "100,@tag-db", nodes = ["pve01", "pve02"]; the rest is optional'
_NOT_IN_A_LINE = frozenset({"Cc", "Cs", "Zl", "Zp"})


def create(fleet: Fleet, guest: str, target: str, *, schedule: str, rate: str, comment: str) -> CreateJob:
    """Return the procedure that makes a job."""
    if not guest.isdecimal():
        raise UsageError(f"{guest!r} is no number of a guest", hint="fab guest.list shows them")
    settings = JobSettings(_schedule(fleet, schedule or DEFAULT_SCHEDULE), _rate(rate or NO_RATE), _comment(comment))
    return CreateJob(int(guest), _node(fleet, target), settings)


def update(fleet: Fleet, job: str, *, schedule: str, rate: str, comment: str | None) -> UpdateJob:
    """Return the procedure that changes a job; what is empty stays as it is."""
    if not schedule and not rate and comment is None:
        raise UsageError("nothing is to be changed", hint="--schedule, --rate, --comment")
    return UpdateJob(
        job,
        _schedule(fleet, schedule) if schedule else None,
        (_rate(rate) or 0.0) if rate else None,
        None if comment is None else _comment(comment),
    )


def delete(job: str, *, keep: bool, forget: bool) -> DeleteJob:
    """Return the procedure that removes a job."""
    if keep and forget:
        raise UsageError("--keep and --forget exclude each other")
    return DeleteJob(job, Removal.KEEP if keep else Removal.FORGET if forget else Removal.DELETE)


def apply(fleet: Fleet, file: str, *, prune: bool) -> ApplyJobs:
    """Return the procedure that makes the jobs as *file* asks for: a TOML file of ``[[copies]]`` tables."""
    tables = read_toml(Path(file))
    if not tables:
        # With --prune it would take every job away. Whoever means that writes: copies = []
        raise UsageError(f"{file} is empty", hint="docs/replication.md shows a file")
    rows = tables.get("copies", [])
    if set(tables) - {"copies"} or not isinstance(rows, list) or not all(isinstance(row, dict) for row in rows):
        raise UsageError(f"{file} does not hold [[copies]] tables alone", hint="docs/replication.md shows one")
    return ApplyJobs(tuple(_entry(fleet, f"{file}: entry {number}", row) for number, row in enumerate(rows, 1)), prune)


def _entry(fleet: Fleet, where: str, row: dict[str, Any]) -> Declaration:
    unknown = set(row) - set(_VALUES)
    if unknown:
        raise UsageError(f"{where}: unknown key {min(unknown)!r}", hint=f"the keys are {', '.join(sorted(_VALUES))}")
    for key, (kinds, wanted) in _VALUES.items():
        if key in row and type(row[key]) not in kinds:
            raise UsageError(f"{where}: {key} is {wanted}", hint=_EXAMPLE)
    if missing := [key for key in ("guests", "nodes") if not row.get(key)]:
        raise UsageError(f"{where}: {missing[0]} is missing", hint=_EXAMPLE)
    guests, rate = str(row["guests"]), row.get("rate")
    try:
        parse(guests)
        settings = JobSettings(
            _schedule(fleet, row.get("schedule", DEFAULT_SCHEDULE)),
            _rate(NO_RATE if rate is None else f"{rate:g}"),
            _comment(row.get("comment", "")),
            row.get("disabled", False),
        )
        nodes = tuple(_node(fleet, str(node)) for node in row["nodes"])
        return Declaration(guests, nodes, settings, "comment" in row)
    except UsageError as error:
        raise UsageError(f"{where}: {error.message}", hint=error.hint) from error


def _node(fleet: Fleet, name: str) -> str:
    key, names = key_of(name, fleet.entries), [entry.name for entry in fleet.entries]
    if key not in names:
        raise UsageError(f"hosts.toml lists no node {name!r}", hint=hint_at(name, names))
    return key


def _schedule(fleet: Fleet, text: str) -> str:
    return plain_schedule(text, now=int(fleet.environment.clock()))


def _rate(text: str) -> float | None:
    if text == NO_RATE:
        return None
    try:
        rate = float(text)
    except ValueError:
        rate = 0.0
    if not 1 <= rate < float("inf"):
        raise UsageError(f"a rate is a number of MB per second from 1 on, or {NO_RATE}, not {text!r}")
    return rate


def _comment(text: str) -> str:
    if len(text) > _LONGEST_COMMENT or any(category(sign) in _NOT_IN_A_LINE for sign in text):
        raise UsageError(f"a comment is one line of up to {_LONGEST_COMMENT} characters")
    return text.strip()
