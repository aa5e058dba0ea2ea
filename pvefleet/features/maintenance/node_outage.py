"""Checks and commands for a planned reboot or power-off: can the cluster spare the node, and is it safe now?"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from functools import partial

from pvefleet.core.advice import Fix, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.drain import REBOOT_LOSES_QUORUM, RUNNING_ON_TARGET_NODE
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.commands import Command
from pvefleet.engine.guard import BASE
from pvefleet.engine.procedure import Traits
from pvefleet.features.corosync.restart_corosync import is_two_node_without_qdevice
from pvefleet.features.guests.steps import guest_state
from pvefleet.features.guests.steps.provider_gate import with_provider_gate
from pvefleet.features.maintenance import ceph_steps, unplanned_guests
from pvefleet.features.maintenance.checks import ha_guests_have_left
from pvefleet.features.maintenance.drain_plan import DrainPlan, findings_in_turn
from pvefleet.features.maintenance.options import DrainOptions
from pvefleet.model import cluster_health
from pvefleet.model.advice.votes import missing_votes_fix
from pvefleet.model.cluster import Cluster
from pvefleet.model.quorum import votes
from pvefleet.model.quorum.expected_votes import online_nodes
from pvefleet.model.verdict import MET, Check, Verdict, unmet

TRAITS = Traits(
    depends_on=("quorum", "version", "guest_processes"),
    members_only=True,
    edits_cluster_files=False,
    step_guard=with_provider_gate,
)
_DELAY_SECONDS = 3
"""The delay in seconds before a node goes down, so that the SSH session that requested it can end first."""
_DELAYED = ("systemd-run", "--quiet", f"--on-active={_DELAY_SECONDS}", "--timer-property=AccuracySec=100ms")
"""By default, a systemd timer may elapse up to a minute late, long after the last gate."""
_SECONDS = 15.0

# An LRM that is asked to stop leaves its disarm mode and arms the watchdog again. With the shutdown policy freeze, it
# then waits without a timeout for the disarmed CRM. Killing an LRM that holds no watchdog resets no node.
_KILL_DISARMED_LRM = (
    'timeout 5 grep -q \'"mode" *: *"disarm"\' /etc/pve/local/lrm_status && [ ! -e /run/watchdog-mux.active ]'
    " && systemctl kill --signal=KILL pve-ha-lrm"
)


def findings(
    cluster: Cluster,
    nodes: Sequence[str],
    options: DrainOptions,
    *,
    here: str,
    command: Sequence[str],
    idle: Collection[str] = (),
) -> Iterator[Finding]:
    """Yield the findings that block taking *nodes* down one at a time.

    Args:
        here: the name of the host that pvefleet runs on.
        command: the task and its arguments, without the options of *options*, for fixes that repeat it.
        idle: nodes that are expected to be skipped, so that their guests may be unable to leave.
    """
    yield from dict.fromkeys(findings_in_turn(cluster, nodes, options, command, idle, powers_off=True))
    if is_two_node_without_qdevice(cluster):
        subject = cluster.name or "cluster"
        message = "while one of the two nodes is down, the other node is not quorate"
        yield REBOOT_LOSES_QUORUM.finding(subject, message, fix=missing_votes_fix(cluster))
    else:
        yield from dict.fromkeys(finding for node in nodes for finding in votes.corosync_stop_findings(cluster, node))
    for name, machine in cluster.machines.items():
        if name in nodes and machine.hostname == here:
            yield RUNNING_ON_TARGET_NODE.finding(name, f"cannot shut down {name}: this command is running on it")
    yield from ceph_steps.findings(cluster, nodes)


def cluster_can_spare(cluster: Cluster, *, node: str, accepted: Sequence[str]) -> Verdict:
    """Check that the other nodes keep quorum without *node*. A QDevice counts only with the votes it casts now.

    In a two-node cluster, the check also passes if the loss of quorum was accepted and no other watchdog is armed.
    """
    verdict = votes.keeps_quorum_without(cluster, node=node)
    if (
        verdict.met
        or not is_two_node_without_qdevice(cluster)
        or not any(key.startswith(f"{REBOOT_LOSES_QUORUM}:") for key in accepted)
    ):
        return verdict
    armed = [name for name in cluster_health.armed_nodes(cluster) if name != node]
    return (
        unmet(f"{armed[0]} would lose quorum without {node}, and its armed watchdog would reset it") if armed else MET
    )


def outage_gate(drain: DrainPlan, accepted: Sequence[str], targets: Sequence[Collection[str]]) -> tuple[Check, ...]:
    """Return the checks before a drained node goes down. *targets* is as for :func:`unplanned_guests.nothing_runs`."""
    return (
        cluster_health.all_nodes_are_members,
        cluster_health.all_links_connected,
        partial(cluster_can_spare, node=drain.node, accepted=accepted),
        partial(ha_guests_have_left, node=drain.node),
        partial(guest_state.guests_as_promised, promises=drain.promises, open_run=True),
        partial(unplanned_guests.nothing_runs, node=drain.node, targets=targets),
        partial(ceph_steps.ceph_can_spare, node=drain.node, accepted=accepted),
    )


def has_rebooted(cluster: Cluster, *, node: str, since: str) -> Verdict:
    """Check that the node's boot ID is no longer *since*."""
    machine = cluster.machines.get(node)
    if machine is None:
        return unmet(f"{node} is unreachable")
    return MET if machine.boot_id != since else unmet(f"{node} has not rebooted yet")


def no_return_advice(node: str) -> Fix:
    """Return what to try if *node* does not return from its reboot."""
    return (
        pvefleet_step(
            f"{node} may still be booting or waiting for input on its console", TaskCall("node.power", node, "status")
        ),
        pvefleet_step(
            "", TaskCall("runbook.run node-does-not-boot --set", f"node={node}"), condition=f"if {node} does not boot"
        ),
        pvefleet_step(
            f"the guests of {node} can keep running on other nodes; to bring them back after run.clean",
            TaskCall("node.undrain", node),
        ),
    )


def is_offline(cluster: Cluster, *, node: str) -> Verdict:
    """Check that *node* no longer responds and that the other nodes have formed a membership without it."""
    if cluster.responding_node(node):
        return unmet(f"{node} is still reachable")
    may_be_member = cluster.membership.main is None or node in online_nodes(cluster)
    return unmet(f"{node} is still in the corosync membership") if may_be_member else MET


def reboot(node: str) -> Command:
    """Return the command that reboots a node after a short delay."""
    argv = (*_DELAYED, "systemctl", "reboot")
    return Command(node, argv, _SECONDS, note="systemctl reboot", delayed=True)


def power_off(node: str) -> Command:
    """Return the command that powers a node off after a short delay, removing its lease, which would block runs."""
    script = f"{_KILL_DISARMED_LRM}; rm -f {BASE}/lease; sync; exec systemctl poweroff"
    argv = (*_DELAYED, "/bin/sh", "-c", script)
    return Command(node, argv, _SECONDS, note="systemctl poweroff", delayed=True)
