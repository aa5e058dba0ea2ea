"""Derive the changes of each item from all observations of it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from pvefleet.facts.changes.items import Key, Observation, Transition, is_same

_CLOCK_TOLERANCE = 1.0
"""pmxcfs and dpkg store whole seconds."""


def transitions(observations: Iterable[Observation], since: float) -> list[Transition]:
    """Return the changes, newest first. A modification time counts as a change only if it is after *since*."""
    by_key: dict[Key, list[Observation]] = defaultdict(list)
    for observation in sorted(observations, key=lambda observation: observation.at):
        by_key[observation.key].append(observation)
    found = [transition for series in by_key.values() for transition in _of_item(series, since)]
    return sorted(found, key=lambda transition: (-transition.latest, transition.key))


def _of_item(series: Sequence[Observation], since: float) -> Iterator[Transition]:
    previous, *later = series
    if previous.value and previous.value.changed_at > since:
        written_at = previous.value.changed_at
        yield Transition(previous.key, None, previous.value, written_at, written_at, origin="")
    for current in later:
        if not is_same(previous.value, current.value):
            earliest, latest = previous.at, current.at
            written_at = current.value.changed_at if current.value else 0.0
            if earliest - _CLOCK_TOLERANCE <= written_at <= latest + _CLOCK_TOLERANCE:
                earliest = latest = written_at
            yield Transition(current.key, previous.value, current.value, earliest, latest, previous.origin)
            previous = current
        elif previous.value and current.value and not current.value.access:
            # A backup does not know the access, so a later change of it is compared with the earlier observation.
            previous = replace(current, value=replace(current.value, access=previous.value.access))
        else:
            previous = current
