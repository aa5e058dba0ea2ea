"""``corosync.conf``: parsed into a tree that keeps comments, blank lines and line numbers, and written back.

``serialise(read(text)) == text`` for every text that can be parsed. Parsing follows corosync's rules. Proxmox VE has a
different parser, which strips ``#`` comments anywhere and requires certain spaces; :func:`objections` lists the lines
on which the two parsers differ. Changes are made on the tree (``Section.with_setting``, ``CorosyncConf.with_section``)
and preserve everything else.

Schema::

    {"cluster_name": string, "config_version": integer, "transport": string or null, "two_node": boolean,
     "expected_votes": integer or null, "nodes": [{"name": string or null, "nodeid": integer, "votes": integer,
     "addresses": [[integer, string]]}], "qdevice": {"model": string, "votes": integer or null, "host": string or
     null, "algorithm": string or null} or null, "interfaces": [{"number": integer, "settings": [[string, string]]}],
     "items": [{"text", "line"} or {"key", "value", "line"} or {"name", "line", "items"}]}
"""

from __future__ import annotations

import re
from dataclasses import dataclass, replace

from parsers import _corosync_tree
from parsers._corosync_tree import Comment, Item, Section, Setting
from parsers._shape import Info, jc_parser
from parsers._source import ConfigurationFile
from parsers.errors import ParseError

__all__ = [
    "Comment",
    "ConfInterface",
    "ConfNode",
    "ConfQdevice",
    "CorosyncConf",
    "Item",
    "Section",
    "Setting",
    "objections",
    "parse",
    "read",
    "serialise",
]

NAME = "corosync_conf"
info = Info("`corosync.conf` file parser", ("file",), ("cat /etc/pve/corosync.conf",))

_RING = re.compile(r"ring([0-7])_addr")
_INTEGER = re.compile(r"[0-9]{1,18}")
_FLAGS = {"1": True, "0": False}


@dataclass(frozen=True, slots=True)
class ConfNode:
    """One ``node`` of the node list.

    Attributes:
        name: the node's name; Proxmox VE always writes one.
        nodeid: the node's ID.
        votes: ``quorum_votes``, which defaults to 1.
        addresses: pairs of link number and address, sorted by link number.
    """

    name: str | None
    nodeid: int
    votes: int
    addresses: tuple[tuple[int, str], ...]


@dataclass(frozen=True, slots=True)
class ConfQdevice:
    """The ``device`` of ``quorum``.

    Attributes:
        model: ``net``.
        votes: the votes that the QDevice may cast; not set for the LMS algorithm.
        host: the QNetd server.
        algorithm: ``ffsplit`` or ``lms``.
    """

    model: str
    votes: int | None
    host: str | None
    algorithm: str | None


@dataclass(frozen=True, slots=True)
class ConfInterface:
    """One ``interface`` of ``totem``: the settings of one link.

    Attributes:
        number: link number.
        settings: all settings of the section.
    """

    number: int
    settings: tuple[tuple[str, str], ...]


@dataclass(frozen=True, slots=True)
class CorosyncConf:
    """A corosync.conf. :func:`read` checks all required settings; a modified copy checks each when it is accessed.

    Attributes:
        items: sections, comments and blank lines, in order.
        ends_with_newline: whether the last line is terminated.
    """

    items: tuple[Item, ...]
    ends_with_newline: bool = True

    def section(self, name: str) -> Section:
        """Return the top level section *name*.

        Raises:
            ParseError: the section is missing.
        """
        found = self.find(name)
        if found is None:
            raise ParseError(NAME, f"section {name!r} is missing")
        return found

    def find(self, name: str) -> Section | None:
        """Return the top level section *name*, or None."""
        return next((item for item in self.items if isinstance(item, Section) and item.name == name), None)

    def with_section(self, section: Section) -> CorosyncConf:
        """Return a copy in which *section* replaces the section of the same name, or is appended if there is none."""
        if self.find(section.name) is None:
            return replace(self, items=(*self.items, section))
        items = tuple(
            section if isinstance(item, Section) and item.name == section.name else item for item in self.items
        )
        return replace(self, items=items)

    @property
    def cluster_name(self) -> str:
        """``totem.cluster_name``."""
        totem = self.section("totem")
        name = totem.get("cluster_name")
        if not name:
            raise _missing(totem, "cluster_name")
        return name

    @property
    def config_version(self) -> int:
        """``totem.config_version``."""
        return _integer(self.section("totem"), "config_version")

    @property
    def transport(self) -> str | None:
        """``totem.transport``; None if it is not set, which corosync 3 treats as knet."""
        return self.section("totem").get("transport")

    @property
    def nodes(self) -> tuple[ConfNode, ...]:
        """The node list, in the order of the file."""
        return tuple(_node(section) for section in self.section("nodelist").sections("node"))

    @property
    def interfaces(self) -> tuple[ConfInterface, ...]:
        """The ``interface`` sections of ``totem``."""
        return tuple(
            ConfInterface(_optional_integer(section, "linknumber") or 0, section.settings())
            for section in self.section("totem").sections("interface")
        )

    @property
    def qdevice(self) -> ConfQdevice | None:
        """``quorum.device``, or None."""
        quorum = self.find("quorum")
        devices = quorum.sections("device") if quorum else ()
        if not devices:
            return None
        device = devices[-1]
        model = device.get("model")
        if not model:
            raise _missing(device, "model")
        model_section = (*device.sections(model), Section(model, ()))[0]
        return ConfQdevice(
            model, _optional_integer(device, "votes"), model_section.get("host"), model_section.get("algorithm")
        )

    @property
    def two_node(self) -> bool:
        """``quorum.two_node``: whether one of two nodes is quorate on its own. False if it is not set."""
        quorum = self.find("quorum")
        setting = quorum.setting("two_node") if quorum else None
        if setting is None:
            return False
        if setting.value not in _FLAGS:
            raise ParseError(NAME, "two_node is neither 0 nor 1", f"{setting.key}: …", setting.line)
        return _FLAGS[setting.value]

    @property
    def expected_votes(self) -> int | None:
        """``quorum.expected_votes``; None if it is not set, in which case corosync counts the node list."""
        quorum = self.find("quorum")
        return _optional_integer(quorum, "expected_votes") if quorum else None


