"""The ``cluster`` tasks that check a node before it joins, remove or reset a node, and manage the QDevice."""

from pvefleet.app.scope import Targets
from pvefleet.app.task import fleet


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
    from pvefleet.facts.database import DATABASE
    from pvefleet.status.compare import compare_report

    return compare_report(c.fleet.facts(DATABASE))


@fleet(
    targets=Targets.NAMED,
    allow_unlisted=True,
    changes=True,
    needs_cluster=True,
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
    from pvefleet.membership.membership_command import remove as build_procedure

    return build_procedure(c.fleet, dead=dead, off=tuple(off), drain=drain)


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
    from pvefleet.membership.membership_command import reset as build_procedure

    return build_procedure(c.fleet)


@fleet(
    positional=("node",),
    connects=False,
    help={
        "gateway": "Trust this jump host from hosts.toml instead of nodes. Do this before the nodes behind it.",
        "qnetd": "The IP address of a QNetd server: make the nodes trust its host key, and authorize their root keys.",
        "fingerprint": "Trust the key without asking if it has this SHA256:... fingerprint (one node only).",
        "reinstalled": "Trust the new key of a reinstalled node in addition to its old key, which node.restore needs.",
        "yes": "Trust all unknown keys without asking. Use only on a trusted network.",
    },
)
def trust(c, gateway="", qnetd="", fingerprint="", yes=False, reinstalled=False):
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
        from pvefleet.membership.trust_qnetd_command import trust_qnetd

        return trust_qnetd(c.fleet, qnetd, fingerprint=fingerprint, yes=yes)
    from pvefleet.access.trust.command import trust as trust_nodes

    return trust_nodes(c.fleet, gateway=gateway, fingerprint=fingerprint, yes=yes, reinstalled=reinstalled)


@fleet(
    positional=("node",),
    preconnect=True,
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
    from pvefleet.membership.preflight_command import preflight as run_preflight

    return run_preflight(c.fleet, to=to, addresses=tuple(address), suite=with_testinfra)


@fleet(
    name="qdevice-setup",
    changes=True,
    needs_cluster=True,
    positional=("host",),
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
    from pvefleet.membership.qdevice_command import setup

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
    from pvefleet.membership.qdevice_command import remove

    return remove(c.fleet, purge_host=purge_host)


@fleet(name="qdevice-status", reads=True, local=True)
def qdevice_status(c):
    """Show the QDevice, its server and its vote.

    Shows whether the QDevice is connected on every node, whether it provides its
    vote, and which clusters its QNetd server serves.
    Exit codes: 0 healthy, 4 warnings, 5 critical, 11 unreachable, 13 unparsable.

      pvefleet cluster.qdevice-status
    """
    from pvefleet.membership.qdevice_command import status

    return status(c.fleet)
