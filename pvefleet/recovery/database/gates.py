"""The checks before and after a node's database is replaced."""

from __future__ import annotations

from pvefleet.cluster.detached_tasks import task_on
from pvefleet.cluster.verdict import MET, Verdict, failed_permanently, unmet
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.database_check import DATABASE_CHECK
from pvefleet.facts.detached import TASKS
from pvefleet.recovery.database import decision, sources
from pvefleet.recovery.database.swap_program import DONE, EXIT_UNCHANGED, ROLLED_BACK

TASK = "repair-db"
"""The name of the detached task on the node."""


def node_named(facts: ClusterFacts, name: str) -> NodeFacts:
    """Return the facts of the node that has this name in hosts.toml."""
    return next(node for node in facts.nodes if node.name == name)


def can_stop_pmxcfs(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that the HA watchdog of *node* can be released, and that corosync is running if it is a cluster member."""
    blocker = next(decision.node_blockers(facts, node_named(facts, node)), None)
    return unmet(blocker.message) if blocker else MET


def has_supplying_peer(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that another node would fill an empty database on *node*."""
    peers = sources.supplying_peers(facts, node_named(facts, node))
    return MET if peers else unmet(f"no other node can supply a database to {node}")


def has_no_other_source(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that every other member is still confirmed down, or still unable to load its own database."""
    blocker = next(decision.peer_blockers(facts, node_named(facts, node)), None)
    return unmet(blocker.message) if blocker else MET


def is_repaired(facts: ClusterFacts, *, node: str, repair: str) -> Verdict:
    """Check that pmxcfs has started on the new database, and that the repair has nothing left to do."""
    return _has_ended_in(facts, node, repair, (DONE,), f"the database of {node} has not been replaced")


def has_old_database(facts: ClusterFacts, *, node: str, repair: str) -> Verdict:
    """Check that the repair has not replaced the database, or has put the old one back, and is no longer running."""
    return _has_ended_in(facts, node, repair, ("", ROLLED_BACK), f"{node} still has the new database")


def _has_ended_in(facts: ClusterFacts, node: str, repair: str, states: tuple[str, ...], otherwise: str) -> Verdict:
    """Check the state that the task has left. A failure after which the node is unchanged counts as a refusal."""
    node_facts, task = node_named(facts, node), task_on(facts, node=node, task=TASK)
    check = node_facts[DATABASE_CHECK].value
    if task and task.running:
        return unmet(f"{node}: {task.last_line or 'the repair has started'}")
    if check is None or node_facts[TASKS].value is None:
        return unmet(f"the state of the repair on {node} could not be read")
    is_half_done = repair in check.repairs and sources.has_defect(check.copy, "interrupted")
    if check.repairs.get(repair, "") in states and not is_half_done:
        return MET
    if task and task.failure:
        return failed_permanently(f"{node}: {task.failure}", undone=task.exit == EXIT_UNCHANGED)
    return Verdict(False, otherwise, final=True, needs_second_poll=True)


def is_intact(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that pmxcfs is running on *node*, and that its database has no defects."""
    node_facts = node_named(facts, node)
    check = node_facts[DATABASE_CHECK].value
    if check is None:
        return unmet(f"the database of {node} could not be checked")
    if check.copy.defects:
        return unmet(f"the database of {node} is damaged: {check.copy.defects[0]}")
    return MET if sources.is_mounted(node_facts) else unmet(f"/etc/pve is not mounted on {node}")
