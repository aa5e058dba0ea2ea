"""A node's hostname, boot ID, uptime, clock and Proxmox VE version."""

from __future__ import annotations

from dataclasses import dataclass

from parsers import pveversion
from parsers.pveversion import PveVersion
from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.facts.observation import Seen
from pvefleet.facts.sources import Answers, Source, expecting


@dataclass(frozen=True, slots=True)
class Machine:
    """The identity and clock of a node. All times are in seconds.

    Attributes:
        clock: the node's time when it was read, since the epoch.
        clock_offset: the best estimate of the node's clock minus the local clock.
        clock_uncertainty: the maximum error of that estimate, which is half of the round trip.
    """

    hostname: str
    boot_id: str
    uptime: float
    clock: float
    clock_offset: float
    clock_uncertainty: float


# pveversion loads half of Proxmox VE's Perl modules, 0.4 s of CPU time, to print a version that is in one small file.
_VERSION = """\
text=
{
  while read -r line; do
    case $line in 'sub version_text'*) read -r line; text=${line#"return '"}; text=${text%%"'"*}; break ;; esac
  done </usr/share/perl5/PVE/pvecfg.pm
} 2>/dev/null
case $text in
[0-9]*/*)
  read -r kernel </proc/sys/kernel/osrelease && echo "pve-manager/$text (running kernel: $kernel)"
  ;;
*) pveversion ;;
esac
"""
_UID = 'while read -r key uid _; do [ "$key" != Uid: ] || { echo "$uid"; break; }; done </proc/self/status'
_MACHINE = """\
for file in sys/kernel/hostname sys/kernel/random/boot_id uptime; do
  read -r line <"/proc/$file" || return
  printf '%s\\n' "$line"
done
"""

SOURCES = (
    Source("uid", _UID, 2, quick=True, inline=True),
    Source("machine", _MACHINE, 2, quick=True, inline=True),
    Source("pveversion", _VERSION, 4, quick=True, inline=True),
)


def parse_machine(answers: Answers, *, sent: float, received: float) -> Seen[Machine]:
    """Return the node's identity and clock.

    The local clock was read before the script was *sent* and after its last byte was *received*, and the node's clock
    twice in between. That bounds the offset from both sides.
    """
    upper_bound, lower_bound = answers.began - sent, answers.ended - received
    offset, uncertainty = (upper_bound + lower_bound) / 2, abs(upper_bound - lower_bound) / 2

    def parse(text: str) -> Machine:
        lines = text.splitlines()
        with expecting("machine", "expected host name, boot id and uptime", text):
            hostname, boot_id, uptime = lines
            return Machine(hostname, boot_id, float(uptime.split()[0]), answers.began, offset, uncertainty)

    return answers.read("machine", "/proc", parse)


def error_unless_root(answers: Answers, name: str) -> Unreachable | None:
    """Return an error if the login on node *name* is not root; None if it is, or if a recording lacks the UID.

    Only root can read Proxmox VE's files, corosync and the guests, so another user would get misleading facts.
    """
    uid = answers.by_name["uid"].stdout.decode("ascii", "replace").strip() if "uid" in answers.by_name else ""
    if not uid.isdecimal() or uid == "0":
        return None
    message = f"the login on {name} has UID {uid}, but reading the cluster state requires root"
    hint = "log in as root, or allow this user to run sudo without a password"
    return Unreachable(name, message, reason=UnreachableReason.NOT_ROOT, hint=hint)


def version(answers: Answers) -> Seen[PveVersion]:
    """Return the Proxmox VE version, as ``pveversion`` prints it."""
    return answers.read("pveversion", "pveversion", pveversion.read)
