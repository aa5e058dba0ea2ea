"""The key by which corosync's nodes hear one another: who has another one than most?"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping

from pvefleet.core.finding import Finding
from pvefleet.findings.config import AUTHKEYS_DIFFER


def authkey_findings(cluster: str, keys: Mapping[str, str]) -> Iterator[Finding]:
    """Yield that nodes have different authkeys, by the digest of each. The one that most have is taken for right."""
    right, _ = Counter(keys.values()).most_common(1)[0] if keys else ("", 0)
    others = [name for name, key in keys.items() if key != right]
    if others:
        member = next(name for name, key in keys.items() if key == right)
        evidence = [f"{name} {key[:12]}…" for name, key in keys.items()]
        yield AUTHKEYS_DIFFER.finding(
            cluster, "the nodes have different corosync authkeys", evidence, node=others[0], member=member
        )
