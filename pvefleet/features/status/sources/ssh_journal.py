"""Why sshd has just rejected a login. The client reports only that permission is denied."""

from __future__ import annotations

from pvefleet.facts.observation import Seen
from pvefleet.facts.pve.ssh_journal import REASON
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source

_NAME = "ssh-journal"
_READ = f"""\
lines=$(journalctl -q --no-pager -b -u ssh --since=-1min -n 200 -o cat) || exit
printf '%s\\n' "$lines" | grep -aoE '^{REASON}' | tail -n 20
"""


def _parse(answers: Answers) -> Seen[list[str]]:
    return answers.read(_NAME, "the journal of sshd", str.splitlines)


SSH_JOURNAL = ParsedSection(_NAME, (Source(_NAME, _READ, 4),), _parse, notes_only=True)
