"""Manage snapshots of VMs and containers."""

from pvefleet.cli.task import fleet

_WAIT = "Maximum seconds to wait for a guest that is locked or being replicated. Other guests are not delayed."


@fleet(
    lists=True,
    name="list",
    positional=("guests",),
    reads=True,
    local=True,
    help={"guests": "Select guests: 100,200-220,web*,@node-X,@tag-X,@pool-X,@running,@stopped; a leading - excludes."},
)
def list_(c, guests="@all"):
    """List the snapshot tree of each guest.

    Covers the whole cluster, including guests on offline nodes. Shows each
    snapshot's age, origin, saved RAM and incomplete state, and marks the guest's
    current state. Reads the configuration files, so it needs neither the API,
    quorum nor the guest's own node. -H selects the guests on the given nodes.
    Exit codes: 0 healthy, 2 invalid selector or no match, 4 warnings, 5 critical,
    11 no node reachable, 13 unparsable output.

      pvefleet snapshot.list
      pvefleet snapshot.list @tag-prod
      pvefleet snapshot.list @all,-900-999 --json
    """
    from pvefleet.features.snapshots.list_command import list_snapshots

    return list_snapshots(c.fleet, guests)


@fleet(
    procedure="snapshots.create:CreateSnapshots",
    single_node=True,
    scheduled=True,
    positional=("guests", "name"),
    aliases={"ram": "vmstate"},
    help={
        "guests": "Select guests, as for snapshot.list: 100,200-220,web*,@tag-X,-@node-Y.",
        "name": "The snapshot name, or auto to generate a name with a timestamp.",
        "label": "A label to include in a generated name. Snapshots with the same label are pruned together.",
        "description": "A description for the snapshots.",
        "ram": "Also save the RAM of running VMs. This takes more time and storage space.",
        "only-running": "Skip guests that are not running.",
        "group": "Wait until no guest is locked, start all snapshots at once, and report how far apart they were "
        "taken. Ignores the concurrency limits.",
        "wait": _WAIT,
    },
)
def create(c, guests, name, label="", description="", ram=False, only_running=False, group=False, wait="600"):
    """Take a snapshot of one or many guests.

    Guests are processed in parallel, within the limits set in hosts.toml. Each
    snapshot runs as a task on the guest's node and survives a lost connection. It
    is done when the guest's configuration shows it as complete. Waits for guests
    that are being backed up or replicated. A failure on one guest does not stop
    the others; repeat the command to take the missing snapshots.
    Exit codes: 0 done, 3 refused, 20 some guests failed and are unchanged, 21
    manual intervention required.

      pvefleet snapshot.create 100 before-upgrade --description "8.4 to 9.2"
      pvefleet snapshot.create @running,-@tag-nosnap auto --plan
    """
    from pvefleet.features.snapshots import command as snapshot_create

    return snapshot_create.create(
        c.fleet,
        guests,
        name,
        label=label,
        description=description,
        ram=ram,
        only_running=only_running,
        group=group,
        wait=wait,
    )


@fleet(
    procedure="snapshots.delete:DeleteSnapshots",
    needs="quorum",
    single_node=True,
    positional=("guests", "name"),
    help={"guests": "Select guests, as for snapshot.list.", "name": "The snapshot name.", "wait": _WAIT},
)
def delete(c, guests, name, wait="600"):
    """Delete a snapshot of one or many guests.

    Deletes the named snapshot from every selected guest that has it. Its child
    snapshots are kept. A deletion that failed earlier is retried, and its stale
    lock is removed. If a replication job must run first, it is run. A snapshot
    that is incomplete or missing on a disk is deleted by force only if you accept
    the finding with --accept.
    Exit codes: as snapshot.create.

      pvefleet snapshot.delete @all before-upgrade
      pvefleet snapshot.delete 100 half --accept SNT-W-0006='its task was killed'
    """
    from pvefleet.features.snapshots import command as snapshots

    return snapshots.delete(c.fleet, guests, name, wait=wait)


@fleet(
    procedure="snapshots.prune:PruneSnapshots",
    single_node=True,
    scheduled=True,
    asks_to_apply=True,
    positional=("guests",),
    narrowing=("keep_last", "keep_hourly", "keep_daily", "keep_weekly", "keep_monthly", "older_than", "label", "match"),
    aliases={f"keep-{rule}": rule for rule in ("hourly", "daily", "weekly", "monthly")},
    help={
        "guests": "Select guests, as for snapshot.list.",
        "keep-last": "Keep the last N snapshots.",
        "keep-hourly": "Keep the newest snapshot of each of the last N hours.",
        "keep-daily": "Keep the newest snapshot of each of the last N days.",
        "keep-weekly": "Keep the newest snapshot of each of the last N weeks.",
        "keep-monthly": "Keep the newest snapshot of each of the last N months.",
        "older-than": "Delete only snapshots older than this: 30d, 12h, 2w. Without other rules, the newest is kept.",
        "label": "Prune the snapshots with this label. Default: the generated snapshots without a label.",
        "match": "Prune the snapshots whose name matches this pattern, regardless of their origin: daily*.",
        "wait": _WAIT,
    },
)
def prune(
    c,
    guests,
    keep_last="",
    keep_hourly="",
    keep_daily="",
    keep_weekly="",
    keep_monthly="",
    older_than="",
    label="",
    match="",
    wait="600",
):
    """Prune snapshots by retention rules.

    Lists the snapshots to delete; --apply deletes them. The rules work like those
    for Proxmox VE backups: only periods that have a snapshot count, and each rule
    starts where the previous one ends. A snapshot is deleted only if no rule
    keeps it and it is older than --older-than. Only snapshots named auto-... by
    snapshot.create, or selected with --match, are considered. Never deletes
    incomplete snapshots, those of replication, migration and backup, or those
    with a description line that begins with "keep".
    Exit codes: 0 done or planned, 3 refused, 20 some guests failed and are
    unchanged, 21 manual intervention required.

      pvefleet snapshot.prune @all --keep-daily 7 --keep-weekly 4
      pvefleet snapshot.prune @all --older-than 30d --match 'before-*' --apply
    """
    from pvefleet.features.snapshots import command as snapshots
    from pvefleet.features.snapshots.delete_checks import Series

    numbers = {
        "last": keep_last,
        "hourly": keep_hourly,
        "daily": keep_daily,
        "weekly": keep_weekly,
        "monthly": keep_monthly,
    }
    series = Series(label, match)
    return snapshots.prune(c.fleet, guests, series=series, numbers=numbers, older_than=older_than, wait=wait)


