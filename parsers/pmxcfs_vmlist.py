"""``/etc/pve/.vmlist``: which node owns which guest, including the guests of dead nodes. Readable without quorum.

Schema::

    {"version": integer, "guests": [{"vmid": integer, "node": string, "type": "qemu" or "lxc", "version": integer}],
     "extra": [[string, string]]}
"""

from __future__ import annotations

from dataclasses import dataclass

from parsers._json import Document, Value, read_object
from parsers._shape import Info, jc_parser
from parsers._source import Source

NAME = "pmxcfs_vmlist"
info = Info("`/etc/pve/.vmlist` file parser", ("file",), ("cat /etc/pve/.vmlist",))

_TOP = frozenset({"version", "ids"})
_TYPES = frozenset({"qemu", "lxc"})


@dataclass(frozen=True, slots=True)
class VmListEntry:
    """One guest.

    Attributes:
        vmid: the guest's VMID, unique in the cluster.
        node: the node whose directory has the guest's configuration file, even if that node is down.
        type: ``qemu`` or ``lxc``.
        version: a number that changes whenever the configuration file changes.
    """

    vmid: int
    node: str
    type: str
    version: int


@dataclass(frozen=True, slots=True)
class VmList:
    """All guests of the cluster, sorted by VMID.

    Attributes:
        version: the number of changes since this pmxcfs started.
        guests: the guests.
        extra: keys that this parser does not know.
    """

    version: int
    guests: tuple[VmListEntry, ...]
    extra: tuple[tuple[str, str], ...] = ()


def read(text: str) -> VmList:
    """Read ``/etc/pve/.vmlist``. Without guests, ``ids`` is absent, and no unknown key may be present.

    Raises:
        ParseError: not JSON, a required key is missing, or a guest is of an unknown type.
    """
    top = read_object(NAME, text)
    if "ids" not in top and not top.values.keys() <= _TOP:
        raise top.document.error("'ids' is missing, and unknown keys are present")
    ids = top.mapping("ids", optional=True)
    source = Source(NAME, text)
    guests = [_guest(top.document, source.integer(key, f"guest {key!r}"), value) for key, value in ids.values.items()]
    guests.sort(key=lambda guest: guest.vmid)
    if len({guest.vmid for guest in guests}) != len(guests):
        raise top.document.error("duplicate VMID")
    return VmList(top.integer("version"), tuple(guests), top.extra(_TOP))


def _guest(document: Document, vmid: int, value: Value) -> VmListEntry:
    guest = document.mapping(value, f"guest {vmid}")
    kind = guest.text("type")
    if kind not in _TYPES:
        raise document.error(f"guest {vmid} is of unknown type {kind!r}")
    return VmListEntry(vmid, guest.text("node"), kind, guest.integer("version"))


parse = jc_parser(read)
