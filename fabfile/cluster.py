"""Quorum, links, members, corosync, certificates."""

from pvefleet.app.scope import Targets
from pvefleet.app.task import fleet

_DISARM = "Disarm HA for the time, where it holds any watchdog, and arm it again at the end (Proxmox VE 9.2 and newer)."


@fleet(
    targets=Targets.NONE,
    names=("address",),
    help={
        "address": "Any node of the cluster that answers: [USER@]HOST[:PORT], or a host of your ~/.ssh/config.",
        "user": "The login name; default: root, or what ~/.ssh/config says.",
        "identity": "The private key; default: those that ssh would use.",
        "gateway": "A machine to go through: [USER@]HOST[:PORT], or a gateway of hosts.toml.",
        "fingerprint": "Trust the node if its host key has this SHA256:... fingerprint.",
        "plan": "Only show the file.",
        "yes": "Trust the node's key and write without asking. Only on a network you trust.",
    },
)
def discover(c, address, user="", identity="", gateway="", fingerprint="", plan=False, yes=False):
    """Write hosts.toml by what one node knows.

    Also without quorum. Run again, it shows what has changed.
    Exit codes: as cluster.status; 3 refused, nothing written.

      fab cluster.discover 10.0.1.11
    """
    from pvefleet.status.discovery_command import discover as find

    login = {"user": user, "identity": identity, "gateway": gateway, "fingerprint": fingerprint}
    return find(c.fleet, address, **login, plan=plan, yes=yes, as_json=c.as_json)


@fleet(reads=True, local=True, pages=True)
def status(c):
    """Show quorum, nodes, links, guests, findings.

    What every node itself sees, and everything that is not as it should be. Needs
    neither the API nor quorum nor a live pmxcfs. What could not be seen is said,
    never shown as well. On a node: inv cluster.status shows that node's view
    alone.
    Exit codes: 0 healthy, 4 warnings, 5 critical, 11 none read, 13 not clear.

      fab cluster.status
      fab -H @prod cluster.status --json
    """
    from pvefleet.status.command import cluster_status

    return cluster_status(c.fleet)


@fleet(name="list", targets=Targets.CLUSTERS, lists=True, wakes=True)
def list_(c):
    """Show every cluster with its worst finding.

    Exit codes: as cluster.status, the worst of all that hosts.toml lists.
    """
    from pvefleet.status.command import list_clusters

    return list_clusters(c.fleet)


@fleet(lists=True, reads=True, local=True)
def nodes(c):
    """Show every node in detail.

    Id, state, votes, quorum, addresses, version, uptime, clock, guests.
    Exit codes: as cluster.status, without the links.
    """
    from pvefleet.facts.section import Section
    from pvefleet.status.checks import nodes_report

    return nodes_report(c.fleet.facts(Section.GUESTS))


@fleet(reads=True, local=True)
def links(c):
    """Show every corosync link in both directions.

    As the node at its start sees it, with addresses and MTU.
    Exit codes: as cluster.status, for links and membership alone.
    """
    from pvefleet.facts.section import Section
    from pvefleet.status.checks import links_report

    return links_report(c.fleet.facts(Section.REACH))


@fleet(reads=True, local=True)
def corosync(c):
    """Show corosync's configuration and timers.

    The configuration as the cluster has it, and where files and running values
    differ. Compares /etc/pve/corosync.conf, /etc/corosync/corosync.conf and what
    corosync runs with, key by key, on every node, and says what each difference
    waits for: a copy, a reload, a restart. Timers are the effective ones, with
    the sum they come from. Works without quorum. On a node: inv cluster.corosync
    shows its view alone.
    Exit codes: 0 healthy, 4 warnings, 5 critical, 11 none read, 13 not clear.

      fab cluster.corosync
    """
    from pvefleet.corosync.checks import corosync_report
    from pvefleet.facts.section import Section

    return corosync_report(c.fleet.facts(Section.HA, Section.SETTINGS))


