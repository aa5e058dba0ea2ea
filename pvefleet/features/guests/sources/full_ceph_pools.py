"""The pools of the cluster's own Ceph that block writes. This needs only one of the queries of CEPH."""

from __future__ import annotations

import json

from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import expecting
from pvefleet.facts.storage import ceph

_SOURCE = next(source for source in ceph.SOURCES if source.name == "ceph-osds")
_COMMAND = "ceph osd dump"


def _read(text: str) -> frozenset[str]:
    """Return the pools with the flag ``full``. Ceph sets it for a full OSD under the pool, and for a reached quota."""
    if not text:  # The node has no monitor.
        return frozenset()
    with expecting(_COMMAND, "expected the OSD map", text):
        pools = json.loads(text).get("pools", ())
        return frozenset(pool["pool_name"] for pool in pools if "full" in pool.get("flags_names", "").split(","))


FULL_CEPH_POOLS = section_of(_SOURCE, _COMMAND, _read, name="ceph-full-pools", notes_only=True)
"""The names of the full pools. Only a node with a Ceph monitor reports any."""
