"""VMs and containers, including those of failed nodes."""

from pvefleet.cli.task import fleet

_GUESTS = "Guests to select: 100,200-220,web*,@node-X,@tag-X,@pool-X,@running. A leading - excludes."
_TIMEOUT = "Seconds that a guest without startup down= gets to shut down. Default: 180."
_HOLD_FOR = "Also disable HA, onboot, replication and backups, so that this other cluster may run the guests."


@fleet(
    lists=True,
    name="list",
    positional=("guests",),
    reads=True,
    local=True,
    help={"guests": "Guests to list: 100,200-220,web*,@node-X,@tag-X,@pool-X,@running,@stopped. A leading - excludes."},
)
def list_(c, guests="@all"):
    """List guests, including those of failed nodes.

    Shows state, memory, cores, tags, pool, lock and snapshots. Reads the
    configuration files and each node's own guest list, so it needs neither the
    API nor quorum. A guest on an unreachable node is shown as unknown, never as
    stopped. -H limits the list to the guests on the given nodes.
    Exit codes: 0 OK, 2 the selector is invalid or matches no guest, 4 warnings,
    5 critical, 11 no node reachable, 13 unparsable output.

      pvefleet guest.list
      pvefleet guest.list 100-120,web*,-@node-pve03
      pvefleet guest.list @tag-prod,-@running --json
    """
    from pvefleet.features.guests.list_command import list_guests

    return list_guests(c.fleet, guests)


@fleet(
    procedure="guest_power.procedures:StartGuests",
    other_procedures={"guest.start --discard": "guest_power.discard:DiscardOwed"},
    needs="quorum",
    positional=("guests",),
    iterable=("off",),
    help={
        "guests": _GUESTS,
        "was-running": "Start only the guests that ran before their node's last boot.",
        "off": "NODE=HOW or @CLUSTER=HOW: state that a node or cluster that may run a guest is off, and how you know.",
        "discard": "Start nothing; forget that the guests should be running, and end their holds.",
    },
)
def start(c, guests="", was_running=False, off=None, discard=False):
    """Start VMs and containers.

    Starts the guests in their startup order and waits for each up= delay. HA
    guests are started through HA. Needs quorum, and refuses a guest that may be
    running on another node. A failed start is reported with its task log, and
    does not stop the other guests.
    Exit codes: 0 done or already running, 3 refused (no changes made), 20 some
    guests were blocked, 21 a guest failed to start.

      pvefleet guest.start 100
      pvefleet guest.start @tag-prod,@node-pve01 --plan
      pvefleet guest.start --was-running
    """
    from pvefleet.features.guest_power.command import discard_owed, start_guests

    if discard:
        return discard_owed(c.fleet, guests, has_start_options=bool(was_running or off))
    return start_guests(c.fleet, guests, was_running=was_running, off=off or ())


@fleet(
    procedure="guest_power.procedures:ShutDownGuests",
    needs="quorum",
    positional=("guests",),
    help={"guests": _GUESTS, "timeout": _TIMEOUT, "hold-for": _HOLD_FOR},
)
def shutdown(c, guests, timeout="", hold_for=""):
    """Shut down VMs and containers cleanly.

    Shuts the guests down in reverse startup order. A guest that exceeds its
    timeout keeps running, except that HA stops its VMs by force. Non-HA guests
    need no quorum.
    Exit codes: 0 done or already stopped, 3 refused (no changes made), 20 some
    guests were blocked, 21 a guest did not shut down.

      pvefleet guest.shutdown 100
      pvefleet guest.shutdown @node-pve02 --timeout 600
    """
    from pvefleet.features.guest_power.command import power_off
    from pvefleet.features.guest_power.procedures import ShutDownGuests

    return power_off(c.fleet, ShutDownGuests, guests, timeout=timeout, hold_for=hold_for)


@fleet(
    procedure="guest_power.procedures:StopGuests",
    needs="lease",
    positional=("guests",),
    help={"guests": _GUESTS, "hold-for": _HOLD_FOR},
)
def stop(c, guests, hold_for=""):
    """Stop guests at once, like a power cut.

    Unsaved data is lost, so the command needs a typed confirmation. It aborts a
    hanging shutdown of a non-HA guest. Non-HA guests need no quorum.
    Exit codes: 0 done or already stopped, 3 refused (no changes made), 20 some
    guests were blocked, 21 a guest did not stop.

      pvefleet guest.stop 100
      pvefleet guest.stop 100 --confirm 'cut power to 100'
    """
    from pvefleet.features.guest_power.command import power_off
    from pvefleet.features.guest_power.procedures import StopGuests

    return power_off(c.fleet, StopGuests, guests, hold_for=hold_for)


