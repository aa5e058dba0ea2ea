"""``cluster.expected``: build the procedure. With ``--hold``, set the votes again after each corosync reload."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

from pvefleet.cli.change import ChangeOptions, RepeatedChange, run_change
from pvefleet.cli.evidence.command import parse_off_statements
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.skipped_node import restrict_to_polled_nodes
from pvefleet.cli.views.present import present_note
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import PvefleetError, Refused, UsageError
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.quorum.memberships import EVIDENCE
from pvefleet.features.corosync.expected_votes.procedure import RestoreExpectedVotes, SetExpectedVotes
from pvefleet.model.quorum import departure
from pvefleet.model.quorum import expected_votes as expected

RESTORE = "restore"
"""An argument that may replace the number of votes. It is equivalent to ``--restore``."""
_POLL_INTERVAL = 2.0
"""Seconds between polls of the remaining nodes."""
_MAX_REFUSALS = 5
"""The limit of consecutive refusals. A node may briefly look unhealthy while corosync reloads."""


def build_expected_votes(
    fleet: Fleet, votes: str, *, off: Sequence[str], restore: bool, hold: bool
) -> SetExpectedVotes | RestoreExpectedVotes | HoldExpectedVotes:
    """Return the requested procedure. *off* has a ``NODE=HOW`` entry for each node that is stated to be powered off."""
    if restore or votes == RESTORE:
        if off or hold or votes not in ("", RESTORE):
            raise UsageError("--restore cannot be combined with a number of votes, --off or --hold")
        return RestoreExpectedVotes()
    if not votes.isdecimal() or not 1 <= int(votes) <= 255:
        hint = pvefleet_step("", TaskCall("cluster.expected 1 --plan"), condition="for example")
        raise UsageError("cluster.expected requires a number of votes from 1 to 255, or --restore", hint=hint)
    procedure = SetExpectedVotes(int(votes), parse_off_statements(fleet, off), is_held=hold)
    return HoldExpectedVotes(procedure) if hold else procedure


@dataclass(frozen=True, slots=True)
class HoldExpectedVotes(RepeatedChange):
    """A request to hold expected votes for as long as the command runs."""

    procedure: SetExpectedVotes

    def run(self, fleet: Fleet, options: ChangeOptions) -> Any:
        """Set expected votes, and set them again after each reset, with new evidence that the other nodes are down.

        The operator's statements must remain true while this runs. It ends normally when an offline node rejoins. It
        ends with an error if the nodes are no longer confirmed down, or if one of them rejoined between two polls: a
        node that is isolated again looks like a powered-off node, but the statement about it is no longer true.
        """
        first = run_change(fleet, self.procedure, options)
        if options.plan or first.exit_code:
            return first
        confirmed = replace(options, yes=True, confirm=self.procedure.confirmation(None).text)
        return _hold_loop(fleet, self.procedure, confirmed, first)


def _hold_loop(fleet: Fleet, procedure: SetExpectedVotes, options: ChangeOptions, first: Any) -> Iterator[Any]:
    yield first
    cluster = fleet.facts(EVIDENCE)
    names = expected.online_nodes(cluster)
    offline_since = {name: departure.left_membership_at(cluster, name) for name in expected.offline_nodes(cluster)}
    survivors = restrict_to_polled_nodes(
        fleet, replace(cluster, nodes=tuple(node for node in cluster.nodes if node.name in names))
    )
    present_note(f"holding expected votes at {procedure.votes} on {', '.join(names)}; press Ctrl-C to stop")
    refusals = 0
    while True:
        fleet.environment.pause(_POLL_INTERVAL)
        cluster = survivors.facts(EVIDENCE)
        if rejoined := [name for name in expected.online_nodes(cluster) if name not in names]:
            present_note(f"stopped holding expected votes: {', '.join(rejoined)} rejoined the cluster")
            return
        status = expected.main_quorum_status(cluster)
        if status is None or status.expected_votes == procedure.votes:
            refusals = 0
            continue
        for name, departure_time in offline_since.items():
            verdict = departure.is_still_offline(cluster, lost=name, since=departure_time or 0)
            if not verdict.met:
                hint = pvefleet_step("check the cluster before you continue", TaskCall("cluster.status"))
                raise Refused(f"stopped holding expected votes: {verdict.why}", hint=hint)
        try:
            report = run_change(fleet, procedure, options)
        except PvefleetError:
            refusals += 1
            if refusals == _MAX_REFUSALS:
                raise
            continue
        yield report
        if report.exit_code:
            return
