"""Build the procedures of ``replication.create``, ``update``, ``delete`` and ``apply`` from options and files."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from unicodedata import category

from pvefleet.cli.fleet import Fleet
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import node_key
from pvefleet.core.node_name import unknown_node_hint
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.replicas.jobs import JobSettings
from pvefleet.features.guests.selector import parse
from pvefleet.features.replication.apply import ApplyJobs
from pvefleet.features.replication.create import CreateJob
from pvefleet.features.replication.declared_jobs import Declaration
from pvefleet.features.replication.delete import DeleteJob
from pvefleet.features.replication.job_schedule import validate_schedule
from pvefleet.features.replication.steps import RemovalMode
from pvefleet.features.replication.update import UpdateJob
from pvefleet.model.replicas.jobs import DEFAULT_SCHEDULE
from pvefleet.transport.toml_file import read_toml
from pvefleet.transport.toml_records import Decoder, SchemaError, errors_in

NO_RATE = "none"
_MAX_COMMENT_LENGTH = 4096
_EXAMPLE = 'each [[copies]] table needs two keys, such as guests = "100,@tag-db" and nodes = ["pve01", "pve02"]'
_FORBIDDEN_CATEGORIES = frozenset({"Cc", "Cs", "Zl", "Zp"})


@dataclass(frozen=True, slots=True)
class _CopiesTable:
    guests: int | str
    nodes: tuple[int | str, ...]
    schedule: str = DEFAULT_SCHEDULE
    rate: float | str = NO_RATE
    comment: str | None = None
    disabled: bool = False


@dataclass(frozen=True, slots=True)
class _CopiesFile:
    copies: tuple[_CopiesTable, ...]


def create(fleet: Fleet, guest: str, target: str, *, schedule: str, rate: str, comment: str) -> CreateJob:
    """Return the procedure that creates a job."""
    if not guest.isdecimal():
        raise UsageError(f"{guest!r} is not a VMID", hint=pvefleet_step("list the guests", TaskCall("guest.list")))
    settings = JobSettings(
        _parse_schedule(fleet, schedule or DEFAULT_SCHEDULE), _parse_rate(rate or NO_RATE), _parse_comment(comment)
    )
    return CreateJob(int(guest), _parse_node(fleet, target), settings)


def update(fleet: Fleet, job: str, *, schedule: str, rate: str, comment: str | None) -> UpdateJob:
    """Return the procedure that changes a job. An empty *schedule* or *rate*, or a *comment* of None, is unchanged."""
    if not schedule and not rate and comment is None:
        raise UsageError("no setting to change was given", hint="use --schedule, --rate or --comment")
    return UpdateJob(
        job,
        _parse_schedule(fleet, schedule) if schedule else None,
        (_parse_rate(rate) or 0.0) if rate else None,
        None if comment is None else _parse_comment(comment),
    )


def delete(job: str, *, keep: bool, forget: bool) -> DeleteJob:
    """Return the procedure that removes a job."""
    if keep and forget:
        raise UsageError("--keep and --forget cannot be used together")
    return DeleteJob(job, RemovalMode.KEEP if keep else RemovalMode.FORGET if forget else RemovalMode.DELETE)


def apply(fleet: Fleet, file: str, *, prune: bool) -> ApplyJobs:
    """Return the procedure that makes the jobs match *file*, a TOML file of ``[[copies]]`` tables."""
    tables = read_toml(Path(file))
    if not tables:
        # With --prune, an empty file would remove every job. That must be requested explicitly: copies = []
        no_jobs = "to declare no jobs at all, write copies = [] (--prune then deletes all jobs and their replicas)"
        raise UsageError(f"{file} is empty", hint=f"{_EXAMPLE}; {no_jobs}")
    with errors_in(Path(file)):
        entries = Decoder().decode(tables, _CopiesFile).copies
        return ApplyJobs(tuple(_parse_entry(fleet, index, entry) for index, entry in enumerate(entries)), prune)


def _parse_entry(fleet: Fleet, index: int, entry: _CopiesTable) -> Declaration:
    for key in ("guests", "nodes"):
        if not getattr(entry, key):
            raise SchemaError(("copies", index, key), "must not be empty", _EXAMPLE)
    with _errors_at(index, "guests"):
        parse(str(entry.guests))
    with _errors_at(index, "schedule"):
        schedule = _parse_schedule(fleet, entry.schedule)
    with _errors_at(index, "rate"):
        rate = _parse_rate(str(entry.rate))
    with _errors_at(index, "comment"):
        comment = _parse_comment(entry.comment or "")
    with _errors_at(index, "nodes"):
        nodes = tuple(_parse_node(fleet, str(node)) for node in entry.nodes)
    settings = JobSettings(schedule, rate, comment, entry.disabled)
    return Declaration(str(entry.guests), nodes, settings, entry.comment is not None)


@contextmanager
def _errors_at(index: int, key: str) -> Iterator[None]:
    try:
        yield
    except UsageError as error:
        raise SchemaError(("copies", index, key), error.message, error.advice) from error


def _parse_node(fleet: Fleet, name: str) -> str:
    key, names = node_key(name, fleet.entries), [entry.name for entry in fleet.entries]
    if key not in names:
        raise UsageError(f"node {name!r} is not defined in hosts.toml", hint=unknown_node_hint(name, names))
    return key


def _parse_schedule(fleet: Fleet, text: str) -> str:
    return validate_schedule(text, now=int(fleet.environment.clock()))


def _parse_rate(text: str) -> float | None:
    if text == NO_RATE:
        return None
    try:
        rate = float(text)
    except ValueError:
        rate = 0.0
    if not 1 <= rate < float("inf"):
        raise UsageError(f"the rate limit must be a number of at least 1 (MB/s) or {NO_RATE!r}, not {text!r}")
    return rate


def _parse_comment(text: str) -> str:
    if len(text) > _MAX_COMMENT_LENGTH or any(category(character) in _FORBIDDEN_CATEGORIES for character in text):
        raise UsageError(f"the comment must be a single line of at most {_MAX_COMMENT_LENGTH} characters")
    return text.strip()
