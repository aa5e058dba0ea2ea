"""The restore points of VMs and containers."""

from pvefleet.app.task import fleet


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
    Needs no quorum. -H limits the list to the backups that the given nodes can
    read; -o name prints the volume IDs.
    Exit codes: 0 OK, 2 the selector is invalid or matches no guest, 4 warnings
    (such as a storage that could not be listed), 5 critical, 11 no node
    reachable, 13 unparsable output.

      pvefleet guest.backups
      pvefleet guest.backups 100,web* -o wide
    """
    from pvefleet.recovery.guest_restore.listing_command import list_backups

    return list_backups(c.fleet, guests)