@fleet(
    procedure="guest_power.procedures:RebootGuests",
    positional=("guests",),
    help={"guests": _GUESTS, "timeout": _TIMEOUT},
)
def reboot(c, guests, timeout=""):
    """Reboot running VMs and containers.

    Reboots the guests in their startup order, which applies pending configuration
    changes, and verifies that each runs in a new process. After the timeout, a VM
    keeps running and a container is killed. Needs quorum.
    Exit codes: 0 done, 3 refused (no changes made), 20 some guests were blocked,
    21 a guest did not shut down or start.

      pvefleet guest.reboot 100,101
    """
    from pvefleet.features.guest_power.command import change_power
    from pvefleet.features.guest_power.procedures import RebootGuests

    return change_power(c.fleet, RebootGuests, guests, timeout=timeout)


@fleet(procedure="guest_power.procedures:ResumeGuests", needs="lease", positional=("guests",), help={"guests": _GUESTS})
def resume(c, guests):
    """Resume paused or hibernated VMs.

    Also resumes a VM that QEMU has paused after an I/O error; fix the storage
    first. Only a hibernated VM needs quorum.
    Exit codes: 0 done or already running, 3 refused (no changes made), 20 some
    VMs were blocked, 21 a VM did not resume.

      pvefleet guest.resume 100
    """
    from pvefleet.features.guest_power.command import change_power
    from pvefleet.features.guest_power.procedures import ResumeGuests

    return change_power(c.fleet, ResumeGuests, guests)


@fleet(positional=("guest",), local=True, help={"guest": "The guest's VMID or name."})
def console(c, guest):
    """Open the text console of a guest.

    Runs qm terminal or pct console on the guest's node. A VM needs a serial port.
    To leave, press Ctrl+O for a VM, or Ctrl+A and then Q for a container.
    Exit codes: the exit code of ssh, or 3 if the guest has no console.

      pvefleet guest.console 100
    """
    from pvefleet.features.access.shell.ssh_command import open_console

    return open_console(c.fleet, guest)


@fleet(
    procedure="guests.unlock:RemoveLock",
    needs="quorum",
    single_node=True,
    positional=("guest",),
    iterable=("off",),
    help={
        "guest": "The guest's VMID or name.",
        "off": "NODE=HOW: state that NODE is powered off and how you know. Not needed if its BMC confirms it.",
    },
)
def unlock(c, guest, off):
    """Remove any stale lock from a guest.

    Looks for the lock's task on each node that can hold the lock, and refuses if
    such a node is neither readable nor confirmed down. The plan says what the
    interrupted operation may have left behind. The lock of a hibernated VM is
    never removed.
    Exit codes: 0 done, 3 refused.

      pvefleet guest.unlock 100
    """
    from pvefleet.cli.evidence.command import parse_off_statements
    from pvefleet.features.snapshots.command import remove_lock

    return remove_lock(c.fleet, guest, parse_off_statements(c.fleet, off))


@fleet(
    procedure="failover.procedure:Failover",
    single_node=True,
    positional=("lost",),
    needs_cluster=True,
    standalone_command="runbook.show cluster-lost",
    iterable=("off",),
    help={
        "lost": "The node that is down.",
        "to": "Target node for all guests. Default: the node with each guest's newest replica.",
        "guests": "Guests to fail over: 100,200-220,web*,@tag-X,@pool-X. A leading - excludes.",
        "start": "Guests to start: unless-stopped (default: all that may have run), was-running, onboot, all or none.",
        "off": "NODE=HOW: state that NODE is powered off and how you know. On a terminal, you are asked instead.",
        "died": "When the node was powered off, if known, such as 03:10. Data loss is calculated up to this time.",
    },
)
def failover(c, off, lost="", to="", guests="@all", start="unless-stopped", died=""):
    """Start a failed node's guests on other nodes.

    Guests start from their replicas or from shared storage, unless they are known
    to have been stopped. The plan shows each guest's target node, replica age and
    data loss, or why the guest cannot be moved. The command is always refused if
    the node shows a sign of life (see node.evidence). Replication to the failed
    node stays disabled, to protect its unreplicated data when it returns.
    Exit codes: 0 done, 3 refused (no changes made), 20 stopped midway (see
    run.resume), 21 a guest failed to start.

      pvefleet guest.failover pve02
      pvefleet guest.failover pve02 --off pve02='both plugs pulled' --plan
      pvefleet guest.failover pve02 --to pve03 --guests 100 --start none
    """
    from pvefleet.features.failover.command import failover as build_procedure

    return build_procedure(c.fleet, lost=lost, to=to, guests=guests, start=start, off=tuple(off), died=died)


