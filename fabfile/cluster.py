"""Quorum, membership, corosync and certificates."""

from pvefleet.app.scope import Targets
from pvefleet.app.task import ACCEPT_HELP, fleet

_DISARM = "Disarm HA during the change if a watchdog is active, and arm it afterwards (Proxmox VE 9.2 or newer)."


@fleet(
    targets=Targets.NONE,
    names=("address",),
    help={
        "address": "Any reachable cluster node: [USER@]HOST[:PORT], or a host from ~/.ssh/config.",
        "user": "The SSH user; default: the user in ~/.ssh/config, or root.",
        "identity": "The SSH private key; default: the keys that ssh would use.",
        "gateway": "A jump host: [USER@]HOST[:PORT], or a gateway from hosts.toml.",
        "fingerprint": "Trust the node if its host key has this SHA256:... fingerprint.",
        "plan": "Show the file without writing it.",
        "yes": "Trust the host key and write the file without asking. Use only on a trusted network.",
    },
)
def discover(c, address, user="", identity="", gateway="", fingerprint="", plan=False, yes=False):
    """Create hosts.toml from one cluster node.

    Works without quorum. If hosts.toml already exists, shows what has changed.
    Exit codes: as for cluster.status; 3 refused, nothing was written.

      pvefleet cluster.discover 10.0.1.11
    """
    from pvefleet.discovery.command import discover as find

    login = {"user": user, "identity": identity, "gateway": gateway, "fingerprint": fingerprint}
    return find(c.fleet, address, **login, plan=plan, yes=yes, as_json=c.as_json)


@fleet(reads=True, local=True, pages=True)
def status(c):
    """Show quorum, nodes, links, guests, findings.

    A quick check of each node's own view of the cluster; cluster.check is the
    complete daily check. Works without the API, quorum or pmxcfs. Anything that
    could not be read is reported as unknown. On a node, --alone shows only that
    node's view.
    Exit codes: 0 healthy, 4 warnings, 5 critical, 11 unreachable, 13 unparsable.

      pvefleet cluster.status
      pvefleet -H @prod cluster.status --json
    """
    from pvefleet.status.command import cluster_status

    return cluster_status(c.fleet)


@fleet(name="list", targets=Targets.CLUSTERS, lists=True, wakes=True)
def list_(c):
    """List all clusters with their worst finding.

    Exit codes: as for cluster.status; the worst of all clusters in hosts.toml.
    """
    from pvefleet.status.command import list_clusters

    return list_clusters(c.fleet)


@fleet(lists=True, reads=True, local=True)
def nodes(c):
    """Show the details of each node.

    Node ID, state, votes, quorum, addresses, version, uptime, clock and guests.
    Exit codes: as for cluster.status, ignoring corosync links.
    """
    from pvefleet.facts.section import Section
    from pvefleet.status.checks import nodes_report

    return nodes_report(c.fleet.facts(Section.GUESTS))


@fleet(reads=True, local=True)
def links(c):
    """Show each corosync link in both directions.

    Shows the state that the source node reports, with addresses and MTU.
    Exit codes: as for cluster.status, for links and membership only.
    """
    from pvefleet.facts.section import Section
    from pvefleet.status.checks import links_report

    return links_report(c.fleet.facts(Section.REACH))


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
    from pvefleet.corosync.checks import corosync_report
    from pvefleet.facts.section import Section

    return corosync_report(c.fleet.facts(Section.HA, Section.SETTINGS))


@fleet(
    reads=True,
    local=True,
    help={
        "only": "Comma-separated finding codes or prefixes, such as LNK,QUO-E-0001.",
        "waivers": "The waivers file; default: waivers.toml next to hosts.toml, if it exists.",
        "nagios": "Print one line and exit like a Nagios plugin (0, 1, 2 or 3).",
    },
)
def check(c, only="", waivers="", nagios=False):
    """Run the complete daily health check.

    Checks status, configuration, keys, host names, services, certificates, links
    and cluster design. Each finding has evidence, a fix and a code; see
    pvefleet explain CODE. A waivers file records which findings are tolerated, by
    whom, why and until when.
    Exit codes: 0 healthy, 4 warnings, 5 critical, 11 unreachable, 13 unparsable.

      pvefleet cluster.check --only LNK,QUO
    """
    from pvefleet.status.check_command import check as check_cluster

    return check_cluster(c.fleet, only=only, waivers=waivers, nagios=nagios)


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
    from pvefleet.facts.section import Section
    from pvefleet.status.compare import compare_report

    return compare_report(c.fleet.facts(Section.DATABASE))


