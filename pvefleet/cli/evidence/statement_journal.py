"""Write, read and revoke the journaled statements that nodes are off, by the rules in :mod:`.statements`.

A failure to write is ignored. Without a statement, the operator is asked again.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from pvefleet.cli.fleet import Fleet
from pvefleet.engine import journal_copies
from pvefleet.engine import statements as rules
from pvefleet.engine.guard import BASE, SET_ENVIRONMENT
from pvefleet.engine.journal import Entry
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.statements import StandingStatement
from pvefleet.model.cluster import Cluster

# No lease is needed: the entry belongs to no attempt, and is appended in a single write.
_APPEND = f"""\
{SET_ENVIRONMENT}\
journal={BASE}/runs/$1/journal
[ ! -e "$journal" ] || {{ printf '\\n%s\\n' "$2" >>"$journal" && sync "$journal"; }}
"""


def journal_statements(fleet: Fleet, cluster: Cluster, run: str, statements: Mapping[str, str]) -> None:
    """Add the operator's *statements*, by node, to the journal of *run*, which was planned from *cluster*."""
    if entry := rules.statement_entry(cluster, statements, fleet.environment.timestamp()):
        _append_on_nodes(fleet, cluster, run, entry)


def read_standing_statements(fleet: Fleet, cluster: Cluster, nodes: Sequence[str]) -> dict[str, StandingStatement]:
    """Return the statements about *nodes* that still stand. The facts need the EVIDENCE section."""
    known = journal_copies.read_runs(_context(fleet, cluster)).runs if nodes else ()
    runs = [run for run in known if not _revocation_marker(fleet, run).exists()]
    return {node: statement for node in nodes if (statement := rules.standing_statement(cluster, runs, node))}


def revoke_statements(fleet: Fleet, cluster: Cluster, nodes: Collection[str], *, on_nodes: bool) -> None:
    """Revoke the statements about *nodes*, which show a sign of life, for when they are silent again.

    A command that must change nothing does so only on this workstation. Any other also does so *on_nodes*.
    """
    for run in journal_copies.read_runs(_context(fleet, cluster)).runs:
        if any(statement.node in nodes for statement in rules.journaled_statements(run)):
            with suppress(OSError):
                marker = _revocation_marker(fleet, run)
                marker.parent.mkdir(parents=True, exist_ok=True)
                marker.touch()
            if on_nodes:
                _append_on_nodes(fleet, cluster, run.header.id, rules.revocation_entry(fleet.environment.timestamp()))


def _revocation_marker(fleet: Fleet, run: KnownRun) -> Path:
    return fleet.environment.state_directory() / "revoked-statements" / run.header.id


def _context(fleet: Fleet, cluster: Cluster) -> RunContext:
    """Return a context that reads and writes the journals without waiting for the unresponsive nodes."""
    return RunContext(
        cluster=fleet.cluster,
        nodes={node.name: node for node in fleet.nodes if cluster.responding_node(node.name)},
        observe=lambda _reads: cluster,
        on_nodes=lambda work, nodes, seconds: fleet.fan_out(work, nodes=nodes, seconds=seconds),
        time=fleet.environment,
        runs_dir=fleet.environment.state_directory() / "runs",
        owner="",
        on_event=lambda _event: None,
    )


def _append_on_nodes(fleet: Fleet, cluster: Cluster, run: str, entry: Entry) -> None:
    context = _context(fleet, cluster)
    context.run_script(list(context.nodes.values()), _APPEND, run, entry.line)
