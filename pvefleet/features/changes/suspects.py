"""Choose the few changes and differences that may have caused a failure. They are suspects, not a verdict."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import IntEnum

from pvefleet.core.failure import Failure, ObjectKind
from pvefleet.core.grouping import grouped
from pvefleet.facts.changes.document import NodeChanges
from pvefleet.facts.changes.items import ItemKind, Key, is_same
from pvefleet.features.changes.differences import (
    Change,
    Difference,
    changed_lines,
    cluster_changes,
    differences,
    without_expected_differences,
)
from pvefleet.model.names import NodeNames

MAX_SUSPECTS = 3
_RECENT_SECONDS = 86_400
_CLOSE_SECONDS = 3600
"""Only its time can connect an unrelated change with a failure."""
_CLOCK_TOLERANCE = 5.0


class _Relevance(IntEnum):
    """How closely an item is related to a failure. The value is its share of a suspect's score."""

    NONE = 0
    SAME_SUBJECT = 2
    """The item is among those that every object of the kind depends on."""
    OWN = 4
    """The item or a changed line names the object or something that it uses, or the error quotes a changed value."""
    NAMED_IN_ERROR = 7


_BASE = (
    r"/etc/host|/etc/nsswitch|/etc/(?:passwd|group)|^/(?:tmp|var|var/log|dev/null)?$|libpve-|perl"
    r"|^pve-(?:manager|cluster)"
)
_GUEST = rf"{_BASE}|network/interfaces|storage\.cfg|datacenter\.cfg|/mapping/|/sdn/|modprobe|modules|/var/log/pve"
_SUBJECTS = {
    ObjectKind.VM: rf"{_GUEST}|qemu|kvm|swtpm|edk2|cpu-models|^command line$|^release$",
    ObjectKind.CONTAINER: rf"{_GUEST}|lxc|container|apparmor|/etc/sub[ug]id|^command line$|^release$",
    ObjectKind.STORAGE: rf"{_BASE}|storage|fstab|^/mnt/|lvm|zfs|nfs|cifs|iscsi|multipath|ceph|backup|vzdump|resolv"
    r"|datacenter\.cfg",
    ObjectKind.SERVICE: rf"{_BASE}|-ssl\.|^/var/(?:lib|log)/|/etc/default/pve|/etc/systemd/|modprobe|^lib|^pve-"
    r"|\.(?:service|socket|mount)\b",
    ObjectKind.LOGIN: r"ssh|known_hosts|authorized_keys|^/root|/etc/(?:host|pam|security|nologin|passwd|shadow|shells)"
    r"|bashrc|profile|datacenter\.cfg|\.fw$",
    ObjectKind.NETWORK: r"network|corosync|knet|\.fw$|tables|sysctl|/etc/hosts|udev|^release$",
    ObjectKind.NODE: _BASE,
}
"""For each kind of object, a pattern for the names of the items that it depends on."""
_LIBRARY_PACKAGE = re.compile(r"(lib[a-z_+-]*[a-z+])[\d.-]+(?:t64)?")
_DISTINCTIVE_VALUE = re.compile(r"[\w/.:-]{2,}[/.][\w/.:-]{2,}")
"""A path, host name or address."""
_NODE_FILE = re.compile(r"/etc/pve/nodes/(?P<node>[^/]+)/(?!ssh_known_hosts$).+")
"""A file that concerns only one node, such as its TLS key. The other nodes read its SSH host key."""


@dataclass(frozen=True, slots=True)
class _Candidate:
    """A possible suspect. *at* is the time of its change, or 0. *is_last* marks the last change before the failure."""

    suspect: Change | Difference
    relevance: _Relevance
    score: float
    at: float = 0.0
    is_last: bool = False

    @property
    def max_gap(self) -> float:
        """How far the candidate may rank below the best one before it only distracts."""
        if self.relevance and self.score > self.relevance:
            return 5.0
        # A mere timestamp says little.
        return 3.0 if self.is_last or _has_former_value(self.suspect) else 1.0


def suspects(
    states: Mapping[str, NodeChanges], failure: Failure, healthy: Collection[str], names: NodeNames
) -> list[Change | Difference]:
    """Return the likeliest suspects first. *healthy* are the nodes on which nothing of this kind fails."""
    candidates = _scored_changes(states, failure, names)
    comparable = without_expected_differences(states)
    for node in (node for node in failure.nodes if node in states):
        for difference in differences(comparable, node, sorted(healthy)):
            relevance = _relevance(difference.key, changed_lines(difference.usual, difference.value), failure)
            if known := candidates.get((node, difference.key)):
                # Without a former value, the value on the other nodes says more than the time.
                suspect = known.suspect if _has_former_value(known.suspect) else difference
                relevance = max(relevance, known.relevance)
                score = known.score + 1 + relevance - known.relevance
                candidates[node, difference.key] = replace(known, suspect=suspect, relevance=relevance, score=score)
            elif relevance:
                # A deleted item has left no time, so its deletion may be recent.
                score = relevance + (1 if difference.value else 3)
                candidates[node, difference.key] = _Candidate(difference, relevance, score)
    least = _Relevance.OWN if failure.has_cause else _Relevance.NONE
    related = (candidate for candidate in _without_parents(candidates) if candidate.relevance >= least)
    ranked = sorted(related, key=lambda candidate: (candidate.score, candidate.at), reverse=True)
    likely = [candidate for candidate in ranked if ranked[0].score - candidate.score < candidate.max_gap]
    shown = likely[:MAX_SUSPECTS]
    # No rule knows every dependency, so the last change keeps a place.
    if (last := next((candidate for candidate in likely if candidate.is_last), None)) and last not in shown:
        shown[-1] = last
    return [candidate.suspect for candidate in shown]


