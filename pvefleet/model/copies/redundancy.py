"""Tell the operator which guests a change leaves without a replica."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Set

from pvefleet.core.formatting import listed
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.copy import CopyKind
from pvefleet.model.copies.listing import spare_copies


def last_copy_lines(cluster: Cluster, taken: Mapping[int, Set[str]], *, until: str) -> Iterator[str]:
    """Yield the lines of a plan that uses up, renames or deletes replicas. *taken* has their nodes by VMID.

    *until* is a clause that says when the guests have those replicas again.
    """
    unprotected, reduced = list[str](), list[str]()
    for vmid, nodes in sorted(taken.items()):
        copies = spare_copies(cluster, vmid) if nodes else ()
        in_place = {copy.node for copy in copies if not copy.problem and copy.kind is not CopyKind.SALVAGED}
        if any(copy.node in nodes and not copy.problem for copy in copies):
            (reduced if in_place - nodes else unprotected).append(str(vmid))
    for vmids, what in ((unprotected, "no replica"), (reduced, "fewer replicas")):
        if vmids:
            yield f"{what} until {until}: {'guest' if len(vmids) == 1 else 'guests'} {listed(vmids)}"
