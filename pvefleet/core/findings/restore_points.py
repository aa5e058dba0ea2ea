"""Findings about the restore points that ``guest.backups`` lists."""

from pvefleet.core.advice import manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

BACKUPS_UNLISTED = Kind(
    "BKP-W-0020",
    "backups could not be listed",
    "A node or a backup storage did not return its backups. The list may lack guests, and newer backups may exist.",
    native_step("Check the backup storages on {node}", "pvesm status --content backup", node="{node}"),
)

BACKUP_KEY_UNAVAILABLE = Kind(
    "BKP-W-0021",
    "encryption key of backups is not in the cluster",
    "The storage's key file is missing, or holds another key. The backups cannot be restored without their key, and "
    "the backup server does not have it.",
    remark("A backup from cluster.backup with secrets contains the key"),
    manual_step("Save the key as /root/restore.key on {node}"),
    native_step(
        "install the key on {node}",
        "pvesm set {subject} --encryption-key /root/restore.key",
        node="{node}",
        condition="Only if {file} does not exist",
    ),
)

SECOND_STORAGE_FIX = (
    remark("Do not replace {file}: the newer backups need that key"),
    manual_step("Save the old key, from your export or a cluster backup with secrets, as /root/restore.key on {node}"),
    native_step(
        "Add a second storage for the old key on {node}, with the settings that {storage} has in /etc/pve/storage.cfg",
        "pvesm add pbs {storage}-old --server SERVER --datastore DATASTORE --username USER --fingerprint FINGERPRINT "
        "--password --encryption-key /root/restore.key",
        node="{node}",
    ),
)
"""The fix if the storage has another key than the backup. A storage has one key file, for backups and restores."""

NEWEST_BACKUP_CORRUPT = Kind(
    "BKP-W-0022",
    "newest backup failed verification",
    "Proxmox Backup Server has found damaged or missing data in the guest's newest backup. An older backup may share "
    "that data.",
    manual_step("back it up again", condition="If the guest is intact"),
    manual_step("restore an older backup", condition="Otherwise"),
    pvefleet_step("List them", TaskCall("guest.backups {guests}")),
)

BACKUPS_OMITTED = Kind(
    "BKP-I-0023",
    "some backups are not listed",
    "A disabled storage is not read. An archive that was renamed has no reliable time, so it is not a restore point.",
    manual_step("Enable the storage, or give the archive its original name"),
    native_step("List the storages on {node}", "pvesm status --content backup", node="{node}"),
)
