"""``/etc/pve/nodes/NODE/{qemu-server,lxc}/VMID.conf``: a guest's configuration, its snapshots and its pending changes.

Reads ``qm config`` and ``pct config`` as well, where the description is an option. Sections: ``[PENDING]`` of virtual
machines and ``[pve:pending]`` of containers, ``[special:…]`` and other names with a colon, and snapshots. A file
without any option is legal. Keys that stand twice (``lxc.…``) are all kept; these may be without a value, and have
``=`` for the colon. Of a section that stands twice the last one counts. What Proxmox VE passes over with a warning is
passed over here too, and kept as ``odd``.

Schema::

    {"description": string, "options": [[string, string]],
     "snapshots": [{"name": string, "parent": string or null, "snaptime": integer or null, "description": string,
                    "vmstate": boolean, "snapstate": string or null, "options": [[string, string]]}],
     "pending": [[string, string]], "special": [{"name": string, "options": [[string, string]]}],
     "odd": [{"line": integer, "text": string}]}
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Any

from parsers._shape import Info, shape
from parsers._source import Source, percent_decoded

NAME = "guest_conf"
info = Info("guest configuration file parser", ("file",), ("cat /etc/pve/qemu-server/100.conf",))

Options = tuple[tuple[str, str], ...]

_HEADING = re.compile(r"\[([^\]]*)\]\s*")
_SECTION = re.compile(r"[A-Za-z_][A-Za-z0-9_.:-]*")
_KEY = re.compile(r"[a-z][a-z0-9_.-]*")
_LXC = re.compile(r"(lxc\.[a-z0-9_.-]+)(?::|\s*=)(.*)")
"""An option of LXC itself, ``lxc.KEY: VALUE`` or ``lxc.KEY = VALUE``; the value may be empty."""
_MAY_BE_EMPTY = frozenset({"boot", "description", "running-nets-host-mtu"})
"""A machine that has nothing to boot from has ``boot`` with a blank. A snapshot with memory lists VirtIO networks."""
_PENDING = frozenset({"PENDING", "pve:pending"})
_REFUSAL = re.compile(r"[45][0-9]{2} ")
"""How a command's answer begins that it gives in the place of a configuration."""


@dataclass(frozen=True, slots=True)
class GuestSnapshot:
    """One snapshot of a guest.

    Attributes:
        name: its name.
        parent: the snapshot it was taken on, if any.
        snaptime: when it was taken, in seconds since the epoch.
        description: what the operator wrote.
        vmstate: does it hold the guest's memory?
        snapstate: what is being done to it, ``prepare`` or ``delete``; None of one that is whole.
        options: the guest's options at that time and the snapshot's own, as they stand in the file.
    """

    name: str
    parent: str | None
    snaptime: int | None
    description: str
    vmstate: bool
    snapstate: str | None
    options: Options

    def get(self, key: str) -> str | None:
        """Return the value of option *key*, or None if it is not set."""
        return _last(self.options, key)


@dataclass(frozen=True, slots=True)
class SpecialSection:
    """A section that is neither a snapshot nor the pending changes, such as ``special:cloudinit``."""

    name: str
    options: Options


@dataclass(frozen=True, slots=True)
class OddLine:
    """A line that Proxmox VE passes over, and drops when it next writes the file.

    Attributes:
        line: its number, from 1.
        text: the line.
    """

    line: int
    text: str


@dataclass(frozen=True, slots=True)
class GuestConf:
    """A guest's configuration file.

    Attributes:
        description: what the operator wrote, decoded, one line per comment line.
        options: the options in force, in the order of the file; ``parent`` is the snapshot the guest stands on.
        snapshots: its snapshots, in the order of the file.
        pending: changes that wait for a restart; ``delete`` lists options that will go.
        special: all other sections.
        odd: lines that are no option, or a section's second heading.
    """

    description: str
    options: Options
    snapshots: tuple[GuestSnapshot, ...]
    pending: Options
    special: tuple[SpecialSection, ...] = ()
    odd: tuple[OddLine, ...] = ()

    def get(self, key: str) -> str | None:
        """Return the value of option *key* now in force, or None if it is not set."""
        return _last(self.options, key)


