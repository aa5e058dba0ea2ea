"""Build the procedures of the ``snapshot.*`` commands from the command line and hosts.toml."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.polling import start_poll
from pvefleet.core.errors import UsageError
from pvefleet.core.typed_time import parse_age
from pvefleet.engine.first_polls import first_poll
from pvefleet.features.guests.selector import parse
from pvefleet.features.guests.steps.guest_lanes import Limits
from pvefleet.features.guests.unlock import RemoveLock
from pvefleet.features.snapshots.apply import ApplySnapshots
from pvefleet.features.snapshots.create import CreateSnapshots
from pvefleet.features.snapshots.delete import DeleteSnapshots
from pvefleet.features.snapshots.delete_checks import Series
from pvefleet.features.snapshots.naming import AUTO, check_name, generate_name
from pvefleet.features.snapshots.prune import PruneSnapshots
from pvefleet.features.snapshots.retention import Keep
from pvefleet.features.snapshots.rollback import RollbackGuest
from pvefleet.features.snapshots.unlock import UnlockGuest

if TYPE_CHECKING:
    from pvefleet.cli.change import ProcedureWithFacts

_MAX_WAIT = 7 * 86400
_WAIT = "600"
_RULES = ("last", "hourly", "daily", "weekly", "monthly")


def create(fleet: Fleet, guests: str, name: str, *, label: str, wait: str, **options: Any) -> ProcedureWithFacts:
    """Return the procedure of ``snapshot.create``. *options* are fields of :class:`CreateSnapshots`."""
    wait_for_facts = start_poll(fleet, first_poll(CreateSnapshots.name) | CreateSnapshots.extra_reads)

    # Imported here, so that the import overlaps with the poll.
    from pvefleet.cli.change import ProcedureWithFacts as Informed

    name = _name(fleet, name, label)
    return Informed(_creation(fleet, guests, name, wait, **options), wait_for_facts())


def delete(fleet: Fleet, guests: str, name: str, *, wait: str) -> DeleteSnapshots:
    """Return the procedure of ``snapshot.delete``."""
    return DeleteSnapshots(snapshot=name, **_shared_options(fleet, guests, wait))


def prune(
    fleet: Fleet, guests: str, *, series: Series, numbers: Mapping[str, str], older_than: str, wait: str
) -> PruneSnapshots:
    """Return the procedure of ``snapshot.prune``.

    *numbers* holds the count-based retention rules, keyed by their field names in :class:`Keep`.
    """
    shared = _shared_options(fleet, guests, wait)
    if series.label and series.match:
        raise UsageError(
            "--label and --match cannot be used together",
            hint=f"to select by label and name, put the label in the pattern: --match 'auto-{series.label}-*'",
        )
    keep = Keep(
        older_than=parse_older_than(older_than) if older_than else None,
        **{name: parse_count(text, name) for name, text in numbers.items() if text},
    )
    if not keep.by_number and keep.older_than is None:
        raise UsageError("no retention rule was given", hint="for example: --keep-daily 7 --keep-weekly 4")
    return PruneSnapshots(series=series, keep=keep, now=int(fleet.environment.clock()), **shared)


def apply(fleet: Fleet, label: str) -> ApplySnapshots:
    """Return the procedure of ``snapshot.apply`` for a series of hosts.toml."""
    policy = next((candidate for candidate in fleet.policy.snapshots if candidate.label == label), None)
    if policy is None:
        known = ", ".join(candidate.label for candidate in fleet.policy.snapshots) or "none"
        raise UsageError(
            f"hosts.toml has no snapshot policy {label!r} for cluster {fleet.cluster}",
            hint=f"define it in [clusters.{fleet.cluster}.snapshots.{label}]; existing policies: {known}",
        )
    name, running = _name(fleet, AUTO, label), policy.only_running
    options = {"description": policy.description, "ram": policy.ram, "only_running": running}
    creation = _creation(fleet, policy.guests, name, _WAIT, **options)
    numbers = {rule: str(getattr(policy, f"keep_{rule}") or "") for rule in _RULES}
    series = Series(label)
    pruning = prune(fleet, policy.guests, series=series, numbers=numbers, older_than=policy.older_than, wait=_WAIT)
    return ApplySnapshots(creation, replace(pruning, coming=name, only_running=running))


def rollback(fleet: Fleet, guest: str, name: str, *, start: bool, wait: str) -> RollbackGuest:
    """Return the procedure of ``snapshot.rollback``."""
    _require_one(fleet, guest)
    return RollbackGuest(guest, name, int(fleet.environment.clock()), start=start, wait=parse_wait(wait))


def unlock(fleet: Fleet, guest: str) -> UnlockGuest:
    """Return the procedure of ``snapshot.unlock``."""
    _require_one(fleet, guest)
    return UnlockGuest(guest)


def remove_lock(fleet: Fleet, guest: str, off: tuple[tuple[str, str], ...] = ()) -> RemoveLock:
    """Return the procedure of ``guest.unlock``."""
    _require_one(fleet, guest)
    return RemoveLock(guest, off=off)


def _require_one(fleet: Fleet, guest: str) -> None:
    parse(guest)
    if len(fleet.targets) < len(fleet.entries):
        raise UsageError("-H cannot be used with this command: the guest's node is determined automatically")


def _name(fleet: Fleet, name: str, label: str) -> str:
    """Validate and return the snapshot name, which is generated if *name* is ``auto``."""
    if name == AUTO:
        name = generate_name(fleet.environment.timestamp(), label)
    elif label:
        raise UsageError(
            f"--label applies only to generated snapshot names, not to {name!r}", hint=f"use {AUTO} as the name"
        )
    check_name(name)
    return name


def _creation(fleet: Fleet, guests: str, name: str, wait: str, **options: Any) -> CreateSnapshots:
    full = fleet.policy.storage_full_percent
    return CreateSnapshots(snapshot=name, full=full, **_shared_options(fleet, guests, wait), **options)


def _shared_options(fleet: Fleet, guests: str, wait: str) -> dict[str, Any]:
    """Return the options that all multi-guest procedures share. An invalid selector is rejected here."""
    parse(guests)
    limits = Limits(fleet.policy.tasks_per_node, fleet.policy.tasks_per_storage)
    return {"guests": guests, "on": fleet.selected_node_names, "wait": parse_wait(wait), "limits": limits}


def parse_wait(text: str) -> float:
    """Parse the value of ``--wait`` as seconds."""
    if not text.isdecimal() or float(text) > _MAX_WAIT:
        raise UsageError(f"--wait must be a number of seconds, at most one week, not {text!r}")
    return float(text)


def parse_older_than(text: str) -> float:
    """Convert an age such as ``30d``, ``12h`` or ``2w`` to seconds. A plain number means days.

    Minutes are refused, because ``3m`` could be meant as three months.
    """
    age = parse_age(f"{text}d" if text.isdecimal() else text, units=("h", "d", "w"))
    if age is None:
        raise UsageError(f"{text!r} is not a valid age", hint="for example: 30d, 12h or 2w")
    return age


def parse_count(text: str, name: str) -> int:
    """Parse the count for the retention rule *name*."""
    if not text.isdecimal():
        raise UsageError(f"--keep-{name} must be a number, not {text!r}")
    return int(text)