@fleet(
    names=("node",),
    reads=True,
    local=True,
    help={
        "unit": "Comma-separated systemd units; default: corosync, pve-cluster, the HA daemons, the watchdog.",
        "since": "An age (90s, 15m, 2h, 1d) or a time (2026-11-24 22:00, UTC on the node's clock); default: 1h.",
        "grep": "Show only messages that match this pattern.",
        "lines": "The maximum number of recent messages per node; default: 500.",
        "follow": "Keep printing new messages until interrupted.",
    },
)
def logs(c, unit="", since="", grep="", lines="", follow=False):
    """Show the merged journals of the nodes.

    Sorts the messages by time, corrected for clock offsets. Works without quorum
    or pmxcfs. Reads all nodes unless you name some. On a terminal, shows the last
    50 messages unless you give --since, --grep or --lines.
    Exit codes: 0 done, 4 a node could not be read, 11 no node reachable.

      pvefleet cluster.logs --since 15m --grep "link|quorum"
      pvefleet cluster.logs pve02 --unit corosync --follow
    """
    from pvefleet.logs import command as journals

    asked = journals.query(unit=unit, since=since, grep=grep, lines=lines)
    return journals.follow(c.fleet, asked) if follow else journals.look(c.fleet, asked)


@fleet(
    name="exec",
    targets=Targets.NAMED,
    as_login=True,
    help={"command": "The command for /bin/sh; also given after --.", "timeout": "The timeout per node, in seconds."},
)
def exec_(c, command="", timeout=""):
    """Run a shell command on the given nodes.

    Runs in parallel, over SSH with verified host keys.
    Exit codes: 0 succeeded on all nodes, 11 no node reachable, 20 failed on some
    nodes, 22 outcome unknown.

      pvefleet cluster.exec pve01 pve02 -- uptime -p
    """
    from pvefleet.execution.exec_command import execute

    return execute(c.fleet, command, timeout)


@fleet(name="restart-corosync", names=("node",), changes=True, help={"disarm-ha": _DISARM})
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
    from pvefleet.corosync.restart_corosync import RestartCorosync

    names = tuple(entry.name for entry in c.fleet.targets) if c.fleet.named else ()
    return RestartCorosync(nodes=names, disarm_ha=disarm_ha)


