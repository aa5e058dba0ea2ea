"""Why sshd has just rejected a login. The client reports only that permission is denied."""

from __future__ import annotations

from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source

_NAME = "ssh-journal"
# Nodes log in as root with a key. The messages about other users can have a password that was typed as a name.
_REASONS = (
    "Authentication (refused|tried for root|key ).*",
    "User root .*",
    "ROOT LOGIN REFUSED .*",
    "userauth_pubkey: .*",
    "refusing [A-Z0-9]+ key.*",
    "refused connect from .*",
    "drop connection .*",
    "Unable to (negotiate|load host key).*",
    "Could not (open|load|get) .*",
    "Missing privilege separation directory.*",
    "bad ownership or modes .*",
    "Certificate invalid.*",
    "Bind to port .*",
    "Cannot bind any address.*",
    "AuthorizedKeysCommand [^ ]+",
    "/etc/ssh/[^ ]+ line [0-9]+: (Bad configuration option|unsupported option)",
)
REASON = f"((error|fatal): )?({'|'.join(_REASONS)})"
_READ = f"""\
lines=$(journalctl -q --no-pager -b -u ssh --since=-1min -n 200 -o cat) || exit
printf '%s\\n' "$lines" | grep -aoE '^{REASON}' | tail -n 20
"""


def _parse(answers: Answers) -> Seen[list[str]]:
    return answers.read(_NAME, "the journal of sshd", str.splitlines)


SSH_JOURNAL = ParsedSection(_NAME, (Source(_NAME, _READ, 4),), _parse, notes_only=True)
