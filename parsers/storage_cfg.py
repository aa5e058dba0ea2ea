"""``/etc/pve/storage.cfg``: the storages of the whole cluster. Readable without quorum.

Schema::

    [{"id": string, "type": string, "content": [string], "nodes": [string], "disabled": boolean,
      "shared": boolean or null, "options": [[string, string]]}]
"""

from __future__ import annotations

from dataclasses import dataclass

from parsers._section_config import read_sections
from parsers._shape import Info, jc_parser

NAME = "storage_cfg"
info = Info("`/etc/pve/storage.cfg` file parser", ("file",), ("cat /etc/pve/storage.cfg",))


@dataclass(frozen=True, slots=True)
class Storage:
    """One storage.

    Attributes:
        id: the storage ID, as in ``local-zfs:vm-100-disk-0``.
        type: ``dir``, ``zfspool``, ``lvmthin``, ``nfs`` and so on.
        content: the allowed content types, such as ``images``; empty if the option is not set.
        nodes: the nodes on which the storage is available; empty means all.
        disabled: whether the storage is disabled.
        shared: the ``shared`` option; None if it is not set. Network storages are shared even without it.
        options: all options, verbatim.
    """

    id: str
    type: str
    content: tuple[str, ...]
    nodes: tuple[str, ...]
    disabled: bool
    shared: bool | None
    options: tuple[tuple[str, str], ...]

    def get(self, key: str) -> str | None:
        """Return the value of option *key*, such as ``pool`` or ``path``, or None."""
        for name, value in self.options:
            if name == key:
                return value
        return None


def read(text: str) -> tuple[Storage, ...]:
    """Read storage.cfg. Proxmox VE creates the file at installation; without it, only the storage ``local`` exists.

    Raises:
        ParseError: a line is not understood, or a storage or option occurs twice.
    """
    storages: dict[str, Storage] = {}
    for section in read_sections(NAME, text):
        if section.id in storages:
            raise section.error("duplicate storage ID")
        storages[section.id] = Storage(
            id=section.id,
            type=section.type,
            content=section.words("content"),
            nodes=section.words("nodes"),
            disabled=section.flag("disable") or False,
            shared=section.flag("shared"),
            options=section.extra(frozenset()),
        )
    return tuple(storages.values())


parse = jc_parser(read)
