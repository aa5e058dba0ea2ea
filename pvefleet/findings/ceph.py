"""Ceph: whether it can do without a node, and what a change has left set there."""

from pvefleet.findings.kind import Kind

CEPH_NEEDS_NODE = Kind(
    "CEP-E-0001",
    "Ceph cannot do without the node now",
    "Data would be out of reach, or monitors without quorum, while the node is away. Guests with disks there would "
    "hang.",
    "It mostly waits for data to be copied again, or for an OSD that is down. What it lacks, on {subject}: "
    "ceph health detail",
)

NOOUT_STANDS = Kind(
    "CEP-W-0002",
    "noout is still set in Ceph",
    "A change of this tool has set it, and is over. An OSD that fails now stays in: its data is not copied anew.",
    "If no node is away on purpose any more, on {subject}: ceph osd unset noout && ceph config-key rm pvefleet/noout",
)

OSD_DOWN = Kind(
    "CEP-W-0003",
    "an OSD is down",
    "Its node runs, so its disk or its daemon has failed. Its data has one copy less until Ceph has made another.",
    "fab runbook.show ceph-dead-disk --set osd={subject}",
)

OSDS_AWAY = Kind(
    "CEP-W-0004",
    "OSDs are down with their node",
    "Their data has one copy less. After ten minutes Ceph makes new ones, if it has other nodes for them.",
    "fab runbook.show ceph-dead-host",
)

CEPH_FULL = Kind(
    "CEP-W-0005",
    "Ceph is full, or nearly",
    "One full OSD stops every write to its pools: guests with disks there hang.",
    "fab runbook.show ceph-full",
)