@fleet(
    reads=True,
    local=True,
    help={
        "only": "Comma-separated codes, or beginnings of codes: LNK,QUO-E-0001.",
        "waivers": "Waivers file; default: waivers.toml beside hosts.toml, where there is one.",
        "nagios": "One line and the exit codes of a Nagios plugin: 0, 1, 2, 3.",
    },
)
def check(c, only="", waivers="", nagios=False):
    """Look at everything that can be wrong.

    Status, configuration, keys, names, services, certificates, links, how it is
    built. Every finding comes with what was seen and what to do; docs/findings.md
    explains each code. A waivers file says which findings somebody lives with,
    who, why, and until when.
    Exit codes: 0 nothing, 4 warnings, 5 critical, 11 none read, 13 not clear.

      fab cluster.check --only LNK,QUO
    """
    from pvefleet.status.check_command import check as check_cluster

    return check_cluster(c.fleet, only=only, waivers=waivers, nagios=nagios)


@fleet(reads=True, local=True)
def compare(c):
    """Show whose configuration wins when nodes meet.

    Compares the configurations of nodes that are apart, and says what the others
    lose. The highest version wins, whatever quorum says. So look before a node
    comes back to a cluster that ran on with expected votes set by hand: start it
    cut off from the others, or with corosync stopped (docs/failover.md). Changes
    nothing. On a node: inv cluster.compare shows its own version alone.
    Exit codes: 0 no loss, 4 warnings, 5 critical, 11 none read, 13 not clear.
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
        "since": "An age (90s, 15m, 2h, 1d) or a moment (2026-11-24 22:00, by the node's clock in UTC); default: 1h.",
        "grep": "Only messages that match this pattern.",
        "lines": "At most so many messages per node, the newest; default: 500.",
        "follow": "Go on showing new messages until interrupted.",
    },
)
def logs(c, unit="", since="", grep="", lines="", follow=False):
    """Show the journals of all nodes as one stream.

    In the order in which things happened: clocks are corrected. Works without
    quorum and without pmxcfs. Of all nodes, or of those named. A terminal shows
    the last 50 messages, unless --since, --grep or --lines says how much to show.
    Exit codes: 0, 4 a node was not read, 11 none was.

      fab cluster.logs --since 15m --grep "link|quorum"
      fab cluster.logs pve02 --unit corosync --follow
    """
    from pvefleet.status import logs_command as journals

    asked = journals.query(unit=unit, since=since, grep=grep, lines=lines)
    return journals.follow(c.fleet, asked) if follow else journals.look(c.fleet, asked)


@fleet(
    name="exec",
    targets=Targets.NAMED,
    as_login=True,
    help={"command": "What to run, by the node's /bin/sh; or write it after --.", "timeout": "Seconds on each node."},
)
def exec_(c, command="", timeout=""):
    """Run one plain command on some nodes.

    Side by side, over our own checked connections.
    Exit codes: 0 it ended well everywhere, 11 no node was reached, 20 it failed
    somewhere, 22 an outcome is unknown.

      fab cluster.exec pve01 pve02 -- uptime -p
    """
    from pvefleet.status.execute_command import execute

    return execute(c.fleet, command, timeout)


@fleet(name="restart-corosync", names=("node",), changes=True, help={"disarm-ha": _DISARM})
def restart_corosync(c, disarm_ha=False):
    """Restart corosync on one node after another.

    The HA manager's last; stops at the first that does not come back. Of all, or
    of those named. Before each: everybody reachable, a member and quorate, all
    links connected, one valid configuration, votes enough without the node, its
    watchdog released or HA disarmed. After each: the cluster is whole again by
    every node's own view, and stays so.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.restart-corosync --plan
      fab cluster.restart-corosync --disarm-ha
      fab cluster.restart-corosync pve02 \\
        --accept RST-W-0001:pve02='guests may fail over'
    """
    from pvefleet.corosync.restart_corosync import RestartCorosync

    names = tuple(entry.name for entry in c.fleet.targets) if c.fleet.named else ()
    return RestartCorosync(nodes=names, disarm_ha=disarm_ha)


@fleet(
    name="set-totem",
    changes=True,
    iterable=("set",),
    help={"set": "A setting: token=5000, interface.1.knet_link_priority=10; token= takes it out. Repeatable."},
)
def set_totem(_c, set):
    """Change corosync's token, timers, priorities.

    Live. docs/corosync.md lists the settings. Shows the difference, and when each
    value takes effect. A fallback stands on every node first: unless everything
    is proven well on every node, and still is when a cut would have shown, the
    old values come back by themselves.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.set-totem --set token=5000 --plan
    """
    from pvefleet.corosync.set_totem import SetTotem

    return SetTotem(settings=tuple(set))


@fleet(
    names=("votes",),
    changes=True,
    iterable=("off",),
    help={
        "votes": "How many votes to expect.",
        "restore": "In place of a number: corosync adds up its nodelist again, once everybody is back.",
        "off": "NODE=HOW: this node is off, and how that is known. Repeatable; not needed where its BMC proves it.",
        "hold": "Stay, and set the votes anew whenever a reload has dropped them, until interrupted.",
    },
)
def expected(c, off, votes="", restore=False, hold=False):
    """Give those who are left quorum.

    By expecting fewer votes, once everybody who is away is proven down. A sign of
    life of an absent node refuses it, always. Beyond silence it takes a BMC that
    reads off, or your word that the node is off and how that is known
    (docs/evidence.md). Corosync's next reload drops it: with --hold it is set
    anew then, on new evidence; without, by the same command. That also takes away
    the lock on corosync.conf that pvecm delnode leaves behind.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.expected 1 --off pve02='no cord' --off pve03=burnt --plan
      fab cluster.expected --restore
    """
    from pvefleet.app.expected_votes import expected as meant

    return meant(c.fleet, votes, off=tuple(off), restore=restore, hold=hold)


@fleet(
    targets=Targets.NAMED,
    gone=True,
    changes=True,
    iterable=("off",),
    help={
        "dead": "They are down for good: nothing is shut down, and without quorum they are removed all the same.",
        "drain": "First move all its guests to the other nodes, as node.drain does.",
        "off": "NODE=HOW: this node is off, and how that is known. Repeatable; not needed where its BMC proves it.",
    },
)
def remove(c, off, dead=False, drain=False):
    """Take a node out of the cluster for good.

    Shown with all that names it, proven off, removed, cleaned up. One that lives
    has to be empty: --drain moves its guests away. It is then shut down, and its
    BMC has to say so. With --dead the nodes have to be proven
    down (docs/evidence.md); where they have taken quorum along, the votes of
    those who are left are expected instead, anew after each. Guests'
    configurations are never deleted.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.remove pve04 --drain --plan
      fab cluster.remove pve02 pve03 --dead --off pve02=wet --off pve03=wet
    """
    from pvefleet.joining.membership_command import remove as meant

    return meant(c.fleet, dead=dead, off=tuple(off), drain=drain)


@fleet(targets=Targets.ONE, changes=True)
def reset(c):
    """Separate a node that is no member any more.

    One that was removed, or whose join has failed. Its part of the cluster goes,
    in one script on the node, and whatever would keep it out of the next cluster.
    Where the nodelist still has it, it leaves that as well. Its own guests stay.
    Refused for a member, and while guests run.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.reset pve04 --plan
    """
    from pvefleet.joining.membership_command import reset as procedure

    return procedure(c.fleet)


@fleet(
    name="add-link",
    changes=True,
    iterable=("address",),
    help={
        "link": "The number of the new link.",
        "address": "NODE=IP; default: as hosts.toml has it. Repeatable.",
        "disarm-ha": _DISARM,
    },
)
def add_link(c, link, address, disarm_ha=False):
    """Add a link to corosync, live, on every node.

    Every address is on its node, used once, and reached by every other node. A
    fallback stands on every node first.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.add-link --link 2 --address pve01=10.79.0.1 \\
        --address pve02=10.79.0.2 --address pve03=10.79.0.3
    """
    from pvefleet.corosync import link_probe_command as link_probe

    return link_probe.add_link(c.fleet, link, address, disarm_ha=disarm_ha)


@fleet(name="remove-link", changes=True, help={"link": "The number of the link.", "disarm-ha": _DISARM})
def remove_link(c, link, disarm_ha=False):
    """Remove a link from corosync, live.

    Refused where the links that stay do not connect everybody. A fallback stands
    on every node first: a link that was needed after all comes back by itself.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.remove-link --link 1 --plan
    """
    from pvefleet.corosync import link_probe_command as link_probe

    return link_probe.remove_link(c.fleet, link, disarm_ha=disarm_ha)


@fleet(
    name="change-link",
    changes=True,
    iterable=("address", "over_address"),
    help={
        "link": "The number of the link.",
        "address": "NODE=IP; who is not named keeps its own. Repeatable.",
        "over": "The number of a further link that is added first and stays: what a cluster with a single link needs.",
        "over-address": "NODE=IP of that link; default: as hosts.toml has it. Repeatable.",
        "disarm-ha": _DISARM,
    },
)
def change_link(c, link, address, over_address, over="", disarm_ha=False):
    """Give a corosync link other addresses, live.

    It is removed and added anew, while another link carries the traffic. corosync
    refuses an address that changes in place. Each reload has its own fallback on
    every node.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.change-link --link 1 --address pve02=10.78.0.12
      fab cluster.change-link --link 0 --address pve02=10.7.0.12 --over 1
    """
    from pvefleet.corosync import link_probe_command as link_probe

    return link_probe.change_link(c.fleet, link, address, over, over_address, disarm_ha=disarm_ha)


@fleet(name="refresh-node", changes=True, targets=Targets.ONE)
def refresh_node(c):
    """Bring back a node with an old corosync.conf.

    One that slept through a change: it gets the cluster's, and corosync starts.
    Refused for a node that was removed meanwhile, or whose authkey is another
    one.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.refresh-node pve03 --plan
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
        "node": "On which node its packets are dropped.",
        "disarm-ha": _DISARM,
    },
)
def test_link(c, link, node="", disarm_ha=False):  # noqa: PT028 - a task, not a test
    """See another link take over when one fails.

    Drops one link's packets on one node for some seconds, and lets them through
    again. Only corosync's own UDP port is dropped, both ways, never the
    interface; a timer that is armed first lets them through again whatever
    happens. Every other link has to be connected, and the node's watchdog
    released.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.test-link pve02 --link 0
    """
    from pvefleet.core.inventory import key_of
    from pvefleet.corosync.link_findings import parse_link
    from pvefleet.corosync.test_link import TestLink

    return TestLink(link=parse_link(link), node=key_of(node, c.fleet.entries), disarm_ha=disarm_ha)