def _scored_changes(
    states: Mapping[str, NodeChanges], failure: Failure, names: NodeNames
) -> dict[tuple[str, Key], _Candidate]:
    """Return the newest change of each item that is related to the failure or recent, by node and item."""
    candidates: dict[tuple[str, Key], _Candidate] = {}
    changes = list(_candidate_changes(states, failure, names))
    newest = max((change.transition.latest for change in changes), default=0.0)
    for change in changes:
        transition = change.transition
        lines = changed_lines(transition.before, transition.after) if transition.origin else ()
        age = _reference_time(states, change, failure) - transition.latest
        relevance, is_recent = _relevance(transition.key, lines, failure), age <= _RECENT_SECONDS
        is_last = is_recent and transition.latest >= newest - _CLOCK_TOLERANCE
        if relevance or (age <= _CLOSE_SECONDS and (is_last or transition.origin)):
            # A file that was only written again may have the same content as before.
            score = relevance + 2 * is_recent + 1.75 * is_last + (0.5 if transition.origin else 0)
            candidate = _Candidate(change, relevance, score, transition.latest, is_last)
            candidates.setdefault((change.node, transition.key), candidate)
    return candidates


def _without_parents(candidates: Mapping[tuple[str, Key], _Candidate]) -> Iterator[_Candidate]:
    """Yield the candidates, except for directories that were created or deleted together with another candidate."""
    parents = {(node, key.name.rpartition("/")[0]) for node, key in candidates}
    for (node, key), candidate in candidates.items():
        suspect = candidate.suspect
        if isinstance(suspect, Difference):
            exists_on_one_side = None in (suspect.usual, suspect.value)
        else:
            transition = suspect.transition
            exists_on_one_side = bool(transition.origin) and None in (transition.before, transition.after)
        if not (exists_on_one_side and (node, key.name) in parents):
            yield candidate


def possible_repair(states: Mapping[str, NodeChanges], failure: Failure, names: NodeNames) -> Change | None:
    """Return the newest change after the last failure that concerns the object, or that undoes an earlier change."""
    changes = [change for change in cluster_changes(states) if _is_in_scope(change, failure, names)]
    # A change whose time is known only roughly may have come before the failure.
    later = [change for change in changes if 0 < failure.last_failed_at < change.transition.earliest]
    earlier = {change.transition.key for change in changes if change.transition.latest <= failure.last_failed_at}
    for change in later:
        key, before, after = change.transition.key, change.transition.before, change.transition.after
        if key in earlier or _relevance(key, changed_lines(before, after), failure):
            return change
    return None


def _is_in_scope(change: Change, failure: Failure, names: NodeNames) -> bool:
    key = change.transition.key
    if (own := _NODE_FILE.fullmatch(key.name)) and not _mentions(failure.errors, key.name):
        return names.in_inventory(own["node"]) in failure.nodes
    is_other_guest = key.kind is ItemKind.GUEST and key.name != failure.name
    return change.node in ("", *failure.nodes) and not is_other_guest


def _has_former_value(suspect: Change | Difference) -> bool:
    return isinstance(suspect, Change) and bool(suspect.transition.origin)


def _candidate_changes(states: Mapping[str, NodeChanges], failure: Failure, names: NodeNames) -> Iterator[Change]:
    """Yield the changes before the first failure, newest first, except those that were undone or undo another."""
    in_scope = (change for change in cluster_changes(states) if _is_in_scope(change, failure, names))
    series = grouped(((change.node, change.transition.key), change) for change in in_scope)
    for changes in series.values():
        present = changes[0].transition.after
        for change in changes:
            transition = change.transition
            is_late = 0 < failure.first_failed_at < transition.earliest - _CLOCK_TOLERANCE
            if not is_late and not (transition.origin and is_same(transition.before, present)):
                yield change


def _reference_time(states: Mapping[str, NodeChanges], change: Change, failure: Failure) -> float:
    """Return the time of the last healthy state or of the first failure, whichever is known and earlier."""
    state = states.get(change.node) or next(iter(states.values()))
    return min(at for at in (state.now, state.healthy_at, failure.first_failed_at) if at)


def _relevance(key: Key, lines: Sequence[str], failure: Failure) -> _Relevance:
    if key.kind is not ItemKind.GUEST and len(key.name) > 3 and _mentions(failure.errors, key.name):
        return _Relevance.NAMED_IN_ERROR
    library = _LIBRARY_PACKAGE.fullmatch(key.name) if key.kind is ItemKind.PACKAGE else None
    if library and _mentions(failure.errors, f"{library[1]}.so"):
        return _Relevance.NAMED_IN_ERROR
    own_names = [name for name in (failure.name, *failure.uses) if name]
    if any(_mentions((key.name, *lines), name) for name in own_names):
        return _Relevance.OWN
    if any(_mentions(failure.errors, value) for line in lines for value in _DISTINCTIVE_VALUE.findall(line[1:])):
        return _Relevance.OWN
    is_network = key.kind is ItemKind.INTERFACE and failure.kind in (ObjectKind.NETWORK, ObjectKind.LOGIN)
    if is_network or re.search(_SUBJECTS[failure.kind], key.name):
        return _Relevance.SAME_SUBJECT
    return _Relevance.NONE


def _mentions(texts: Sequence[str], name: str) -> bool:
    pattern = re.compile(rf"(?<![\w-]){re.escape(name)}(?![\w-])")
    return any(pattern.search(text.lstrip("+-")) for text in texts)
