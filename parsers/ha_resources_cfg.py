"""``/etc/pve/ha/resources.cfg`` and ``ha-manager config``: the HA resources and their requested states.

The file contains only options that were set explicitly. The defaults are: state ``started``, failback yes,
max_restart 1, max_relocate 1. Empty input means that there are no HA resources.

Schema::

    [{"sid": string, "type": string, "vmid": integer, "state": string or null, "group": string or null,
      "max_restart": integer or null, "max_relocate": integer or null, "failback": boolean or null, "comment": string,
      "extra": [[string, string]]}]
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers._section_config import ConfigSection, read_sections
from parsers._shape import Info, jc_parser

NAME = "ha_resources_cfg"
info = Info(
    "`/etc/pve/ha/resources.cfg` file and `ha-manager config` command parser", ("file",), ("ha-manager config",)
)

_KNOWN = frozenset({"state", "group", "max_restart", "max_relocate", "failback", "comment"})
_VMID = re.compile(r"[1-9][0-9]{1,8}")


@dataclass(frozen=True, slots=True)
class HaResource:
    """One HA resource.

    Attributes:
        sid: ``vm:100`` or ``ct:101``.
        type: ``vm`` or ``ct``.
        vmid: the guest's VMID.
        state: the requested state: ``started`` (or its alias ``enabled``), ``stopped``, ``disabled`` or ``ignored``.
            None means started.
        group: the resource's HA group, up to Proxmox VE 8.
        max_restart: the number of restart attempts on one node; None means 1.
        max_relocate: the number of attempts to start the resource on another node; None means 1.
        failback: whether the resource moves back to a node with a higher priority; None means yes.
        comment: the operator's comment, not decoded.
        extra: options that this parser does not know.
    """

    sid: str
    type: str
    vmid: int
    state: str | None
    group: str | None
    max_restart: int | None
    max_relocate: int | None
    failback: bool | None
    comment: str
    extra: tuple[tuple[str, str], ...] = ()


def read(text: str) -> tuple[HaResource, ...]:
    """Read resources.cfg or ``ha-manager config``.

    Raises:
        ParseError: a line is not understood, or a resource or option occurs twice.
    """
    return tuple(map(_resource, read_sections(NAME, text)))


def _resource(section: ConfigSection) -> HaResource:
    if not _VMID.fullmatch(section.id):
        raise section.error("expected a VMID")
    return HaResource(
        sid=f"{section.type}:{section.id}",
        type=section.type,
        vmid=int(section.id),
        state=section.get("state"),
        group=section.get("group"),
        max_restart=section.integer("max_restart"),
        max_relocate=section.integer("max_relocate"),
        failback=section.flag("failback"),
        comment=section.get("comment") or "",
        extra=section.extra(_KNOWN),
    )


parse = jc_parser(read)
