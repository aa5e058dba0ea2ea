"""``cluster.shutdown`` and ``cluster.start``: build the procedures, the latter from the last shutdown's journal."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from functools import partial

from pvefleet.cli.change import ChangeOptions, run_change, run_context_for
from pvefleet.cli.consent import parse_accepts, require_consent
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.known_standbys import known_standbys
from pvefleet.cli.runs import resume_run
from pvefleet.cli.views.present import present_note
from pvefleet.core.advice import accept_step, pvefleet_step
from pvefleet.core.errors import NotUnderstood, PvefleetError, Refused, UsageError
from pvefleet.core.findings.quorum import EXPECTED_VOTES_SET_MANUALLY
from pvefleet.core.findings.site import SITE_NODE_UNREACHABLE
from pvefleet.core.formatting import duration, listed
from pvefleet.core.remote_files import run_script
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import journal_copies, lease
from pvefleet.engine.codec import Excerpt
from pvefleet.engine.guard import BASE, CLUSTER_LOCK, SET_ENVIRONMENT
from pvefleet.engine.journal import run_state as state
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.reports.runs import PlanReport, RunReport, RunState
from pvefleet.facts.runs.last_shutdown import LAST_SHUTDOWN, StartState
from pvefleet.features.cluster_power import cluster_checks
from pvefleet.features.cluster_power.emergency import record, restore
from pvefleet.features.cluster_power.emergency.record import RECORDS, NewerFormat, NodeRecord, read_records
from pvefleet.features.cluster_power.shutdown_cluster import Premise, ShutdownCluster
from pvefleet.features.cluster_power.start_cluster import StartCluster
from pvefleet.features.cluster_power.wanted_guests import guests_of_absent_nodes
from pvefleet.features.guest_power import was_running
from pvefleet.features.node_power.command import node_power
from pvefleet.model.cluster import Cluster
from pvefleet.model.nodes.standing import without_unjoined_nodes
from pvefleet.model.runs.last_shutdown import marked_shutdown

RecordedShutdown = tuple[KnownRun, Premise]
"""A ``cluster.shutdown`` run and its premise."""

_REVERTED = frozenset({RunState.UNDONE, RunState.CLEANED})
_PAUSE = 10.0
_SECONDS = 15.0
_READ = f'{SET_ENVIRONMENT}for run; do sed -s "" {BASE}/runs/"$run"/{RECORDS}/*.json; done 2>/dev/null\n'
_UNLOCK = f"""\
{SET_ENVIRONMENT}\
exec 9>>{BASE}/lock && flock -w 5 9 || exit
run= epoch=
[ ! -s {BASE}/lease ] || read -r run epoch _ <{BASE}/lease
for lease; do
  [ "$lease" != "$run/$epoch" ] || rm -f {BASE}/lease
done
owner=$(timeout 3 cat {CLUSTER_LOCK}/owner 2>/dev/null) && [ ! -s {BASE}/lease ] || exit 0
for lease; do
  [ "${{lease%/*}}" != "$owner" ] || {{ timeout 5 rm -f {CLUSTER_LOCK}/owner; timeout 5 rmdir {CLUSTER_LOCK}; }}