@fleet(
    procedure="migration.migrate_and_failback:Migrate",
    positional=("guests", "to"),
    needs_cluster=True,
    help={
        "to": "Target node. Default: any node with enough capacity.",
        "guests": _GUESTS,
        "target_storage": "Storage for the local disks on the target, or SOURCE:TARGET pairs. Default: unchanged.",
    },
)
def migrate(c, to="", guests="", target_storage=""):
    """Migrate guests to another node.

    Runs qm migrate and pct migrate in parallel and verifies each guest on its
    target. A failed migration does not stop the others. VMs are live-migrated and
    containers are restarted. ZFS disks without a replica on the target are copied
    in full. The plan shows blockers such as local devices, a local ISO image, too
    little capacity or a missing bridge.
    Exit codes: 0 done, 3 refused (no changes made), 20 some guests were not
    migrated.

      pvefleet guest.migrate 100,105 pve03
      pvefleet guest.migrate @node-pve01,@running pve02 --plan
    """
    from pvefleet.features.migration.command import build_migration
    from pvefleet.features.migration.migrate_and_failback import Migrate

    return build_migration(c.fleet, Migrate, to=to, guests=guests, target_storage=target_storage)


@fleet(
    procedure="migration.migrate_and_failback:Switchover",
    needs="named nodes",
    positional=("guests", "to"),
    help={"to": "The node that has the guests' replicas.", "guests": _GUESTS},
)
def switchover(c, to="", guests=""):
    """Migrate guests to their replication target.

    Updates the replicas first and then migrates, so no data is lost. Proxmox VE
    reverses the direction of the replication automatically. If a guest's disks
    are missing on its own node, the guest starts from its existing replica and
    loses the data written since the last replication.
    Exit codes: 0 done, 3 refused (no changes made), 20 some guests were not
    migrated.

      pvefleet guest.switchover @node-pve02 pve03
    """
    from pvefleet.features.migration.command import build_migration
    from pvefleet.features.migration.migrate_and_failback import Switchover

    return build_migration(c.fleet, Switchover, to=to, guests=guests)


@fleet(
    procedure="migration.migrate_and_failback:Failback",
    other_procedures={"guest.failback --discard": "migration.discard_failback:DiscardFailback"},
    needs="named nodes",
    positional=("to",),
    help={
        "to": "The node that is back online.",
        "guests": _GUESTS,
        "discard": "Move nothing; forget that the guests came from this node.",
    },
)
def failback(c, to="", guests="@all", discard=False):
    """Move guests back to a node after a failover.

    Replicates each guest to the node and then migrates it. Without --guests, it
    selects the guests that were failed over, recovered or restored from the node,
    and those whose replication job to the node is disabled. Replication would
    overwrite unreplicated data on the node's old disks, so a guest with such data
    is not moved until guest.salvage has saved the data or you accept its loss
    with --accept.
    Exit codes: 0 done, 3 refused (no changes made), 20 some guests were not
    migrated.

      pvefleet guest.failback pve02 --plan
      pvefleet guest.failback pve02 --accept FOV-W-0020:100='data not needed'
    """
    from pvefleet.features.migration import command

    return command.failback(c.fleet, to=to, guests=guests, discard=discard)


@fleet(
    procedure="failover.salvage:Salvage",
    positional=("node",),
    needs_cluster=True,
    help={"node": "The node that was down.", "guests": _GUESTS},
)
def salvage(c, node="", guests="@all"):
    """Save unreplicated data after a failover.

    Renames the guests' old disks on the node that was down, so that replication
    cannot overwrite the data written after the last replication. The next
    replication then sends a full replica, which needs free space in the pool.
    Also renames the old ZFS and LVM volumes of guests restored from a backup.
    Exit codes: 0 done, 3 nothing to save or refused, 20 some disks were not
    renamed.

      pvefleet guest.salvage pve02
    """
    from pvefleet.features.failover.command import salvage as build_procedure

    return build_procedure(c.fleet, node=node, guests=guests)


