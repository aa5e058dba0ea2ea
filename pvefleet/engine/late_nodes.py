"""Extend a run to a node that was unreachable when the run took its lease."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from dataclasses import replace

from pvefleet.cluster.identity import identity_findings
from pvefleet.core.errors import Refused
from pvefleet.core.fingerprint import Whose, judge
from pvefleet.core.remote_files import script
from pvefleet.engine import copies, guard, lease
from pvefleet.engine.journal import Entry, Header
from pvefleet.engine.lease import Lease
from pvefleet.engine.run_context import RunContext
from pvefleet.facts.cluster_facts import ClusterFacts

_WRITE_TIMEOUT = 10.0


def take_lease(name: str, run_lease: Lease, facts: ClusterFacts, site: RunContext) -> None:
    """Take the run's lease on the node *name*. Raise Refused if the node is unreachable, foreign or leased."""
    node = next((node for node in facts.responding_nodes if node.name == name), None)
    if node is None:
        raise Refused(f"{name} is unreachable and does not hold the lease of this run")
    if (mismatch := next(identity_findings(facts), None)) is not None:
        raise Refused(f"{mismatch.code}: {mismatch.message}")
    judgement = judge(run_lease.cluster, {name: node.fingerprint}, (name,))
    if judgement.whose is Whose.ANOTHER:
        raise Refused(f"{name} is not in the cluster of this run: {judgement.why}")
    lease.take(run_lease, [site.nodes[name]], site.on_nodes, quorate=())


def add_to_journal(
    name: str, header: Header, entries: Sequence[Entry], run_lease: Lease, site: RunContext, holders: Sequence[str]
) -> Header:
    """Give the node *name* a copy of the journal, list it in every copy of the header, and return the new header."""
    header = replace(header, nodes=tuple(dict.fromkeys((*header.nodes, name))))
    with contextlib.suppress(OSError):
        copies.keep_header(site.folder, header)
    scripts = dict.fromkeys(holders, guard.head(header.line))
    scripts[name] = guard.head(header.line, [entry.line for entry in entries])
    site.on_nodes(
        lambda node: script(node, scripts[node.name], *run_lease.arguments(), timeout=_WRITE_TIMEOUT),
        [site.nodes[holder] for holder in scripts],
        _WRITE_TIMEOUT,
    )
    return header
