"""``/etc/pve/ha/groups.cfg``: HA groups, up to Proxmox VE 8. Version 9 replaces them with rules and removes the file.

Schema::

    [{"name": string, "nodes": [[string, integer or null]], "restricted": boolean, "nofailback": boolean,
      "comment": string, "extra": [[string, string]]}]
"""

from __future__ import annotations

from dataclasses import dataclass

from parsers._section_config import ConfigSection, read_sections
from parsers._shape import Info, jc_parser

NAME = "ha_groups_cfg"
info = Info("`/etc/pve/ha/groups.cfg` file parser", ("file",), ("cat /etc/pve/ha/groups.cfg", "ha-manager groupconfig"))

_KNOWN = frozenset({"nodes", "restricted", "nofailback", "comment"})


@dataclass(frozen=True, slots=True)
class HaGroup:
    """One HA group.

    Attributes:
        name: the group's name.
        nodes: the nodes with their priorities; higher is preferred. None means unset, and counts as 0.
        restricted: whether the group's resources may run only on these nodes.
        nofailback: whether the resources stay where they are when a node with a higher priority returns.
        comment: the operator's comment, not decoded.
        extra: options that this parser does not know.
    """

    name: str
    nodes: tuple[tuple[str, int | None], ...]
    restricted: bool
    nofailback: bool
    comment: str
    extra: tuple[tuple[str, str], ...] = ()


def read(text: str) -> tuple[HaGroup, ...]:
    """Read groups.cfg or ``ha-manager groupconfig``; an empty file has no group.

    Raises:
        ParseError: a line is not understood, a group has no nodes, or a group or option occurs twice.
    """
    return tuple(map(_group, read_sections(NAME, text)))


def _group(section: ConfigSection) -> HaGroup:
    if section.type != "group":
        raise section.error("expected the header of an HA group")
    section.required("nodes")
    return HaGroup(
        name=section.id,
        nodes=section.priorities("nodes"),
        restricted=section.flag("restricted") or False,
        nofailback=section.flag("nofailback") or False,
        comment=section.get("comment") or "",
        extra=section.extra(_KNOWN),
    )


parse = jc_parser(read)
