"""Find the run that an operator means by its ID, or by a prefix of its ID."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.program import PROGRAM
from pvefleet.engine.copies import Known, KnownRun
from pvefleet.engine.run_context import RunContext

LIST_RUNS = f"list the runs: {PROGRAM} run.list"


def find_run(site: RunContext, known: Known, run: str) -> KnownRun:
    """Return the run that somebody means by its name or the beginning of that."""
    matches = _named(run, known.runs)
    if not matches and len(strangers := _named(run, known.strangers)) == 1:
        raise _not_ours(strangers[0], known)
    if len(matches) != 1:
        what = f"{len(matches)} run IDs of {site.cluster} start" if matches else f"no run ID of {site.cluster} starts"
        unread = "; ".join(why for _, why in known.unread)
        raise UsageError(f"{what} with {run}", hint=(not matches and unread) or LIST_RUNS)
    return matches[0]


def _named(run: str, known: Sequence[KnownRun]) -> list[KnownRun]:
    """Return the run of that name, or those whose name begins so."""
    return [one for one in known if one.header.id == run] or [one for one in known if one.header.id.startswith(run)]


def _not_ours(stranger: KnownRun, known: Known) -> Refused:
    header = stranger.header
    run = f"run {header.id} ({header.procedure}, started by {header.owner} at {header.started})"
    if nodes := sorted(one.node for one in known.brought if one.run == header.id):
        hint = f"release only its lease on {', '.join(nodes)}: {PROGRAM} run.clean --run {header.id}"
    elif inside := sorted(one.node for one in known.leases if one.run == header.id):
        hint = f"{inside[0]} is in that cluster and holds the run's lease; use run.show {header.id} on that node"
    else:
        hint = "set PVEFLEET_HOSTS to the hosts.toml of that cluster"
    return Refused(f"{run} is from another cluster: {stranger.judgement.why}", hint=hint)
