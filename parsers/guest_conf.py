"""``/etc/pve/nodes/NODE/{qemu-server,lxc}/VMID.conf``: a guest's configuration, its snapshots and its pending changes.

Also reads ``qm config`` and ``pct config``, which print the description as an option. The sections are ``[PENDING]``
for VMs, ``[pve:pending]`` for containers, ``[special:…]`` and other names with a colon, and snapshots. A file without
options is valid. Repeated keys (``lxc.…``) are all kept; these keys may lack a value, and may use ``=`` instead of the
colon. If a section occurs twice, the last one wins. Lines that Proxmox VE skips with a warning are skipped here too,
and are listed in ``odd``.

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

from parsers._shape import Info, jc_parser
from parsers._source import ConfigurationFile, percent_decoded

NAME = "guest_conf"
info = Info("guest configuration file parser", ("file",), ("cat /etc/pve/qemu-server/100.conf",))

Options = tuple[tuple[str, str], ...]

_HEADING = re.compile(r"\[([^\]]*)\]\s*")
_SECTION = re.compile(r"[A-Za-z_][A-Za-z0-9_.:-]*")
_KEY = re.compile(r"[a-z][a-z0-9_.-]*")
_LXC = re.compile(r"(lxc\.[a-z0-9_.-]+)(?::|\s*=)(.*)")
"""An option of LXC itself, ``lxc.KEY: VALUE`` or ``lxc.KEY = VALUE``; the value may be empty."""
_MAY_BE_EMPTY = frozenset({"boot", "description", "running-nets-host-mtu"})
"""A VM without a boot device has a blank ``boot``. A snapshot with RAM lists its VirtIO NICs, and may have none."""
_PENDING = frozenset({"PENDING", "pve:pending"})
_API_ERROR = re.compile(r"[45][0-9]{2} ")
"""The start of an API error that a command prints instead of a configuration."""


@dataclass(frozen=True, slots=True)
class GuestSnapshot:
    """One snapshot of a guest.

    Attributes:
        name: the snapshot's name.
        parent: the parent snapshot, if any.
        snaptime: the creation time, in seconds since the epoch.
        description: the operator's description.
        vmstate: whether the snapshot includes the guest's RAM.
        snapstate: the operation in progress, ``prepare`` or ``delete``; None for a complete snapshot.
        options: the guest's options at that time and the snapshot's own options, verbatim.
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
    """A line that Proxmox VE skips, and drops when it next writes the file.

    Attributes:
        line: the line number, from 1.
        text: the line.
    """

    line: int
    text: str


@dataclass(frozen=True, slots=True)
class GuestConf:
    """A guest's configuration file.

    Attributes:
        description: the operator's description, decoded, with one line per comment line.
        options: the current options, in file order; ``parent`` is the parent snapshot of the current state.
        snapshots: the guest's snapshots, in file order.
        pending: changes that wait for a restart; ``delete`` lists the options that will be removed.
        special: all other sections.
        odd: lines that are not valid options, and repeated section headers.
    """

    description: str
    options: Options
    snapshots: tuple[GuestSnapshot, ...]
    pending: Options
    special: tuple[SpecialSection, ...] = ()
    odd: tuple[OddLine, ...] = ()

    def get(self, key: str) -> str | None:
        """Return the current value of option *key*, or None if it is not set."""
        return _last(self.options, key)


def read(text: str) -> GuestConf:
    """Read a guest's configuration file, or the output of ``qm config`` or ``pct config``.

    Raises:
        ParseError: the text is an error message, or none of its lines is an option, a section or a comment.
    """
    source = ConfigurationFile(NAME, text)
    source.refuse_complaint()
    main = current = _Section("")
    sections: dict[str, _Section] = {}
    odd: list[int] = []
    # A snapshot repeats most of the guest's lines, so cache the result for each line.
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
                # Proxmox VE's pattern also matches a value that is only white space. Such an option sets nothing.
                if line.isspace() or (colon and is_key(key) and "." not in key and line != f"{key}:"):
                    continue
                lxc_option = _LXC.fullmatch(line)
                if lxc_option is None:
                    odd.append(number)
                    continue
                key, value = lxc_option[1], lxc_option[2].strip()
            if key == "description":
                current.comments.extend(value.split("%0A"))
            else:
                option = understood[line] = (key, value)
                current.options.append(option)
                if key == "snaptime" and _seconds(value) is None:
                    odd.append(number)
    if odd and (_API_ERROR.match(source.lines[0]) or not (understood or main.comments)):
        raise source.error("expected an option, a section or a comment", odd[0])
    rest = [section for section in sections.values() if section.name not in _PENDING]
    pending = [section for section in sections.values() if section.name in _PENDING]
    return GuestConf(
        description=main.description(),
        options=tuple(main.options),
        snapshots=tuple(_snapshot(section) for section in rest if section.is_snapshot),
        pending=tuple(pending[-1].options) if pending else (),
        special=tuple(
            SpecialSection(section.name, tuple(section.options)) for section in rest if not section.is_snapshot
        ),
        odd=tuple(OddLine(number, source.lines[number - 1]) for number in odd),
    )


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
    """Return a snapshot's timestamp, or None if *text* is not an integer."""
    return int(text) if text.isascii() and text.isdigit() and len(text) < 15 else None


parse = jc_parser(read)
