"""Single nodes: log in, drain, reboot, confirm that a node is down, control its power."""

from pvefleet.cli.scope import Targets
from pvefleet.cli.task import fleet


@fleet(
    targets=Targets.NAMED,
    help={
        "key": "Public key file. Default: that of the identity in hosts.toml, or your only default key.",
        "plan": "Show the plan without making changes.",
        "yes": "Do not ask for confirmation.",
    },
)
def prepare(c, key="", plan=False, yes=False):
    """Keep SSH logins working when pmxcfs hangs.

    root's authorized_keys is a link into /etc/pve, so sshd blocks when pmxcfs
    hangs. This command installs the key in /etc/ssh/pvefleet and adds an sshd
    drop-in that reads this file first. It checks the configuration with sshd -t,
    schedules an automatic rollback and verifies the change with a second login.
    Exit codes: 0 done, 3 refused or declined, 20 rolled back after a failed
    verification, 21 manual intervention required.

      pvefleet node.prepare pve01 pve02 --plan
    """
    from pvefleet.features.access.prepare.command import prepare as prepare_nodes

    return prepare_nodes(c.fleet, key_file=key, plan=plan, yes=yes)


_ASKING = {"plan": "Show the plan without making changes.", "yes": "Do not ask for confirmation."}


@fleet(
    positional=("node",),
    preconnect=True,
    help={**_ASKING, "file": "The pvefleet.pyz file to install. Default: the running version."},
)
def install(c, file="", plan=False, yes=False):
    """Install pvefleet and its black box on nodes.

    Installs on all nodes unless you name some. Each node gets
    /usr/local/sbin/pvefleet, which operates the whole cluster from the node's
    console even when pmxcfs hangs, and a timer that records the last known
    cluster state (the black box). Also copies alerts.toml and waivers.toml from
    the directory of hosts.toml, and the policy's objectives. Without
    alerts.toml, the nodes keep their alert settings.
    Exit codes: 0 done, 3 refused or declined, 20 failed on some nodes (run the
    command again).

      pvefleet node.install --plan
      pvefleet node.install pve01 pve02
    """
    from pvefleet.features.agent.install_command import install as install_agent

    return install_agent(c.fleet, file=file, plan=plan, yes=yes)


@fleet(positional=("node",), narrowing=("node",), preconnect=True, help=dict(_ASKING))
def uninstall(c, plan=False, yes=False):
    """Remove everything that node.install installed.

    This includes the black box and the alert settings. Run journals, backups and
    the key from node.prepare are kept.
    Exit codes: 0 done, 3 refused or declined, 20 failed on some nodes.

      pvefleet node.uninstall pve01
    """
    from pvefleet.features.agent.install_command import uninstall as uninstall_agent

    return uninstall_agent(c.fleet, plan=plan, yes=yes)


@fleet(
    preconnect=True,
    help={
        "alerts": "On a node: check the cluster and send the alerts that are due instead.",
        "guard": "On a node: make one pass of the guard instead. The agent does this after a node failure.",
    },
)
def record(c, alerts=False, guard=False):
    """Update the nodes' black boxes now.

    Records the current cluster state on each node, as the timer from
    node.install does every five minutes.
    Exit codes: 0 done, 3 the agent is not installed on any node, 11 no node
    reachable, 20 failed on some nodes.
    """
    if guard:
        from pvefleet.features.agent.guard.command import guard_data

        return guard_data(c.fleet)
    if alerts:
        from pvefleet.features.agent.alert_command import send_due_alerts

        return send_due_alerts(c.fleet)
    from pvefleet.features.agent.record_command import record_black_boxes as write_recording

    return write_recording(c.fleet)


@fleet(name="test-alert", positional=("node",), preconnect=True, local=True)
def test_alert(c):
    """Send a test alert from each node.

    Each node requests the heartbeat URL, calls the webhook and the command,
    sends a mail, and checks that it can write the Prometheus file. The nodes
    use the settings that node.install copied from alerts.toml.
    Exit codes: 0 all delivered, 3 alerts are not configured, 4 partly
    delivered, 5 nothing delivered, 11 no node reachable.

      pvefleet node.test-alert
      pvefleet node.test-alert pve02
    """
    from pvefleet.features.agent.alert_test_command import send_test_alerts

    return send_test_alerts(c.fleet)