@fleet(
    procedure="snapshots.apply:ApplySnapshots",
    scheduled=True,
    unattended=True,
    positional=("label",),
    help={"label": "The snapshot policy's name in hosts.toml."},
)
def apply(c, label):
    """Apply a snapshot policy from hosts.toml.

    Takes the next snapshots, then prunes the old ones. Designed for cron: asks no
    questions and prints nothing on success. [clusters.NAME.snapshots.LABEL]
    defines the guests and the retention. A guest whose snapshot fails keeps its
    old snapshots. A guest on a nearly full storage is skipped and reported; the
    others are not affected. Waits up to ten minutes for another run to finish.
    Exit codes: 0 done, 2 no such policy, 3 refused, 20 some guests failed and are
    unchanged, 21 manual intervention required.

      pvefleet snapshot.apply daily
      pvefleet snapshot.apply daily --plan
    """
    from pvefleet.features.snapshots import command as snapshots

    return snapshots.apply(c.fleet, label)


@fleet(
    procedure="snapshots.rollback:RollbackGuest",
    single_node=True,
    positional=("guest", "name"),
    help={
        "guest": "The guest's VMID or name.",
        "name": "The snapshot name.",
        "start": "Start the guest afterwards. If the snapshot includes RAM, the VM always resumes.",
        "wait": "Maximum seconds to wait while the guest is locked or being replicated.",
    },
)
def rollback(c, guest, name, start=False, wait="600"):
    """Roll a guest back to a snapshot.

    All data written since the snapshot is lost. A running guest is stopped
    without a shutdown, but only after a test write to /etc/pve has succeeded. On
    ZFS, newer snapshots are deleted first, which requires --accept. An HA
    resource is set to "ignored" during the rollback, and replication jobs are run
    afterwards. To confirm, type the guest and the snapshot name.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention
    required.

      pvefleet snapshot.rollback 100 before-upgrade --plan
      pvefleet snapshot.rollback web01 before-upgrade --start \\
        --confirm 'web01 before-upgrade'
    """
    from pvefleet.features.snapshots import command as snapshots

    return snapshots.rollback(c.fleet, guest, name, start=start, wait=wait)


@fleet(
    procedure="snapshots.unlock:UnlockGuest",
    needs="quorum",
    single_node=True,
    positional=("guest",),
    help={"guest": "The guest's VMID or name."},
)
def unlock(c, guest):
    """Remove a stale lock from a guest.

    Verifies that no running task holds the lock, and checks again immediately
    before removing it. The lock of a hibernated VM is never removed.
    Exit codes: 0 done, 3 refused.

      pvefleet snapshot.unlock 100
    """
    from pvefleet.features.snapshots import command as snapshots

    return snapshots.unlock(c.fleet, guest)


@fleet(
    reads=True,
    local=True,
    positional=("guest", "name"),
    help={
        "guest": "The guest's VMID or name.",
        "name": "The snapshot name, or current for the guest's present configuration.",
        "diff": "Show what a rollback to the snapshot would change.",
    },
)
def config(c, guest, name, diff=False):
    """Show a guest's or a snapshot's configuration.

    Reads the guest's configuration file, so it needs neither the API, quorum nor
    the guest's own node.
    Exit codes: 0 shown, 2 no such guest or snapshot.

      pvefleet snapshot.config 100 current
      pvefleet snapshot.config 100 before-upgrade --diff
    """
    from pvefleet.facts.guests.configs import GUEST_CONFIGS, with_named_items
    from pvefleet.features.snapshots.config import snapshot_config

    return snapshot_config(c.fleet.facts(GUEST_CONFIGS, with_named_items(guest=guest)), guest, name, diff=diff)


@fleet(reads=True, positional=("guests",), help={"guests": "Select guests, as for snapshot.list."})
def orphans(c, guests="@all"):
    """List orphaned snapshots.

    Lists snapshots that exist only on a disk or only in a guest's configuration.
    Causes are failed or forced deletions, deleted replication jobs, and failovers
    to an older replica. A removal command is printed only for a proven leftover
    of Proxmox VE or pvefleet. Snapshots of sanoid, syncoid, pve-zsync, zrepl and
    zfs-auto-snapshot are not orphans; they are listed by owner.
    Storages whose snapshots could not be read are reported. Nothing is removed,
    because another tool may still need these snapshots.
    Exit codes: 0 none found, 4 orphans found or warnings, 5 critical, 11 no disks
    could be read.

      pvefleet snapshot.orphans
    """
    from pvefleet.features.snapshots.list_command import list_orphans

    return list_orphans(c.fleet, guests)
