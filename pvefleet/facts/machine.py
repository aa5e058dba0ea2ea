"""MACHINE: the machine's own name, boot, age, clock and PVE version."""

from __future__ import annotations

from dataclasses import dataclass

from parsers import pveversion
from parsers.errors import ParseError
from parsers.pveversion import PveVersion
from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.facts.observation import Seen
from pvefleet.facts.sources import Answers, Source


@dataclass(frozen=True, slots=True)
class Machine:
    """Who the machine says it is. All times are in seconds.

    Attributes:
        clock: its own time when it was read, since the epoch.
        clock_offset: its clock minus ours, at best knowledge.
        clock_doubt: how far off that may be: half of the round trip.
    """

    hostname: str
    boot_id: str
    uptime: float
    clock: float
    clock_offset: float
    clock_doubt: float


# pveversion loads half of Proxmox VE's perl for this line: 0.4 s of a processor. What it prints stands in a small file.
_VERSION = """\
text=$(sed -n "/^sub version_text/,/^}/ s/.*return '\\([^']*\\)'.*/\\1/p" /usr/share/perl5/PVE/pvecfg.pm 2>/dev/null)
case $text in
[0-9]*/*)
  read -r kernel </proc/sys/kernel/osrelease && echo "pve-manager/$text (running kernel: $kernel)"
  ;;
*) pveversion ;;
esac
"""

SOURCES = (
    Source(
        "uid", 'while read -r key uid _; do [ "$key" != Uid: ] || echo "$uid"; done </proc/self/status', 2, quick=True
    ),
    Source("machine", "cd /proc && cat sys/kernel/hostname sys/kernel/random/boot_id uptime", 2, quick=True),
    Source("pveversion", _VERSION, 5, quick=True),
)


def machine(answers: Answers, *, sent: float, received: float) -> Seen[Machine]:
    """Return who the machine says it is.

    Our clock was read before the script was *sent* and after its last byte was *received*, the node's twice in between:
    that bounds the difference from both sides.
    """
    most, least = answers.began - sent, answers.ended - received
    offset, doubt = (most + least) / 2, abs(most - least) / 2

    def parse(text: str) -> Machine:
        lines = text.splitlines()
        try:
            hostname, boot_id, uptime = lines
            return Machine(hostname, boot_id, float(uptime.split()[0]), answers.began, offset, doubt)
        except (ValueError, IndexError):
            raise ParseError("machine", "expected host name, boot id and uptime", excerpt=text[:80]) from None

    return answers.read("machine", "/proc", parse)


def not_root(answers: Answers, name: str) -> Unreachable | None:
    """Return that the node called *name* was not asked as root; None where it was, or an older recording says nothing.

    Proxmox VE's files, corosync and the guests are root's: what another user sees is not what there is.
    """
    uid = answers.by_name["uid"].stdout.decode("ascii", "replace").strip() if "uid" in answers.by_name else ""
    if not uid.isdecimal() or uid == "0":
        return None
    why = f"the login on {name} has UID {uid}, but reading the cluster state requires root"
    hint = "log in as root, or allow this user to run sudo without a password"
    return Unreachable(name, why, reason=UnreachableReason.NOT_ROOT, hint=hint)


def version(answers: Answers) -> Seen[PveVersion]:
    """Return what ``pveversion`` says."""
    return answers.read("pveversion", "pveversion", pveversion.read)
