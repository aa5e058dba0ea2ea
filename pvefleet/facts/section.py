"""Sections: the groups of facts that a command can request from the nodes.

Each section is declared once, as a module-level constant next to its sources and its parser::

    POOLS = ParsedSection("zfs-pools", (Source("zpool-health", "zpool list -H -o name,health", 5),), pools)

A command requests it with ``fleet.facts(POOLS)`` and reads its value with ``node[POOLS]``.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, fields
from functools import cache
from importlib import import_module
from typing import Generic, TypeVar

from pvefleet.facts.sources import Answers, ParseCache, Source

T_co = TypeVar("T_co", covariant=True)


class Section:
    """A named group of sources that are read together.

    A plain section has no value of its own: its sources feed the fields of :class:`NodeFacts` or another section.

    Attributes:
        name: the name in recordings. It must not change once it is released.
        sources: the commands and files to read. Sections may share a source.
        notes_only: the section only adds notes to a report. If a recording lacks nothing but such sections, it is
            replayed without them and keeps its original exit code. Other missing sections replay as unknown.
        is_variant: the sources replace those of the same names in the other sections of a poll.
        is_deferred: the sources put load on other nodes, whose own sources could then time out. They are therefore
            read in a second round trip.
    """

    is_deferred = False

    def __init__(
        self, name: str, sources: Sequence[Source], *, notes_only: bool = False, is_variant: bool = False
    ) -> None:
        self.name, self.sources, self.notes_only, self.is_variant = name, tuple(sources), notes_only, is_variant

    def __repr__(self) -> str:
        return self.name

    def __lt__(self, other: Section) -> bool:
        return self.name < other.name


class ParsedSection(Section, Generic[T_co]):
    """A section with a value for each node, which is read as ``node[SECTION]``.

    Attributes:
        parse: builds the value from a node's answers. It must accept missing answers, as :meth:`Answers.read` does.
            If it returns a :class:`Seen`, status reports name a failed source automatically.
        names: the section's name, followed by those that can supply its value instead. A section and its *subsets*
            have the same parser, and stand in for each other.
    """

    def __init__(
        self,
        name: str,
        sources: Sequence[Source],
        parse: Callable[[PollAnswers], T_co],
        *,
        notes_only: bool = False,
        is_deferred: bool = False,
        subsets: Sequence[ParsedSection[T_co]] = (),
    ) -> None:
        super().__init__(name, sources, notes_only=notes_only)
        self.parse, self.is_deferred, self.subsets = parse, is_deferred, tuple(subsets)
        self.names: tuple[str, ...] = (name, *(subset.name for subset in subsets))
        for subset in subsets:
            subset.names += (name,)


@dataclass(frozen=True, slots=True)
class PollAnswers(Answers):
    """One node's answers, with the sections that the poll requested and the parser cache that all its nodes share."""

    sections: frozenset[Section] = frozenset()
    alike: ParseCache = field(default_factory=ParseCache)

    @classmethod
    def from_answers(cls, answers: Answers, sections: frozenset[Section], alike: ParseCache) -> PollAnswers:
        """Return *answers* with the context of their poll."""
        values = {attribute.name: getattr(answers, attribute.name) for attribute in fields(Answers)}
        return cls(**values, sections=sections, alike=alike)


@cache
def all_sections() -> Mapping[str, Section]:
    """Return every section by name, sorted by name. A feature declares its own sections in its package ``sources``.

    This imports all modules that can declare a section, so a live poll does not call it.
    """
    from importlib.util import find_spec
    from pkgutil import iter_modules, walk_packages

    features = iter_modules(import_module("pvefleet.features").__path__, "pvefleet.features.")
    names = (__package__, *(f"{feature.name}.sources" for feature in features))
    packages = [import_module(name) for name in names if find_spec(name)]
    found = (module for package in packages for module in walk_packages(package.__path__, f"{package.__name__}."))
    modules = [import_module(module.name) for module in found]
    declared = {value for module in modules for value in vars(module).values() if isinstance(value, Section)}
    by_name = {section.name: section for section in sorted(declared)}
    if len(by_name) != len(declared):
        raise ValueError(f"section names must be unique: {sorted(declared)}")
    return by_name


@dataclass(frozen=True, slots=True)
class Login:
    """A request to test a new SSH login to *node*. It is made separately from the facts script."""

    node: str


@dataclass(frozen=True, slots=True)
class OtherCluster:
    """A request to read the guests of another cluster, with evidence about its unresponsive nodes.

    Without a *name*, it covers each cluster for which a guest is held. With *standbys*, it covers each declared standby
    instead, and needs no evidence.
    """

    name: str = ""
    standbys: bool = False


STANDBYS = OtherCluster(standbys=True)

Readable = Section | Login | OtherCluster
Reads = frozenset[Readable]
"""Everything that a poll of the cluster requests."""
