"""Detection of nodes whose corosync authkey differs from that of the majority."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping

from pvefleet.core.finding import Finding
from pvefleet.core.findings.config import AUTHKEYS_DIFFER


def authkey_findings(cluster: str, keys: Mapping[str, str]) -> Iterator[Finding]:
    """Yield a finding if the authkey digests in *keys* differ. The most common key is assumed to be correct."""
    majority_key, _ = Counter(keys.values()).most_common(1)[0] if keys else ("", 0)
    differing = [name for name, key in keys.items() if key != majority_key]
    if differing:
        member = next(name for name, key in keys.items() if key == majority_key)
        evidence = [f"{name} {key[:12]}…" for name, key in keys.items()]
        yield AUTHKEYS_DIFFER.finding(
            cluster, "the nodes have different corosync authkeys", evidence, node=differing[0], member=member
        )
