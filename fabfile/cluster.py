"""Quorum, membership, corosync and certificates."""

from pvefleet.cli.option_help import ACCEPT_HELP
from pvefleet.cli.scope import Targets
from pvefleet.cli.task import fleet


@fleet(
    targets=Targets.NONE,
    positional=("address",),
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
    from pvefleet.features.access.discovery.command import discover as discover_cluster

    login = {"user": user, "identity": identity, "gateway": gateway, "fingerprint": fingerprint}
    return discover_cluster(c.fleet, address, **login, plan=plan, yes=yes, as_json=c.as_json)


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
    from pvefleet.features.status.command import cluster_status

    return cluster_status(c.fleet)


@fleet(read_only=True, name="list", targets=Targets.CLUSTERS, lists=True, preconnect=True)
def list_(c):
    """List all clusters with their worst finding.

    Exit codes: as for cluster.status; the worst of all clusters in hosts.toml.
    """
    from pvefleet.features.status.command import list_clusters

    return list_clusters(c.fleet)


@fleet(lists=True, reads=True, local=True)
def nodes(c):
    """Show the details of each node.

    Node ID, state, votes, quorum, addresses, version, uptime, clock and guests.
    Exit codes: as for cluster.status, ignoring corosync links.
    """
    from pvefleet.facts.guests.listing import GUESTS
    from pvefleet.facts.isolation import ISOLATION
    from pvefleet.features.status.reports import nodes_report

    return nodes_report(c.fleet.facts(GUESTS, ISOLATION))


@fleet(reads=True, local=True)
def links(c):
    """Show each corosync link in both directions.

    Shows the state that the source node reports, with addresses and MTU.
    Exit codes: as for cluster.status, for links and membership only.
    """
    from pvefleet.facts.isolation import ISOLATION
    from pvefleet.facts.quorum.corosync import REACH
    from pvefleet.features.status.reports import links_report

    return links_report(c.fleet.facts(REACH, ISOLATION))


@fleet(
    reads=True,
    local=True,
    optional=("prometheus",),
    help={
        "only": "Comma-separated finding codes or prefixes, such as LNK,QUO-E-0001.",
        "waivers": "The waivers file; default: waivers.toml next to hosts.toml, if it exists.",
        "nagios": "Print and exit like a Nagios plugin (0, 1, 2 or 3).",
        "prometheus": "Print Prometheus metrics instead of the report, or write them atomically to the given file.",
        "quiet": "Print the report only if there is a warning or worse, for cron.",
    },
)
def check(c, only="", waivers="", nagios=False, prometheus=None, quiet=False):
    """Run the complete daily health check.

    Checks status, configuration, keys, host names, services, certificates, links
    and cluster design, and whether every running guest would survive the loss
    of its node. Each finding has evidence, a fix and a code; see pvefleet
    explain CODE. A waivers file records which findings are tolerated, by whom,
    why and until when.
    Exit codes: 0 healthy, 4 warnings, 5 critical, 11 unreachable, 13 unparsable.

      pvefleet cluster.check --only LNK,QUO
      pvefleet cluster.check --prometheus pvefleet.prom
    """
    from pvefleet.features.status.check_command import check as check_cluster

    return check_cluster(
        c.fleet, only=only, waivers=waivers, nagios=nagios, prometheus=prometheus, quiet=quiet, as_json=c.as_json
    )


@fleet(
    positional=("node",),
    reads=True,
    local=True,
    help={"since": "An age (2h, 3d) or a local time (2026-11-24 22:00), up to 30 days before the last healthy state."},
)
def changes(c, since=""):
    """Show what changed and where nodes differ.

    Lists changes of /etc/pve, /etc, packages, the kernel, mounts, addresses and
    units, newest first and with their former values: those since the cluster was
    last healthy, and those of the 7 days before. Former values come from the
    agent, configuration backups and dpkg's log. Secrets are never shown.
    Exit codes: 0 done, 4 or 5 a node or source could not be read, 11 no node
    reachable, 13 unparsable.

      pvefleet cluster.changes
      pvefleet cluster.changes pve02 --since 2d --wide
    """
    from pvefleet.features.status.changes_command import cluster_changes

    return cluster_changes(c.fleet, since=since)


@fleet(
    positional=("node",),
    reads=True,
    records_journals=True,
    local=True,
    help={
        "unit": "Comma-separated systemd units; default: corosync, pve-cluster, the HA daemons, the watchdog.",
        "since": "An age (90s, 15m, 2h, 1d) or a time (2026-11-24 22:00; UTC unless you add a zone); default: 1h.",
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
    from pvefleet.features.diagnosis.logs import command as journals

    query = journals.parse_query(unit=unit, since=since, grep=grep, lines=lines, now=c.fleet.environment.clock())
    return journals.follow_logs(c.fleet, query) if follow else journals.read_logs(c.fleet, query)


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
    from pvefleet.features.access.shell.exec_command import execute

    return execute(c.fleet, command, timeout)


@fleet(
    procedure="corosync.expected_votes.procedure:SetExpectedVotes",
    other_procedures={"cluster.expected-restore": "corosync.expected_votes.procedure:RestoreExpectedVotes"},
    needs="lease",
    single_node=True,
    positional=("votes",),
    needs_cluster=True,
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
    from pvefleet.features.corosync.expected_votes.command import build_expected_votes as build_procedure

    return build_procedure(c.fleet, votes, off=tuple(off), restore=restore, hold=hold)


@fleet(
    to_names="directory",
    scheduled=True,
    positional=("node",),
    local=True,
    narrowing=("node", "keep"),
    help={
        "to": "Also download the backups to a new subdirectory of this directory, outside pvefleet's source tree.",
        "with-secrets": "Also download the private keys, encrypted with a passphrase that you are asked for.",
        "passphrase-file": "Read the passphrase from the first line of this file. Implies --with-secrets.",
        "keep": "Number of backups to keep on each node and under --to. Default: 10 on the nodes, all under --to.",
    },
)
def backup(c, to="", with_secrets=False, passphrase_file="", keep=""):
    """Back up the configuration of each node.

    Saves /etc/pve, the pmxcfs database, the host's network, kernel and SSH
    settings, and the layout of its disks, on the node itself. Works without
    quorum or pmxcfs. A backup is also made before each change to corosync.conf,
    certificates or membership; --keep does not count or remove those.
    Each downloaded file is verified. With --with-secrets, any one of them is
    enough for node.restore to rebuild every node. Without it, a download has only
    the settings that are known not to be secret. Guest disks are not included.
    Exit codes: 0 done, 3 refused, 4 done with warnings, 11 no node reachable, 20
    failed on some nodes.

      pvefleet cluster.backup --to ~/pve-backups --with-secrets
      pvefleet cluster.backup --to ~/backups --passphrase-file ~/.pass --keep 30
    """
    from pvefleet.features.recovery.backup.command import backup as back_up

    return back_up(c.fleet, to=to, with_secrets=with_secrets, passphrase_file=passphrase_file, keep=keep)


@fleet(
    procedure="cluster_power.shutdown_cluster:ShutdownCluster",
    other_procedures={"cluster.shutdown --emergency": "cluster_power.emergency.procedure:EmergencyShutdown"},
    node_power="off",
    help={
        "stop-rest": "Hard-stop guests that do not shut down within their timeout.",
        "emergency": "Shut down in any cluster state, for a UPS. Requires --deadline; implies --stop-rest.",
        "deadline": "Seconds until all nodes must be off, from the start of this command or from its prompt.",
        "auto-start": "Let the agent run cluster.start once all nodes, quorum and storage are back.",
    },
)
def shutdown(c, stop_rest=False, emergency=False, deadline="", auto_start=False):
    """Shut down all guests, then all nodes.

    Disarms HA first. Guests shut down in reverse startup order. Nodes with Ceph
    monitors follow the other nodes, and the node that runs this command is last.
    Records the running guests for cluster.start.
    With --emergency, the nodes finish the job even if this command is killed.
    They override other runs, abort backups, ignore locks and unreachable nodes,
    and force off the guests that are still running shortly before the deadline.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.shutdown --plan
      pvefleet cluster.shutdown --emergency --deadline 300 --confirm prod
    """
    if emergency or deadline:
        from pvefleet.features.cluster_power.emergency.command import emergency_request

        return emergency_request(c.fleet, emergency=emergency, deadline=deadline, auto_start=auto_start)
    from pvefleet.features.cluster_power.cluster_command import shutdown as build_procedure

    return build_procedure(c.fleet, stop_rest=stop_rest, auto_start=auto_start)


@fleet(
    other_procedures={"cluster.start": "cluster_power.start_cluster:StartCluster"},
    follows=True,
    iterable=("accept",),
    help={
        "wait": "Minutes to wait for unreachable nodes.",
        "discard": "Start nothing; forget the shutdown and cancel its automatic start.",
        "auto": "For the agent: start only if that is requested and the cluster is ready.",
        "plan": "Show the plan and exit.",
        "yes": "Run without asking for confirmation.",
        "accept": ACCEPT_HELP,
    },
)
def start(c, accept, wait="30", plan=False, yes=False, discard=False, auto=False):
    """Start the cluster after cluster.shutdown.

    Powers on the nodes that have a BMC in hosts.toml and lists the others for you
    to power on. Then waits for quorum and Ceph, starts the previously running
    guests in startup order, and arms HA.
    Exit codes: 0 done, 3 refused, 20 not all started, 21 manual intervention.

      pvefleet cluster.start
    """
    from pvefleet.cli.change import ChangeOptions
    from pvefleet.features.cluster_power.cluster_command import start as start_cluster

    options = ChangeOptions(plan=plan, yes=yes, accept=tuple(accept), as_json=c.as_json)
    if auto:
        from pvefleet.features.cluster_power.auto_start_command import start_if_requested

        return start_if_requested(c.fleet, options, discard=discard)
    return start_cluster(c.fleet, wait, options, discard=discard)
