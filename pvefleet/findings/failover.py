"""Guests that are taken over from a node that is down."""

from pvefleet.findings.kind import Kind

LOST_NODE_LIVES = Kind(
    "FOV-E-0001",
    "the node lives",
    "A guest that is started elsewhere while its node still runs it exists twice, with the same address and two "
    "histories that nobody can merge.",
    "To empty a node that works: fab guest.migrate. If it is broken, have it off first: fab node.power {subject} off",
)

LOST_NODE_NOT_LOOKED_FOR = Kind(
    "FOV-E-0002",
    "the node was not looked for",
    "The cluster's nodelist does not have it, or hosts.toml lacks it: it cannot be proven down.",
    "See why: fab node.evidence {subject}",
)

NO_QUORUM = Kind(
    "FOV-E-0003",
    "no quorum",
    "Without quorum no configuration can be moved and no guest be started.",
    "Bring another node back. If none will come: fab cluster.expected {votes}",
)

NODES_DISAGREE = Kind(
    "FOV-E-0004",
    "the nodes do not agree",
    "They see different members, or say different things of who owns which guest: the cluster is split, or has "
    "just come together again and is still comparing.",
    "Look again in ten seconds; a split has to be mended first: fab cluster.status",
)

LOSS_TOO_GREAT = Kind(
    "FOV-W-0010",
    "guest would lose more than is allowed",
    "The newest copy that can be used is older than rpo_seconds in hosts.toml, or may be: where the node was only "
    "cut off at first, its guests wrote on until it was off.",
    "Is its disk still good? Bring it back instead. Do you know when it went off? Add --died 03:10. Or take the "
    "loss: fab guest.failover {lost} --accept FOV-W-0010:{subject}='why'",
    acceptable=True,
)

COPY_WRITTEN_TO = Kind(
    "FOV-W-0011",
    "copy was written to",
    "Somebody has started the guest from this copy, or mounted it. What was written goes when the disks are taken "
    "back to the copy's own moment.",
    "Look at the volume first. Then: fab guest.failover {lost} --accept FOV-W-0011:{subject}='why'",
    acceptable=True,
)

NO_ROOM_FOR_GUEST = Kind(
    "FOV-W-0012",
    "no room for the guest",
    "The nodes that have a copy lack the memory for all that would go there, or their pool is nearly full.",
    "Shut down what can wait, or choose with --guests. Or take it all the same: fab guest.failover {lost} --accept "
    "FOV-W-0012:{subject}='why'",
    acceptable=True,
)

DEVICE_OF_LOST_NODE = Kind(
    "FOV-W-0013",
    "guest has a device of its own node",
    "It does not start elsewhere as it is configured.",
    "Have it moved and left off, to change it there: fab guest.failover {lost} --accept FOV-W-0013:{subject}='why'",
    acceptable=True,
)

HA_DOES_NOTHING = Kind(
    "FOV-W-0014",
    "guest is under HA, and HA does nothing",
    "HA would recover it by itself, but is disarmed, has no manager, or has given this guest up: it is disabled "
    "there, in error, frozen, or finds no node that may run it.",
    "Bring HA back: fab ha.status. Or have it ignore the guest: fab guest.failover {lost} --accept "
    "FOV-W-0014:{subject}='why'",
    acceptable=True,
)

COPIES_OF_DIFFERENT_MOMENTS = Kind(
    "FOV-I-0015",
    "copies of different moments",
    "Each guest loses what came after its own copy. An application on several of them may find that they do not "
    "fit together: an order that the shop knows, and its database does not.",
    "Look after those that belong together first. The age of each copy: fab replication.status",
)

CONFIGURATION_NAMES_LOST_NODE = Kind(
    "FOV-I-0016",
    "the configuration names the dead node",
    "Backup jobs of that node, storages and rules for it stay as they are: they follow no guest.",
    "Where it matters before the node is back, change it by hand. The commands are in: fab cluster.remove {subject} "
    "--dead --plan",
)

