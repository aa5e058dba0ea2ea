"""``cluster.add-link``, ``remove-link`` and ``change-link``: change corosync links live, without isolating a node.

corosync rejects an address change on an active link. The link is therefore removed and added again while another link
carries the traffic. If there is no other link, an additional one is added first and is kept afterwards.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from parsers.corosync_conf import CorosyncConf, read
from parsers.errors import ParseError
from pvefleet.core.advice import NextStep, pvefleet_step
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.changes import LINK_CHANGE_WATCHDOG_ARMED
from pvefleet.core.findings.totem import NODE_WOULD_LOSE_ALL_LINKS
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.engine.reports.runs import Details
from pvefleet.features.corosync import change_checks, link_edit, link_findings, reconnect_checks
from pvefleet.features.corosync import write_conf as writing
from pvefleet.features.corosync.conf_edit import with_version
from pvefleet.features.corosync.link_edit import token_findings
from pvefleet.features.corosync.link_findings import AddressProbe, LinkFacts, collect_link_facts
from pvefleet.features.corosync.reconnect_steps import reconnect_premise, reconnect_steps
from pvefleet.features.ha import disarm_steps
from pvefleet.model.cluster import Cluster
from pvefleet.model.membership import is_split_without_quorum
from pvefleet.model.quorum.totem import ConfEdit


@dataclass(frozen=True, slots=True, kw_only=True)
class _LinkChange(Procedure[writing.ConfChangePremise]):
    """Base class of the procedures that add, remove and change a link."""

    traits = Traits(keeps_backup=True, members_only=True, next_task="cluster.links")

    link: int
    asked: AddressProbe
    accepted: tuple[str, ...] = ()
    disarm_ha: bool = False

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Yield the findings that would leave a node without a link, and the nodes whose watchdog stays armed."""
        yield from change_checks.leftover_findings(cluster)
        record = cluster.corosync_conf
        if record is not None:
            yield from self._link_findings(record.conf, collect_link_facts(cluster, self.asked))
            yield from self._token_findings(record.conf, cluster)
        if self.disarm_ha:
            yield from disarm_steps.disarm_findings(cluster)
        else:
            yield from change_checks.watchdog_findings(cluster, LINK_CHANGE_WATCHDOG_ARMED)

    def premise(self, cluster: Cluster) -> writing.ConfChangePremise:
        """Return the new corosync.conf contents."""
        record = cluster.corosync_conf
        if record is None:
            raise Refused("corosync.conf could not be read from any node")
        conf = with_version(record.conf, writing.highest_version(cluster))
        try:
            return writing.conf_change_premise(
                cluster, self._edits(conf), disarms=self.disarm_ha and disarm_steps.must_disarm_ha(cluster)
            )
        except (ParseError, ValueError) as error:
            raise Refused(f"cannot {self.summary}: {error}") from error

    def lanes(self, premise: writing.ConfChangePremise) -> Iterator[Lane]:
        steps = writing.conf_change_steps(premise, accepted=self.accepted, guarded=True)
        yield Lane(disarm_steps.with_ha_disarmed(steps, through=premise.editor if premise.disarms else ""))

    def plan_details(self, premise: writing.ConfChangePremise | None, cluster: Cluster) -> Details:  # noqa: ARG002
        return Details(diff=tuple(line for edit in premise.edits for line in edit.diff) if premise else ())

    def _token_findings(self, conf: CorosyncConf, cluster: Cluster) -> Iterator[Finding]:
        try:
            planned = self._edits(conf)
        except (ParseError, ValueError):
            return  # the other findings explain why the change is impossible
        yield from token_findings(conf, read(planned[-1].text), ha_managed=cluster.ha.has_resources)

    def _link_findings(self, conf: CorosyncConf, world: LinkFacts) -> Iterator[Finding]:
        raise NotImplementedError

    def _edits(self, conf: CorosyncConf) -> tuple[ConfEdit, ...]:
        raise NotImplementedError


def _with_defaults(conf: CorosyncConf, defaults: Mapping[str, str], addresses: Mapping[str, str]) -> dict[str, str]:
    """Return *addresses*, completed with the default from *defaults* for each cluster node that has no entry."""
    names = {node.name for node in conf.nodes}
    return {name: address for name, address in defaults.items() if name in names} | dict(addresses)