@fleet(
    read_only=True,
    targets=Targets.ONE,
    help={
        "confirm": "State that the node is powered off, with the text: NODE is off.",
        "reason": "How you know that the node is off. Use with --confirm.",
    },
)
def evidence(c, confirm="", reason=""):
    """Check whether a node is confirmed down.

    Shows which checks were run, from where, and which evidence is missing. Makes
    no changes. Evidence levels: E0 any sign of life; E1 no response from two
    vantage points; E2 adds an armed watchdog and 180 s of waiting; E3 adds your
    statement that the node is off; E4 adds two BMC readings of power off.
    Exit codes: 0 confirmed down at the level that the policy requires, 4
    unresponsive but not confirmed down, 5 alive, 11 no other node reachable.

      pvefleet node.evidence pve02
    """
    from pvefleet.cli.evidence.command import node_evidence

    return node_evidence(c.fleet, confirm=confirm, reason=reason)


@fleet(
    positional=("node", "action"),
    is_harmless=lambda arguments: arguments["action"] == "status",
    targets=Targets.ONE,
    iterable=("accept",),
    help={
        "action": "status, on, off (immediately, without a shutdown) or cycle.",
        "accept": "Accept a risk for on or cycle: CODE[:SUBJECT]=REASON.",
        "confirm": "The confirmation text, instead of typing it. --plan shows the text.",
        "plan": "Show the plan without making changes.",
    },
)
def power(c, action, accept, confirm="", plan=False):
    """Show or control a node's power via its BMC.

    Uses Redfish or ipmitool, with the BMC address and password source from
    hosts.toml, and verifies the result by reading the power state twice. To
    power off, you type the node's name, or a longer text if the node is alive
    and quorate. Powering on is refused for a removed node, and after forced
    quorum until you state that the node's cluster network is unplugged. cycle
    runs the pre-checks of both off and on.
    Exit codes: 0 state read, or changed and verified; 3 refused or declined; 11
    BMC unreachable; 13 unparsable BMC response; 21 the power state did not
    change; 22 outcome unknown.

      pvefleet node.power pve02 status
      pvefleet node.power pve02 off --plan
      pvefleet node.power pve02 on
    """
    from pvefleet.features.node_power.command import node_power as run_power_action

    return run_power_action(c.fleet, action, confirm=confirm, plan=plan, accept=accept)


@fleet(targets=Targets.ONE, connects=False, as_login=True, local=True)
def ssh(c, node):
    """Open a shell on a node.

    Runs the system's ssh with the user, key, gateway and pinned host key from
    hosts.toml, using an address that currently responds. A command after -- is
    run on the node instead of a shell.
    Exit codes: the exit code of ssh, or 11 if the node is unreachable.

      pvefleet node.ssh pve02
      pvefleet node.ssh pve02 -- uptime -p
    """
    from pvefleet.features.access.shell.ssh_command import open_shell

    return open_shell(c.fleet, node)


@fleet(
    procedure="maintenance.drain_node:Drain",
    targets=Targets.ONE,
    needs_cluster=True,
    help={
        "stop-rest": "Shut down guests that cannot be migrated. node.undrain starts them again.",
        "eject": "Eject ISO images on local storage, which block migration.",
        "suspend-rules": "Suspend the HA rules that block the drain. node.undrain restores them.",
    },
)
def drain(c, stop_rest=False, eject=False, suspend_rules=False):
    """Migrate all running guests off a node.

    VMs are live-migrated and containers are restarted on their target. The node
    stays in HA maintenance mode until node.undrain. HA migrates its own guests;
    other guests go to the node with the most free memory. The plan shows what
    happens to each guest. If a running guest can be neither migrated nor shut
    down, the command is refused and no guest is moved.
    Exit codes: 0 done, 3 refused, 20 some guests were not migrated, 21 manual
    intervention required.

      pvefleet node.drain pve02 --plan
      pvefleet node.drain pve02 --stop-rest
    """
    from pvefleet.features.maintenance.drain_node import Drain

    (target,) = c.fleet.targets
    return Drain(target.name, stop_rest=stop_rest, eject=eject, suspend_rules=suspend_rules)


@fleet(procedure="maintenance.undrain_node:Undrain", needs="named nodes", targets=Targets.ONE, needs_cluster=True)
def undrain(c):
    """Return a drained node to service.

    Disables maintenance mode, so that HA migrates its guests back. Guests that
    node.drain migrated or shut down are migrated back or started, unless they
    were moved again after the drain. Suspended HA rules are restored.
    Exit codes: 0 done, 3 refused, 20 some guests have not returned.

      pvefleet node.undrain pve02
    """
    from pvefleet.features.maintenance.command import undrain as build_procedure

    return build_procedure(c.fleet)


