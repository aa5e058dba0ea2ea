"""``cluster.renew-certs``: renew the node certificates one node at a time, optionally with a new cluster CA.

Proxmox VE renews node certificates automatically two weeks before they expire. This command is for when that failed,
for changed host names, and for the CA, which Proxmox VE never renews.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import partial

from pvefleet.core.advice import NextStep, remark
from pvefleet.core.errors import Refused
from pvefleet.core.formatting import named
from pvefleet.engine import expected_findings
from pvefleet.engine.commands import Command
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.engine.steps import ActionStep, Remedy
from pvefleet.facts.pve.fingerprint import CA_CERTIFICATE
from pvefleet.features.certificates import checks
from pvefleet.features.certificates.sources.certificates import NODE_CERTIFICATE
from pvefleet.features.certificates.sources.key_pairs import CA_KEY
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster

_ISSUE_SECONDS = 90.0
"""``pvecm updatecerts`` waits up to 80 s for /etc/pve to become quorate."""
_RELOAD_SECONDS = 60.0
_STEP_TIMEOUT = 20.0


@dataclass(frozen=True, slots=True)
class RenewalPremise:
    """The fingerprints of the current certificates; empty for a missing certificate.

    Attributes:
        before: the fingerprint of each node certificate, by node, in the order of renewal.
    """

    before: Mapping[str, str]
    authority: str


@dataclass(frozen=True, slots=True)
class RenewCertificates(Procedure[RenewalPremise]):
    """Renew the node certificates, and verify that each pveproxy serves the expected certificate.

    Attributes:
        nodes: names in hosts.toml; empty for all nodes of the cluster.
        authority: whether to create a new CA first.
    """

    name = "cluster.renew-certs"
    traits = Traits(keeps_backup=True, members_only=True, status_task="cluster.certs", next_task="cluster.certs")

    nodes: tuple[str, ...] = ()
    authority: bool = False

    @property
    def summary(self) -> str:
        return f"renew the certificate of {', '.join(self.nodes) or 'every node'}"

    def detailed_summary(self, premise: RenewalPremise) -> str:
        return f"renew the certificate of {named(tuple(premise.before), 'node')}"

    def advice(self, outcome: Outcome[RenewalPremise]) -> Iterator[NextStep]:
        if outcome.applied:
            yield remark("Update the fingerprint on backup servers and API clients that pin the old certificate")

    def premise(self, cluster: Cluster) -> RenewalPremise:
        """Return the current fingerprints. Refuse a node that has not joined the cluster yet."""
        members = tuple(node.name for node in cluster.nodes)
        order = self.nodes or members
        before = {}
        for name in order:
            if name not in members:
                raise Refused(f"{name} is not in the cluster yet; the node receives its certificate when it joins")
            before[name] = checks.certificate_fingerprint(cluster, name, NODE_CERTIFICATE)
        return RenewalPremise(before, checks.certificate_fingerprint(cluster, order[0], CA_CERTIFICATE))

    def lanes(self, premise: RenewalPremise) -> Iterator[Lane]:
        """Yield a single lane, so that the nodes are renewed one at a time."""
        steps = [self._renew_step(name, since, premise) for name, since in premise.before.items()]
        yield Lane((self._new_ca_step(premise), *steps) if self.authority else tuple(steps))

    def _new_ca_step(self, premise: RenewalPremise) -> ActionStep:
        first = next(iter(premise.before))
        return ActionStep(
            id="authority",
            title="create a new cluster CA",
            gate=(
                cluster_health.all_nodes_responded,
                *(partial(cluster_health.is_pmxcfs_writable, node=name) for name in premise.before),
            ),
            act=(Command(first, ("rm", "-f", CA_CERTIFICATE, CA_KEY), 10.0), *_issue_commands(first)),
            done=(partial(checks.certificate_was_replaced, node=first, path=CA_CERTIFICATE, since=premise.authority),),
            timeout=_STEP_TIMEOUT,
            expects=expected_findings.NEW_CA,
        )

    def _renew_step(self, node: str, since: str, premise: RenewalPremise) -> ActionStep:
        gate = [partial(cluster_health.is_pmxcfs_writable, node=node), partial(checks.ca_can_sign, node=node)]
        if self.authority:
            gate.append(
                partial(checks.certificate_was_replaced, node=node, path=CA_CERTIFICATE, since=premise.authority)
            )
        return ActionStep(
            id=f"renew/{node}",
            title=f"renew the certificate of {node}",
            gate=tuple(gate),
            act=_issue_commands(node),
            done=(
                partial(checks.certificate_was_replaced, node=node, path=NODE_CERTIFICATE, since=since),
                partial(checks.is_signed_by_cluster_ca, node=node),
            ),
            settled=(partial(checks.proxy_serves_certificate, node=node),),
            remedy=Remedy(
                f"reload pveproxy on {node} again",
                gate=(partial(checks.is_signed_by_cluster_ca, node=node),),
                act=_issue_commands(node)[1:],
            ),
            timeout=_STEP_TIMEOUT,
            expects=expected_findings.certificate_change(node),
        )


def _issue_commands(node: str) -> tuple[Command, Command]:
    return (
        Command(node, ("pvecm", "updatecerts", "--force"), _ISSUE_SECONDS),
        Command(node, ("systemctl", "reload-or-restart", "pveproxy"), _RELOAD_SECONDS),
    )
