"""Guest selectors: ``--guests 100,200-220,web*,@tag-prod,-@node-pve03``. docs/guests.md describes the grammar.

A selector is a comma-separated list of terms. It selects the guests that match an including term and no excluding term
(with a leading ``-``), regardless of their order. A term that matches nothing is an error: it is usually a typo, and a
mistyped exclusion would apply a command to the guest that it was meant to protect.

Unknown data is never guessed. If a guest's state, tags or pool were not read, an including term for that property does
not match the guest, and an excluding term does. The guest is listed in ``Selection.unsure``.
"""

from __future__ import annotations

import fnmatch
import re
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection, Iterable, Sequence, Set
from dataclasses import dataclass
from difflib import get_close_matches
from enum import StrEnum

from pvefleet.core.errors import UsageError
from pvefleet.core.formatting import count
from pvefleet.core.grouping import grouped

_DIGITS = re.compile(r"[0-9]+")
_RANGE = re.compile(r"([0-9]+)-([0-9]+)")
_NAME = re.compile(r"[A-Za-z0-9*?](?:[A-Za-z0-9.*?_-]*[A-Za-z0-9*?])?")
_MAX_VMID = 999_999_999
ALL_GUESTS = "@all"
_KEYWORDS = (ALL_GUESTS, "@running", "@stopped")
_GROUPS = ("@node-", "@tag-", "@pool-")
HINT = (
    "select guests with 100, 100-120, web01, web*, @all, @running, @stopped, @node-X, @tag-X or @pool-X; a leading - "
    "excludes guests"
)


class TermKind(StrEnum):
    """The property by which a term selects guests."""

    ALL = "all"
    RANGE = "range"
    NAME = "name"
    PATTERN = "pattern"
    RUNNING = "running"
    STOPPED = "stopped"
    NODE = "node"
    TAG = "tag"
    POOL = "pool"


@dataclass(frozen=True, slots=True)
class Term:
    """One term of a selector.

    Attributes:
        text: the term as it was typed, for messages.
        value: the name, pattern, node, tag or pool; empty for other kinds.
        first, last: the bounds of a VMID range; equal for a single guest.
    """

    text: str
    kind: TermKind
    value: str = ""
    first: int = 0
    last: int = 0
    excludes: bool = False


@dataclass(frozen=True, slots=True)
class Selector:
    """A valid selector: its original text and its terms."""

    text: str
    terms: tuple[Term, ...]

    def has_term(self, *kinds: TermKind) -> bool:
        """Return whether any term is of one of these kinds."""
        return any(term.kind in kinds for term in self.terms)


@dataclass(frozen=True, slots=True)
class Candidate:
    """The properties of a guest that a selector can test. None means unknown.

    Attributes:
        name, pool: empty if the guest has none.
        node: the owner's name in hosts.toml.
        running: also None if the guest is neither running nor stopped.
    """

    vmid: int
    name: str | None
    node: str
    running: bool | None
    tags: frozenset[str] | None
    pool: str | None


@dataclass(frozen=True, slots=True)
class SelectorScope:
    """The existing guests, and the node and pool names that terms may use.

    Attributes:
        nodes: each accepted name of a node, paired with its name in hosts.toml.
        pools: all resource pools; None if they could not be read on any node.
    """

    guests: Sequence[Candidate]
    nodes: Collection[tuple[str, str]]
    pools: Collection[str] | None


@dataclass(frozen=True, slots=True)
class Selection:
    """The result of a selector.

    Attributes:
        vmids: the selected guests, sorted.
        uncertain: guests that were skipped because of unknown data, each with the term that might have matched.
    """

    vmids: tuple[int, ...]
    uncertain: tuple[tuple[int, str], ...]


class SelectorError(UsageError):
    """A selector is invalid, or one of its terms matches nothing."""


def parse(text: str) -> Selector:
    """Parse a selector. A selector that has only exclusions is an error."""
    if not text.strip():
        raise SelectorError("the guest selector is empty", hint=HINT)
    terms = tuple(_term(piece.strip(), text) for piece in text.split(","))
    if all(term.excludes for term in terms):
        message = f"guest selector {text!r} has only exclusions and selects no guest"
        raise SelectorError(message, hint=f"for example: @all,{text.strip()}")
    return Selector(text, terms)


def named_vmids(selector: Selector) -> frozenset[int]:
    """Return the VMIDs of a selector that consists only of single VMIDs; otherwise none."""
    terms = selector.terms
    is_plain = all(term.kind is TermKind.RANGE and term.first == term.last and not term.excludes for term in terms)
    return frozenset(term.first for term in terms if is_plain)


def select(selector: Selector, universe: SelectorScope) -> Selection:
    """Return the guests that *selector* selects. For several selectors, reuse one :class:`Lookup` instead."""
    return Lookup(universe).select(selector)