_EMPTYING = {
    "stop-rest": "Shut down guests that cannot be migrated, until the node is back in service.",
    "eject": "Eject ISO images on local storage, which block migration.",
}


@fleet(
    procedure="maintenance.reboot_nodes:Reboot",
    needs="all nodes",
    node_power="reboot",
    targets=Targets.NAMED,
    needs_cluster=True,
    standalone_command="cluster.exec {node} -- systemctl reboot",
    help={
        **_EMPTYING,
        "update": "Upgrade all packages on each node before its reboot.",
        "if-needed": "Skip nodes that have no pending kernel and, with --update, nothing to upgrade.",
        "suspend-rules": "Suspend the HA rules that block a drain, until the node is back.",
    },
)
def reboot(c, stop_rest=False, eject=False, update=False, if_needed=False, suspend_rules=False):
    """Drain and reboot nodes, one at a time.

    Each node is drained as by node.drain, rebooted, and gets its guests back
    before the next node starts. The HA master is rebooted last. A node is only
    rebooted if the other nodes stay quorate. The run stops at the first node
    that does not come back, or for which node.check-boot finds a certain failure.
    --update is refused if it would remove Proxmox VE or change its major release.
    Exit codes: 0 done, 3 refused, 20 stopped midway (see run.resume), 21 manual
    intervention required.

      pvefleet node.reboot pve02 --plan
      pvefleet node.reboot pve01 pve02 pve03 --update --if-needed
    """
    from pvefleet.features.maintenance.command import reboot as build_procedure

    return build_procedure(
        c.fleet, stop_rest=stop_rest, eject=eject, update=update, if_needed=if_needed, suspend_rules=suspend_rules
    )


@fleet(procedure="maintenance.update_nodes:Update", targets=Targets.NAMED)
def update(c):
    """Upgrade packages without a reboot.

    Upgrades one node at a time, while its guests keep running on it. The next
    node follows once quorum, HA and the node's services are healthy. Refused if
    the upgrade would remove Proxmox VE or change its major release. --plan lists
    the pending packages without running apt-get update. The report shows what
    was upgraded or held back, which nodes need a reboot, and known boot problems.
    Exit codes: 0 done, 3 refused, 20 stopped midway (see run.resume), 21 manual
    intervention required.

      pvefleet node.update pve01 pve02 pve03 --plan
    """
    from pvefleet.features.maintenance.update_nodes import Update

    return Update(tuple(target.name for target in c.fleet.targets))


@fleet(
    procedure="maintenance.shutdown_node:Shutdown",
    node_power="off",
    targets=Targets.ONE,
    needs_cluster=True,
    standalone_command="cluster.shutdown",
    help=_EMPTYING,
)
def shutdown(c, stop_rest=False, eject=False):
    """Drain a node and power it off.

    The node stays in maintenance mode. After you power it on, node.undrain brings
    back its guests. To cut the power of a node that hangs, use node.power.
    Exit codes: 0 done, 3 refused, 20 stopped midway (see run.resume), 21 manual
    intervention required.

      pvefleet node.shutdown pve02
    """
    from pvefleet.features.maintenance.command import shutdown as build_procedure

    return build_procedure(c.fleet, stop_rest=stop_rest, eject=eject)


@fleet(name="check-boot", positional=("node",), reads=True, local=True)
def check_boot(c):
    """Find obstacles to a node's next boot.

    Checks the kernel and initrd, the boot menu and free space in /boot and on
    each ESP, DKMS modules, /etc/fstab, systemd ordering cycles, the network
    configuration and NIC names, the host name, encrypted datasets, and guests
    without onboot or HA. Checks all nodes unless you name some, and makes no
    changes. No check can prove that a node will boot.
    Exit codes: 0 nothing found, 4 a risk or an unread source, 5 a certain
    failure, 11 unreachable, 13 unparsable.

      pvefleet node.check-boot pve02
    """
    from pvefleet.features.diagnosis.boot_check.report import SECTIONS, boot_check_report

    return boot_check_report(c.fleet.facts(*SECTIONS), [target.name for target in c.fleet.targets])


@fleet(name="check-db", positional=("node",), reads=True, local=True)
def check_db(c):
    """Check the pmxcfs database for damage.

    Checks a copy of config.db and its write-ahead log for SQLite damage and for
    each inconsistency that stops pmxcfs. Works whether or not pmxcfs is running,
    and makes no changes. For a damaged database, it also verifies the backups on
    the node. Checks all nodes unless you name some.
    Exit codes: 0 intact, 4 damaged or unread, 5 pmxcfs cannot load it,
    11 unreachable, 13 unparsable.

      pvefleet node.check-db pve02
    """
    from pvefleet.features.recovery.database.report import database_report
    from pvefleet.features.recovery.sources.database_check import DATABASE_CHECK

    return database_report(c.fleet.facts(DATABASE_CHECK), [target.name for target in c.fleet.targets])


