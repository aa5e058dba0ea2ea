"""Every line of the cluster configuration that names a node, and the Ceph services on the node itself."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import NamedTuple

from parsers.errors import ParseError
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source


@dataclass(frozen=True, slots=True)
class Mention:
    """One line that names a node.

    Attributes:
        file: the path below /etc/pve.
        section: the header of the section that contains the line; empty outside any section.
        text: a header, a list of nodes, or the owner of an SSH key; otherwise ``line 7 names pve01``.
    """

    file: str
    section: str
    text: str

    def names_node(self, pve_name: str) -> bool:
        """Return whether the line contains *pve_name*, other than as part of a longer name."""
        return re.search(rf"(?<![A-Za-z0-9-]){re.escape(pve_name)}(?![A-Za-z0-9-])", self.text) is not None


@dataclass(frozen=True, slots=True)
class Mentions:
    """Everything in /etc/pve that names nodes: the directories in ``nodes``, and lines of the configuration."""

    directories: tuple[str, ...]
    lines: tuple[Mention, ...]


_MENTIONS = shell_script(__package__, "mentions.sh")
_CEPH = "cd /var/lib/ceph 2>/dev/null || exit 0; ls -d mon/* mgr/* mds/* osd/* 2>/dev/null; true"

SOURCES = (
    Source("mentions", _MENTIONS, 4, needs_pmxcfs=True),
    Source("ceph-services", _CEPH, 2),
)


class NodeMentions(NamedTuple):
    """Every line of the cluster's configuration that names a node, and this node's Ceph services: ``osd/ceph-3``."""

    references: Seen[Mentions]
    ceph_services: Seen[tuple[str, ...]]


def parse_mentions(answers: Answers) -> NodeMentions:
    """Return the references to nodes in this node's copy of the cluster configuration, and its Ceph services."""
    return NodeMentions(
        references=answers.read("mentions", "/etc/pve", _mentions),
        ceph_services=answers.read("ceph-services", "/var/lib/ceph", lambda text: tuple(text.split())),
    )


def _mentions(text: str) -> Mentions:
    folders, lines = [], []
    for line in text.splitlines():
        kind, _, rest = line.partition(" ")
        parts = rest.split("\t", 2)
        if kind == "folder":
            folders.append(rest)
        elif kind == "line" and len(parts) == 3:
            lines.append(Mention(parts[0], parts[1].strip(), parts[2].strip()))
        else:
            raise ParseError("mentions", "expected a directory or a configuration line", excerpt=line[:80])
    return Mentions(tuple(folders), tuple(lines))


MENTIONS = ParsedSection("mentions", SOURCES, parse_mentions)
