"""Cases for ``ceph``."""

from __future__ import annotations

from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.storage.ceph import CEPH, CEPH_STOP, CephFacts, CephStop
from tests.outputs.case import empty, failing, known, reads, rows
from tests.outputs.replay import ReplayNode

FAILED = ProblemKind.FAILED


def _ceph(node: ReplayNode, source: str) -> CephFacts:
    node.write("/var/lib/ceph/mon/ceph-pve01/store.db")
    return node.facts(CEPH, "ceph-daemons", source)


def _stop(node: ReplayNode, source: str) -> CephStop:
    node.write("/var/lib/ceph/mon/ceph-pve01/store.db")
    node.write("/var/lib/ceph/osd/ceph-0/whoami")
    return node.facts(CEPH_STOP, "ceph-daemons", source)


@reads(
    rows("ceph-18.2/ceph/status-osd-down", ("HEALTH_WARN", ("pve01", "pve02", "pve03"), 3, 2)),
    failing("ceph-18.2/ceph/status-unconfigured", FAILED),
)
def status(node: ReplayNode) -> object:
    found = known(_ceph(node, "ceph-status").status)
    return found.health, found.quorum_names, found.osds, found.osds_up


@reads(
    rows("ceph-18.2/ceph/osds-one-down", [(0, True), (1, True), (2, False)]),
    empty("ceph-18.2/ceph/osds-none", []),
    failing("ceph-18.2/ceph/osds-unconfigured", FAILED),
)
def osds(node: ReplayNode) -> object:
    return [(osd.id, osd.is_up) for osd in known(_ceph(node, "ceph-osds").osds).osds]


@reads(
    rows("ceph-18.2/ceph/tree", {"pve01": (0, 1), "pve-node-02": (2,), "pve03": ()}),
    empty("ceph-18.2/ceph/tree-empty", {}),
    failing("ceph-18.2/ceph/tree-unconfigured", FAILED),
)
def crush_hosts(node: ReplayNode) -> object:
    return {host.name: host.osds for host in known(_ceph(node, "ceph-tree").hosts)}


@reads(
    rows("ceph-18.2/ceph/key-set", "node.reboot pve02"),
    empty("ceph-18.2/ceph/key-missing", ""),
    failing("ceph-18.2/ceph/key-unconfigured", FAILED),
)
def owner_of_noout(node: ReplayNode) -> object:
    return known(_ceph(node, "ceph-noout").noout_by)


@reads(
    rows("ceph-18.2/ceph/stop-osd-allowed", (True, 0)),
    failing("ceph-18.2/ceph/stop-osd-refused", (False, 32)),
    failing("ceph-18.2/ceph/stop-osd-unconfigured", FAILED),
)
def osds_can_stop(node: ReplayNode) -> object:
    answer = known(_stop(node, "ceph-stop-osds").osds)
    return answer.ok_to_stop, answer.num_not_ok_pgs


@reads(
    rows("ceph-18.2/ceph/stop-monitor-allowed", ""),
    failing(
        "ceph-18.2/ceph/stop-monitor-refused",
        "not enough monitors would be available (pve02) after stopping mons [pve01]",
    ),
    failing("ceph-18.2/ceph/stop-monitor-unconfigured", FAILED),
)
def monitors_can_stop(node: ReplayNode) -> object:
    return known(_stop(node, "ceph-stop-monitors").monitors)