_PROPERTIES = (
    "cluster_name",
    "config_version",
    "transport",
    "two_node",
    "expected_votes",
    "nodes",
    "qdevice",
    "interfaces",
)


def read(text: str) -> CorosyncConf:
    """Read a corosync.conf.

    Raises:
        ParseError: a line is not understood, a brace is missing, a top level section occurs twice, a required setting
            is missing or malformed, or two nodes have the same ID or name.
    """
    source = ConfigurationFile(NAME, text)
    source.refuse_nothing()
    conf = CorosyncConf(_corosync_tree.read_items(source), text.endswith("\n"))
    seen: set[str] = set()
    for item in conf.items:
        if isinstance(item, Section):
            if item.name in seen:
                raise source.error("duplicate section", item.line)
            seen.add(item.name)
    for name in _PROPERTIES:
        getattr(conf, name)
    nodes = conf.nodes
    if not nodes:
        raise source.error("the node list is empty", conf.section("nodelist").line)
    names = [node.name for node in nodes if node.name is not None]
    if len({node.nodeid for node in nodes}) != len(nodes) or len(set(names)) != len(names):
        raise source.error("two nodes have the same ID or name", conf.section("nodelist").line)
    return conf


def serialise(conf: CorosyncConf) -> str:
    """Return the text of *conf*: unchanged parts byte for byte, and changed parts in Proxmox VE's format."""
    return "\n".join(_corosync_tree.write_items(conf.items)) + ("\n" if conf.ends_with_newline else "")


def objections(conf: CorosyncConf) -> tuple[tuple[int, str], ...]:
    """Return the lines of *conf* that corosync or Proxmox VE would misread, as line number and reason."""
    return tuple(sorted(_corosync_tree.objections(conf.items)))


def _missing(section: Section, key: str) -> ParseError:
    return ParseError(NAME, f"{key!r} is missing in this section", section.opening, section.line)


def _integer(section: Section, key: str) -> int:
    number = _optional_integer(section, key)
    if number is None:
        raise _missing(section, key)
    return number


def _optional_integer(section: Section, key: str) -> int | None:
    setting = section.setting(key)
    if setting is None:
        return None
    if not _INTEGER.fullmatch(setting.value):
        raise ParseError(NAME, f"{key} is not an integer", f"{key}: …", setting.line)
    return int(setting.value)


def _node(section: Section) -> ConfNode:
    addresses = {int(match[1]): value for key, value in section.settings() if (match := _RING.fullmatch(key))}
    if not addresses:
        raise _missing(section, "ring0_addr")
    votes = _optional_integer(section, "quorum_votes")
    return ConfNode(
        name=section.get("name"),
        nodeid=_integer(section, "nodeid"),
        votes=1 if votes is None else votes,
        addresses=tuple(sorted(addresses.items())),
    )


def _summary(text: str) -> dict[str, object]:
    """Return the settings that :func:`read` has checked, followed by the syntax tree."""
    conf = read(text)
    return {name: getattr(conf, name) for name in _PROPERTIES} | {"items": list(map(_corosync_tree.tree, conf.items))}


parse = jc_parser(_summary)
