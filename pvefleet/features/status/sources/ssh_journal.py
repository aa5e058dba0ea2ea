"""Why sshd has just rejected a login. The client reports only that permission is denied."""

from __future__ import annotations

from pvefleet.facts.pve.ssh_journal import REASON
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source

_READ = f"""\
lines=$(journalctl -q --no-pager -b -u ssh --since=-1min -n 200 -o cat) || exit
printf '%s\\n' "$lines" | grep -aoE '^{REASON}' | tail -n 20
"""


SSH_JOURNAL = section_of(Source("ssh-journal", _READ, 4), "the journal of sshd", str.splitlines, notes_only=True)
