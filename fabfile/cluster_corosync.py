"""The ``cluster`` tasks for the corosync configuration and links."""

from pvefleet.cli.scope import Targets
from pvefleet.cli.task import fleet

_DISARM = "Disarm HA during the change if a watchdog is active, and arm it afterwards (Proxmox VE 9.2 or newer)."


@fleet(reads=True, local=True)
def corosync(c):
    """Show the corosync configuration and timers.

    Compares /etc/pve/corosync.conf, /etc/corosync/corosync.conf and the running
    values key by key on every node, and reports whether a difference needs a file
    copy, a reload or a restart. Shows the effective timers and how they are
    calculated. Works without quorum. On a node, --alone shows only that node's
    view.
    Exit codes: 0 healthy, 4 warnings, 5 critical, 11 unreachable, 13 unparsable.

      pvefleet cluster.corosync
    """
    from pvefleet.facts.pve.ha import HA
    from pvefleet.facts.quorum.corosync import SETTINGS
    from pvefleet.features.corosync.checks import corosync_report

    return corosync_report(c.fleet.facts(HA, SETTINGS))


@fleet(
    procedure="corosync.restart_corosync:RestartCorosync",
    needs="all nodes",
    name="restart-corosync",
    positional=("node",),
    needs_cluster=True,
    help={"disarm-ha": _DISARM},
)
def restart_corosync(c, disarm_ha=False):
    """Restart corosync, one node at a time.

    Restarts corosync on all nodes or on the named nodes, the active CRM's node
    last, and stops if a node does not rejoin. Before each restart, all nodes must
    be reachable, quorate members with connected links and the same valid
    configuration; the cluster must keep quorum without the node; and the node's
    watchdog must be released or HA disarmed. After each restart, every node must
    report a complete and stable cluster.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.restart-corosync --plan
      pvefleet cluster.restart-corosync --disarm-ha
      pvefleet cluster.restart-corosync pve02 \\
        --accept RST-W-0001:pve02='guests may fail over'
    """
    from pvefleet.features.corosync.restart_corosync import RestartCorosync

    names = tuple(entry.name for entry in c.fleet.targets) if c.fleet.named else ()
    return RestartCorosync(nodes=names, disarm_ha=disarm_ha)


@fleet(
    procedure="corosync.set_totem:SetTotem",
    needs="all nodes",
    name="set-totem",
    needs_cluster=True,
    iterable=("set",),
    help={"set": "KEY=VALUE, such as token=5000 or interface.1.knet_link_priority=10. KEY= unsets it. Repeatable."},
)
def set_totem(_c, set):
    """Change corosync timers and link priorities.

    Changes the running cluster. The plan shows the difference and when each value
    takes effect. An automatic revert is armed on every node first: the old values
    are restored unless all nodes are healthy and stay healthy for long enough to
    reveal a lost connection.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.set-totem --set token=5000 --plan
    """
    from pvefleet.features.corosync.set_totem import SetTotem

    return SetTotem(settings=tuple(set))


@fleet(
    procedure="corosync.change_links:AddLink",
    needs="all nodes",
    name="add-link",
    needs_cluster=True,
    iterable=("address",),
    help={
        "link": "The number of the new link.",
        "address": "NODE=IP; default: the address in hosts.toml. Repeatable.",
        "disarm-ha": _DISARM,
    },
)
def add_link(c, link, address, disarm_ha=False):
    """Add a corosync link to the running cluster.

    Each address must be configured on its node, unique, and reachable from all
    other nodes. An automatic revert is armed on every node first. Also works
    without quorum if all nodes are reachable: the new link then reconnects them.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.add-link --link 2 --address pve01=10.79.0.1 \\
        --address pve02=10.79.0.2 --address pve03=10.79.0.3
    """
    from pvefleet.features.corosync import links_command as link_probe

    return link_probe.add_link(c.fleet, link, address, disarm_ha=disarm_ha)


