"""The ``guest`` task that restores guests from backups."""

from pvefleet.app.task import fleet


@fleet(
    positional=("guests",),
    changes=True,
    iterable=("off", "map_storage", "map_bridge"),
    help={
        "guests": "Guests to restore: 100,200-220,web*,@all,@node-X,@tag-X,@pool-X. Name deleted guests by VMID.",
        "before": "Use the newest backup before this time, such as '2026-11-18 03:10'; local unless you add a zone.",
        "archive": "The volume ID of the backup to use for one guest, as guest.backups lists it.",
        "to": "Target node. Default: the guest's own node, or else a node with enough capacity.",
        "storage": "Storage for all disks. Default: each disk's original storage.",
        "as": "Restore a copy with this VMID and new MAC addresses, and leave the original alone.",
        "start": "Guests to start: onboot (those that onboot or HA would start; never a copy), all or none.",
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
    start="onboot",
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
    from pvefleet.recovery.guest_restore import command
    from pvefleet.recovery.guest_restore.takeover_command import parse_source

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
        from pvefleet.recovery.guest_restore.trial_command import restore_test

        return restore_test(c.fleet, options, agent_timeout)
    return command.restore(c.fleet, options)
