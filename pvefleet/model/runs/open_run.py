"""What the status can tell about the run that holds the lease, without reading its whole journal."""

from __future__ import annotations

from collections.abc import Collection

from pvefleet.core.advice import NextStep, pvefleet_step
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.core.task_traits import traits_of
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.runs.held_run import RUNS, HeldRun
from pvefleet.model.membership import membership, newest_corosync_conf

_DEAD_NODE_RESCUES = ("cluster.expected", "guest.failover", "guest.restore")
"""The tasks that confirm that a node is down, and then borrow the lease of a run that has lost that node."""


def down_nodes(facts: ClusterFacts, names: Collection[str]) -> list[str]:
    """Return those of *names* that do not respond and have left the quorate membership.

    A partition without quorum proves nothing about the other nodes, unless they cannot be quorate either.
    """
    silent = [node.name for node in facts.nodes if node.name in names and not node.responded]
    if not silent:
        return []
    members, record = membership(facts), newest_corosync_conf(facts)
    if members.main is None or record is None:
        return []
    outside = sum(peer.votes for peer in members.peers if peer.nodeid not in members.main.members)
    is_minority = record.conf.qdevice is None and 2 * outside <= sum(peer.votes for peer in members.peers)
    if not (members.main.quorate or is_minority):
        return []
    return [name for name in silent if members.by_name(name) and not members.seen_by(name)]


def lost_holders(facts: ClusterFacts, run: HeldRun) -> list[str]:
    """Return the unreachable nodes without which *run* cannot be resumed.

    A shutdown expects such nodes, and so does a reboot until one of its steps has failed.
    """
    match traits_of(run.procedure).node_power:
        case "":
            return _unreachable_holders(facts, run)
        case "reboot" if run.state in ("stopped", "stuck"):
            return down_nodes(facts, run.nodes)
    return []


def _unreachable_holders(facts: ClusterFacts, run: HeldRun) -> list[str]:
    return [node.name for node in facts.nodes if node.name in run.nodes and not node.responded]


def is_left_over(facts: ClusterFacts, run: HeldRun) -> bool:
    """Check that a node of *run* no longer has its lease. All nodes hold it until the run ends or is being aborted."""
    leases = (node.get(RUNS) for node in facts.responding_nodes if node.name in run.nodes)
    return any(seen and seen.problem is None and not (seen.or_none and seen.or_none.run == run.run) for seen in leases)


def abort_step(run: HeldRun, lost: list[str]) -> NextStep:
    """Return the step that aborts a run which has *lost* these nodes."""
    text = f"Abort the open run, which blocks other changes and cannot finish without {listed(lost)}"
    return pvefleet_step(text, TaskCall("run.clean --run", run.run))


def abort_after_rescue(run: str) -> NextStep:
    """Return the step that aborts a run whose guests were rescued from a dead node. Its plan no longer applies."""
    return pvefleet_step("Abort the open run, whose guests have been rescued", TaskCall("run.clean --run", run))


def resume_after_fix(run: str) -> NextStep:
    """Return the step that resumes a run whose step has failed more than once."""
    return pvefleet_step("resume the run", TaskCall("run.resume", run), condition="After you have fixed the cause")


def latest_held_run(facts: ClusterFacts) -> HeldRun | None:
    """Return the newest copy of the run that holds the lease. A node that was down has an older copy."""
    held = (node[RUNS].or_none for node in facts.responding_nodes if node.has(RUNS))
    return max(filter(None, held), key=lambda copy: copy.at, default=None)


def step_before(facts: ClusterFacts, task: str) -> NextStep | None:
    """Return what must be done about an open run before *task* is accepted; None if no run blocks it."""
    run = latest_held_run(facts)
    if run is None or (task in _DEAD_NODE_RESCUES and _unreachable_holders(facts, run)):
        return None
    if lost := lost_holders(facts, run):
        return abort_step(run, lost)
    if run.rescued_by:
        return abort_after_rescue(run.run)
    if is_left_over(facts, run):
        return pvefleet_step("First release the stale lease", TaskCall("run.clean --run", run.run))
    text = "First finish or abort the open run, which blocks other changes"
    return pvefleet_step(text, TaskCall("run.show", run.run))