@fleet(
    names=("node",),
    connects=False,
    help={
        "gateway": "Instead of nodes: this jump host of hosts.toml. Trust it before the nodes behind it.",
        "qnetd": "The IP address of a QDevice's server: the nodes are to trust it, and it lets their root log in.",
        "fingerprint": "Trust without asking where the key has this SHA256:... fingerprint (one node).",
        "yes": "Trust every key that is not known yet without asking. Only on a network you trust.",
    },
)
def trust(c, gateway="", qnetd="", fingerprint="", yes=False):
    """Fetch, show and pin the nodes' host keys.

    They are pinned under the nodes' names, once you agree. Compare with
    ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub on the node's console. A key
    that has changed is never replaced here.
    Exit codes: 0 all trusted, 3 one was not taken, 11 no key could be fetched, 20
    some could not.

      fab cluster.trust pve01 --fingerprint SHA256:...
      fab cluster.trust --qnetd 192.0.2.9
    """
    if qnetd:
        from pvefleet.joining.trust_qnetd_command import trust_qnetd

        return trust_qnetd(c.fleet, qnetd, fingerprint=fingerprint, yes=yes)
    from pvefleet.status.trust_command import trust as trust_nodes

    return trust_nodes(c.fleet, gateway=gateway, fingerprint=fingerprint, yes=yes)