done
"""


def shutdown(fleet: Fleet, *, stop_rest: bool, auto_start: bool = False) -> ShutdownCluster:
    """Return the procedure that powers off the whole cluster."""
    _require_whole_cluster(fleet, "cluster.shutdown", "node.shutdown")
    nodes = tuple(entry.name for entry in fleet.entries)
    here = fleet.environment.hostname()
    return ShutdownCluster(
        nodes, stop_rest=stop_rest, here=here, key=_key(fleet), auto_start=auto_start, standbys=known_standbys(fleet)
    )


def start(fleet: Fleet, minutes: str, options: ChangeOptions, *, discard: bool = False) -> PlanReport | RunReport:
    """Wait up to *minutes* for the nodes, then start the guests that were running before the last shutdown."""
    _require_whole_cluster(fleet, "cluster.start", "node.undrain")
    if not minutes.isdecimal():
        raise UsageError(f"--wait requires a whole number of minutes, not {minutes!r}")
    known = journal_copies.read_runs(run_context_for(fleet))
    recorded = last_shutdown(known.runs)
    if not discard and (missing := _nodes_to_wait_for([name for name, _ in known.unread], recorded, options)):
        _wait(fleet, missing, recorded, 60.0 * int(minutes), options)
        # The nodes that have now responded may have a journal that records the end of the shutdown.
        known = journal_copies.read_runs(run_context_for(fleet))
    recorded = read_last_shutdown(fleet, known.runs)
    if recorded and not options.plan:
        close_shutdown(fleet, *recorded, options)
    cluster = fleet.facts(LAST_SHUTDOWN, *(was_running.SECTIONS if recorded and _absent_nodes(fleet, recorded) else ()))
    return run_change(fleet, pending_start(fleet, known.runs, cluster, discard=discard), options)


def read_last_shutdown(fleet: Fleet, known: Sequence[KnownRun]) -> RecordedShutdown | None:
    """Return the last shutdown with the node names of *fleet*. The agent does not know the names in hosts.toml."""
    last = last_shutdown(known, partial(fetch_records, fleet), partial(_is_marked_as_pending, fleet))
    return last and (last[0], last[1].with_node_names({entry.pve_name: entry.name for entry in fleet.entries}))


def _is_marked_as_pending(fleet: Fleet, run: str) -> bool:
    marked = marked_shutdown(fleet.facts(LAST_SHUTDOWN))
    return marked is not None and marked.state is not StartState.DONE and run in (marked.run, *marked.earlier)


def pending_start(fleet: Fleet, known: Sequence[KnownRun], cluster: Cluster, *, discard: bool = False) -> StartCluster:
    """Return the procedure that reverses the last shutdown, and any earlier one whose start it has interrupted.

    The facts need LAST_SHUTDOWN and, if a node has missed the shutdown, ``was_running.SECTIONS``.
    """
    last, marked = read_last_shutdown(fleet, known), marked_shutdown(cluster)
    if last and not last[1].boots and not discard:
        raise Refused(
            f"no node has a readable record of emergency shutdown {last[0].header.id}",
            hint=pvefleet_step(
                "use guest.start --was-running and ha.arm instead, then run", TaskCall("cluster.start --discard")
            ),
        )
    start = replace(start_from_shutdown(last, _key(fleet)), discard=discard)
    if last and not discard:
        start = _with_guests_of_absent_nodes(fleet, cluster, start, last)
    if marked is None or marked.state is StartState.DONE:
        return start
    while last and (last := read_last_shutdown(fleet, known[known.index(last[0]) + 1 :])):
        if last[0].header.id not in marked.earlier:
            break
        start = start.including(start_from_shutdown(last, start.key))
    return replace(start, shutdown=marked.run)


def _absent_nodes(fleet: Fleet, last: RecordedShutdown) -> list[str]:
    return [entry.name for entry in fleet.entries if entry.name not in last[1].boots]


def _with_guests_of_absent_nodes(
    fleet: Fleet, cluster: Cluster, start: StartCluster, last: RecordedShutdown
) -> StartCluster:
    """Add the guests of the nodes that missed the shutdown, such as a node that lost its power first."""
    began = datetime.fromisoformat(last[0].header.started).timestamp()
    guests, unrecorded = guests_of_absent_nodes(without_unjoined_nodes(cluster), _absent_nodes(fleet, last), began)
    ran = {guest.vmid: guest for guest in (*guests, *(start.ran or ()))}
    return replace(start, ran=tuple(ran.values()), unrecorded=unrecorded)


def _require_whole_cluster(fleet: Fleet, task: str, single: str) -> None:
    if set(fleet.targets) != set(fleet.entries):
        node = fleet.targets[0].name
        raise UsageError(
            f"{task} applies to the whole cluster",
            hint=pvefleet_step("", TaskCall(single, node), condition="for a single node"),
        )


class _ShutdownOptions(Excerpt):
    standbys: tuple[str, ...] = ()


class _EmergencyPremise(Excerpt):
    hostnames: Mapping[str, str]


def last_shutdown(
    known: Iterable[KnownRun],
    records_of: Callable[[Sequence[str]], Sequence[record.NodeRecord]] = lambda _runs: (),
    is_marked_as_pending: Callable[[str], bool] = lambda _run: False,
) -> RecordedShutdown | None:
    """Return the last cluster shutdown, unless it was reverted or a ``cluster.start`` has completed since.

    The premise of an emergency shutdown is built from the nodes' records, which *records_of* returns by run ID. An
    undo or abort that could not start the guests again leaves the nodes' markers, so that shutdown still counts.
    """
    for run in known:
        run_state = state(run.entries)
        if run.header.procedure == StartCluster.name and run_state is RunState.DONE:
            return None
        if run.header.procedure not in (ShutdownCluster.name, record.PROCEDURE) or run_state is RunState.REFUSED:
            continue
        if run_state in _REVERTED and not is_marked_as_pending(run.header.id):
            continue
        if run.header.procedure == ShutdownCluster.name:
            return run, run.premise_as(Premise)
        premise = restore.as_shutdown_premise(run.header.cluster, records_of([run.header.id]))
        return run, replace(premise, hostnames=run.premise_as(_EmergencyPremise).hostnames)
    return None


def start_from_shutdown(last: RecordedShutdown | None, key: str) -> StartCluster:
    """Return the procedure that reverses the *last* shutdown. If HA was disarmed before it, HA stays disarmed."""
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
        boots=before.boots,
        standbys=run.options_as(_ShutdownOptions).standbys,
    )


def _key(fleet: Fleet) -> str:
    return fleet.environment.nonce()[:8]


def _nodes_to_wait_for(unreachable: Sequence[str], last: RecordedShutdown | None, options: ChangeOptions) -> list[str]:
    """Return the nodes to wait for, without those that were offline before the shutdown or were accepted as absent."""
    accepts = [accept for accept in parse_accepts(options.accept) if accept.code == SITE_NODE_UNREACHABLE.code]
    left_out = {name for name in unreachable for accept in accepts if accept.subject in ("", name)}
    return [name for name in unreachable if name not in left_out and (last is None or name in last[0].header.nodes)]


def _wait(
    fleet: Fleet, unreachable: Sequence[str], last: RecordedShutdown | None, seconds: float, options: ChangeOptions
) -> None:
    """Power on the nodes that have a BMC, ask the operator to power on the others, and wait until all respond.

    A workstation that did not run the *last* shutdown reads its journal from the first node that responds.
    """
    monitors = last[1].monitors if last else ()
    unreachable = sorted(unreachable, key=lambda name: name not in monitors)
    first, others = (
        [name for name in unreachable if name in monitors],
        [name for name in unreachable if name not in monitors],
    )
    order = f"{listed(first)} (Ceph monitors) first, then {listed(others)}" if first and others else listed(unreachable)
    environment = fleet.environment
    if options.plan or not (options.yes or environment.interactive):
        raise Refused(f"cannot reach {listed(unreachable)}; no changes were made", hint=f"power on {order}")
    left = _power_on(fleet, unreachable, last, options)
    by_hand = f"power on {order if len(left) == len(unreachable) else listed(left)} now; " if left else ""
    present_note(f"{by_hand}waiting up to {duration(seconds)} for {listed(unreachable)}")
    end = environment.monotonic() + seconds
    while unreachable:
        if environment.monotonic() >= end:
            raise Refused(
                f"timed out waiting for {listed(unreachable)}; no changes were made",
                hint=(
                    accept_step(
                        f"{SITE_NODE_UNREACHABLE}:{unreachable[0]}", condition=f"to continue without {unreachable[0]}"
                    ),
                    pvefleet_step("Check why the nodes do not respond", TaskCall("cluster.nodes")),
                ),
            )
        environment.pause(_PAUSE)
        responding = {node.name for node in fleet.facts().responding_nodes}
        last = last or (last_shutdown(journal_copies.read_runs(run_context_for(fleet)).runs) if responding else None)
        unreachable = _nodes_to_wait_for([name for name in unreachable if name not in responding], last, options)


def _power_on(
    fleet: Fleet, unreachable: Sequence[str], last: RecordedShutdown | None, options: ChangeOptions
) -> list[str]:
    """Power on the nodes in *unreachable* that have a BMC, and return the nodes that must be powered on by hand.

    Each node must pass the checks of ``node.power on``. While no node responds, it cannot be checked that the expected
    votes were not lowered. That risk is accepted if the shutdown's journal shows that all nodes were powered off
    together.
    """
    entries = {entry.name: entry for entry in fleet.entries}
    able = [name for name in unreachable if entries[name].bmc is not None]
    if not able:
        return list(unreachable)
    require_consent(f"Power on {listed(able)} through the BMC?", yes=options.yes, environment=fleet.environment)
    vouched = last[0].header.id if last and len(unreachable) == len(entries) else ""
    left = [name for name in unreachable if name not in able]
    for name in able:
        single_node, doubt = (
            replace(fleet, targets=(entries[name],), named=True),
            f"{EXPECTED_VOTES_SET_MANUALLY}:{name}",
        )
        try:
            refusals = node_power(single_node, "on", confirm="", plan=True).refusals if vouched else ()
            accept = [f"{doubt}=run {vouched} powered off all nodes"] if doubt in refusals else []
            node_power(single_node, "on", confirm=name, plan=False, accept=accept)
        except PvefleetError as error:
            present_note(f"could not power on {name}: {error.message}")
            left.append(name)
    return left


def close_shutdown(fleet: Fleet, run: KnownRun, before: Premise, options: ChangeOptions) -> None:
    """Close the shutdown's run if all nodes have been off. Its process could not record the end on any node.

    This changes nothing in the cluster. A shutdown that stopped midway stays open and blocks ``cluster.start``.
    """
    if run.header.procedure == record.PROCEDURE:
        records = fetch_records(fleet, [run.header.id])
        _release_missed_leases(fleet, run, before)
        release_overridden_lock(fleet, records)
        for node_record in records:
            for note in node_record.notes:
                present_note(f"emergency shutdown of {node_record.node}: {note}")
    if run.closed or not before.boots:
        return
    cluster = fleet.facts()
    if (
        cluster.responding_nodes
        and cluster_checks.were_powered_off(cluster, nodes=tuple(before.boots), boots=before.boots).met
    ):
        resume_run(fleet, run.header.id, replace(options, yes=True, accept=()))


def _release_missed_leases(fleet: Fleet, run: KnownRun, before: Premise) -> None:
    """Release the leases of earlier runs that only nodes without an emergency job still hold.

    Such a run has ended, or was overridden, while the node was down. Its lease would block the start.
    """
    context = run_context_for(fleet)
    leases = journal_copies.read_runs(context).leases
    current = {held.run for held in leases if held.node in before.boots}
    for held in leases:
        if held.run < run.header.id and held.run not in current:
            lease.release(lease.Lease(held.run, held.epoch, held.owner), [context.nodes[held.node]], context.on_nodes)


def fetch_records(fleet: Fleet, runs: Sequence[str]) -> tuple[NodeRecord, ...]:
    """Return the records of these *runs* that the reachable nodes have, oldest run first."""
    outcomes = fleet.fan_out(
        lambda node: run_script(node, _READ, *runs, timeout=_SECONDS).text, nodes=fleet.nodes, seconds=_SECONDS
    )
    try:
        return read_records(line for outcome in outcomes for line in (outcome.value or "").splitlines())
    except NewerFormat as error:
        raise NotUnderstood(
            f"cannot read the record of run {error}: it was written by a newer version of pvefleet",
            hint="use the version of pvefleet that started the run",
        ) from error


def release_overridden_lock(fleet: Fleet, records: Sequence[NodeRecord]) -> None:
    """Remove what is left of an overridden lease: on nodes that were down, and in /etc/pve if there was no quorum.

    A run that has been resumed since has a higher epoch, and keeps its lease.
    """
    if leases := {f"{record.overridden_run}/{record.overridden_epoch}" for record in records if record.overridden_run}:
        fleet.fan_out(
            lambda node: run_script(node, _UNLOCK, *sorted(leases), timeout=_SECONDS),
            nodes=fleet.nodes,
            seconds=_SECONDS,
        )
