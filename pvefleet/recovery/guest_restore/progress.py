"""How far a restore or the verification of an archive has come: bytes, rate and remaining time."""

from __future__ import annotations

import re

from pvefleet.core.formatting import size, span

_LINE = re.compile(r"progress (\d+)% \(read (\d+) bytes, (?:zeroes = .*, )?duration (\d+) sec\)")
"""The progress line of ``vma extract`` and ``pbs-restore``."""

# tar and the decompressors print no progress, so the position in the open archive is reported in the format of vma.
SHELL_FUNCTIONS = """\
report_progress() {
  began=$(date +%s)
  while sleep 3 >/dev/null 2>&1 && kill -0 $$; do
    for pid in $(pgrep -x 'zstd|gzip|lzop|bzip2|tar|vma|cstream'); do
      fd=$(find "/proc/$pid/fd" -lname "*/${1##*/}" -printf %f -quit)
      [ -n "$fd" ] && read -r _ bytes <"/proc/$pid/fdinfo/$fd" || continue
      echo "progress $((bytes * 100 / $2))% (read $bytes bytes, duration $(($(date +%s) - began)) sec)"
      break
    done
  done 2>/dev/null
}
reporter=
start_progress() { [ "$2" = 0 ] || { report_progress "$@" & reporter=$!; }; }
stop_progress() { [ -z "$reporter" ] || kill "$reporter" 2>/dev/null; }
"""
"""``start_progress VOLID BYTES`` reports on the archive until ``stop_progress``. With 0 bytes, it reports nothing."""


def describe_progress(line: str) -> str:
    """Return a progress line with its rate and the estimated remaining time. Any other line is returned unchanged."""
    if not (match := _LINE.fullmatch(line)):
        return line
    percent, read, seconds = map(int, match.groups())
    text = f"{percent}%, {size(read)}"
    if seconds:
        text += f" at {size(read // seconds)}/s"
    if seconds and 0 < percent < 100:
        text += f", about {span(max(1, seconds * (100 - percent) / percent))} left"
    return text