@dataclass(frozen=True, slots=True, kw_only=True)
class AddLink(_LinkChange):
    """Add a corosync link. If no partition is quorate, the link reconnects the nodes.

    Attributes:
        addresses: the link's addresses, by Proxmox VE node name.
        usual: the addresses from hosts.toml, used for nodes not in ``addresses``. May include nodes not yet joined.
    """

    name = "cluster.add-link"

    addresses: Mapping[str, str]
    usual: Mapping[str, str] = field(default_factory=dict)

    @property
    def summary(self) -> str:
        return f"add corosync link {self.link}"

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        record = cluster.corosync_conf
        if record is None or not is_split_without_quorum(cluster):
            fix = reconnect_checks.forced_quorum_fix(cluster)
            for finding in _LinkChange.findings(self, cluster):
                yield finding.with_advice(fix) if fix and finding.code == NODE_WOULD_LOSE_ALL_LINKS else finding
            return
        addresses = _with_defaults(record.conf, self.usual, self.addresses)
        yield from change_checks.leftover_findings(cluster)
        yield from link_findings.new_link_findings(
            record.conf, self.link, addresses, collect_link_facts(cluster, self.asked)
        )
        yield from self._token_findings(record.conf, cluster)
        yield from reconnect_checks.risk_findings(cluster)

    def late_findings(self, cluster: Cluster) -> Iterator[Finding]:
        return reconnect_checks.risk_findings(cluster)

    def premise(self, cluster: Cluster) -> writing.ConfChangePremise:
        premise, record = _LinkChange.premise(self, cluster), cluster.corosync_conf
        return reconnect_premise(premise, record.conf) if record and is_split_without_quorum(cluster) else premise

    def lanes(self, premise: writing.ConfChangePremise) -> Iterator[Lane]:
        if premise.without_quorum:
            yield Lane(tuple(reconnect_steps(premise, link=self.link, accepted=self.accepted)))
        else:
            yield from _LinkChange.lanes(self, premise)

    def impact(self, premise: writing.ConfChangePremise, cluster: Cluster) -> tuple[str, ...]:  # noqa: ARG002
        if not premise.without_quorum:
            return ()
        return (f"the nodes regain quorum over link {self.link}; after that, the run cannot be undone",)

    def advice(self, outcome: Outcome[writing.ConfChangePremise]) -> Iterator[NextStep]:
        if not (outcome.done and outcome.premise.without_quorum):
            return
        # A link can be removed only while all other links are connected.
        dead, *others = link_edit.link_numbers(read(outcome.premise.edits[0].revert))
        if not others:
            command = TaskCall("cluster.remove-link --link", dead)
            yield pvefleet_step("remove that link", command, condition=f"if link {dead} will not be repaired")

    def _link_findings(self, conf: CorosyncConf, world: LinkFacts) -> Iterator[Finding]:
        return link_findings.add_link_findings(conf, self.link, _with_defaults(conf, self.usual, self.addresses), world)

    def _edits(self, conf: CorosyncConf) -> tuple[ConfEdit, ...]:
        return link_edit.add_link(conf, self.link, _with_defaults(conf, self.usual, self.addresses))


@dataclass(frozen=True, slots=True, kw_only=True)
class RemoveLink(_LinkChange):
    """Remove a corosync link."""

    name = "cluster.remove-link"

    @property
    def summary(self) -> str:
        return f"remove corosync link {self.link}"

    def _link_findings(self, conf: CorosyncConf, world: LinkFacts) -> Iterator[Finding]:
        return link_findings.remove_link_findings(conf, self.link, world)

    def _edits(self, conf: CorosyncConf) -> tuple[ConfEdit, ...]:
        return link_edit.remove_link(conf, self.link)


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeLink(_LinkChange):
    """Change the addresses of a corosync link.

    Attributes:
        addresses: the new addresses, by Proxmox VE node name. Other nodes keep their address.
        over: the number of an additional link that is added first, carries the traffic during the change, and is kept.
            None if the existing links carry the traffic.
        over_addresses: the additional link's addresses, as for :class:`AddLink`.
        over_usual: the additional link's default addresses, as for :class:`AddLink`.
    """

    name = "cluster.change-link"

    addresses: Mapping[str, str]
    over: int | None = None
    over_addresses: Mapping[str, str] = field(default_factory=dict)
    over_usual: Mapping[str, str] = field(default_factory=dict)

    @property
    def summary(self) -> str:
        return f"change the addresses of corosync link {self.link}"

    def _extra_link(self, conf: CorosyncConf) -> tuple[int, Mapping[str, str]] | None:
        return None if self.over is None else (self.over, _with_defaults(conf, self.over_usual, self.over_addresses))

    def _link_findings(self, conf: CorosyncConf, world: LinkFacts) -> Iterator[Finding]:
        return link_findings.change_link_findings(
            conf, self.link, self.addresses, world, extra_link=self._extra_link(conf)
        )

    def _edits(self, conf: CorosyncConf) -> tuple[ConfEdit, ...]:
        return link_edit.change_link(conf, self.link, self.addresses, extra_link=self._extra_link(conf))