@fleet(
    procedure="recovery.database.repair:RepairDatabase",
    needs="lease",
    single_node=True,
    name="repair-db",
    targets=Targets.ONE,
    iterable=("off",),
    help={
        "backup": "Use this backup: newest, a name from node.check-db, or a file from cluster.backup --with-secrets.",
        "salvage": "Repair a copy even if files are lost and a backup exists.",
        "off": "NODE=HOW: how you know that NODE is powered off. Repeatable; not needed if its BMC confirms it.",
        "passphrase-file": "Read the passphrase of the backup from the first line of this file.",
    },
)
def repair_db(c, off, backup="", salvage=False, passphrase_file=""):
    """Replace a damaged pmxcfs database.

    A cluster member gets a new database from the other nodes. A standalone node,
    or one whose peers are all confirmed down, gets a repaired copy, or the newest
    backup if files are unreadable. The old database is kept, and is put back if
    pmxcfs does not start. Guests keep running.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet node.repair-db pve02 --plan
      pvefleet node.repair-db pve01 --off pve02=burnt --backup pve01.tar.gz.enc
    """
    from pvefleet.features.recovery.database.command import build_repair

    return build_repair(c.fleet, backup=backup, salvage=salvage, off=tuple(off), passphrase_file=passphrase_file)


@fleet(
    procedure="recovery.node_restore.procedure:RestoreNode",
    pins_host_keys=True,
    positional=("node", "backup"),
    iterable=("nic", "off"),
    help={
        "node": "The node to restore.",
        "backup": "A file or directory from cluster.backup. Omit it to only release held guests.",
        "passphrase_file": "Read the passphrase of the backup from this file.",
        "nic": "OLD=NEW: use the NIC NEW where the backup has OLD. Default: the NIC with the same MAC address.",
        "keep_network": "Keep the network configuration of the new installation.",
        "off": "NODE=HOW: state how you know that the old server, or another node, is powered off.",
        "guests": "IDs of guests to take from the backup although the cluster no longer has them.",
    },
)
def restore(c, node, backup="", passphrase_file="", nic=None, keep_network=False, off=None, guests=""):
    """Turn a fresh installation into a lost node.

    Restores the network (with an automatic revert), data pools and mounts, SSH
    host keys and membership. /etc/pve comes from the other nodes, and from the
    backup only if all of them are reinstalled or off. HA, onboot, replication
    and backups stay disabled for each guest until its disks are verified. Run
    the command again without a backup to verify them again.
    Exit codes: 0 done, 2 unusable backup, 3 refused or declined, 20 stopped
    midway, 21 manual intervention required.

      pvefleet cluster.trust pve02 --reinstalled
      pvefleet node.restore pve02 pve02.tar.gz.enc --plan
      pvefleet node.restore pve02
    """
    from pvefleet.features.recovery.node_restore.command import restore_request

    return restore_request(
        c.fleet,
        node,
        backup,
        passphrase_file=passphrase_file,
        nics=nic or (),
        keep_network=keep_network,
        off=off or (),
        guests=guests,
    )


@fleet(
    read_only=True,
    targets=Targets.ONE,
    preconnect=True,
    records=True,
    records_journals=True,
    local=True,
    pages=True,
    help={
        "last": "How many earlier boots to explain. Default: 5.",
        "boot": "Show the timeline of this boot; 1 is the boot that ended last.",
    },
)
def why(c, last="5", boot="1"):
    """Explain why a node rebooted or is down.

    Gives a verdict with evidence for each recent boot: clean shutdown, HA fence,
    kernel panic, storage failure, hardware fault, power loss, or unknown. One
    timeline joins the node's journal, pstore, the BMC's event log, the peers'
    journals and the black box. Also lists the guests that have not come back.
    Exit codes: 0 nothing unexpected in the last week; 4 unexpected reboot,
    missing guests or unread sources; 5 the node is unreachable; 11 no node
    reachable.

      pvefleet node.why pve02
      pvefleet node.why pve02 --html > outage.html
      pvefleet node.why pve02 --record outage
    """
    from pvefleet.features.diagnosis.reboot_cause.command import node_why

    return node_why(c.fleet, last=last, boot=boot)