@fleet(
    lists=True,
    positional=("guests",),
    reads=True,
    local=True,
    help={"guests": "Guests to list: 100,200-220,web*,@node-X,@tag-X,@pool-X. A leading - excludes."},
)
def backups(c, guests="@all"):
    """List guest backups on all storages.

    Shows the restore points on vzdump and Proxmox Backup Server storages,
    newest first, with their verification state and whether their encryption key
    is present. Deleted guests are listed with the name from their newest backup.
    A second table has the other copies of each guest: its replicas, the disks on
    its former nodes, and its salvaged disks.
    Needs no quorum. -H limits the list to the backups that the given nodes can
    read; -o name prints the volume IDs.
    Exit codes: 0 OK, 2 the selector is invalid or matches no guest, 4 warnings
    (such as a storage that could not be listed), 5 critical, 11 no node
    reachable, 13 unparsable output.

      pvefleet guest.backups
      pvefleet guest.backups 100,web* -o wide
    """
    from pvefleet.features.recovery.guest_restore.listing_command import list_backups

    return list_backups(c.fleet, guests)


@fleet(
    procedure="recovery.guest_restore.procedure:RestoreGuests",
    other_procedures={"guest.restore --test": "recovery.guest_restore.trial:RunRestoreTests"},
    needs="quorum",
    positional=("guests",),
    iterable=("off", "map_storage", "map_bridge"),
    narrowing=("as_", "before", "archive"),
    help={
        "guests": "Guests to restore: 100,200-220,web*,@all,@node-X,@tag-X,@pool-X. Name deleted guests by VMID.",
        "before": "Use the newest backup before this time, such as '2026-11-18 03:10'; local unless you add a zone.",
        "archive": "The volume ID of the backup to use for one guest, as guest.backups lists it.",
        "to": "Target node. Default: the guest's own node, or else a node with enough capacity.",
        "storage": "Storage for all disks. Default: each disk's original storage.",
        "as": "Restore a copy with this VMID and new MAC addresses, and leave the original alone.",
        "start": "auto (default: as after a failover if the node is down, else by onboot or HA), onboot, all or none.",
        "parallel": "Restores at the same time on each storage and on each node. Default: 2.",
        "held": "Restore only the guests that are held, as after node.restore.",
        "no-verify": "Do not read each archive through first. This is faster, but finds a damaged archive later.",
        "off": "NODE=HOW: state that NODE is powered off and how you know. With --from, also @CLUSTER=HOW.",
        "test": "Restore without network under a spare VMID, start the copy, record the time, and remove it.",
        "agent-timeout": "With --test: seconds to wait for the guest agent. Default: 300.",
        "from": "Restore the guests of this other cluster here. They start only if it is off or has held them.",
        "backups": "With --from: the storage that has the other cluster's backups. Default: from hosts.toml.",
        "map-storage": "With --from, OLD=NEW: restore the disks of storage OLD to NEW. Can be repeated.",
        "map-bridge": "With --from, OLD=NEW: connect the guests to bridge NEW instead of OLD. Can be repeated.",
        "config-backup": "With --from: a file or directory from cluster.backup that lists the other cluster's guests.",
    },
)
def restore(
    c,
    guests,
    off,
    before="",
    archive="",
    to="",
    storage="",
    as_="",
    start="auto",
    parallel="2",
    held=False,
    no_verify=False,
    test=False,
    agent_timeout=300,
    from_="",
    backups="",
    map_storage=None,
    map_bridge=None,
    config_backup="",
):
    """Restore guests from their backups.

    The plan shows each backup's age and the disks that it lacks. A guest that may
    be running is refused. Its old configuration, disks and replicas are kept, and
    its HA and replication settings return after the restore. Guests start in
    their startup order. A bad backup does not stop the other guests.
    Exit codes: 0 done, 3 refused (no changes made), 20 some guests were not
    restored, 21 a guest needs manual intervention.

      pvefleet guest.restore 100 --plan
      pvefleet guest.restore 100 --before '2026-11-18 03:10' --as 900
      pvefleet guest.restore @all --held --parallel 4
      pvefleet -H @dr guest.restore @all --from prod --off @prod='fire'
    """
    from pvefleet.features.recovery.guest_restore import command
    from pvefleet.features.recovery.guest_restore.takeover_command import parse_source

    source = parse_source(
        c.fleet,
        from_,
        backups=backups,
        storages=map_storage or (),
        bridges=map_bridge or (),
        config_backup=config_backup,
    )
    options = command.parse_options(
        c.fleet,
        guests,
        before=before,
        archive=archive,
        to=to,
        storage=storage,
        as_id=as_,
        start=start,
        parallel=parallel,
        held=held,
        verify=not no_verify,
        off=tuple(off),
        source=source,
    )
    if test:
        from pvefleet.features.recovery.guest_restore.trial_command import restore_test

        return restore_test(c.fleet, options, agent_timeout)
    return command.restore(c.fleet, options)
