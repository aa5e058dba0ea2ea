"""One TLS handshake with the node's own pveproxy. A running pveproxy may have no certificate, or may hang."""

from __future__ import annotations

from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, yes_or_no

# pveproxy listens on all addresses unless LISTEN_IP is set.
FIND_ADDRESS = r"""
at=$(sed -n 's/^LISTEN_IP=["'\'']\{0,1\}\([0-9A-Fa-f.:]*\).*/\1/p' /etc/default/pveproxy 2>/dev/null)
case $at in "" | 0.0.0.0 | ::) at=127.0.0.1 ;; *:*) at="[$at]" ;; esac
"""
CONNECT = 'openssl s_client -connect "$at:8006" -no-CAfile -no-CApath -no-CAstore </dev/null 2>/dev/null'
# An access rule may close the node's own connection before the handshake.
_HANDSHAKE = f"""{FIND_ADDRESS}
case $(timeout 2 {CONNECT}) in *"BEGIN CERTIFICATE"*) echo no; exit ;; esac
if grep -qsE '^ *(DENY_FROM|POLICY) *=' /etc/default/pveproxy; then echo no; else echo yes; fi
"""

FAILED_HANDSHAKE = section_of(
    Source("failed-handshake", _HANDSHAKE, 4, needs_pmxcfs=True),
    "openssl s_client",
    lambda text: yes_or_no("openssl s_client", text),
    notes_only=True,
)
"""Whether the handshake has failed or was slow. The section CERTIFICATES then decides and shows why."""
