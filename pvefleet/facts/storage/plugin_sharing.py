"""Which storages Proxmox VE treats as shared. A third-party plugin can declare that in its code, without an option.

The answer precedes the table of ``pvesm status`` in the same source, or is a section of its own. Perl starts for it
only on a node that has third-party plugins. Without an answer, the sharing remains unknown.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping

from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Source

_PLUGINS = "/usr/share/perl5/PVE/Storage/Custom"
_PROGRAM = r"""
PVE::Cluster::cfs_update();
my $ids = PVE::Storage::config()->{ids};
print "\@shared $_ ", $ids->{$_}{shared} ? 1 : 0, "\n" for sort keys %$ids;
"""
_LINE = re.compile(r"^@shared (\S+) ([01])\n", re.MULTILINE)

PRINT_SHARING = f"""\
[ ! -d {_PLUGINS} ] || timeout 4 perl -MPVE::Storage -e {shlex.quote(_PROGRAM)} 2>/dev/null | grep '^@shared '
"""
"""Shell text that prints the answer. It activates no storage, so a dead storage does not delay it."""


def read_sharing(text: str) -> Mapping[str, bool]:
    """Return whether each storage in the output of :data:`PRINT_SHARING` is shared."""
    return {storage: flag == "1" for storage, flag in _LINE.findall(text)}


def without_sharing(text: str) -> str:
    """Return *text* without the output of :data:`PRINT_SHARING`."""
    return _LINE.sub("", text)


_SOURCE = Source("plugin-sharing", PRINT_SHARING, 5, needs_pmxcfs=True)
PLUGIN_SHARING = ParsedSection(
    "plugin-sharing",
    (_SOURCE,),
    lambda answers: answers.read(_SOURCE.name, "the storage plugins", read_sharing, exits=(0, 1)),
    notes_only=True,
)
"""Whether each storage is shared, without ``pvesm status``; empty without a third-party plugin or Perl's answer."""
