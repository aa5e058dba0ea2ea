"""The messages of sshd that may leave a node, because they explain a rejected login and contain no secret."""

from __future__ import annotations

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
