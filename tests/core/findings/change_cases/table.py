"""All cases that are defined by a command line: findings of changes, and further variants of advice."""

from tests.core.findings.change_cases import corosync, failover, guests, hosts, membership, standby, variants

CHANGE_CASES = tuple(
    case for subject in (corosync, membership, failover, guests, hosts, standby, variants) for case in subject.CASES
)
