"""Decide whether a statement that a node is off, made for an earlier run, still stands.

Silence does not prove that: the node may have been powered on behind a broken link. But a node that has booted starts
no guest without quorum. A statement therefore stands only while the membership histories of the peers prove that the
node has been neither a member nor quorate since. The probes for signs of life are run in any case.

The statements are journal entries of epoch 0, which belongs to no attempt. Older releases ignore them.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass

from pvefleet.core.fingerprint import ClusterMatch
from pvefleet.core.formatting import span
from pvefleet.engine.codec import BadJournal, decode, encode
from pvefleet.engine.journal import Entry
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.state_machine import Phase
from pvefleet.model.cluster import Cluster
from pvefleet.model.evidence.build_evidence import certain_seconds_without_quorum

MAX_AGE = 86400.0
"""Seconds for which a statement stands. No peer can see whether an isolated node was given quorum at its console."""

_STATED, _REVOKED = "stated-off", "sign-of-life"


@dataclass(frozen=True, slots=True)
class JournaledStatement:
    """How the operator knew that *node* was off. *at* is the Unix time by the slowest clock of the other nodes."""

    node: str
    how: str
    at: float


@dataclass(frozen=True, slots=True)
class StandingStatement:
    """A statement that *owner* made *age* seconds ago for the run *run*, and that nothing has contradicted."""

    node: str
    how: str
    run: str
    owner: str
    age: float

    @property
    def description(self) -> str:
        """One sentence for a plan, without a full stop."""
        return f"{self.node} is off, as {self.owner} stated {span(self.age)} ago ({self.how})"


def statement_entry(cluster: Cluster, statements: Mapping[str, str], timestamp: str) -> Entry | None:
    """Return the journal entry for those of the *statements* whose nodes are confirmed down, if there are any."""
    clocks = [machine.clock for machine in cluster.machines.values()]
    down = {proof.node for proof in cluster.proofs if proof.suffices}
    if not (clocks and down & statements.keys()):
        return None
    stated = tuple(JournaledStatement(node, how, min(clocks)) for node, how in statements.items() if node in down)
    return Entry(0, 1, timestamp, _STATED, Phase.RESULT, json.dumps(encode(stated)))


def revocation_entry(timestamp: str) -> Entry:
    """Return the journal entry that revokes the statements of a run, because a node has shown a sign of life."""
    return Entry(0, 2, timestamp, _REVOKED, Phase.RESULT)


def journaled_statements(run: KnownRun) -> Iterator[JournaledStatement]:
    """Yield the statements of *run*, unless they are revoked or the run may belong to another cluster."""
    if run.judgement.match is not ClusterMatch.SAME or any(entry.step == _REVOKED for entry in run.entries):
        return
    for entry in run.entries:
        if entry.step == _STATED:
            with suppress(BadJournal, json.JSONDecodeError):
                yield from decode(tuple[JournaledStatement, ...], json.loads(entry.why))


def standing_statement(cluster: Cluster, runs: Iterable[KnownRun], node: str) -> StandingStatement | None:
    """Return the newest statement about *node* that still stands. The facts need the EVIDENCE section."""
    clocks = [machine.clock for machine in cluster.machines.values()]
    without_quorum = certain_seconds_without_quorum(cluster, node)
    if not (clocks and without_quorum):
        return None
    statements = (
        StandingStatement(node, stated.how, run.header.id, run.header.owner, max(clocks) - stated.at)
        for run in runs
        for stated in journaled_statements(run)
        if stated.node == node
    )
    standing = (statement for statement in statements if 0 <= statement.age <= min(without_quorum, MAX_AGE))
    return min(standing, key=lambda statement: statement.age, default=None)