WRITES_NOBODY_ELSE_HAS = Kind(
    "FOV-W-0020",
    "a node has writes of the guest that nobody else has",
    "The guest ran there until that node was away. A new copy to it, and so a migration to it as well, replaces "
    "its old disks with all that is on them.",
    "Add --accept FOV-W-0020:{subject}='why' to give them up; or keep them first: fab guest.salvage --node {node} "
    "--guests {subject}",
    acceptable=True,
    singly=True,
)

COPY_AFTER_LOSS = Kind(
    "FOV-W-0021",
    "copy is dated after its node was lost",
    "The node's clock was ahead, and its copies are dated by it: they are older than they look, and by how much is "
    "not known.",
    "The target's own clock may be right, and every run logs in there (journalctl -u ssh). To take the loss: fab "
    "guest.failover {lost} --accept FOV-W-0021:{subject}='why'",
    acceptable=True,
)

NO_ROOM_FOR_NEWEST_COPY = Kind(
    "FOV-W-0022",
    "no room for the guest's newest copy",
    "Another node has room, and a copy that is much older: everything written in between would be lost.",
    "Make room where the newest copy is, or have it run there all the same: --to that node, with --accept "
    "FOV-W-0012:{subject}='why'. To take the older copy: fab guest.failover {lost} --accept "
    "FOV-W-0022:{subject}='why'",
    acceptable=True,
)

NODE_MAY_HAVE_RUN_ON = Kind(
    "FOV-I-0023",
    "the node may have run on after it was lost",
    "The others know when they lost it. If it was only cut off, its guests wrote on until somebody switched it "
    "off, and that is lost as well.",
    "Do you know when it went off? Add that, such as --died 03:10, and what is lost is counted to that minute: fab "
    "guest.failover {subject} --plan",
)

MEMBER_UNREAD = Kind(
    "FOV-W-0024",
    "a member was not read",
    "It is in the cluster and does not answer us. It may run one of the guests already, or have a newer copy than "
    "the one that would be taken.",
    "See why: fab cluster.nodes. By its console, qm list says what runs there. To go on without that: fab "
    "guest.failover {lost} --accept FOV-W-0024:{subject}='why'",
    acceptable=True,
)

DISKS_OF_DIFFERENT_MOMENTS = Kind(
    "FOV-W-0025",
    "disks of different moments",
    "What is on shared storage has everything that the guest wrote, and its copy lacks the last of it. A database "
    "or a volume group that lies on both does not fit together any more.",
    "Know what is on which disk. If they have nothing to do with each other: fab guest.failover {lost} --accept "
    "FOV-W-0025:{subject}='why'",
    acceptable=True,
)

TARGET_NOT_VERIFIED = Kind(
    "FOV-W-0026",
    "it is unknown whether a node can run the guest",
    "A source on the node timed out, failed or is missing from the recording, so the guest's requirements could not "
    "be checked there. This does not mean that the guest cannot move. If the ZFS replicas of a node were not read, "
    "that node may hold a newer replica than the one in the plan.",
    "Run the command again, or add --accept FOV-W-0026:{subject}='why' to move the guests without the check. To find "
    "out why the source fails: fab cluster.check",
    acceptable=True,
)

MIGRATION_NOT_PLANNED = Kind(
    "FOV-E-0027",
    "a source that the migration depends on was not read",
    "Without this source it is unknown whether the guest can leave its node safely. The guest is neither migrated "
    "nor shut down.",
    "Run the command again. If the source stays unreadable, check the nodes: fab cluster.status",
)

FILE_MISSING_ON_TARGET = Kind(
    "FOV-W-0028",
    "a file that the guest needs is missing on the target",
    "The guest does not start without its hookscript, its cloud-init snippets and the sources of its lxc.mount.entry "
    "lines. Replication does not copy them.",
    "Put the file on the target and run the command again. To move the guest and leave it stopped: fab "
    "guest.failover {lost} --accept FOV-W-0028:{subject}='why'",
    acceptable=True,
)
