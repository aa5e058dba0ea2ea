"""``cluster.shutdown`` and ``cluster.start``: from a command line, and the last shutdown's journal, to procedures."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from dataclasses import replace

from pvefleet.app.change import ChangeOptions, change, site_of
from pvefleet.app.consent import consent, read_accepts
from pvefleet.app.runs import resume_run
from pvefleet.cluster.run import PlanReport, RunReport, RunState
from pvefleet.core.errors import PvefleetError, Refused, UsageError
from pvefleet.core.formatting import duration, listed
from pvefleet.core.program import PROGRAM
from pvefleet.drain import site_checks
from pvefleet.drain.shutdown_cluster import Premise, ShutdownCluster
from pvefleet.drain.start_cluster import StartCluster
from pvefleet.engine import copies
from pvefleet.engine.codec import decode
from pvefleet.engine.copies import KnownRun
from pvefleet.engine.journal import state
from pvefleet.findings.quorum import EXPECTED_VOTES_SET_BY_HAND
from pvefleet.findings.site import SITE_NODE_SILENT
from pvefleet.fleet.fleet import Fleet
from pvefleet.power.power_on_command import power
from pvefleet.views.present import present_aside

Recorded = tuple[KnownRun, Premise]
"""A shutdown, and what its plan rested on."""

_TAKEN_BACK = frozenset({RunState.UNDONE, RunState.CLEANED, RunState.REFUSED})
_PAUSE = 10.0


def shutdown(fleet: Fleet, *, stop_rest: bool) -> ShutdownCluster:
    """Return the procedure that switches the whole cluster off."""
    _require_whole(fleet, "cluster.shutdown", "node.shutdown")
    nodes = tuple(entry.name for entry in fleet.entries)
    return ShutdownCluster(nodes, stop_rest=stop_rest, here=fleet.environment.hostname(), key=_key(fleet))


def start(fleet: Fleet, minutes: str, options: ChangeOptions) -> PlanReport | RunReport:
    """Wait for the nodes, so many *minutes* at most, and start what ran before the last shutdown."""
    _require_whole(fleet, "cluster.start", "node.undrain")
    if not minutes.isdecimal():
        raise UsageError(f"--wait requires a whole number of minutes, not {minutes!r}")
    known = copies.look(site_of(fleet))
    recorded = last_shutdown(known.runs)
    if away := _missed([name for name, _ in known.unread], recorded, options):
        _wait(fleet, away, recorded, 60.0 * int(minutes), options)
        # Those who were waited for may know more: that the shutdown has come to its end.
        recorded = last_shutdown(copies.look(site_of(fleet)).runs)
    if recorded and not options.plan:
        _close(fleet, *recorded, options)
    return change(fleet, started(recorded, _key(fleet)), options)


def _require_whole(fleet: Fleet, task: str, single: str) -> None:
    if set(fleet.targets) != set(fleet.entries):
        node = fleet.targets[0].name
        raise UsageError(f"{task} applies to the whole cluster", hint=f"for a single node: {PROGRAM} {single} {node}")


def last_shutdown(known: Iterable[KnownRun]) -> Recorded | None:
    """Return the last shutdown of the cluster that was not taken back, and that it has not come back from since."""
    for run in known:
        now = state(run.entries)
        if run.header.procedure == StartCluster.name and now is RunState.DONE:
            return None
        if run.header.procedure == ShutdownCluster.name and now not in _TAKEN_BACK:
            return run, decode(Premise, json.loads(run.header.premise))
    return None


def started(last: Recorded | None, key: str) -> StartCluster:
    """Return the procedure that starts what ran before the *last* shutdown. HA that was disarmed before stays so."""
    if last is None:
        return StartCluster(key=key)
    run, before = last
    return StartCluster(
        before.guests,
        run.header.started,
        arms=bool(before.through),
        through=before.through,
        services=before.services,
        ceph=before.ceph,
        kept_off=tuple(guest.vmid for guest in before.kept_off),
        key=key,
    )


def _key(fleet: Fleet) -> str:
    return fleet.environment.nonce()[:8]


def _missed(away: Sequence[str], last: Recorded | None, options: ChangeOptions) -> list[str]:
    """Return those that are waited for: not those that were away before, or are left out, as was accepted."""
    accepts = [one for one in read_accepts(options.accept) if one.code == SITE_NODE_SILENT.code]
    left_out = {name for name in away for one in accepts if one.subject in ("", name)}
    return [name for name in away if name not in left_out and (last is None or name in last[1].boots)]


def _wait(fleet: Fleet, away: Sequence[str], last: Recorded | None, seconds: float, options: ChangeOptions) -> None:
    """Switch the nodes on that have a BMC, say which others are to be switched on, and wait until all answer.

    A machine that has not run the *last* shutdown learns of it by the first node that does.
    """
    monitors = last[1].monitors if last else ()
    away = sorted(away, key=lambda name: name not in monitors)
    first, others = [one for one in away if one in monitors], [one for one in away if one not in monitors]
    order = f"{listed(first)} (Ceph monitors) first, then {listed(others)}" if first and others else listed(away)
    environment = fleet.environment
    if options.plan or not (options.yes or environment.interactive):
        raise Refused(f"cannot reach {listed(away)}; no changes were made", hint=f"power on {order}")
    left = _switch_on(fleet, away, last, options)
    by_hand = f"power on {order if len(left) == len(away) else listed(left)} now; " if left else ""
    present_aside(f"{by_hand}waiting up to {duration(seconds)} for {listed(away)}")
    end = environment.monotonic() + seconds
    while away:
        if environment.monotonic() >= end:
            raise Refused(
                f"timed out waiting for {listed(away)}; no changes were made",
                hint=f"to continue without {away[0]}, add --accept {SITE_NODE_SILENT}:{away[0]}=REASON",
            )
        environment.pause(_PAUSE)
        there = {node.name for node in fleet.facts().responding_nodes}
        last = last or (last_shutdown(copies.look(site_of(fleet)).runs) if there else None)
        away = _missed([name for name in away if name not in there], last, options)


def _switch_on(fleet: Fleet, away: Sequence[str], last: Recorded | None, options: ChangeOptions) -> list[str]:
    """Switch on those of the nodes *away* that have a BMC, and return those that are left to hands.

    Each passes what ``node.power on`` asks for. While no node answers, nobody can say that quorum was not set by hand
    since; that all were switched off together says the journal of the shutdown.
    """
    entries = {entry.name: entry for entry in fleet.entries}
    able = [name for name in away if entries[name].bmc is not None]
    if not able:
        return list(away)
    consent(f"Power on {listed(able)} through the BMC?", yes=options.yes, environment=fleet.environment)
    vouched = last[0].header.id if last and len(away) == len(entries) else ""
    left = [name for name in away if name not in able]
    for name in able:
        one, doubt = replace(fleet, targets=(entries[name],), named=True), f"{EXPECTED_VOTES_SET_BY_HAND}:{name}"
        try:
            refusals = power(one, "on", confirm="", plan=True).refusals if vouched else ()
            accept = [f"{doubt}=run {vouched} powered off all nodes"] if doubt in refusals else []
            power(one, "on", confirm=name, plan=False, accept=accept)
        except PvefleetError as error:
            present_aside(f"could not power on {name}: {error.message}")
            left.append(name)
    return left


def _close(fleet: Fleet, run: KnownRun, before: Premise, options: ChangeOptions) -> None:
    """Bring the shutdown's run to its end, once all nodes were off: whoever saw that could tell no node.

    Nothing is done by that. One that has stopped midway stays open, and keeps this out.
    """
    if run.closed:
        return
    facts = fleet.facts()
    if facts.responding_nodes and site_checks.went_off(facts, nodes=tuple(before.boots), boots=before.boots).met:
        resume_run(fleet, run.header.id, replace(options, yes=True, accept=()))