def read(text: str) -> GuestConf:
    """Read a guest's configuration file, or the output of ``qm config`` or ``pct config``.

    Raises:
        ParseError: an error message instead of a file, or lines of which none is an option, a section or a comment.
    """
    source = Source(NAME, text)
    source.refuse_complaint()
    main = current = _Section("")
    sections: dict[str, _Section] = {}
    odd: list[int] = []
    # A snapshot repeats most of the guest's lines: each is read once.
    understood: dict[str, tuple[str, str]] = {}
    is_key = _KEY.fullmatch
    for number, line in enumerate(source.lines, 1):
        if not line:
            continue
        option = understood.get(line)
        if option is not None:
            current.options.append(option)
            continue
        first = line[0]
        if first == "#":
            current.comments.append(line[1:])
        elif first == "[" and (heading := _HEADING.fullmatch(line)):
            name = heading[1]
            if name in sections or _SECTION.fullmatch(name) is None:
                odd.append(number)
            sections.pop(name, None)
            current = sections[name] = _Section(name)
        else:
            key, colon, value = line.partition(":")
            value = value.strip()
            if not colon or is_key(key) is None or (not value and key not in _MAY_BE_EMPTY):
                if line.isspace():
                    continue
                of_lxc = _LXC.fullmatch(line)
                if of_lxc is None:
                    odd.append(number)
                    continue
                key, value = of_lxc[1], of_lxc[2].strip()
            if key == "description":
                current.comments.extend(value.split("%0A"))
            else:
                option = understood[line] = (key, value)
                current.options.append(option)
                if key == "snaptime" and _seconds(value) is None:
                    odd.append(number)
    if odd and (_REFUSAL.match(source.lines[0]) or not (understood or main.comments)):
        raise source.error("expected an option, a section or a comment", odd[0])
    rest = [section for section in sections.values() if section.name not in _PENDING]
    pending = [section for section in sections.values() if section.name in _PENDING]
    return GuestConf(
        description=main.description(),
        options=tuple(main.options),
        snapshots=tuple(_snapshot(section) for section in rest if section.is_snapshot),
        pending=tuple(pending[-1].options) if pending else (),
        special=tuple(SpecialSection(one.name, tuple(one.options)) for one in rest if not one.is_snapshot),
        odd=tuple(OddLine(number, source.lines[number - 1]) for number in odd),
    )


def parse(data: str, raw: bool = False, quiet: bool = False) -> dict[str, Any]:  # noqa: ARG001
    """Return :func:`read` as a dictionary, the way jc does."""
    result: dict[str, Any] = shape(read(data), raw)
    return result


class _Section:
    __slots__ = ("comments", "name", "options")

    def __init__(self, name: str) -> None:
        self.name = name
        self.comments: list[str] = []
        self.options: list[tuple[str, str]] = []

    @property
    def is_snapshot(self) -> bool:
        return ":" not in self.name and _SECTION.fullmatch(self.name) is not None

    def description(self) -> str:
        return percent_decoded("\n".join(self.comments))


def _last(options: Options, key: str) -> str | None:
    for name, value in reversed(options):
        if name == key:
            return value
    return None


def _snapshot(section: _Section) -> GuestSnapshot:
    options = tuple(section.options)
    last = dict(options)
    return GuestSnapshot(
        name=section.name,
        parent=last.get("parent"),
        snaptime=_seconds(last.get("snaptime", "")),
        description=section.description(),
        vmstate="vmstate" in last,
        snapstate=last.get("snapstate"),
        options=options,
    )


def _seconds(text: str) -> int | None:
    """Return a snapshot's time; None where it is no whole number."""
    return int(text) if text.isascii() and text.isdigit() and len(text) < 15 else None
