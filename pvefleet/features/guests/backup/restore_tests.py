"""How to recognize the test guest of ``guest.restore --test``, and which recorded tests belong to a guest."""

from __future__ import annotations

import re
from collections.abc import Iterator

from parsers.guest_conf import GuestConf
from pvefleet.core.finding import Finding
from pvefleet.core.findings.restore_tests import TEST_GUEST_NOT_REMOVED
from pvefleet.facts.observation import Seen
from pvefleet.features.guests.sources.trials import (
    ACTIVE_RESTORE_TEST,
    RESTORE_TESTS,
    ActiveTrial,
    TrialOutcome,
    TrialRecords,
    TrialResult,
)
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.node import ClusterNode

_UUID = re.compile(r"uuid=([0-9a-fA-F-]{36})")
_NETWORK_DEVICE = re.compile(r"net[0-9]+")
_MAC = re.compile(r"(?:[0-9a-fA-F]{2}:){5}[0-9a-fA-F]{2}")


def marker(test_id: int, token: str) -> str:
    """Return the description of a test guest. It has no character that Proxmox VE would encode."""
    return f"pvefleet restore test {token} removes guest {test_id} automatically"


def is_test_guest(guest: Guest) -> bool:
    """Check whether a restore test has created the guest. A clone or a restored backup of it has another VMID."""
    if guest.conf is None or "restore test" not in guest.conf.description:
        return False
    return re.search(f"^{marker(guest.vmid, '[0-9a-f]+')}$", guest.conf.description, re.MULTILINE) is not None


def guest_identity(kind: str, conf: GuestConf) -> tuple[str, ...]:
    """Return values of which at least one survives a backup and restore, but that a new guest does not share.

    A container has no UUID, so its MAC addresses identify it. The name is the last resort.
    """
    if uuid := _UUID.search(conf.get("smbios1") or ""):
        return (f"uuid={uuid[1].lower()}",)
    devices = " ".join(value for key, value in conf.options if _NETWORK_DEVICE.fullmatch(key))
    addresses = tuple(f"mac={address.lower()}" for address in _MAC.findall(devices))
    return addresses or (f"{kind}={conf.get('name' if kind == 'qemu' else 'hostname') or ''}",)


@cached_per_facts
def recorded_tests(cluster: Cluster) -> TrialRecords | None:
    """Return the records according to a quorate node, or else any node; None if no node could read them."""
    return cluster.first_answer("the restore tests", tests_recorded_on).or_none


def tests_recorded_on(node: ClusterNode) -> Seen[TrialRecords]:
    """Return the records in the node's copy of /etc/pve."""
    return node[RESTORE_TESTS]


def active_test(node: ClusterNode) -> Seen[ActiveTrial | None]:
    """Return the test that is running on *node*, or that has not been cleaned up."""
    return node[ACTIVE_RESTORE_TEST]


def last_conclusive_test(cluster: Cluster, guest: Guest) -> TrialResult | None:
    """Return the guest's newest passed or failed test. The test of an earlier guest with its VMID does not count."""
    return last_test_of_config(cluster, guest.vmid, guest.type, guest.conf) if guest.conf else None


def last_test_of_config(cluster: Cluster, vmid: int, kind: str, conf: GuestConf) -> TrialResult | None:
    """Return the newest passed or failed test of the guest with this configuration, which need not exist here."""
    records = recorded_tests(cluster)
    if records is None or vmid not in records.results:
        return None
    identity = set(guest_identity(kind, conf))
    results = (result for result in reversed(records.results[vmid]) if identity.intersection(result.identity))
    return next((result for result in results if result.outcome is not TrialOutcome.ABORTED), None)


def leftover_test_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each node whose cleanup timer has failed to remove a test guest, or is not running."""
    for node in cluster.responding_nodes:
        if (test := active_test(node).or_none) and (test.problem or not test.timer_active):
            reason = test.problem or "its cleanup timer is not running"
            message = f"test guest {test.test_id} on {node.name} has not been cleaned up: {reason}"
            yield TEST_GUEST_NOT_REMOVED.finding(node.name, message)
