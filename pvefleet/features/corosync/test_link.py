"""``cluster.test-link``: temporarily drop one link's packets on one node, and verify that another link takes over.

The interface stays up because it carries other traffic too. Instead, a dedicated nftables table drops the link's UDP
port in both directions. A timer that deletes the table is armed first, and neither survives a reboot.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.findings.changes import LINK_TEST_WATCHDOG_ARMED, NO_OTHER_LINK
from pvefleet.core.findings.totem import NO_SUCH_LINK
from pvefleet.core.node_runtime.revert_timer import ARM_RUN_TIMER
from pvefleet.core.report import LinkState
from pvefleet.engine import expected_findings
from pvefleet.engine.commands import Command
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.engine.steps import ActionStep, Revert
from pvefleet.facts.host.health import LINK_TESTS
from pvefleet.features.corosync import change_checks
from pvefleet.features.corosync.link_edit import link_numbers, link_port
from pvefleet.features.corosync.sources.fallback import DROP_TABLE as _TABLE
from pvefleet.features.corosync.sources.fallback import FALLBACK
from pvefleet.features.ha import disarm_steps
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.network.links import link_rows
from pvefleet.model.quorum import votes
from pvefleet.model.quorum.timers import cluster_timers
from pvefleet.model.quorum.totem import Timers
from pvefleet.model.verdict import MET, Verdict, unmet

_UNIT = "pvefleet-test-link"
_MARGIN = 20.0
"""Seconds for which the packets stay blocked beyond the time needed to detect the link failure."""
_STABLE_SECONDS = 3.0
_POLL_TIMEOUT = 5.0

_DROP = f"""\
set -eu
{ARM_RUN_TIMER}nft delete table inet {_TABLE} 2>/dev/null || true
arm_run_timer "$3" unblocked {_UNIT} "$2" "$(command -v nft)" delete table inet {_TABLE}
nft -f - <<END
table inet {_TABLE} {{
  chain in {{ type filter hook input priority -300; policy accept; udp dport $1 drop; udp sport $1 drop; }}
  chain out {{ type filter hook output priority -300; policy accept; udp dport $1 drop; udp sport $1 drop; }}
}}
END
"""
_RESTORE = f"""\
set -u
nft delete table inet {_TABLE} 2>/dev/null && echo "$(date +%s).0 link test" >>{LINK_TESTS}
! nft list table inet {_TABLE} >/dev/null 2>&1 && systemctl stop {_UNIT}.timer 2>/dev/null
true
"""


def other_links_connected(cluster: Cluster, *, link: int) -> Verdict:
    """Check that every link except *link* is connected between all nodes."""
    record = cluster.corosync_conf
    others = [number for number in link_numbers(record.conf) if number != link] if record else []
    return change_checks.links_are_connected(cluster, links=others)


def link_is_down_only_at(cluster: Cluster, *, link: int, node: str) -> Verdict:
    """Check that *link* is down between *node* and all other nodes, as seen from both ends, and up everywhere else."""
    for row in link_rows(cluster, cluster.membership):
        if row.link != link:
            continue
        wanted = LinkState.DOWN if node in (row.source, row.target) else LinkState.CONNECTED
        if row.state is not wanted:
            return unmet(f"link {link} from {row.source} to {row.target} is {row.state}, expected {wanted}")
    return MET


def block_rule_is_active(cluster: Cluster, *, node: str) -> Verdict:
    """Check that the nftables table that drops the packets exists on *node*."""
    if cluster.node(node)[FALLBACK].value.drops_packets:
        return MET
    return unmet(f"the link test's nftables rule is not active on {node}")


def block_rule_is_removed(cluster: Cluster, *, node: str) -> Verdict:
    """Check that *node* confirms that the nftables table that drops the packets is removed."""
    state = cluster.node(node)[FALLBACK].value
    return unmet(f"the link test's nftables rule is still dropping packets on {node}") if state.drops_packets else MET


@dataclass(frozen=True, slots=True)
class LinkTestPremise:
    """The facts on which the plan of a link test depends.

    Attributes:
        disarms: the node on which the command to disarm HA runs; empty if HA is not disarmed.
    """

    timers: Timers
    port: int
    disarms: str = ""


@dataclass(frozen=True, slots=True)
class TestLink(Procedure[LinkTestPremise]):
    """Block one link on one node, verify that another link takes over, and unblock the link again."""

    name = "cluster.test-link"
    traits = Traits(members_only=True, edits_cluster_files=False)

    link: int
    node: str
    accepted: tuple[str, ...] = ()
    disarm_ha: bool = False

    @property
    def summary(self) -> str:
        return f"test failover by briefly blocking corosync link {self.link} on {self.node}"

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Yield the blockers of the test. Raise UsageError if the node does not exist."""
        if self.node not in {node.name for node in cluster.nodes}:
            raise UsageError(
                f"{self.node} is not in the cluster" if self.node else "no node was given for the link test",
                hint="pass --node with the cluster node on which to block the link",
            )
        record = cluster.corosync_conf
        if record is not None and self.link not in link_numbers(record.conf):
            yield NO_SUCH_LINK.finding(f"link{self.link}", f"corosync link {self.link} does not exist")
        others = other_links_connected(cluster, link=self.link)
        if not others.met:
            yield NO_OTHER_LINK.finding(f"link{self.link}", others.why)
        if self.disarm_ha:
            yield from disarm_steps.disarm_findings(cluster)
        else:
            armed = change_checks.watchdog_findings(cluster, LINK_TEST_WATCHDOG_ARMED)
            yield from (finding for finding in armed if finding.subject == self.node)

    def premise(self, cluster: Cluster) -> LinkTestPremise:
        """Return the timers and the link's port."""
        timers, record = cluster_timers(cluster), cluster.corosync_conf
        if timers is None or record is None:
            raise Refused("corosync.conf or the running corosync timers could not be read from any node")
        disarms = (
            votes.corosync_restart_order(cluster, ())[-1]
            if self.disarm_ha and disarm_steps.must_disarm_ha(cluster)
            else ""
        )
        return LinkTestPremise(timers, link_port(record.conf, self.link), disarms)

    def lanes(self, premise: LinkTestPremise) -> Iterator[Lane]:
        """Yield one lane that blocks the link and then unblocks it."""
        timers, link, node = premise.timers, self.link, self.node
        detection_seconds = timers.link_loss + _POLL_TIMEOUT
        seconds = math.ceil(detection_seconds + _STABLE_SECONDS + _MARGIN)
        port, restore = str(premise.port), f"restore/{node}"
        drop = Command(
            node,
            ("/bin/sh", "-c", _DROP, "pvefleet-test-link", port, str(seconds), restore),
            15.0,
            note=f"drop UDP port {port} in both directions with an nftables table that expires after {seconds} s",
        )
        unblock = Command(
            node, ("/bin/sh", "-c", _RESTORE, "pvefleet-test-link"), 15.0, note=f"nft delete table inet {_TABLE}"
        )
        unblock_step = ActionStep(
            id=restore,
            title=f"unblock corosync link {link} on {node}",
            gate=(cluster_health.all_nodes_responded,),
            act=(unblock,),
            done=(partial(block_rule_is_removed, node=node), cluster_health.all_links_connected),
            settled=(cluster_health.all_nodes_are_members,),
            steady=cluster_health.ring_ids,
            timeout=timers.link_return + _POLL_TIMEOUT,
            stable_for=_STABLE_SECONDS,
            timed=True,
        )
        block_step = ActionStep(
            id=f"drop/{node}",
            title=f"block corosync link {link} on {node} and verify that another link takes over",
            gate=(
                cluster_health.all_nodes_are_members,
                cluster_health.all_links_connected,
                cluster_health.is_ha_settled,
                partial(
                    change_checks.watchdogs_allow_change,
                    code=LINK_TEST_WATCHDOG_ARMED,
                    accepted=self.accepted,
                    node=node,
                ),
            ),
            act=(drop,),
            done=(partial(block_rule_is_active, node=node), partial(link_is_down_only_at, link=link, node=node)),
            settled=(partial(other_links_connected, link=link), cluster_health.all_nodes_are_members),
            steady=cluster_health.ring_ids,
            timeout=detection_seconds,
            expects=expected_findings.link_outage(node, until=restore),
            stable_for=_STABLE_SECONDS,
            timed=True,
            revert=Revert.in_lane(unblock_step),
        )
        yield Lane(disarm_steps.with_ha_disarmed((block_step, unblock_step), through=premise.disarms))
