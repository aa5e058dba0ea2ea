"""The datacenter option ``bwlimit``."""

from __future__ import annotations

from pvefleet.facts.guests.configs import EXIT_IF_MISSING
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source, read_once

_READ = f"""\
cd /etc/pve || exit 3
{EXIT_IF_MISSING}there . datacenter.cfg
options=$({read_once("datacenter.cfg")}) || exit 3
printf '%s\\n' "$options" | sed -n 's/^bwlimit://p'
"""
_SOURCE = Source("bandwidth-limits", _READ, 3, needs_pmxcfs=True, quick=True)


def parse_bandwidth_limits(answers: Answers) -> Seen[str]:
    """Return the option's value, which has the same format as in storage.cfg; empty if it is not set."""
    return answers.read(_SOURCE.name, "datacenter.cfg", str.strip)


BANDWIDTH_LIMITS = ParsedSection(_SOURCE.name, (_SOURCE,), parse_bandwidth_limits, notes_only=True)
