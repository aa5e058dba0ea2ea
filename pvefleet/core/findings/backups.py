"""Findings about the backups of guests. Each problem is INFO, or a warning if hosts.toml sets backup_rpo_seconds."""

from pvefleet.core.advice import manual_step, native_step, pvefleet_step
from pvefleet.core.failure import ObjectKind
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

_ADD_JOB = (
    manual_step("Add the guests to a backup job, or to backup_exempt in hosts.toml"),
    native_step("List the jobs on {node}", "pvesh get /cluster/backup", node="{node}"),
)
_BACK_UP = (
    manual_step("Check the schedule of the backup job"),
    native_step("run on {node}", "vzdump {arguments}", node="{node}", condition="To back up guest {vmid} now"),
)
_READ_LOG = (
    native_step("Read the task log on {node}", "pvenode task log {upid}", node="{node}"),
    native_step(
        "repeat the backup on {owner}", "vzdump {arguments}", node="{owner}", condition="If the error was temporary"
    ),
)
_CHECK_STORAGES = (native_step("Check the backup storages on {node}", "pvesm status --content backup", node="{node}"),)

NO_BACKUP_JOB = Kind(
    "BKP-I-0001",
    "no backup job covers a guest",
    "No enabled job in /etc/pve/jobs.cfg or vzdump.cron includes the guest. Replicas and snapshots do not replace a "
    "backup. Templates are not reported.",
    *_ADD_JOB,
)

NO_REQUIRED_BACKUP_JOB = Kind(
    "BKP-W-0002",
    "no backup job covers a guest that needs a backup",
    "hosts.toml sets backup_rpo_seconds, but no enabled job includes the guest. Templates are not reported.",
    *_ADD_JOB,
)

BACKUP_OLD = Kind(
    "BKP-I-0003",
    "backup is old or missing",
    "A backup job covers the guest, but no storage has a backup from the last eight days.",
    *_BACK_UP,
)

BACKUP_OLDER_THAN_RPO = Kind(
    "BKP-W-0004",
    "backup is older than the backup RPO, or missing",
    "No storage has a backup of the guest that is newer than backup_rpo_seconds in hosts.toml.",
    *_BACK_UP,
)

BACKUP_FAILED = Kind(
    "BKP-I-0005",
    "backup failed",
    "The last attempt to back up the guest to a storage failed. No enabled backup job includes the guest.",
    *_READ_LOG,
)

REQUIRED_BACKUP_FAILED = Kind(
    "BKP-W-0006",
    "backup of a guest that needs a backup failed",
    "The last attempt to back up the guest to a storage failed. A backup job includes the guest, hosts.toml sets "
    "backup_rpo_seconds, or the cause is known and makes every further backup fail too.",
    *_READ_LOG,
    fails=ObjectKind.STORAGE,
)

BACKUP_AGE_UNKNOWN = Kind(
    "BKP-I-0007",
    "backup age is unknown",
    "No recent backup of the guest was found, but a node or storage that may have one could not be read.",
    *_CHECK_STORAGES,
)

BACKUP_RPO_UNKNOWN = Kind(
    "BKP-W-0008",
    "backup RPO could not be checked",
    "No backup newer than backup_rpo_seconds was found, but a node or storage that may have one could not be read.",
    *_CHECK_STORAGES,
)

BACKUP_EXEMPTION_IGNORED = Kind(
    "BKP-I-0009",
    "backup_exempt is invalid or matches no guest",
    "A term that matches no guest is ignored. If the selector is invalid or that term is an exclusion, no guest is "
    "exempt.",
    manual_step("Correct backup_exempt in hosts.toml"),
    pvefleet_step("List the guests", TaskCall("guest.list")),
)

KEY_NOT_EXPORTED = Kind(
    "BKP-W-0010",
    "the encryption key of a backup storage has never been exported",
    "The key is stored in /etc/pve/priv/storage, so it is lost with the cluster, and without it no backup on that "
    "storage can be restored. Only a download with secrets contains the key. If you keep a copy elsewhere, such as a "
    "paper key, waive this finding. The same applies if the storage has a master-pubkey and you keep its private key "
    "elsewhere: each backup then holds a copy of the key, which that private key decrypts.",
    pvefleet_step(
        "Download the key, and keep the file and its passphrase outside the cluster",
        TaskCall("cluster.backup --to ~/pve-backups --with-secrets"),
    ),
)

DISKS_WITHOUT_COPY = Kind(
    "BKP-I-0011",
    "disks are neither backed up nor replicated",
    "A backup job covers the guest, but vzdump skips VM disks with backup=0, container mount points without backup=1, "
    "and all bind and device mounts. No replication job copies these disks either.",
    manual_step("Set backup=1 on each volume, and back up the data of bind and device mounts separately"),
    manual_step("waive this finding for the guest", condition="If the data is expendable or has another copy"),
    native_step("Show the disks on {node}", "{program} config {vmid}", node="{node}"),
)
