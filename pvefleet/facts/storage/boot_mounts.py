"""The file systems that are mounted now, although nothing is known to mount them at the next boot."""

from __future__ import annotations

import re

from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, matching_lines

# Only mount points are printed, because the options of a network file system can contain a password.
_READ = r"""
set -- /dev/null
for file in /etc/fstab /etc/systemd/system/*.wants/*mount /etc/systemd/system/*.requires/*mount \
  /run/systemd/generator*/*.requires/*mount /run/systemd/generator*/*.wants/*mount; do
  [ ! -f "$file" ] || set -- "$@" "$file"
done
awk 'function plain(path) { gsub(/ /, "\\040", path); sub(/\/+$/, "", path); return path }
  FILENAME == "/etc/fstab" { if ($1 !~ /^#/ && $4 !~ /(^|,)noauto(,|$)/) at_boot[plain($2)] = 1; next }
  FILENAME != "/proc/self/mounts" { if (sub(/^Where *= */, "")) at_boot[plain($0)] = 1; next }
  $3 == "autofs" { on_demand[$2 "/"] = 1 }
  $3 == "zfs" || $2 == "/" || $2 ~ /^\/(proc|sys|dev|run|tmp|etc)(\/|$)/ || ($2 in at_boot) { next }
  { for (parent in on_demand) if (index($2 "/", parent) == 1) next; print $2 }' "$@" /proc/self/mounts
"""


def _parse(text: str) -> frozenset[str]:
    rows = matching_lines("/proc/self/mounts", "expected a mount point", re.compile("/.*"), text.splitlines())
    return frozenset(re.sub(r"\\([0-7]{3})", lambda octal: chr(int(octal[1], 8)), row[0]) for row in rows)


MANUAL_MOUNTS = section_of(Source("manual-mounts", _READ, 2), "the mount table", _parse, notes_only=True)
"""The mount points that neither /etc/fstab, an enabled unit, autofs nor ZFS provides."""
