"""The hosts that a run does not treat as ordinary cluster members."""

from __future__ import annotations

from dataclasses import dataclass, replace

from pvefleet.core.evidence import OperatorStatement, off_statement
from pvefleet.facts.observation import ProblemKind
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode


@dataclass(frozen=True, slots=True)
class ReinstalledHost:
    """A fresh installation that takes over the identity of the node *name* during the run.

    *authorities* are the digests of the CA that it will have afterwards.
    """

    name: str
    authorities: tuple[str, ...]

    def with_future_identity(self, cluster: Cluster) -> Cluster:
        """Return *cluster* in which the host already has the node's hostname and, after its own CA, the future one.

        The identity checks then pass, and the run still belongs to the cluster when it is resumed after the change.
        """
        return replace(cluster, nodes=tuple(self._adjusted(node) for node in cluster.nodes))

    def _adjusted(self, node: ClusterNode) -> ClusterNode:
        machine, own = node.machine.or_none, node.fingerprint.authorities
        if node.name != self.name or machine is None or node.conf_running_file.kind is not ProblemKind.ABSENT:
            return node
        return replace(
            node,
            machine=node.machine.with_value(replace(machine, hostname=node.expected_name)),
            fingerprint=replace(node.fingerprint, authorities=(*own, *self.authorities) if own else ()),
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class SpecialHosts:
    """Exceptions to the rule that a run polls, locks and journals on exactly the cluster's nodes.

    Attributes:
        departing: nodes that leave the cluster before the run ends. They get neither the lease nor the journal.
        presumed_down: nodes that are presumed dead. An SSH login is attempted only in polls that collect evidence.
        qnetd_address: the address of a QNetd server to poll in addition to the nodes.
        reinstalled: a host whose identity the run changes.
        switched_off: nodes that the run powers off. They release their lease before they go down.
        optional_for_undo: further nodes that do not need to be reachable for an undo or abort.
        stated_off: the nodes that the operator has stated to be powered off, each with how that was verified.
    """

    departing: tuple[str, ...] = ()
    presumed_down: tuple[str, ...] = ()
    qnetd_address: str = ""
    reinstalled: ReinstalledHost | None = None
    switched_off: tuple[str, ...] = ()
    optional_for_undo: tuple[str, ...] = ()
    stated_off: tuple[tuple[str, str], ...] = ()

    @property
    def statements(self) -> dict[str, OperatorStatement]:
        """The statements of *stated_off*, by node."""
        return {node: OperatorStatement(off_statement(node), how) for node, how in self.stated_off}

    @property
    def off_confirmation(self) -> str:
        """The text with which the operator confirms these statements; empty if there are none."""
        return ", ".join(off_statement(node) for node, _ in self.stated_off)
