"""Write the marker of a cluster shutdown on the nodes, and advance its state. The agent and the status read it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

from pvefleet.core.advice import NextStep, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.site import SITE_AUTO_START_WITHOUT_AGENT
from pvefleet.core.release import VERSION
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.commands import Command
from pvefleet.engine.guard import BASE
from pvefleet.engine.steps import ActionStep, Revert
from pvefleet.facts.agent import black_box
from pvefleet.facts.runs.last_shutdown import MARKER_FILE, MAX_WAIT_HOURS, StartState
from pvefleet.features.cluster_power.cluster_checks import all_guests_running, all_nodes_respond
from pvefleet.features.cluster_power.startup_order import ClusterGuest
from pvefleet.features.guests.steps import guest_state
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.model.cluster import Cluster
from pvefleet.model.runs.last_shutdown import marked_shutdown, marker_of
from pvefleet.model.verdict import MET, Check, Verdict, unmet

_SECONDS = 15.0

_HEAD = f"""\
umask 077
file={MARKER_FILE} now=$(date +%s) marked= state= boot= written=0 earlier=
read -r this_boot </proc/sys/kernel/random/boot_id
[ ! -s "$file" ] || read -r marked state boot written earlier <"$file"
store() {{ echo "$@" >"$file.$$" && sync "$file.$$" && mv -T "$file.$$" "$file" && sync "${{file%/*}}"; }}
"""

_MARK = f"""\
{_HEAD}\
run=$1
[ -n "$run" ] || read -r run _ <{BASE}/lease || exit
IFS=. read -r waited _ </proc/uptime
[ "$now" -lt "$written" ] || [ $((now - written)) -gt "$waited" ] || waited=$((now - written))
# If power fails again before the cluster has been started, the next start must also reverse the earlier shutdown.
case $state in {StartState.DONE} | {StartState.EXPIRED}) marked= earlier= ;; esac
[ "$waited" -le {MAX_WAIT_HOURS * 3600} ] || marked= earlier=
[ "$marked" != "$run" ] || marked=
# Without a capable agent, a request could take effect much later, when one is installed.
state=$2
grep -qsF "$file" {black_box.FOLDER}/if-due || state={StartState.MANUAL}
store "$run" "$state" "$this_boot" "$now" $marked $earlier
"""

ADVANCE = f"""\
{_HEAD}\
run=$1
[ -n "$run" ] || read -r run _ <{BASE}/lease || exit
[ "$marked" = "$run" ] || boot=$this_boot written=$now earlier=
[ "$2" != {StartState.STARTING} ] || boot=$this_boot written=$now
store "$run" "$2" "$boot" "$written" $earlier
"""
"""Sets a node's marker to another state. Arguments: the shutdown's run as for :func:`mark_argv`, and the state."""


def mark_argv(run: str, *, auto_start: bool) -> tuple[str, ...]:
    """Return the command that marks a node as shut down by *run*; if that is empty, by the run that holds the lease."""
    return ("/bin/sh", "-c", _MARK, "pvefleet-mark", run, StartState.REQUESTED if auto_start else StartState.MANUAL)


def mark_step(
    nodes: Sequence[str],
    guests: Sequence[ClusterGuest],
    *,
    auto_start: bool,
    gate: Sequence[Check] = (),
    promises: Sequence[GuestPromise] = (),
) -> ActionStep:
    """Return the step of a shutdown that writes the markers. Its undo withdraws them if the *guests* run again.

    The undo also verifies *promises*.
    """
    withdraw = advance_step(
        "", StartState.DONE, nodes, title="withdraw the record of the shutdown", owed=guests, promises=promises
    )
    title = "record the shutdown on the nodes" + (" and request an automatic start" if auto_start else "")
    argv = mark_argv("", auto_start=auto_start)
    return ActionStep(
        id="record",
        title=title,
        gate=tuple(gate),
        parallel=True,
        act=tuple(Command(node, argv, _SECONDS, note=f"write {MARKER_FILE}") for node in nodes),
        done=(partial(_are_marked_in_this_boot, nodes=tuple(nodes)),),
        timeout=_SECONDS,
        revert=Revert.on_abort(withdraw),
    )


def advance_step(
    run: str,
    state: StartState,
    nodes: Sequence[str],
    *,
    title: str,
    owed: Sequence[ClusterGuest] = (),
    promises: Sequence[GuestPromise] = (),
) -> ActionStep:
    """Return the step that sets the markers of the shutdown *run* to *state*.

    The step is skipped while one of the *owed* guests is not running, and it verifies *promises*.
    """
    start = pvefleet_step("Start the remaining guests", TaskCall("cluster.start"))
    return ActionStep(
        id=f"record/{state}",
        title=title,
        gate=(),
        parallel=True,
        act=_advance_commands(run, state, nodes),
        done=(partial(_have_state, nodes=tuple(nodes), states=(state, StartState.DONE), run=run),),
        settled=guest_state.promise_checks(promises),
        data_checks=(partial(_owes_no_start, nodes=nodes, guests=owed),) if owed else (),
        repair=(start,) if owed else (),
        timeout=_SECONDS,
        atomic=True,
    )


def _advance_commands(run: str, state: StartState, nodes: Sequence[str]) -> tuple[Command, ...]:
    argv = ("/bin/sh", "-c", ADVANCE, "pvefleet-mark", run, state)
    return tuple(Command(node, argv, _SECONDS, note=f"update {MARKER_FILE}") for node in nodes)


def starting_commands(guests: Sequence[ClusterGuest]) -> tuple[Command, ...]:
    """Return the commands before an undo starts *guests*, so that the status reports the shutdown if one stays off."""
    return _advance_commands("", StartState.STARTING, sorted({guest.node for guest in guests}))


def _owes_no_start(cluster: Cluster, *, nodes: Sequence[str], guests: Sequence[ClusterGuest]) -> Verdict:
    """Check that the guests are running, if an undo has tried to start them or a node has been powered off."""
    shutdown = marked_shutdown(cluster)
    is_untouched = shutdown is None or not (shutdown.rebooted or shutdown.state is StartState.STARTING)
    if is_untouched and all_nodes_respond(cluster, nodes=nodes).met:
        return MET
    return all_guests_running(cluster, guests=guests, key="")


def _are_marked_in_this_boot(cluster: Cluster, *, nodes: Sequence[str]) -> Verdict:
    shutdown = marked_shutdown(cluster)
    if shutdown is not None and shutdown.rebooted.intersection(nodes):
        return unmet("the nodes still have the record of an earlier shutdown")
    return _have_state(cluster, nodes=nodes, states=(StartState.MANUAL, StartState.REQUESTED))


def _have_state(cluster: Cluster, *, nodes: Sequence[str], states: Sequence[StartState], run: str = "") -> Verdict:
    """Check the markers of those *nodes* that respond. The others learn the state from them later."""
    responding = [node for node in cluster.responding_nodes if node.name in nodes]
    for node in responding:
        marker = marker_of(node)
        if marker is None or marker.state not in states or run not in ("", marker.run):
            return unmet(f"{MARKER_FILE} on {node.name} has not been written")
    return MET if responding else unmet("no node is reachable")


def standby_remarks(standbys: Sequence[str]) -> Iterator[NextStep]:
    """Yield what an automatic start needs, if the cluster has *standbys*."""
    for name in standbys:
        yield remark(
            f"the agent starts no guest unless it can read the standby {name} through a hosts.toml on its node"
        )


def auto_start_findings(cluster: Cluster, *, blocking: bool = False) -> Iterator[Finding]:
    """Yield a finding if no node could carry out an automatic start.

    With *blocking*, the finding refuses the shutdown until it is accepted.
    """
    versions = {node.agent_version for node in cluster.responding_nodes if node.agent_version}
    if VERSION not in versions:
        problem = f"no node has version {VERSION} of the agent" if versions else "the agent was not found on any node"
        message = f"the cluster may not start automatically: {problem}"
        yield replace(SITE_AUTO_START_WITHOUT_AGENT.finding(cluster.name or "cluster", message), acceptable=blocking)
