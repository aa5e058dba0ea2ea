"""What a drill finds: guests that would not come back, or not as the objectives ask."""

from pvefleet.findings.kind import Kind

NO_WAY_BACK = Kind(
    "DRL-E-0001",
    "guest would be lost with its node",
    "No other node has its disks, a copy of them, or a backup.",
    "Back it up to a storage that other nodes have, or keep a copy of it: fab replication.create {subject} {node}",
)

TOO_OLD = Kind(
    "DRL-W-0002",
    "guest would lose more than the objective allows",
    "What it would go on from is older than rpo_seconds of hosts.toml.",
    "Copy it, or back it up, more often: fab replication.status {subject}",
)

FAR_TOO_OLD = Kind(
    "DRL-E-0003",
    "guest would lose twice what the objective allows",
    "What it would go on from is more than twice as old as rpo_seconds of hosts.toml.",
    "Copy it, or back it up, more often: fab replication.status {subject}",
)

HINDERED = Kind(
    "DRL-W-0004",
    "something would stop the guest's recovery",
    "Its data would be there, and somebody would have to mend something first, or to take a risk.",
    "Mend it while there is time, then: fab runbook.drill --lost {node}",
)

TOO_SLOW = Kind(
    "DRL-W-0005",
    "guest would take longer than the objective allows",
    "It would run again later than rto_seconds of hosts.toml asks for.",
    "A copy starts sooner than a backup is restored: fab replication.create {subject} {node}",
)

BACKUPS_UNREAD = Kind(
    "DRL-W-0006",
    "backups were not read",
    "A storage for backups did not answer: guests may have newer ones than the drill shows.",
    "On {subject}: pvesm status --content backup",
)