def _term(piece: str, text: str) -> Term:
    excludes = piece.startswith("-")
    body = piece[1:] if excludes else piece
    if resource := re.fullmatch("(?:vm|ct):([0-9]+)", body):
        body = resource[1]
    if not body:
        raise SelectorError(f"guest selector {text!r} has an empty term", hint=HINT)
    if body.startswith("@"):
        return _group(piece, body, excludes)
    if _DIGITS.fullmatch(body):
        number = _number(body, piece)
        return Term(piece, TermKind.RANGE, first=number, last=number, excludes=excludes)
    if match := _RANGE.fullmatch(body):
        first, last = _number(match[1], piece), _number(match[2], piece)
        if first > last:
            raise SelectorError(f"VMID range {body} ends before it starts", hint=f"did you mean {last}-{first}?")
        return Term(piece, TermKind.RANGE, first=first, last=last, excludes=excludes)
    if not _NAME.fullmatch(body):
        raise SelectorError(f"{piece!r} is not a valid VMID, VMID range, guest name or guest group", hint=HINT)
    kind = TermKind.PATTERN if "*" in body or "?" in body else TermKind.NAME
    return Term(piece, kind, body, excludes=excludes)


def _group(piece: str, body: str, excludes: bool) -> Term:
    if body in _KEYWORDS:
        return Term(piece, TermKind(body[1:]), excludes=excludes)
    for prefix in _GROUPS:
        value = body.removeprefix(prefix)
        if value != body and value:
            if "*" in value or "?" in value:
                raise SelectorError(f"{piece!r}: wildcards are only supported in guest names")
            return Term(piece, TermKind(prefix[1:-1]), value, excludes=excludes)
    guess = get_close_matches(body, (*_KEYWORDS, *_GROUPS), 1)
    hint = f"did you mean {guess[0]}{'X' if guess[0].endswith('-') else ''}?" if guess else HINT
    raise SelectorError(f"{piece!r} is not a valid guest group", hint=hint)


def _number(digits: str, piece: str) -> int:
    if digits.startswith("0"):
        raise SelectorError(f"{piece!r}: a VMID cannot have a leading zero")
    if len(digits) > len(str(_MAX_VMID)):
        raise SelectorError(f"{piece!r}: the highest valid VMID is {_MAX_VMID}")
    return int(digits)


_Found = tuple[Set[int], Set[int]]
"""The guests that match, and the guests for which that is unknown."""


@dataclass(frozen=True, slots=True)
class _Index:
    """The guests by the value of one property. *unknown* holds the guests for which it was not read."""

    by_value: dict[object, set[int]]
    unknown: set[int]

    def of(self, value: object) -> _Found:
        """Return the guests that have *value*, and the guests that may have it."""
        return self.by_value.get(value, set()), self.unknown


