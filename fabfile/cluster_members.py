"""The ``cluster`` tasks that create a cluster, and check, add, remove or reset its members."""

from pvefleet.cli.option_help import ACCEPT_HELP
from pvefleet.cli.scope import Targets
from pvefleet.cli.task import fleet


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
    from pvefleet.cli.change import ChangeOptions
    from pvefleet.features.wizards.cluster_command import wizard as run_wizard

    options = ChangeOptions(plan=plan, yes=yes, accept=tuple(accept), as_json=c.as_json)
    return run_wizard(c.fleet, answers=answers, language=language, options=options)


@fleet(
    read_only=True,
    to_names="cluster",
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
    from pvefleet.features.membership.preflight_command import preflight as run_preflight

    return run_preflight(c.fleet, to=to, addresses=tuple(address), suite=with_testinfra)


@fleet(
    procedure="membership.create:CreateCluster",
    positional=("name",),
    targets=Targets.ONE,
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
    from pvefleet.features.membership import membership_command as membership

    return membership.create(c.fleet, name, addresses=tuple(address), votes=votes)


@fleet(
    procedure="membership.join:JoinCluster",
    targets=Targets.NAMED,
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
    from pvefleet.features.membership import membership_command as membership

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
    procedure="membership.remove:RemoveNode",
    needs="lease",
    node_power="off",
    targets=Targets.NAMED,
    allow_unlisted=True,
    needs_cluster=True,
    iterable=("off",),
    help={
        "dead": "The nodes are permanently down: skip the shutdown, and remove them even without quorum.",
        "drain": "First migrate all guests, as node.drain does, and remove the replication jobs to the node.",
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
    from pvefleet.features.membership.membership_command import remove as build_procedure

    return build_procedure(c.fleet, dead=dead, off=tuple(off), drain=drain)


@fleet(procedure="membership.reset:ResetNode", single_node=True, targets=Targets.ONE)
def reset(c):
    """Make a former member a standalone node.

    For a node that was removed or that failed to join. One script on the node
    deletes its cluster configuration and anything that would block a later join.
    The node is also removed from the nodelist if it is still listed. Its own
    guests are kept. Refused for a cluster member and while guests are running.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.reset pve04 --plan
    """
    from pvefleet.features.membership.membership_command import reset as build_procedure

    return build_procedure(c.fleet)


@fleet(
    pins_host_keys=True,
    is_harmless=lambda arguments: not arguments["qnetd"],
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
        from pvefleet.features.membership.trust_qnetd_command import trust_qnetd

        return trust_qnetd(c.fleet, qnetd, fingerprint=fingerprint, yes=yes)
    from pvefleet.features.access.trust.command import trust as trust_nodes

    return trust_nodes(c.fleet, gateway=gateway, fingerprint=fingerprint, yes=yes, reinstalled=reinstalled)
