"""Findings about Ceph: whether it tolerates stopping a node, its health, and flags that a run left set."""

from pvefleet.findings.kind import Kind

CEPH_NEEDS_NODE = Kind(
    "CEP-E-0001",
    "Ceph cannot tolerate stopping the node now",
    "While the node is down, Ceph data would be unavailable or the monitors would lose quorum. Guests with disks on "
    "Ceph would hang.",
    "Usually Ceph is still recovering data, or an OSD is down. Check the Ceph health on {subject}: `ceph health "
    "detail`",
)

NOOUT_STILL_SET = Kind(
    "CEP-W-0002",
    "Ceph noout flag is still set",
    "A pvefleet run set the noout flag and ended without clearing it. If an OSD fails now, Ceph does not mark it out "
    "and does not rebuild its data on other OSDs.",
    "If no node is still down for maintenance, clear the flag on {subject}: `ceph osd unset noout && ceph config-key "
    "rm pvefleet/noout`",
)

OSD_DOWN = Kind(
    "CEP-W-0003",
    "Ceph OSD is down",
    "The OSD's node is running, so the disk or the OSD daemon has failed. The data on the OSD has one replica fewer "
    "until Ceph has recovered.",
    "Follow the runbook for a failed Ceph disk: `pvefleet runbook.show ceph-dead-disk --set osd={subject}`",
)

OSDS_DOWN_WITH_NODE = Kind(
    "CEP-W-0004",
    "Ceph OSDs are down together with their node",
    "The data on these OSDs has one replica fewer. After ten minutes Ceph rebuilds the missing replicas, provided "
    "that enough other nodes are available.",
    "Follow the runbook for a failed Ceph node: `pvefleet runbook.show ceph-dead-host`",
)

CEPH_FULL = Kind(
    "CEP-W-0005",
    "Ceph is full or nearly full",
    "A single full OSD blocks all writes to its pools, and guests with disks in those pools hang.",
    "Follow the runbook for a full Ceph cluster: `pvefleet runbook.show ceph-full`",
)
