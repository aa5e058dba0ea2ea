"""Extend a run to a node that was unreachable when the run took its lease."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from dataclasses import replace

from pvefleet.cluster.identity import identity_findings
from pvefleet.core.errors import Refused
from pvefleet.core.fingerprint import ClusterMatch, compare_with_cluster
from pvefleet.core.remote_files import run_script
from pvefleet.engine import guard, journal_copies, stale_leases
from pvefleet.engine.journal import Entry, Header
from pvefleet.engine.lease import Lease
from pvefleet.engine.run_context import RunContext
from pvefleet.facts.cluster_facts import ClusterFacts

_WRITE_TIMEOUT = 10.0


def take_lease(name: str, run_lease: Lease, facts: ClusterFacts, context: RunContext) -> None:
    """Take the run's lease on the node *name*. Raise Refused if the node is unreachable, foreign or leased."""
    node = facts.responding_node(name)
    if node is None:
        raise Refused(f"{name} is unreachable and does not hold the lease of this run")
    if (mismatch := next(identity_findings(facts), None)) is not None:
        raise Refused(f"{mismatch.code}: {mismatch.message}")
    judgement = compare_with_cluster(run_lease.cluster, {name: node.fingerprint}, (name,))
    if judgement.match is ClusterMatch.ANOTHER:
        raise Refused(f"{name} is not in the cluster of this run: {judgement.reason}")
    stale_leases.take_lease(run_lease, [context.nodes[name]], context, quorate=())


def add_to_journal(
    name: str, header: Header, entries: Sequence[Entry], run_lease: Lease, context: RunContext, holders: Sequence[str]
) -> Header:
    """Give the node *name* a copy of the journal, list it in every copy of the header, and return the new header."""
    header = replace(header, nodes=tuple(dict.fromkeys((*header.nodes, name))))
    with contextlib.suppress(OSError):
        journal_copies.write_header(context.runs_dir, header)
    scripts = dict.fromkeys(holders, guard.write_header_script(header.line))
    scripts[name] = guard.write_header_script(header.line, [entry.line for entry in entries])
    context.on_nodes(
        lambda node: run_script(node, scripts[node.name], *run_lease.arguments(), timeout=_WRITE_TIMEOUT),
        [context.nodes[holder] for holder in scripts],
        _WRITE_TIMEOUT,
    )
    return header
