"""The pre-checks of ``node.restore``."""

from pvefleet.core.advice import accept_step, manual_step, native_step, pvefleet_step
from pvefleet.core.findings.kind import Kind
from pvefleet.core.statements import off_option
from pvefleet.core.task_call import TaskCall

_BACK_UP_SECRETS = pvefleet_step(
    "", TaskCall("cluster.backup --with-secrets --to backups"), condition="To make such backups in future"
)

NOT_FRESH = Kind(
    "NRS-E-0001",
    "the host is not a fresh installation",
    "The host is in a cluster, has guests, or is the node that made the backup. A restore would replace its "
    "configuration with an older one.",
    manual_step("Check the address of {subject} in hosts.toml"),
    pvefleet_step("do not restore it", TaskCall("cluster.status"), condition="If the old node is running"),
)

FOREIGN_BACKUP = Kind(
    "NRS-E-0002",
    "the backup belongs to another cluster or node",
    "Its keys, addresses and guests are not those of this node.",
    manual_step("Use a backup of this cluster"),
    pvefleet_step("Check which cluster hosts.toml selects", TaskCall("cluster.nodes")),
)

MEMBER_UNACCOUNTED = Kind(
    "NRS-E-0003",
    "another node may have a newer /etc/pve",
    "When nodes meet, they all adopt the database with the highest version. /etc/pve is therefore taken from a backup, "
    "or from nodes without quorum, only if every other node is a fresh installation or is known to be off.",
    manual_step("add " + off_option("{subject}"), condition="If {subject} is powered off"),
    pvefleet_step(
        "trust its new host key", TaskCall("cluster.trust {subject} --reinstalled"), condition="If it was reinstalled"
    ),
)

OLD_SERVER_NOT_OFF = Kind(
    "NRS-E-0004",
    "the old server is not confirmed off",
    "No MAC address shows that the new installation runs on the old hardware. The old server may only be isolated, and "
    "may still run its guests.",
    manual_step("Power the old server off and keep it off"),
    manual_step("Then add " + off_option("{subject}")),
    pvefleet_step("Check that the other nodes do not see it", TaskCall("cluster.nodes")),
)

SECRETS_MISSING = Kind(
    "NRS-W-0005",
    "the backup lacks the secrets of /etc/pve",
    "It was downloaded without --with-secrets. The cluster gets a new corosync key and a new CA. Passwords, tokens and "
    "storage keys must be set again, and encrypted backups cannot be read without another copy of their key. Files "
    "and settings that are not on the allow list must be entered again.",
    manual_step("Use a backup with secrets if there is one"),
    _BACK_UP_SECRETS,
    acceptable=True,
)

REDACTED_BACKUP = Kind(
    "NRS-E-0006",
    "the backup contains redacted values",
    "Some files have a placeholder instead of a password or key, so they come from a recording.",
    pvefleet_step("Use a file that this command has written", TaskCall("cluster.backup --with-secrets --to backups")),
)

NETWORK_DOES_NOT_FIT = Kind(
    "NRS-E-0007",
    "the network configuration does not fit the host",
    "A NIC or a package that the old configuration needs is missing, or the node would lack an address that corosync "
    "uses.",
    manual_step("Assign each NIC with --nic OLD=NEW, or configure the network yourself and add --keep-network"),
    native_step("List the NICs on {subject}", "ip -brief link", node="{subject}"),
)

INSTALLATION_DIFFERS = Kind(
    "NRS-W-0008",
    "the installation has another hostname or release",
    "With another hostname, the host may be the wrong server; the restore renames it. Another major release of "
    "Proxmox VE may not understand the old configuration.",
    pvefleet_step("Check that {subject} is the intended server, and compare its release", TaskCall("cluster.nodes")),
    acceptable=True,
)

NODE_WAS_REMOVED = Kind(
    "NRS-W-0009",
    "the node was removed from the cluster",
    "The node is no longer in the nodelist, so only its network, storage and host keys can be restored.",
    manual_step("Accept this to restore the host without its membership"),
    pvefleet_step("Afterwards, join it as a new node", TaskCall("cluster.join {subject}")),
    acceptable=True,
)

GUESTS_NOT_RESTORED = Kind(
    "NRS-I-0010",
    "guests in the backup are not restored",
    "The running cluster's configuration is newer than the backup. A guest that another node owns now stays there. "
    "A guest that no longer exists is restored only if --guests names it.",
    pvefleet_step("List where the guests are now", TaskCall("guest.list")),
)

DISKS_NOT_VERIFIED = Kind(
    "NRS-W-0011",
    "the disks of a held guest are not verified",
    "A disk is missing or may be an outdated replica, or the guest has data that its configuration does not explain. "
    "If the guest were released, HA could start it, and replication or a backup could replace newer data.",
    manual_step("accept this finding for the guest", condition="If the disks are current"),
    pvefleet_step("list its backups", TaskCall("guest.backups {subject}"), condition="Otherwise"),
    acceptable=True,
    per_subject=True,
)

BACKUP_INCOMPLETE = Kind(
    "NRS-I-0012",
    "the backup lacks some files of the node",
    "It is from an older release, was downloaded without secrets, or was made while the node was down. The node keeps "
    "the new installation's version of a file that the backup lacks.",
    pvefleet_step(
        "make a complete backup", TaskCall("cluster.backup --with-secrets --to backups"), condition="After the restore"
    ),
)

BACKUP_SUSPECT = Kind(
    "NRS-W-0013",
    "the /etc/pve in the backup is damaged or outdated",
    "The node that made this file had an inconsistent database, or was out of sync with the other nodes. The rebuilt "
    "cluster may lack recent changes, or its cluster configuration.",
    manual_step("Use another node's file or an earlier backup"),
    pvefleet_step(
        "accept this finding, and check the guests after the restore",
        TaskCall("guest.list"),
        condition="If there is none",
    ),
    acceptable=True,
)

SETTINGS_WITHHELD = Kind(
    "NRS-W-0014",
    "the restore would install incomplete host files",
    "The backup was downloaded without --with-secrets, so it lacks the settings that are not on the allow list, such "
    "as the hook commands of a network interface. The incomplete files replace those of the new installation.",
    manual_step("Use a backup with secrets if there is one"),
    manual_step("accept this finding, and enter the settings again after the restore", condition="Otherwise"),
    _BACK_UP_SECRETS,
    acceptable=True,
)

GUEST_OPTIONS_MISSING = Kind(
    "NRS-W-0015",
    "a restored guest configuration lacks options",
    "It comes from a backup that was downloaded without --with-secrets, which omits free-form options such as args, "
    "cipassword and a container's environment. The guest stays held until these options are set again.",
    manual_step("Set the options again with qm set or pct set, and repeat the command"),
    accept_step(
        "NRS-W-0015:{subject}", condition="If the configuration is complete now, or the guest does not need them"
    ),
    pvefleet_step("List the guest's backups, which contain all its options", TaskCall("guest.backups {subject}")),
    acceptable=True,
    per_subject=True,
)
