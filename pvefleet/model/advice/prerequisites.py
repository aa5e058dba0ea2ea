"""Put a prerequisite in front of each fix whose command would be refused in the cluster's current state.

A check knows the cause of its own finding, but not what else is wrong. Quorum, offline nodes and open runs affect the
fixes of all reports and refusals alike, so they are handled here.
"""

from __future__ import annotations

from pvefleet.core.advice import Fix, NextStep, manual_step, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.guests import LOCK_MAY_BE_IN_USE
from pvefleet.core.findings.pmxcfs import PMXCFS_READ_ONLY
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.core.task_traits import traits_of
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.model.membership import is_split_without_quorum, membership
from pvefleet.model.nodes.reinstalled import reinstalled_nodes
from pvefleet.model.nodes.separated import separated_nodes
from pvefleet.model.replicas.unreplicated import endangered_by_power_on, is_power_on_unchecked, rejoin_protection_fix
from pvefleet.model.runs import open_run


def with_prerequisite(facts: ClusterFacts, finding: Finding, planned_task: str) -> Finding:
    """Return *finding* with a fix that begins with whatever must be done before its command is accepted.

    A command that repeats the *planned_task* is left alone: the plan's own findings list the blockers of that task.
    """
    # This fix states its own condition.
    steps = () if finding.code == LOCK_MAY_BE_IN_USE else finding.advice
    first = next(filter(None, (_prerequisite(facts, step) for step in steps if step.task != planned_task)), ())
    # One report may be derived from another, whose fixes already begin with the prerequisite.
    if not first or first[-1].command == finding.commands[0]:
        return finding
    return finding.with_advice((*first, *finding.advice))


def missing_nodes(facts: ClusterFacts) -> list[str]:
    """Return the nodes of the nodelist that are unreachable or outside the main partition."""
    members = membership(facts)
    unreachable = {node.name for node in facts.nodes if not node.responded}
    return [
        peer.name
        for peer in members.peers
        if peer.name in unreachable or (members.main is not None and peer.nodeid not in members.main.members)
    ]


def _prerequisite(facts: ClusterFacts, step: NextStep) -> Fix:
    """Return what must be done before the command of *step* is accepted."""
    needs = traits_of(step.task).needs
    if not needs:
        return ()
    if step.task == "cluster.add-link" and is_split_without_quorum(facts):
        needs = "lease"
    members = membership(facts)
    if needs != "lease" and members.main is not None and not members.main.quorate:
        return remark("First restore quorum"), pvefleet_step("Check the cluster", TaskCall("cluster.status"))
    named = {name for argument in step.arguments for name in argument.split(",")} & {
        peer.name for peer in members.peers
    }
    missing = [
        name
        for name in missing_nodes(facts)
        if needs == "all nodes" or (needs == "named nodes" and (name in named or not named))
    ]
    if missing:
        return return_of_nodes(facts, missing)
    if first := open_run.step_before(facts, step.task):
        return (first,)
    # A rescue must not wait for this: /etc/pve is briefly read-only after every change of the membership.
    return _restart_of_read_only_pmxcfs(facts) if step.task == "replication.run" else ()


def _restart_of_read_only_pmxcfs(facts: ClusterFacts) -> Fix:
    for node in facts.responding_nodes:
        if node.is_known_quorate and (state := node.pmxcfs.or_none) and state.mounted and not state.writable:
            return remark(f"/etc/pve on {node.name} is read-only"), *PMXCFS_READ_ONLY.finding(node.name, "").advice
    return ()


def power_on_caution(facts: ClusterFacts, missing: list[str]) -> Fix:
    """Return the steps that replace the advice to bring the *missing* nodes back; none if that cannot lose data."""
    for node in missing:
        if protection := rejoin_protection_fix(facts, node):
            return protection
        if any(guest.confirmed for guest in endangered_by_power_on(facts).get(node, ())):
            text = f"This needs {node}, but keep {node} powered off until its unreplicated data is protected"
            return (pvefleet_step(text, TaskCall("runbook.run lost-node --set", f"node={node}")),)
        if is_power_on_unchecked(facts, node):
            text = f"This needs {node}. Before you power {node} on, check whether that would overwrite its data"
            return (pvefleet_step(text, TaskCall("cluster.status")),)
    return ()


def return_of_nodes(facts: ClusterFacts, missing: list[str]) -> Fix:
    """Return how to get the *missing* nodes back. Powering a node on is not advised while that may lose data."""
    if caution := power_on_caution(facts, missing):
        return caution
    if reinstalled := next((node for node in missing if node in reinstalled_nodes(facts)), ""):
        text = f"First join the reinstalled node {reinstalled} again. Run the pre-checks"
        return (pvefleet_step(text, TaskCall("-H", reinstalled, "cluster.preflight")),)
    if separated := next((node for node in missing if node in separated_nodes(facts)), ""):
        text = f"First join the separated node {separated} again, or finish its removal. Show both procedures"
        return (pvefleet_step(text, TaskCall("cluster.status")),)
    return manual_step(f"First bring {listed(missing)} back"), pvefleet_step(
        "Check the nodes", TaskCall("cluster.nodes")
    )
