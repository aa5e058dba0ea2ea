"""Steps that shut down and start the whole cluster: guests group by group on all nodes in parallel, then nodes."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from pvefleet.core.formatting import count, listed
from pvefleet.engine import expected_findings
from pvefleet.engine.commands import Command
from pvefleet.engine.guard import BASE, CLUSTER_LOCK
from pvefleet.engine.journal import Entry
from pvefleet.engine.reports.runs import RunState
from pvefleet.engine.steps import ActionStep, OnResume, Revert, VerificationStep
from pvefleet.features.cluster_power import cluster_checks
from pvefleet.features.cluster_power.cluster_checks import BootIds
from pvefleet.features.cluster_power.startup_order import StartGroup, group_name, provider_level
from pvefleet.features.guests.steps import guest_state, start_stop
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.maintenance import node_outage
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import MET, Check, Verdict, unmet

_TIMEOUT = 600.0
_TASK_WAIT_SECONDS = 900.0
"""Seconds to wait for a task that is still running on a node."""
_SECONDS = 15.0
_STABLE_SECONDS = 5.0
"""Seconds for which the nodes must stay unresponsive after a power-off, or the membership stable after a start."""

# The run's lock would survive the power-off in /etc/pve, and it cannot be removed without quorum.
_UNLOCK = f"""\
IFS='\t' read -r run _ <{BASE}/lease && [ "$(timeout 3 cat {CLUSTER_LOCK}/owner 2>/dev/null)" = "$run" ] || exit 0
timeout 5 rm -f {CLUSTER_LOCK}/owner
# A lock that stays must not prevent the power-off. A later run removes it.
timeout 5 rmdir {CLUSTER_LOCK} || true
"""


# After the last node is off, no node can be told that the run has ended. So the last node records the end in its own
# journal.
_END = Entry(0, 10**6, "AT", "", RunState.DONE, "the last node went off").line.replace(":0,", ":'$epoch',", 1)
_CLOSE = f"""\
IFS='\t' read -r run epoch _ <{BASE}/lease || exit 0
echo '{_END}' | sed "s/AT/$(date -u +%FT%TZ)/" >>"{BASE}/runs/$run/journal"
"""


def shutdown_step(
    group: StartGroup, boots: BootIds, *, force: bool, gate: Sequence[Check], undo: ActionStep
) -> ActionStep:
    """Return the step that shuts a group down.

    Args:
        group: the guests.
        boots: each node's boot ID.
        force: stop a guest that does not shut down within its timeout.
        gate: additional gates.
        undo: the step that starts the group again.
    """
    guests = group.guests
    return start_stop.stop_step(
        {guest.place: guest.startup.shutdown_timeout for guest in guests},
        id=f"down/{group_name(group)}",
        title=f"shut down {_shown(group)}",
        gate=gate,
        force=force,
        done=(partial(cluster_checks.guests_are_off, guests=guests, boots=boots),),
        parallel=True,
        revert=Revert.on_abort(undo),
    )


def start_step(
    group: StartGroup,
    *,
    key: str,
    last: bool = False,
    before: Sequence[Command] = (),
    promises: Sequence[GuestPromise] = (),
) -> ActionStep:
    """Return the step that starts a group. A guest that fails to start does not block the others.

    Args:
        group: the guests.
        key: distinguishes the step's tasks from those of other runs.
        last: no group follows, so the ``up=`` delay is skipped.
        before: commands that run first.
        promises: what must hold at the end of the step.
    """
    guests = group.guests
    starts = tuple(
        start_stop.start_after_boot(guest.place, task=cluster_checks.start_task_name(guest, key)) for guest in guests
    )
    return start_stop.start_step(
        starts,
        id=f"up/{group_name(group)}",
        title=f"start {_shown(group)}",
        gate=(
            partial(cluster_checks.all_nodes_respond, nodes=sorted({guest.node for guest in guests})),
            partial(cluster_checks.unmoved_guests_run_nowhere_else, starts=starts),
        ),
        before=before,
        check_other_nodes=False,
        check_earlier_tasks=False,
        done=(partial(cluster_checks.all_guests_running, guests=guests, key=key, strict=False),),
        settled=guest_state.promise_checks(promises),
        parallel=True,
        timeout=start_stop.BOOT_TIMEOUT + start_stop.start_timeout(starts),
        stable_for=0.0 if last else float(group.delay),
        atomic=True,
    )


def _shown(group: StartGroup) -> str:
    guests = count(len(group.guests), "guest")
    if provider_level(group):
        return f"{guests} providing a storage or the QDevice"
    return f"{guests} without a startup order" if group.order is None else f"{guests} with startup order {group.order}"


def idle_step(boots: BootIds) -> VerificationStep:
    """Return the final check of all nodes. After it, an unresponsive node may be one that this run has powered off."""
    idle = (
        partial(cluster_checks.all_nodes_respond, nodes=tuple(boots)),
        partial(cluster_checks.nothing_runs, nodes=tuple(boots), boots=boots),
        cluster_checks.watchdogs_released,
    )
    return VerificationStep(
        id="idle",
        title="verify that all nodes are reachable and no guest or task is running",
        gate=idle,
        gate_timeout=_TASK_WAIT_SECONDS,
        done=idle,
        timeout=_TIMEOUT,
        on_resume=OnResume.TRUST_JOURNAL,
        supersedes_if=partial(cluster_checks.any_was_powered_off, boots=boots),
    )


def power_off_step(name: str, nodes: Sequence[str], still_on: Sequence[str], boots: BootIds) -> ActionStep:
    """Return the step that powers off *nodes* in parallel.

    Args:
        name: the part of the step id after ``off/``.
        nodes: the nodes to power off.
        still_on: all nodes that are still on before the step, including *nodes*.
        boots: each node's boot ID.
    """
    stay = tuple(node for node in still_on if node not in nodes)
    all_respond = (partial(cluster_checks.all_nodes_respond, nodes=stay),) if len(still_on) == len(boots) else ()
    note = "record the end of the run in its journal"
    end = Command(nodes[-1], ("/bin/sh", "-c", _CLOSE, "pvefleet-close"), _SECONDS, note=note)
    return ActionStep(
        id=f"off/{name}",
        title=f"power off {listed(nodes)}",
        gate=(
            *all_respond,
            partial(cluster_checks.nothing_runs, nodes=still_on, boots=boots),
            cluster_checks.watchdogs_released,
        ),
        gate_timeout=_TASK_WAIT_SECONDS,
        parallel=True,
        act=(
            Command(nodes[0], ("/bin/sh", "-c", _UNLOCK, "pvefleet-unlock"), _SECONDS, note=f"rmdir {CLUSTER_LOCK}"),
            *(node_outage.power_off(node) for node in nodes),
            *((end,) if len(still_on) == len(nodes) else ()),
        ),
        done=(partial(cluster_checks.were_powered_off, nodes=nodes, boots=boots),),
        timeout=_TIMEOUT,
        expects=expected_findings.cluster_shutdown(*nodes),
        stable_for=_STABLE_SECONDS,
    )


def wait_for_cluster_step(excluded: Sequence[str]) -> VerificationStep:
    """Return the step that waits until all nodes except *excluded* are connected members with a writable /etc/pve."""
    return VerificationStep(
        id="together",
        title="wait for quorum, the corosync links and a writable /etc/pve",
        done=(partial(cluster_checks.cluster_has_formed, except_nodes=excluded),),
        steady=cluster_health.ring_ids,
        timeout=_TIMEOUT,
        expects=expected_findings.CLUSTER_START,
        stable_for=_STABLE_SECONDS,
    )


def wait_for_storages_step(level: int, storages: Sequence[str]) -> VerificationStep:
    """Return the step that waits until the providers of one *level* have booted and serve their *storages*."""
    return VerificationStep(
        id=f"storages/{level}",
        title=f"wait for storage {listed(storages)} to become active",
        done=(partial(_are_active, names=tuple(storages)),),
        timeout=_TIMEOUT,
    )


def _are_active(cluster: Cluster, *, names: Sequence[str]) -> Verdict:
    for node in cluster.responding_nodes:
        for storage in node.storage_states.value:
            if storage.name in names and storage.status not in ("active", "disabled"):
                return unmet(f"storage {storage.name} is not active on {node.name}")
    return MET
