"""The ``node`` task that turns a fresh installation into a lost node."""

from pvefleet.app.task import fleet


@fleet(
    positional=("node", "backup"),
    iterable=("nic", "off"),
    changes=True,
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
    from pvefleet.recovery.node_restore.command import restore_request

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
