"""Findings about guests that exist at two sites: a cluster and its standby."""

from pvefleet.core.advice import accept_step, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.statements import off_option
from pvefleet.core.task_call import TaskCall

SITE_UNKNOWN = Kind(
    "SBY-E-0001",
    "the other cluster is not in hosts.toml",
    "Without the other cluster's nodes, pvefleet cannot check whether that cluster still runs the guests.",
    manual_step(
        "Correct the name, or add a table [clusters.{subject}.nodes.NODE] with the address of each of its nodes to "
        "hosts.toml. The nodes need not be reachable"
    ),
    pvefleet_step("List the clusters", TaskCall("cluster.list")),
)

SOURCE_BACKUPS_MISSING = Kind(
    "SBY-E-0002",
    "the storage with the other cluster's backups is not available",
    "The backups of the other cluster must be on a storage of their own, because both clusters use the same VMIDs.",
    manual_step("Add or enable the storage, and name it with --backups STORAGE or in the standby table of hosts.toml"),
    pvefleet_step("Show the backups that this cluster can read", TaskCall("guest.backups")),
)

MAPPING_MISSING = Kind(
    "SBY-E-0003",
    "a storage or bridge of the guest does not exist on the standby",
    "The guest's backup names a storage or bridge of the other cluster, and no mapping replaces it with one that "
    "exists here. "
    "Proxmox VE restores all disks of a VM to one storage. If the disks are mapped to different storages, all go to "
    "the storage of the largest disk, and the plan says so.",
    manual_step("Add {options} to the command, or add the mapping to the standby table of hosts.toml"),
    native_step("List the storages and bridges on {node}", "pvesm status; ip -br link show type bridge", node="{node}"),
)

VMID_COLLISION = Kind(
    "SBY-E-0004",
    "the VMID belongs to a guest of this cluster",
    "A guest of another cluster never replaces a guest of this cluster, or inherits its volumes or settings. The only "
    "exception is the same guest, after it was shut down and held for the other cluster.",
    pvefleet_step("Restore the guest under an unused VMID", TaskCall("guest.restore {arguments}")),
)

COUNTERPART_MAY_RUN = Kind(
    "SBY-E-0005",
    "the other site may run the same guests",
    "The other cluster responds, and its guests are running or could be started. Two instances would use the same "
    "addresses, and each would get writes that the other lacks.",
    remark("A restore with --start none needs no such evidence"),
    manual_step(
        "power off its remaining nodes, and add " + off_option("@{subject}"), condition="If {subject} has no quorum"
    ),
    pvefleet_step(
        "shut down and hold the guests on {subject}",
        TaskCall("-H @{subject} guest.shutdown {guests} --hold-for {here}"),
        condition="If {subject} has quorum",
    ),
)

ACTIVE_AT_BOTH_SITES = Kind(
    "SBY-E-0006",
    "guests run or would start at both sites",
    "Two instances of a guest would use the same addresses, and the backups of the outdated one could displace the "
    "current ones. After a takeover, the instance on the standby is current, and the fix stops the original. "
    "If the standby's instance was started without pvefleet while the old site was running, both may have new data. "
    "Keep the one that the users have worked with; shutting down the other deletes nothing. "
    "On the old site, the status and the commands that start or restore guests read each standby in hosts.toml. Until "
    "the guests are held, onboot and HA still start them, and so does the automatic start on a node without "
    "hosts.toml. Such a node sends no alert either. If a guest is started at both sites at the same moment, the checks "
    "can pass at both.",
    pvefleet_step(
        "Shut down and hold the guests on {subject}",
        TaskCall("-H @{subject} guest.shutdown {guests} --hold-for {here}"),
    ),
)

COUNTERPART_IS_NEWER = Kind(
    "SBY-W-0010",
    "the other site has newer data of the guests",
    "The guests ran at the other site after the data that is here was written. The newer data stays on their disks "
    "there, but the guests would run here without it.",
    accept_step("SBY-W-0010", condition="If that data is damaged or not needed"),
    manual_step(
        "back up the guests on {subject} with vzdump, copy or sync the backups to this cluster, and restore them with "
        "--from {subject}",
        condition="Otherwise",
    ),
    pvefleet_step("Check the backups", TaskCall("guest.backups {guests}")),
    acceptable=True,
)