class Lookup:
    """Evaluates selectors with indexes. Except for name patterns, the cost is proportional to the result."""

    def __init__(self, universe: SelectorScope) -> None:
        self._universe = universe
        self._guests = universe.guests
        self._nodes = dict(universe.nodes)
        self._vmids = sorted(guest.vmid for guest in self._guests)
        self._nameless = {guest.vmid for guest in self._guests if guest.name is None}
        self._by_name = grouped((guest.name, guest.vmid) for guest in self._guests if guest.name)
        self._indexes: dict[TermKind, _Index] = {}

    def select(self, selector: Selector) -> Selection:
        """Return the guests that *selector* selects. Raise an error if its exclusions leave no guest."""
        chosen: set[int] = set()
        excluded: set[int] = set()
        doubtful: list[tuple[int, str]] = []
        for term in selector.terms:
            sure, unknown = self.match(term)
            doubtful += [(vmid, term.text) for vmid in unknown]
            if term.excludes:
                excluded |= sure | unknown
            else:
                chosen |= sure
        left = chosen - excluded
        if chosen and not left:
            raise SelectorError(f"guest selector {selector.text!r} excludes every guest that it selects")
        # A guest that another term definitely selects, and no term excludes, is no longer in doubt.
        return Selection(tuple(sorted(left)), tuple(pair for pair in doubtful if pair[0] not in left))

    def match(self, term: Term) -> _Found:
        """Return the guests that match and those that may match. For most terms, no match is an error."""
        sure, unknown = getattr(self, f"_{term.kind.value}")(term)
        may_be_none = term.kind is TermKind.ALL or (
            term.excludes and term.kind in (TermKind.RUNNING, TermKind.STOPPED, TermKind.NODE, TermKind.POOL)
        )
        if not sure and not may_be_none:
            raise SelectorError(f"{term.text!r} matches no guest", hint=self._doubt(unknown))
        return sure, unknown

    def _index(self, kind: TermKind, values: Callable[[Candidate], Iterable[object] | None]) -> _Index:
        """Return the index of the guests by the result of *values*, for which None means unknown."""
        if kind not in self._indexes:
            index = self._indexes[kind] = _Index({}, set())
            for guest in self._guests:
                seen = values(guest)
                if seen is None:
                    index.unknown.add(guest.vmid)
                for value in seen or ():
                    index.by_value.setdefault(value, set()).add(guest.vmid)
        return self._indexes[kind]

    def _all(self, _term: Term) -> _Found:
        return set(self._vmids), set()

    def _range(self, term: Term) -> _Found:
        found = self._vmids[bisect_left(self._vmids, term.first) : bisect_right(self._vmids, term.last)]
        if not found and term.first == term.last:
            if not self._guests:
                raise SelectorError(f"guest {term.first} was not found: no reachable node reports any guests")
            near = get_close_matches(str(term.first), [str(guest.vmid) for guest in self._guests[:_MAX_COMPARED]], 3)
            raise SelectorError(f"guest {term.first} does not exist", hint=_did_you_mean(near))
        return set(found), set()

    def _name(self, term: Term) -> _Found:
        found = self._by_name.get(term.value, [])
        if len(found) > 1:
            numbers = ", ".join(map(str, sorted(found)))
            message = f"{len(found)} guests are named {term.value!r}: {numbers}"
            raise SelectorError(message, hint="select the guest by its VMID")
        if not found:
            raise SelectorError(f"there is no guest named {term.value!r}", hint=self._similar(term))
        return set(found), self._nameless

    def _pattern(self, term: Term) -> _Found:
        # The regular expressions of fnmatch do not backtrack, so a long pattern is not expensive.
        pattern = re.compile(fnmatch.translate(term.value))
        found = {vmid for name, vmids in self._by_name.items() if pattern.match(name) for vmid in vmids}
        return found, self._nameless

    def _running(self, term: Term) -> _Found:
        index = self._index(TermKind.RUNNING, lambda guest: None if guest.running is None else (guest.running,))
        return index.of(term.kind is TermKind.RUNNING)

    _stopped = _running

    def _node(self, term: Term) -> _Found:
        if term.value not in self._nodes:
            raise SelectorError(f"{term.text!r}: the cluster has no such node", hint=_guess(term, self._nodes))
        return self._index(TermKind.NODE, lambda guest: (guest.node,)).of(self._nodes[term.value])

    def _tag(self, term: Term) -> _Found:
        sure, unknown = self._index(TermKind.TAG, lambda guest: guest.tags).of(term.value)
        if not sure:
            known = {tag for guest in self._guests for tag in guest.tags or ()}
            hint = _guess(term, known) or self._doubt(unknown)
            raise SelectorError(f"{term.text!r}: no guest has this tag", hint=hint)
        return sure, unknown

    def _pool(self, term: Term) -> _Found:
        if self._universe.pools is None:
            message = f"{term.text!r}: the resource pools could not be read on any node"
            raise SelectorError(message, hint="select the guests by VMID or name")
        if term.value not in self._universe.pools:
            raise SelectorError(f"{term.text!r}: no such resource pool", hint=_guess(term, self._universe.pools))
        return self._index(TermKind.POOL, lambda guest: None if guest.pool is None else (guest.pool,)).of(term.value)

    def _similar(self, term: Term) -> str:
        for group in (f"@{term.value}", f"@{term.value}-"):
            if group in _KEYWORDS or group in _GROUPS:
                return f"did you mean {group}{'X' if group.endswith('-') else ''}?"
        if term.value in self._nodes:
            return f"did you mean @node-{term.value}?"
        return _guess(term, self._by_name) or self._doubt(self._nameless)

    def _doubt(self, unknown: Set[int]) -> str:
        if not unknown:
            return ""
        shown = ", ".join(map(str, sorted(unknown)[:8])) + (", …" if len(unknown) > 8 else "")
        return f"{count(len(unknown), 'guest')} could not be checked against the selector: {shown}"


_MAX_COMPARED = 2000
"""The maximum number of names that are compared for a suggestion. Each comparison is quadratic in their length."""


def _guess(term: Term, known: Iterable[str]) -> str:
    names = sorted(known)[:_MAX_COMPARED]
    near = get_close_matches(term.value, names, 3)
    if near:
        return _did_you_mean([f"{term.text.removesuffix(term.value)}{name}" for name in near])
    return f"available: {', '.join(names[:12])}{', …' if len(names) > 12 else ''}" if names else ""


def _did_you_mean(near: Sequence[str]) -> str:
    return f"did you mean {' or '.join(near)}?" if near else ""