@fleet(
    names=("node",),
    wakes=True,
    iterable=("address",),
    help={
        "to": "The cluster, or one of its nodes; default: the one that hosts.toml lists the nodes under.",
        "address": "NODE:LINK=IP, where it is not what hosts.toml says; none for no such link. Repeatable.",
        "with-testinfra": "Also run tests/acceptance, a pytest-testinfra suite, on these nodes and the members.",
    },
)
def preflight(c, address, to="", with_testinfra=False):
    """Look whether nodes can join their cluster.

    Those that are named, else all that are in none. Each node by itself: empty,
    well named, no leftovers. Beside the members: versions, clocks, storages,
    links. And each pair, both ways: SSH, API, corosync's packets on every link,
    latency, packet size. Changes nothing.
    Exit codes: 0 nothing speaks against it, 4 warnings, 5 critical, 11 no node
    could be read.

      fab cluster.preflight pve02 pve03 --to prod
    """
    from pvefleet.joining.preflight_command import preflight as look

    return look(c.fleet, to=to, addresses=tuple(address), suite=with_testinfra)


@fleet(
    names=("name",),
    targets=Targets.ONE,
    changes=True,
    iterable=("address",),
    help={
        "name": "The cluster's name, as hosts.toml has it.",
        "address": "NODE:LINK=IP, where it is not what hosts.toml says; none for no such link. Repeatable.",
        "votes": "The node's votes.",
    },
)
def create(c, name, address, votes="1"):
    """Begin a cluster on one node.

    It keeps its guests. Looks first whether the node can: its name, its
    addresses, leftovers of another cluster. Done is what has quorum and a
    writable /etc/pve, not what exited 0.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.create prod pve01 --plan
    """
    from pvefleet.joining import membership_command as membership

    return membership.create(c.fleet, name, addresses=tuple(address), votes=votes)


