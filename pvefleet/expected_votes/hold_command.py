"""``cluster.expected N --hold``: the votes are set anew whenever a reload of corosync has dropped them."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

from pvefleet.app.change import ChangeOptions, RepeatedChange, change
from pvefleet.cluster import departure
from pvefleet.cluster import expected_votes as expected
from pvefleet.core.errors import PvefleetError, Refused
from pvefleet.core.program import PROGRAM
from pvefleet.expected_votes.procedure import Expected
from pvefleet.facts.section import Section
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.skipped_node import among
from pvefleet.views.present import present_aside

_EVERY = 2.0
"""Seconds between two looks at those who are left."""
_TRIES = 5
"""So many times in a row setting the votes anew may be refused: whoever is being reloaded may look ill for a moment."""


@dataclass(frozen=True, slots=True)
class KeptVotes(RepeatedChange):
    """Expected votes that are held for as long as the command runs."""

    procedure: Expected

    def run(self, fleet: Fleet, options: ChangeOptions) -> Any:
        return keep(fleet, self, options)


def keep(fleet: Fleet, held: KeptVotes, options: ChangeOptions) -> Any:
    """Set the votes, and then again whenever they are dropped, each time with new evidence that the others are down.

    What an operator has stated of them has to hold for as long as this runs. It ends by itself once one of them is
    back, and with an error where they are not proven down any more, or one has been back between two looks: a node that
    is cut off again is as silent as one that is off, and what was stated of it is no longer true.
    """
    first = change(fleet, held.procedure, options)
    if options.plan or first.exit_code:
        return first
    return _reports(
        fleet, held.procedure, replace(options, yes=True, confirm=held.procedure.confirmation_text(None)), first
    )


def _reports(fleet: Fleet, procedure: Expected, options: ChangeOptions, first: Any) -> Iterator[Any]:
    yield first
    facts = fleet.facts(Section.EVIDENCE)
    names = expected.present(facts)
    since = {name: departure.died_at(facts, name) for name in expected.absent(facts)}
    left = among(fleet, replace(facts, nodes=tuple(node for node in facts.nodes if node.name in names)))
    present_aside(f"holding expected votes at {procedure.votes} on {', '.join(names)}; press Ctrl-C to stop")
    tries = 0
    while True:
        fleet.environment.pause(_EVERY)
        facts = left.facts(Section.EVIDENCE)
        if back := [name for name in expected.present(facts) if name not in names]:
            present_aside(f"stopped holding expected votes: {', '.join(back)} rejoined the cluster")
            return
        if not expected.dropped(facts, votes=procedure.votes):
            tries = 0
            continue
        for name, when in since.items():
            away = departure.still_away(facts, lost=name, since=when or 0)
            if not away.met:
                hint = f"check the cluster before you continue: {PROGRAM} cluster.status"
                raise Refused(f"stopped holding expected votes: {away.why}", hint=hint)
        try:
            again = change(fleet, procedure, options)
        except PvefleetError:
            tries += 1
            if tries == _TRIES:
                raise
            continue
        yield again
        if again.exit_code:
            return
