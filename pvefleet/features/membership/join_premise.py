"""The facts on which the plan of ``cluster.join`` depends."""

from __future__ import annotations

from dataclasses import dataclass, field

from pvefleet.core.stored_names import stored_as
from pvefleet.features.membership.preflight_records import Candidate
from pvefleet.model.quorum.totem import Timers


@dataclass(frozen=True, slots=True)
class InheritedGuests:
    """The VMIDs that a node takes over from its former installation. A join starts none of them.

    Attributes:
        onboot: the non-HA guests with onboot whose disks exist.
        others: the other non-HA guests whose disks exist.
        unverified: the guests whose disks are missing or were not checked.
    """

    onboot: tuple[int, ...] = ()
    others: tuple[int, ...] = ()
    unverified: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class Newcomer:
    """A node that is not a working member yet.

    Attributes:
        key: root's public SSH key, as an authorized_keys line.
        listed: whether the node is already in the nodelist.
        has_cluster_conf: whether the node also has the cluster configuration, so that its join only needs to be
            completed.
    """

    candidate: Candidate
    pve_name: str
    key: str
    listed: bool
    has_cluster_conf: bool = field(metadata=stored_as("inside"))
    guests: InheritedGuests = field(default_factory=InheritedGuests)


@dataclass(frozen=True, slots=True)
class JoinPremise:
    """The facts on which the plan of a join depends.

    Attributes:
        through: the member that the new nodes contact. The next three fields are its address, SSH host keys and
            certificate fingerprint.
        members: the cluster's nodes before the join.
        votes: the total votes of those members.
        newcomers: the nodes to join, in order. Nodes whose join only needs to be completed come first.
        device: the QNetd server of the QDevice to remove for the join; empty if there is no QDevice, or if it is kept.
        timers: the corosync timers once all nodes have joined.
        quorate: whether *through* has quorum. If not, removing a stale nodelist entry restores it.
    """

    through: str
    address: str
    host_keys: tuple[str, ...]
    fingerprint: str
    members: tuple[str, ...]
    votes: int
    newcomers: tuple[Newcomer, ...]
    device: str
    timers: Timers
    quorate: bool = True