@fleet(
    procedure="corosync.change_links:RemoveLink",
    name="remove-link",
    needs_cluster=True,
    help={"link": "The number of the link.", "disarm-ha": _DISARM},
)
def remove_link(c, link, disarm_ha=False):
    """Remove a corosync link without a restart.

    Refused if the remaining links do not connect all nodes. An automatic revert
    is armed on every node first, and restores the link if it was still needed.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.remove-link --link 1 --plan
    """
    from pvefleet.features.corosync import links_command as link_probe

    return link_probe.remove_link(c.fleet, link, disarm_ha=disarm_ha)


@fleet(
    procedure="corosync.change_links:ChangeLink",
    name="change-link",
    needs_cluster=True,
    iterable=("address", "over_address"),
    help={
        "link": "The number of the link.",
        "address": "NODE=IP; other nodes keep their address. Repeatable.",
        "over": "Add a link with this number first, and keep it. Required if the cluster has only one link.",
        "over-address": "NODE=IP for the --over link; default: the address in hosts.toml. Repeatable.",
        "disarm-ha": _DISARM,
    },
)
def change_link(c, link, address, over_address, over="", disarm_ha=False):
    """Change the addresses of a corosync link.

    corosync cannot change an address in place, so the link is removed and added
    again while another link carries the traffic. An automatic revert is armed on
    every node before each reload.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.change-link --link 1 --address pve02=10.78.0.12
      pvefleet cluster.change-link --link 0 --address pve02=10.7.0.12 --over 1
    """
    from pvefleet.features.corosync import links_command as link_probe

    return link_probe.change_link(c.fleet, link, address, over, over_address, disarm_ha=disarm_ha)


@fleet(
    procedure="corosync.refresh_node:RefreshNode",
    needs="lease",
    name="refresh-node",
    needs_cluster=True,
    targets=Targets.ONE,
)
def refresh_node(c):
    """Update a node's outdated corosync.conf.

    For a node that was offline during a change: copies the cluster's current
    corosync.conf to the node and starts corosync. Refused if the node has been
    removed from the cluster or has a different authkey.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.refresh-node pve03 --plan
    """
    from pvefleet.features.corosync.refresh_node import RefreshNode

    (target,) = c.fleet.targets
    return RefreshNode(node=target.name)


@fleet(
    procedure="corosync.test_link:TestLink",
    name="test-link",
    positional=("node",),
    needs_cluster=True,
    help={
        "link": "The number of the link.",
        "node": "The node on which the link's packets are dropped.",
        "disarm-ha": _DISARM,
    },
)
def test_link(c, link, node="", disarm_ha=False):  # noqa: PT028 - a task, not a test
    """Test corosync failover to another link.

    Drops one link's packets on one node for a few seconds. Only corosync's UDP
    port is blocked, in both directions; the interface stays up. A timer, armed
    first, always removes the block. All other links must be connected, and the
    node's watchdog must be released.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.test-link pve02 --link 0
    """
    from pvefleet.core.inventory import node_key
    from pvefleet.features.corosync.link_findings import parse_link
    from pvefleet.features.corosync.test_link import TestLink

    return TestLink(link=parse_link(link), node=node_key(node, c.fleet.entries), disarm_ha=disarm_ha)


@fleet(reads=True, local=True)
def compare(c):
    """Show which node's /etc/pve wins on rejoin.

    Compares the pmxcfs databases of separated nodes and shows which changes would
    be lost. The highest version wins, regardless of quorum. Run this before a
    node rejoins a cluster in which you lowered expected votes: boot the node
    isolated from the others, or with corosync stopped. Makes no changes. On a
    node, --alone shows only that node's version.
    Exit codes: 0 no loss, 4 warnings, 5 critical, 11 unreachable, 13 unparsable.
    """
    from pvefleet.features.corosync.compare import compare_report
    from pvefleet.features.corosync.sources.database import DATABASE

    return compare_report(c.fleet.facts(DATABASE))
