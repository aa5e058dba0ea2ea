"""Whether pmxcfs rejects writes because its database has failed. Nothing is written to find that out.

After one failed write to config.db, pmxcfs rejects every change until it is restarted, even if the disk has space
again. The file modes in /etc/pve do not show that, but the process logs the failure. The LRM rewrites its status every
few seconds, also without HA resources, so the journal is searched only if that file is outdated.
"""

from __future__ import annotations

import re

from parsers.errors import ParseError
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source

LOG_PATTERN = r"^\[database\] crit: "
"""Matches the messages that pmxcfs logs about a failure of its database."""

_NAME = "pmxcfs-error"
# With -g, exit status 1 without an error message means that nothing matched.
_READ = f"""\
status=/etc/pve/local/lrm_status
[ -e "$status" ] && [ -z "$(find "$status" -newermt '15 seconds ago')" ] || exit 0
[ -e /run/pve-cluster.pid ] && read -r pid </run/pve-cluster.pid || exit 0
echo "pid $pid"
{{ error=$(journalctl -q --no-pager -b -t pmxcfs -g '{LOG_PATTERN}' -r -n 6 -o short-unix 2>&1 >&3); result=$?; }} 3>&1
[ "$result" = 0 ] || [ "$result$error" = 1 ] || {{ echo "$error" >&2; exit 1; }}
"""
_PID = re.compile(r"pid (\d+)\n")
_ENTRY = re.compile(r"^\S+ \S+ pmxcfs\[(\d+)\]: \[database\] crit: (.*?)(?:#010)?$", re.MULTILINE)


def _error(text: str) -> str:
    if not text:
        return ""
    running = _PID.match(text)
    if running is None:
        raise ParseError(_NAME, "expected the PID of pmxcfs", excerpt=text[:80])
    messages: list[str] = [message for pid, message in _ENTRY.findall(text) if pid == running[1]]
    # A failed rollback only follows from the error before it.
    return min(messages, key=lambda message: message.startswith("rollback"), default="")


DATABASE_ERROR = section_of(
    Source(_NAME, _READ, 4, needs_pmxcfs=True), "the journal of pmxcfs", _error, notes_only=True
)
"""The error after which the node's pmxcfs rejects all writes; empty if it has logged none."""