@fleet(
    name="set-totem",
    changes=True,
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
    from pvefleet.corosync.set_totem import SetTotem

    return SetTotem(settings=tuple(set))


@fleet(
    names=("votes",),
    changes=True,
    iterable=("off",),
    help={
        "votes": "The number of expected votes.",
        "restore": "Restore expected votes from the nodelist, after all nodes have rejoined.",
        "off": "NODE=HOW: how you know that NODE is powered off. Repeatable; not needed if its BMC confirms it.",
        "hold": "Keep running until interrupted; after each reload, recheck the evidence and set the votes again.",
    },
)
def expected(c, off, votes="", restore=False, hold=False):
    """Lower expected votes to regain quorum.

    Runs pvecm expected after all offline nodes are confirmed down. Always refused
    if an offline node shows a sign of life. Being unreachable is not enough: the
    BMC must report power off, or you state with --off how you know that the node
    is off. The next corosync reload resets expected votes; use --hold or repeat
    the command. Also removes the stale lock on corosync.conf that pvecm delnode
    leaves behind.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.expected 1 --off pve02=unplugged --off pve03=burnt --plan
      pvefleet cluster.expected --restore
    """
    from pvefleet.expected_votes.command import expected as meant

    return meant(c.fleet, votes, off=tuple(off), restore=restore, hold=hold)


@fleet(
    targets=Targets.NAMED,
    gone=True,
    changes=True,
    iterable=("off",),
    help={
        "dead": "The nodes are permanently down: skip the shutdown, and remove them even without quorum.",
        "drain": "Migrate all guests to other nodes first, as node.drain does.",
        "off": "NODE=HOW: how you know that NODE is powered off. Repeatable; not needed if its BMC confirms it.",
    },
)
def remove(c, off, dead=False, drain=False):
    """Remove a node from the cluster permanently.

    Shows all references to the node, confirms that it is powered off, removes it
    and cleans up. A running node must have no guests (see --drain); it is shut
    down, and its BMC must report power off. With --dead, the nodes must be
    confirmed down; if quorum was lost, expected votes are lowered again after
    each removal. Guest configurations are never deleted.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.remove pve04 --drain --plan
      pvefleet cluster.remove pve02 pve03 --dead \\
        --off pve02=unplugged --off pve03=unplugged
    """
    from pvefleet.joining.membership_command import remove as meant

    return meant(c.fleet, dead=dead, off=tuple(off), drain=drain)


@fleet(targets=Targets.ONE, changes=True)
def reset(c):
    """Make a former member a standalone node.

    For a node that was removed or that failed to join. One script on the node
    deletes its cluster configuration and anything that would block a later join.
    The node is also removed from the nodelist if it is still listed. Its own
    guests are kept. Refused for a cluster member and while guests are running.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.reset pve04 --plan
    """
    from pvefleet.joining.membership_command import reset as procedure

    return procedure(c.fleet)


@fleet(
    name="add-link",
    changes=True,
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
    other nodes. An automatic revert is armed on every node first.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.add-link --link 2 --address pve01=10.79.0.1 \\
        --address pve02=10.79.0.2 --address pve03=10.79.0.3
    """
    from pvefleet.corosync import link_probe_command as link_probe

    return link_probe.add_link(c.fleet, link, address, disarm_ha=disarm_ha)


@fleet(name="remove-link", changes=True, help={"link": "The number of the link.", "disarm-ha": _DISARM})
def remove_link(c, link, disarm_ha=False):
    """Remove a corosync link without a restart.

    Refused if the remaining links do not connect all nodes. An automatic revert
    is armed on every node first, and restores the link if it was still needed.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.remove-link --link 1 --plan
    """
    from pvefleet.corosync import link_probe_command as link_probe

    return link_probe.remove_link(c.fleet, link, disarm_ha=disarm_ha)


@fleet(
    name="change-link",
    changes=True,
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
    from pvefleet.corosync import link_probe_command as link_probe

    return link_probe.change_link(c.fleet, link, address, over, over_address, disarm_ha=disarm_ha)


@fleet(name="refresh-node", changes=True, targets=Targets.ONE)
def refresh_node(c):
    """Update a node's outdated corosync.conf.

    For a node that was offline during a change: copies the cluster's current
    corosync.conf to the node and starts corosync. Refused if the node has been
    removed from the cluster or has a different authkey.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.refresh-node pve03 --plan
    """
    from pvefleet.corosync.refresh_node import RefreshNode

    (target,) = c.fleet.targets
    return RefreshNode(node=target.name)


@fleet(
    name="test-link",
    names=("node",),
    changes=True,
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
    from pvefleet.core.inventory import key_of
    from pvefleet.corosync.link_findings import parse_link
    from pvefleet.corosync.test_link import TestLink

    return TestLink(link=parse_link(link), node=key_of(node, c.fleet.entries), disarm_ha=disarm_ha)


@fleet(
    names=("node",),
    connects=False,
    help={
        "gateway": "Trust this jump host from hosts.toml instead of nodes. Do this before the nodes behind it.",
        "qnetd": "The IP address of a QNetd server: make the nodes trust its host key, and authorize their root keys.",
        "fingerprint": "Trust the key without asking if it has this SHA256:... fingerprint (one node only).",
        "yes": "Trust all unknown keys without asking. Use only on a trusted network.",
    },
)
def trust(c, gateway="", qnetd="", fingerprint="", yes=False):
    """Fetch, show and pin the nodes' host keys.

    After you confirm, each SSH host key is pinned under the node's name. Compare
    the fingerprint on the node's console with
    ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub. A changed key is never
    replaced.
    Exit codes: 0 all trusted, 3 a key was rejected, 11 no key could be fetched,
    20 some keys could not be fetched.

      pvefleet cluster.trust pve01 --fingerprint SHA256:...
      pvefleet cluster.trust --qnetd 192.0.2.9
    """
    if qnetd:
        from pvefleet.joining.trust_qnetd_command import trust_qnetd

        return trust_qnetd(c.fleet, qnetd, fingerprint=fingerprint, yes=yes)
    from pvefleet.trust.command import trust as trust_nodes

    return trust_nodes(c.fleet, gateway=gateway, fingerprint=fingerprint, yes=yes)


@fleet(
    names=("node",),
    wakes=True,
    iterable=("address",),
    help={
        "to": "The cluster to join, or one of its members; default: the nodes' cluster in hosts.toml.",
        "address": "NODE:LINK=IP overrides hosts.toml; NODE:LINK=none omits the link. Repeatable.",
        "with-testinfra": "Also run the pytest-testinfra acceptance suite on these nodes and the members.",
    },
)
def preflight(c, address, to="", with_testinfra=False):
    """Check whether nodes can join the cluster.

    Checks the named nodes, or all standalone nodes. Each node: no guests, a valid
    name, no leftover cluster configuration. Against the members: versions,
    clocks, storages and links. Each pair, in both directions: SSH, API, corosync
    traffic on every link, latency and MTU. Makes no changes.
    Exit codes: 0 all checks passed, 4 warnings, 5 critical, 11 unreachable.

      pvefleet cluster.preflight pve02 pve03 --to prod
    """
    from pvefleet.joining.preflight_command import preflight as look

    return look(c.fleet, to=to, addresses=tuple(address), suite=with_testinfra)


@fleet(
    names=("name",),
    targets=Targets.ONE,
    changes=True,
    iterable=("address",),
    help={
        "name": "The cluster name, as in hosts.toml.",
        "address": "NODE:LINK=IP overrides hosts.toml; NODE:LINK=none omits the link. Repeatable.",
        "votes": "The number of votes of the node.",
    },
)
def create(c, name, address, votes="1"):
    """Create a cluster on one node.

    The node keeps its guests. Checks the node's name and addresses, and looks for
    leftovers of another cluster first. Succeeds only when the node is quorate and
    /etc/pve is writable.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.create prod pve01 --plan
    """
    from pvefleet.joining import membership_command as membership

    return membership.create(c.fleet, name, addresses=tuple(address), votes=votes)


@fleet(
    targets=Targets.NAMED,
    changes=True,
    iterable=("address",),
    help={
        "to": "The cluster, or the member to join through; default: any quorate member.",
        "address": "NODE:LINK=IP overrides hosts.toml; NODE:LINK=none omits the link. Repeatable.",
        "votes": "The number of votes of each node.",
        "transport": "ssh: exchange SSH keys first and use them; api: use the member's root password.",
        "fingerprint": "The member's certificate fingerprint, for --transport api; default: read from the member.",
        "redo-qdevice": "Remove the QDevice first, and set it up again if the new number of nodes is even.",
    },
)
def join(c, address, to="", votes="1", transport="ssh", fingerprint="", redo_qdevice=False):
    """Join nodes to the cluster.

    Runs all checks of cluster.preflight, then joins one node at a time and skips
    existing members. The native commands never prompt or wait indefinitely. A
    join succeeds when all nodes see the new member, and it has quorum, connected
    links, a writable /etc/pve, a certificate and a working SSH login. An
    interrupted join is resumed.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.join pve02 pve03 --plan
      pvefleet cluster.join pve04 --to pve01 --transport api --yes < password
    """
    from pvefleet.joining import membership_command as membership

    return membership.join(
        c.fleet,
        to=to,
        addresses=tuple(address),
        votes=votes,
        transport=transport,
        fingerprint=fingerprint,
        redo_qdevice=redo_qdevice,
    )


@fleet(
    name="qdevice-setup",
    changes=True,
    names=("host",),
    help={
        "host": "The IP address of a Debian or Ubuntu host outside the cluster.",
        "install": "Install corosync-qdevice on the nodes and corosync-qnetd on the host, if they are missing.",
    },
)
def qdevice_setup(_c, host, install=False):
    """Add a QDevice vote to an even-sized cluster.

    The QNetd server runs on a host that is neither a node nor a guest of the
    cluster. Checks first that all nodes are online, the packages are installed,
    TCP port 5403 is reachable, and root can log in to the host from a node.
    Removes leftovers of an interrupted setup. Succeeds when the QDevice is
    connected on every node and provides its vote.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.qdevice-setup 192.0.2.9 --install --plan
    """
    from pvefleet.joining.qdevice_command import setup

    return setup(host, install=install)


@fleet(
    name="qdevice-remove",
    changes=True,
    help={"purge-host": "Also remove corosync-qnetd from the server. Refused while another cluster uses it."},
)
def qdevice_remove(c, purge_host=False):
    """Remove the QDevice from the cluster.

    All nodes must be online.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.qdevice-remove
    """
    from pvefleet.joining.qdevice_command import remove

    return remove(c.fleet, purge_host=purge_host)


@fleet(name="qdevice-status", reads=True, local=True)
def qdevice_status(c):
    """Show the QDevice, its server and its vote.

    Shows whether the QDevice is connected on every node, whether it provides its
    vote, and which clusters its QNetd server serves.
    Exit codes: 0 healthy, 4 warnings, 5 critical, 11 unreachable, 13 unparsable.

      pvefleet cluster.qdevice-status
    """
    from pvefleet.joining.qdevice_command import status

    return status(c.fleet)


@fleet(
    follows=True,
    iterable=("accept",),
    help={
        "answers": "A TOML file with nodes, first, links, addresses and qdevice, instead of questions.",
        "language": "en or fr; default: the locale.",
        "plan": "Ask the questions, run the pre-checks, show the plan and exit.",
        "yes": "Run without asking for confirmation.",
        "accept": ACCEPT_HELP,
    },
)
def wizard(c, accept, answers="", language="", plan=False, yes=False):
    """Create a cluster interactively.

    Builds the cluster in hosts.toml from standalone nodes: asks questions, runs
    the pre-checks, shows every command, and then runs the commands in order.
    After an interruption, start the wizard again to continue. Each stage is a
    separate run; see pvefleet run.list.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.wizard
      pvefleet cluster.wizard --answers prod.toml --language fr --plan
    """
    from pvefleet.app.change import ChangeOptions
    from pvefleet.wizards.cluster_command import wizard as lead

    options = ChangeOptions(plan=plan, yes=yes, accept=tuple(accept), as_json=c.as_json)
    return lead(c.fleet, answers=answers, language=language, options=options)


@fleet(reads=True, local=True)
def certs(c):
    """Show the certificates of each node.

    Shows the issuer, names, days until expiry, the certificate that pveproxy
    serves, and the fingerprint for a join. Reads the files with openssl and also
    queries pveproxy: the two differ after a renewal without a reload. Warns 30
    days before expiry; critical from 7 days.
    Exit codes: 0 healthy, 4 warnings, 5 critical, 11 unreachable, 13 unparsable.

      pvefleet cluster.certs
    """
    from pvefleet.certificates.checks import certificates_report
    from pvefleet.facts.section import Section

    return certificates_report(c.fleet.facts(Section.CERTIFICATES))


@fleet(
    name="renew-certs",
    names=("node",),
    changes=True,
    help={"authority": "Create a new cluster CA first; Proxmox VE never renews it. Requires all nodes."},
)
def renew_certs(c, authority=False):
    """Renew the nodes' certificates.

    Renews all nodes or the named nodes, one at a time, and verifies that pveproxy
    serves the new certificate. Proxmox VE renews them automatically two weeks
    before they expire. Custom and ACME certificates (cluster.cert-set,
    cluster.acme-order) are not changed.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.renew-certs pve02
      pvefleet cluster.renew-certs --authority --plan
    """
    from pvefleet.certificates.command import renew

    return renew(c.fleet, authority=authority)


@fleet(
    name="cert-set",
    changes=True,
    targets=Targets.ONE,
    help={"cert": "The PEM file with the certificate chain.", "key": "The PEM file with the private key."},
)
def cert_set(c, cert, key):
    """Install a custom certificate on a node.

    pveproxy then serves it instead of the certificate from the cluster CA. The
    key must match the certificate; it is sent through a pipe and stored only in
    /etc/pve.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.cert-set pve01 --cert pve01.pem --key pve01.key
    """
    from pvefleet.certificates.command import set_certificate

    return set_certificate(c.fleet, cert, key)


@fleet(name="cert-delete", changes=True, targets=Targets.ONE)
def cert_delete(c):
    """Remove a node's custom certificate.

    pveproxy serves the certificate from the cluster CA again. To restore the
    custom certificate, use pvefleet run.undo.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.cert-delete pve01
    """
    from pvefleet.certificates.custom_certificate import DeleteCertificate

    (target,) = c.fleet.targets
    return DeleteCertificate(target.name)


@fleet(reads=True, local=True, name="acme-status")
def acme_status(c):
    """Show ACME accounts, plugins and orders.

    Shows the domains of each node and the result of its last order.
    Exit codes: 0 healthy, 4 warnings, 5 critical, 11 unreachable, 13 unparsable.

      pvefleet cluster.acme-status
    """
    from pvefleet.certificates.acme_checks import acme_report
    from pvefleet.facts.section import Section

    return acme_report(c.fleet.facts(Section.ACME, Section.CERTIFICATES))


@fleet(
    name="acme-register",
    changes=True,
    names=("contact",),
    help={
        "contact": "Your email address.",
        "directory": "staging (for tests), production, or the directory URL of another CA.",
        "account": "The account name; default: 'staging' for the staging directory, otherwise 'default'.",
        "eab": "A file with the External Account Binding key ID and key, one per line. Some CAs require it.",
    },
)
def acme_register(_c, contact, directory="staging", account="", eab=""):
    """Register an ACME account for the cluster.

    This accepts the CA's terms of service. Start with the Let's Encrypt staging
    directory: its certificates are not trusted, but failures do not count against
    the production rate limits.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.acme-register admin@example.com
      pvefleet cluster.acme-register admin@example.com --directory production
    """
    from pvefleet.certificates.command import register

    return register(contact, directory=directory, account=account, eab=eab)


@fleet(
    name="acme-plugin",
    changes=True,
    names=("plugin",),
    help={
        "plugin": "The plugin ID.",
        "api": "The DNS provider, as Proxmox VE names it: cf, ovh, gandi_livedns, nsupdate.",
        "data": "A file with the provider's settings, one KEY=VALUE per line. Never shown or logged.",
        "delay": "Seconds to wait for a new DNS record to propagate.",
    },
)
def acme_plugin(_c, plugin, api, data, delay="30"):
    """Add an ACME DNS challenge plugin.

    Required for wildcards, and for domains that do not reach port 80 of the node.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.acme-plugin cloudflare --api cf --data cf.env
    """
    from pvefleet.certificates.command import plugin as meant

    return meant(plugin, api=api, data=data, delay=delay)


@fleet(
    name="acme-order",
    changes=True,
    targets=Targets.ONE,
    iterable=("domain",),
    help={
        "domain": "NAME (HTTP challenge on port 80) or NAME=PLUGIN (DNS). Repeatable; default: the node's domains.",
        "account": "The ACME account; default: the account configured on the node.",
    },
)
def acme_order(c, domain, account=""):
    """Order an ACME certificate for a node.

    Succeeds when pveproxy serves the certificate; Proxmox VE then renews it
    automatically. A production order that was never tested against the staging
    directory requires --accept.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.acme-order pve01 --account staging --domain pve.example.com
      pvefleet cluster.acme-order pve01 --account default
    """
    from pvefleet.certificates.command import order

    return order(c.fleet, domain, account)


@fleet(
    names=("node",),
    local=True,
    help={
        "to": "Also download the backups to a new subdirectory of this directory, outside pvefleet's source tree.",
        "with-secrets": "Also download the private keys, encrypted with a passphrase that you are asked for.",
    },
)
def backup(c, to="", with_secrets=False):
    """Back up the configuration of each node.

    Saves /etc/pve, the pmxcfs database, and the corosync and network
    configuration on the node itself, and keeps the last ten backups. Works
    without quorum or pmxcfs. A backup is also made before each change to
    corosync.conf, certificates or membership. Downloads (--to) contain no private
    keys unless you add --with-secrets. Each backup has instructions in its
    RESTORE file.
    Exit codes: 0 done, 3 refused, 11 no node reachable, 20 failed on some nodes.

      pvefleet cluster.backup
      pvefleet cluster.backup --to ~/pve-backups --with-secrets
    """
    from pvefleet.backup.command import backup as keep

    return keep(c.fleet, to=to, with_secrets=with_secrets)


@fleet(changes=True, help={"stop-rest": "Hard-stop guests that do not shut down within their timeout."})
def shutdown(c, stop_rest=False):
    """Shut down all guests, then all nodes.

    Disarms HA first. Guests shut down in reverse startup order. Nodes with Ceph
    monitors follow the other nodes, and the node that runs this command is last.
    Records the running guests for cluster.start.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.shutdown --plan
    """
    from pvefleet.drain.site_command import shutdown as meant

    return meant(c.fleet, stop_rest=stop_rest)


@fleet(
    follows=True,
    iterable=("accept",),
    help={
        "wait": "Minutes to wait for unreachable nodes.",
        "plan": "Show the plan and exit.",
        "yes": "Run without asking for confirmation.",
        "accept": ACCEPT_HELP,
    },
)
def start(c, accept, wait="30", plan=False, yes=False):
    """Start the cluster after cluster.shutdown.

    Powers on the nodes that have a BMC in hosts.toml and lists the others for you
    to power on. Then waits for quorum and Ceph, starts the previously running
    guests in startup order, and arms HA.
    Exit codes: 0 done, 3 refused, 20 not all started, 21 manual intervention.

      pvefleet cluster.start
    """
    from pvefleet.app.change import ChangeOptions
    from pvefleet.drain.site_command import start as meant

    return meant(c.fleet, wait, ChangeOptions(plan=plan, yes=yes, accept=tuple(accept), as_json=c.as_json))
