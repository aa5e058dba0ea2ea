"""All cases: one for each kind of finding that a report can contain."""

from tests.core.findings.cases import (
    backups,
    ceph,
    certificates,
    changes,
    cluster,
    guests,
    ha,
    hosts,
    replication,
    unexplained_data,
)

CASES = tuple(
    case
    for subject in (cluster, certificates, ha, replication, guests, backups, changes, ceph, hosts, unexplained_data)
    for case in subject.CASES
)
