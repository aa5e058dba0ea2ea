"""The datacenter option ``bwlimit``, in the same format as in storage.cfg; empty if it is not set."""

from __future__ import annotations

from pvefleet.facts.guests.configs import EXIT_IF_MISSING
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, read_once

_READ = f"""\
cd /etc/pve || exit 3
{EXIT_IF_MISSING}there . datacenter.cfg
options=$({read_once("datacenter.cfg")}) || exit 3
printf '%s\\n' "$options" | sed -n 's/^bwlimit://p'
"""
_SOURCE = Source("bandwidth-limits", _READ, 3, needs_pmxcfs=True, quick=True)


BANDWIDTH_LIMITS = section_of(_SOURCE, "datacenter.cfg", str.strip, notes_only=True)
