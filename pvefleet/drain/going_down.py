"""A node that goes down on purpose: can the others do without it, and is it safe to let it go right now?"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from pvefleet.cluster import cluster_health, votes
from pvefleet.cluster.membership import membership
from pvefleet.cluster.verdict import MET, Check, Verdict, first_unmet, unmet
from pvefleet.core.finding import Finding
from pvefleet.corosync.restart_corosync import two_alone
from pvefleet.drain import ceph_steps
from pvefleet.drain.emptying import verdict_findings, verdicts_in_turn
from pvefleet.drain.guest_verdicts import Wish
from pvefleet.engine.guard import BASE
from pvefleet.engine.procedure import Command
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.drain import REBOOT_COSTS_QUORUM, STANDS_ON_NODE

_NOTICE = 3
"""Seconds until a node goes down: the login that has asked for it ends before."""
_SECONDS = 15.0

# An LRM that is asked to stop leaves its disarm mode and arms the watchdog again. With the shutdown policy freeze, it
# then waits without a timeout for the disarmed CRM. Killing an LRM that holds no watchdog resets no node.
_KILL_DISARMED_LRM = (
    'timeout 5 grep -q \'"mode" *: *"disarm"\' /etc/pve/local/lrm_status && [ ! -e /run/watchdog-mux.active ]'
    " && systemctl kill --signal=KILL pve-ha-lrm"
)


def findings(
    facts: ClusterFacts, nodes: Sequence[str], wish: Wish, *, here: str, command: Sequence[str]
) -> Iterator[Finding]:
    """Yield the findings that block taking *nodes* down one at a time.

    Args:
        here: the name of the host that pvefleet runs on.
        command: the task and its arguments, without the options of *wish*, for fixes that repeat it.
    """
    turns = verdicts_in_turn(facts, nodes, wish)
    yield from dict.fromkeys(
        finding for node, verdicts in turns for finding in verdict_findings(facts, node, verdicts, wish, command)
    )
    if two_alone(facts):
        subject = facts.cluster or "cluster"
        yield REBOOT_COSTS_QUORUM.finding(subject, "while one of the two nodes is down, the other node is not quorate")
    else:
        yield from dict.fromkeys(finding for node in nodes for finding in votes.stop_findings(facts, node))
    for node in (one for one in facts.responding_nodes if one.name in nodes):
        if node.machine.value and node.machine.value.hostname == here:
            yield STANDS_ON_NODE.finding(node.name, f"cannot shut down {node.name}: this command is running on it")
    yield from ceph_steps.findings(facts, nodes)


def spared(facts: ClusterFacts, *, node: str, accepted: Sequence[str]) -> Verdict:
    """Does everybody else keep quorum without *node*? Or is it one of two, with that accepted and no watchdog armed?

    A QDevice counts only with the votes that it casts now.
    """
    verdict = votes.may_stop(facts, node=node)
    if verdict.met or not two_alone(facts) or not any(one.startswith(f"{REBOOT_COSTS_QUORUM}:") for one in accepted):
        return verdict
    armed = [name for name in cluster_health.armed_nodes(facts) if name != node]
    return (
        unmet(f"{armed[0]} would lose quorum without {node}, and its armed watchdog would reset it") if armed else MET
    )


def booted_again(facts: ClusterFacts, *, node: str, since: str) -> Verdict:
    """Has the node been booted since it had that boot id?"""
    seen = next((one for one in facts.nodes if one.name == node), None)
    machine = seen.machine.value if seen else None
    if machine is None:
        return unmet(f"{node} is unreachable")
    return MET if machine.boot_id != since else unmet(f"{node} has not rebooted yet")


def done_before(facts: ClusterFacts, *, checks: tuple[Check, ...], node: str, since: str) -> Verdict:
    """Do the checks of a step hold that comes before the reboot? Once that is over, nobody asks any more."""
    return MET if booted_again(facts, node=node, since=since).met else first_unmet(checks, facts)


def gone(facts: ClusterFacts, *, node: str) -> Verdict:
    """Does the node answer no more, and have the others formed without it?"""
    if any(one.name == node for one in facts.responding_nodes):
        return unmet(f"{node} is still reachable")
    members = membership(facts)
    peer = members.by_name(node)
    there = members.main is not None and peer is not None and peer.nodeid in members.main.members
    return unmet(f"{node} is still in the corosync membership") if there or members.main is None else MET


def reboot(node: str) -> Command:
    """Return the command that reboots a node in a moment."""
    argv = ("systemd-run", "--quiet", f"--on-active={_NOTICE}", "systemctl", "reboot")
    return Command(node, argv, _SECONDS, note="systemctl reboot")


def power_off(node: str) -> Command:
    """Return the command that switches a node off in a moment. It takes no lease along, which would keep others out."""
    script = f"{_KILL_DISARMED_LRM}; rm -f {BASE}/lease; sync; exec systemctl poweroff"
    argv = ("systemd-run", "--quiet", f"--on-active={_NOTICE}", "/bin/sh", "-c", script)
    return Command(node, argv, _SECONDS, note="systemctl poweroff")
