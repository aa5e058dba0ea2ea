"""Part of ROOM: the QEMU version, local files and host paths of a node that a guest may depend on."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

from parsers.errors import ParseError
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.core.remote_files import SINGLE_READ
from pvefleet.core.storage.types import known_types
from pvefleet.facts.observation import Seen
from pvefleet.facts.sources import Answers, Source, matching_lines

Version = tuple[int, int]
"""The major and minor number of a QEMU or machine version."""


@dataclass(frozen=True, slots=True)
class Qemu:
    """The installed QEMU version, and the machine version of each running VM for which it could be read."""

    installed: Version
    running: Mapping[int, Version]


@dataclass(frozen=True, slots=True)
class LocalFiles:
    """The ISO images and snippets on the non-shared directory storages of a node.

    Attributes:
        storages: the storages that were listed. Nothing is known about files on other storages.
        executable: for each volume ID that exists, whether the file is executable.
    """

    storages: frozenset[str]
    executable: Mapping[str, bool]


# A VM without a pinned machine version runs the latest machine of the binary that started it. After an upgrade that
# binary is older than the installed one, so each distinct binary is asked once.
_QEMU = r"""
installed=$(kvm --version) || exit
echo "$installed" | sed -n '1s/^/installed /p'
set -- $(cat /run/qemu-server/*.pid 2>/dev/null)
[ $# != 0 ] || exit 0
grep -Hs . /run/qemu-server/*.pid
cd /proc || exit
grep -aHszE '(^|,)type=(pc|q35|virt)' $(printf '%s/cmdline ' "$@") | tr '\0' '\n'
asked=
stat -L -c '%n %d-%i' $(printf '%s/exe ' "$@") 2>/dev/null | while read -r exe binary; do
  echo "$exe $binary"
  case " $asked " in *" $binary "*) continue ;; esac
  asked="$asked $binary"
  case $(readlink "$exe") in */qemu-system-*) "./$exe" --version | sed -n "1s/^/binary $binary /p" ;; esac
done
"""

_DIRECTORY_TYPES = " ".join(name for name, known in known_types().items() if "path" in known.location_options)
_FILES = shell_script(__package__, "local_files.sh", SINGLE_READ=SINGLE_READ, DIRECTORY_TYPES=_DIRECTORY_TYPES)

# The paths are written as in fstab, with octal escapes for spaces.
_HOST_PATHS = r"""
cd /etc/pve/nodes || exit
grep -hsE '^(lxc\.mount\.entry *[:=]|mp[0-9]+:) */' */lxc/*.conf |
  sed '/^lxc/s/\(\/[^[:space:]]*\).*/\1/; /^mp/s/,.*//; s/^[^/]*//' | sort -u |
  while read -r path; do
    if [ -e "$(printf '%b' "$path")" ]; then state=present; else state=absent; fi
    printf '%s %s\n' "$state" "$path"
  done
"""

QEMU = Source("room-qemu", _QEMU, 8)
FILES = Source("room-files", _FILES, 8, needs_pmxcfs=True)
HOST_PATHS = Source("room-host-paths", _HOST_PATHS, 8, needs_pmxcfs=True)

_EMULATOR = r"QEMU (?:PC )?emulator version ([0-9]+)\.([0-9]+)"
_PINNED = re.compile(r"(?:^|,|type=)(?:pc|pc-i440fx|pc-q35|virt)-([0-9]+)\.([0-9]+)")


def pinned_version(machine: str) -> Version | None:
    """Return the version in a ``machine`` option such as ``pc-q35-9.2+pve1``, or None if it has no version."""
    match = _PINNED.search(machine)
    return (int(match[1]), int(match[2])) if match else None


def read_qemu(text: str) -> Qemu:
    """Parse the output of :data:`QEMU`."""
    installed = re.match(f"installed {_EMULATOR}", text)
    if installed is None:
        raise ParseError("room", "expected the QEMU version", excerpt=text[:80])
    machines = dict(re.findall(r"^([0-9]+)/cmdline:(.*)", text, re.MULTILINE))
    binaries = dict(re.findall(r"^([0-9]+)/exe (\S+)", text, re.MULTILINE))
    versions = {
        binary: (int(major), int(minor))
        for binary, major, minor in re.findall(rf"^binary (\S+) {_EMULATOR}", text, re.MULTILINE)
    }
    running = {
        int(vmid): version
        for vmid, pid in re.findall(r"/([0-9]+)\.pid:([0-9]+)$", text, re.MULTILINE)
        if (version := pinned_version(machines.get(pid, "")) or versions.get(binaries.get(pid, "")))
    }
    return Qemu((int(installed[1]), int(installed[2])), running)


def read_files(text: str) -> LocalFiles:
    """Parse the output of :data:`FILES`."""
    rows = _rows(text, ("storage", "file", "executable"))
    return LocalFiles(
        storages=frozenset(name for kind, name in rows if kind == "storage"),
        executable={name: kind == "executable" for kind, name in rows if kind != "storage"},
    )


def read_host_paths(text: str) -> Mapping[str, bool]:
    """Parse the output of :data:`HOST_PATHS`: for the source of each bind mount, whether it exists."""
    return {path: state == "present" for state, path in _rows(text, ("present", "absent"))}


def _rows(text: str, labels: tuple[str, ...]) -> list[tuple[str, str]]:
    pattern, reason = re.compile(f"({'|'.join(labels)}) (.+)"), f"expected {' or '.join(labels)} and a name"
    return [(row[1], row[2]) for row in matching_lines("room", reason, pattern, text.splitlines())]


def parse_qemu(answers: Answers) -> Seen[Qemu]:
    """Return the installed QEMU version and the machine versions of the running VMs."""
    return answers.read(QEMU.name, "kvm --version", read_qemu)