GUESTS_RUN_AT_NO_SITE = Kind(
    "SBY-W-0011",
    "guests are held here and are not known to run at the other site",
    "The guests start at boot or through HA, but are held for another cluster, which does not respond or has "
    "stopped them.",
    pvefleet_step("", TaskCall("-H @{here} guest.start {guests}"), condition="To run the guests here"),
)

SITE_NOT_CHECKED = Kind(
    "SBY-W-0012",
    "the old site responds, but its guests could not be read",
    "It is unknown whether the old site runs the guests that the standby has taken over.",
    pvefleet_step("Check the old site", TaskCall("-H @{subject} cluster.status")),
)

STANDBY_CAN_TAKE_OVER = Kind(
    "SBY-W-0013",
    "no node responds, and the cluster has a standby",
    "An unreachable site may still be running. If the site is lost, the standby can restore its guests from their "
    "backups. The runbook site-lost has all steps. Once the standby has taken over guests, the finding names them and "
    "leads to the status of the standby.",
    pvefleet_step(
        "stop the sync and prune jobs of its backups, and restore its guests on {standby}",
        TaskCall("-H @{standby} guest.restore @all --from {subject}"),
        condition="If the site is lost",
    ),
)

STANDBY_NOT_CHECKED = Kind(
    "SBY-W-0014",
    "the standby could not be checked before a start",
    "If the standby has taken over guests, their instances here are outdated, and would run at both sites.",
    accept_step("SBY-W-0014", condition="If you know that {subject} has not taken over any of the guests"),
    pvefleet_step("check the standby", TaskCall("-H @{subject} cluster.status"), condition="Otherwise"),
    acceptable=True,
)

HELD_GUESTS_RUN = Kind(
    "SBY-W-0015",
    "guests are running although they are held for another cluster",
    "The guests were started with qm or pct, or in the web interface. They get no backups, and do not start again "
    "after a reboot.",
    pvefleet_step("Check {subject}, and release the guests", TaskCall("-H @{here} guest.start {guests}")),
)

GUESTS_TAKEN_OVER = Kind(
    "SBY-I-0020",
    "guests were taken over from another cluster",
    "The guests were restored from the other cluster's backups. pvefleet cannot stop that cluster from starting its "
    "own instances when it returns.",
    pvefleet_step(
        "", TaskCall("-H @{here} runbook.show site-return"), condition="To return the guests to the old site"
    ),
)

HELD_FOR_OTHER_SITE = Kind(
    "SBY-I-0021",
    "guests are held for another cluster",
    "HA, onboot, replication and backups are disabled for these guests, because they also exist in another cluster. "
    "guest.start releases a guest once the other cluster is confirmed off, or has stopped and held its instance. "
    "Only guest.start ends a hold, so a guest that stays off gets no backups. A hold does not prevent a start with qm "
    "start or in the web interface.",
    pvefleet_step(
        "start them here",
        TaskCall("-H @{here} guest.start {guests} --plan"),
        condition="When {subject} is off or has held the guests",
    ),
)

SOURCE_GUESTS_UNKNOWN = Kind(
    "SBY-I-0022",
    "the other cluster's list of guests is unknown",
    "Only the backups show which guests the other cluster had. A guest without a backup is not reported, a deleted "
    "guest may be restored, and a guest that only HA started stays stopped.",
    manual_step("add --config-backup PATH", condition="If you have a file from cluster.backup"),
    pvefleet_step("Review the backups", TaskCall("guest.backups")),
)

STANDBY_NOT_READ = Kind(
    "SBY-I-0023",
    "the standby could not be read",
    "A takeover by the standby would not be noticed. That is expected if the standby is usually powered off.",
    pvefleet_step("Check the standby", TaskCall("-H @{subject} cluster.status")),
)