@fleet(
    targets=Targets.NAMED,
    changes=True,
    iterable=("address",),
    help={
        "to": "The cluster, or the member to join through; default: any member with quorum.",
        "address": "NODE:LINK=IP, where it is not what hosts.toml says; none for no such link. Repeatable.",
        "votes": "The votes of each node.",
        "transport": "ssh: over keys that are made known first; api: with the password of the member's root.",
        "fingerprint": "With api: of the member's certificate; default: what is read there.",
        "redo-qdevice": "Take the QDevice out before, and set it up again where the number of nodes is even then.",
    },
)
def join(c, address, to="", votes="1", transport="ssh", fingerprint="", redo_qdevice=False):
    """Let nodes join their cluster.

    One after another; those that are members are skipped. The whole
    cluster.preflight comes first. Nothing can ask, or wait for ever. Done is a
    member by everybody's view, with quorum, links, a writable /etc/pve, a
    certificate, and our login. A join that broke off is taken up where it stands.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.join pve02 pve03 --plan
      fab cluster.join pve04 --to pve01 --transport api --yes < password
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
        "host": "The IP address of a machine outside the cluster, Debian or Ubuntu.",
        "install": "Install corosync-qdevice on the nodes and corosync-qnetd on that machine, where they are missing.",
    },
)
def qdevice_setup(_c, host, install=False):
    """Give an even number of nodes one more vote.

    From a machine outside the cluster. Looks first whether it can: all nodes
    online, packages, TCP port 5403, root's login from a node to that machine,
    which must be no node or guest of the cluster. What a setup that broke off has
    left is taken away. Done is a device that is connected on every node and
    votes.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.qdevice-setup 192.0.2.9 --install --plan
    """
    from pvefleet.joining.qdevice_command import setup

    return setup(host, install=install)


@fleet(
    name="qdevice-remove",
    changes=True,
    help={"purge-host": "Also remove corosync-qnetd from its machine. Refused while another cluster uses it."},
)
def qdevice_remove(c, purge_host=False):
    """Take the QDevice out of the cluster.

    On every node; all of them have to be online.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.qdevice-remove
    """
    from pvefleet.joining.qdevice_command import remove

    return remove(c.fleet, purge_host=purge_host)


@fleet(name="qdevice-status", reads=True, local=True)
def qdevice_status(c):
    """Show the QDevice, its server and its vote.

    Is it connected on every node, does it vote, whom does its server serve?
    Exit codes: 0 healthy, 4 warnings, 5 critical, 11 none read, 13 not clear.

      fab cluster.qdevice-status
    """
    from pvefleet.joining.qdevice_command import status

    return status(c.fleet)


@fleet(
    follows=True,
    iterable=("accept",),
    help={
        "answers": "A TOML file with nodes, first, links, addresses and qdevice, in place of questions.",
        "language": "en or fr; default: as the environment says.",
        "plan": "Ask and check, show what it would do, and end.",
        "yes": "Do it without asking for consent.",
        "accept": "Take a risk by name: CODE[:SUBJECT]=REASON. Repeatable.",
    },
)
def wizard(c, accept, answers="", language="", plan=False, yes=False):
    """Make a cluster by questions, step by step.

    From nodes on their own: asks, checks, shows every command, then runs them one
    after another. The nodes are those of the cluster in hosts.toml. Started again
    after something broke off, it goes on where things stand. Each stage is a run
    of its own: fab run.list.
    Exit codes: 0 done, 3 refused, nothing changed, 20 stopped midway, 21 needs
    hands.

      fab cluster.wizard
      fab cluster.wizard --answers prod.toml --language fr --plan
    """
    from pvefleet.app.change import ChangeOptions
    from pvefleet.wizards.cluster_command import wizard as lead

    options = ChangeOptions(plan=plan, yes=yes, accept=tuple(accept), as_json=c.as_json)
    return lead(c.fleet, answers=answers, language=language, options=options)


@fleet(reads=True, local=True)
def certs(c):
    """Show every node's certificates.

    Issuer, names, days left, which one pveproxy serves, the fingerprint for a
    join. Reads the files with the node's own openssl, and asks its pveproxy what
    it really shows: after a renewal without a reload these differ. Findings from
    30 days before the end, critical from 7.
    Exit codes: 0 healthy, 4 warnings, 5 critical, 11 none read, 13 not clear.

      fab cluster.certs
    """
    from pvefleet.certificates.checks import certificates_report
    from pvefleet.facts.section import Section

    return certificates_report(c.fleet.facts(Section.CERTIFICATES))


@fleet(
    name="renew-certs",
    names=("node",),
    changes=True,
    help={"authority": "Begin with a new authority of the cluster: Proxmox VE never renews it. Takes all nodes."},
)
def renew_certs(c, authority=False):
    """Renew the nodes' certificates.

    One after another, each proven by what its pveproxy then serves. Proxmox VE
    does so by itself two weeks before their end. Of all, or of those named. A
    certificate of your own (cluster.cert-set, cluster.acme-order) is not touched.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.renew-certs pve02
      fab cluster.renew-certs --authority --plan
    """
    from pvefleet.certificates.command import renew

    return renew(c.fleet, authority=authority)


@fleet(
    name="cert-set",
    changes=True,
    targets=Targets.ONE,
    help={"cert": "A file with the certificate and those behind it, PEM.", "key": "The file with its private key."},
)
def cert_set(c, cert, key):
    """Let a node serve a certificate of your own.

    Its pveproxy, in place of the cluster's. The key is proven to be the
    certificate's first, goes to the node through a pipe, and is kept in /etc/pve
    alone.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.cert-set pve01 --cert pve01.pem --key pve01.key
    """
    from pvefleet.certificates.command import set_certificate

    return set_certificate(c.fleet, cert, key)


@fleet(name="cert-delete", changes=True, targets=Targets.ONE)
def cert_delete(c):
    """Let a node serve its own certificate again.

    fab run.undo brings the other one back.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.cert-delete pve01
    """
    from pvefleet.certificates.custom_certificate import DeleteCertificate

    (target,) = c.fleet.targets
    return DeleteCertificate(target.name)


@fleet(reads=True, local=True, name="acme-status")
def acme_status(c):
    """Show ACME accounts, plugins and orders.

    What each node orders with them, and how that ended the last time.
    Exit codes: 0 healthy, 4 warnings, 5 critical, 11 none read, 13 not clear.

      fab cluster.acme-status
    """
    from pvefleet.certificates.acme_checks import acme_report
    from pvefleet.facts.section import Section

    return acme_report(c.fleet.facts(Section.ACME, Section.CERTIFICATES))


@fleet(
    name="acme-register",
    changes=True,
    names=("contact",),
    help={
        "contact": "Your mail address.",
        "directory": "staging (for trying), production, or the address of another authority's directory.",
        "account": "The account's name in the cluster; default: staging, or default for the one that counts.",
        "eab": "A file with the key id and the key that some authorities ask for, a line each.",
    },
)
def acme_register(_c, contact, directory="staging", account="", eab=""):
    """Register an account at an ACME authority.

    For the cluster, agreeing to the authority's terms of service. Begin at Let's
    Encrypt's staging directory: its certificates are not trusted, and failures
    there cost nothing.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.acme-register admin@example.com
      fab cluster.acme-register admin@example.com --directory production
    """
    from pvefleet.certificates.command import register

    return register(contact, directory=directory, account=account, eab=eab)


@fleet(
    name="acme-plugin",
    changes=True,
    names=("plugin",),
    help={
        "plugin": "Its name in the cluster.",
        "api": "The DNS provider, as Proxmox VE names it: cf, ovh, gandi_livedns, nsupdate.",
        "data": "A file with the provider's settings, KEY=VALUE a line. Never shown or journalled.",
        "delay": "Seconds until everybody sees a new DNS record.",
    },
)
def acme_plugin(_c, plugin, api, data, delay="30"):
    """Add a way to prove domains by DNS.

    For names that port 80 of the node does not answer for, and for wildcards.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.acme-plugin cloudflare --api cf --data cf.env
    """
    from pvefleet.certificates.command import plugin as meant

    return meant(plugin, api=api, data=data, delay=delay)


@fleet(
    name="acme-order",
    changes=True,
    targets=Targets.ONE,
    iterable=("domain",),
    help={
        "domain": "NAME, proven by the node's port 80, or NAME=PLUGIN. Repeatable; default: what the node is set to.",
        "account": "With which account; default: what the node is set to.",
    },
)
def acme_order(c, domain, account=""):
    """Order a node's certificate by ACME.

    Done is when its pveproxy serves it; it is then renewed by itself. An order
    that counts and was never tried at the staging directory has to be accepted.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.acme-order pve01 --account staging --domain pve.example.com
      fab cluster.acme-order pve01 --account default
    """
    from pvefleet.certificates.command import order

    return order(c.fleet, domain, account)


@fleet(
    names=("node",),
    local=True,
    help={
        "to": "Also fetch the backups into a new folder in this one; never inside the checkout.",
        "with-secrets": "Fetch the keys as well, encrypted with a passphrase that is asked for.",
    },
)
def backup(c, to="", with_secrets=False):
    """Back up every node's configuration.

    On the node itself: /etc/pve, its database, corosync, network. Ten stay. Works
    without quorum and with pmxcfs dead. A change of corosync.conf, certificates
    or who is in the cluster begins with one. What is fetched with --to has no
    private key in it, unless --with-secrets asks for them. A file RESTORE in each
    says how to put things back.
    Exit codes: 0 done, 3 refused, 11 no node was reached, 20 some have none.

      fab cluster.backup
      fab cluster.backup --to ~/pve-backups --with-secrets
    """
    from pvefleet.status.backup_command import backup as keep

    return keep(c.fleet, to=to, with_secrets=with_secrets)


@fleet(changes=True, help={"stop-rest": "Stop guests that do not shut down in their time."})
def shutdown(c, stop_rest=False):
    """Shut every guest down, then every node.

    HA is disarmed first. Guests go in the reverse of their startup order, nodes
    with Ceph's monitors late, the one that this runs on last. cluster.start knows
    what has run.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab cluster.shutdown --plan
    """
    from pvefleet.drain.site_command import shutdown as meant

    return meant(c.fleet, stop_rest=stop_rest)


@fleet(
    follows=True,
    iterable=("accept",),
    help={
        "wait": "Minutes for which nodes are waited for that do not answer.",
        "plan": "Only show what would be done.",
        "yes": "Do it without asking for consent.",
        "accept": "Take a risk by name: CODE[:SUBJECT]=REASON. Repeatable.",
    },
)
def start(c, accept, wait="30", plan=False, yes=False):
    """Start what ran before cluster.shutdown.

    Switches the nodes on where hosts.toml has their BMCs, else says which ones to
    switch on; then quorum, Ceph, guests in startup order, HA.
    Exit codes: 0 done, 3 refused, 20 some does not run, 21 needs hands.

      fab cluster.start
    """
    from pvefleet.app.change import ChangeOptions
    from pvefleet.drain.site_command import start as meant

    return meant(c.fleet, wait, ChangeOptions(plan=plan, yes=yes, accept=tuple(accept), as_json=c.as_json))
