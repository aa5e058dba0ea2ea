"""``cluster.add-link``, ``remove-link`` and ``change-link``: change corosync links live, without isolating a node.

corosync rejects an address change on an active link. The link is therefore removed and added again while another link
carries the traffic. If there is no other link, an additional one is added first and is kept afterwards.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import ClassVar

from parsers.corosync_conf import CorosyncConf, read
from parsers.errors import ParseError
from pvefleet.cluster.ha_view import ha_view
from pvefleet.cluster.membership import conf_of_record, membership
from pvefleet.cluster.totem import ConfEdit
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.corosync import corosync_change, link_edit, link_findings
from pvefleet.corosync import write_corosync_conf as writing
from pvefleet.corosync.corosync_edit import next_version, with_version
from pvefleet.corosync.link_edit import token_findings
from pvefleet.corosync.link_findings import AddressAnswers, LinkWorld, link_world
from pvefleet.engine.procedure import Lane, Procedure
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.findings.changes import LINK_CHANGE_UNDER_WATCHDOG
from pvefleet.ha import disarmed_ha


@dataclass(frozen=True, slots=True, kw_only=True)
class _Change(Procedure[writing.Premise]):
    """Base class of the procedures that add, remove and change a link."""

    reads: ClassVar[frozenset[Section]] = writing.READS
    keeps_backup: ClassVar[bool] = True
    premise_type: ClassVar[type[writing.Premise]] = writing.Premise
    members_alone: ClassVar[bool] = True

    link: int
    asked: AddressAnswers
    accepted: tuple[str, ...] = ()
    disarm_ha: bool = False

    @property
    def next_command(self) -> str:
        return f"{PROGRAM} cluster.links"

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield the findings that would leave a node without a link, and the nodes whose watchdog stays armed."""
        yield from corosync_change.leftover_findings(facts)
        record = conf_of_record(facts)
        if record is not None:
            yield from self._speaks_against(record.conf, link_world(facts, self.asked))
            yield from self._of_the_token(record.conf, facts)
        if self.disarm_ha:
            yield from disarmed_ha.findings(facts)
        else:
            yield from corosync_change.watchdog_findings(facts, LINK_CHANGE_UNDER_WATCHDOG)

    def premise(self, facts: ClusterFacts) -> writing.Premise:
        """Return the new corosync.conf contents."""
        record = conf_of_record(facts)
        if record is None:
            raise Refused("corosync.conf could not be read from any node")
        # Continue from the highest config_version that any node has in a file or at runtime.
        conf = with_version(record.conf, next_version(writing.versions_seen(facts)) - 1)
        try:
            return writing.premise(facts, self._edits(conf), disarms=self.disarm_ha and disarmed_ha.needed(facts))
        except (ParseError, ValueError) as error:
            raise Refused(f"cannot {self.summary}: {error}") from error

    def lanes(self, premise: writing.Premise) -> Iterator[Lane]:
        steps = writing.steps(premise, accepted=self.accepted, guarded=True)
        yield Lane(disarmed_ha.around(steps, through=premise.editor if premise.disarms else ""))

    def diff(self, premise: writing.Premise) -> tuple[str, ...]:
        """Return the changes to corosync.conf, one reload after another."""
        return tuple(line for edit in premise.edits for line in edit.diff)

    def _of_the_token(self, conf: CorosyncConf, facts: ClusterFacts) -> Iterator[Finding]:
        try:
            planned = self._edits(conf)
        except (ParseError, ValueError):
            return  # the other findings explain why the change is impossible
        yield from token_findings(conf, read(planned[-1].text), ha_managed=ha_view(facts, membership(facts)).used)

    def _speaks_against(self, conf: CorosyncConf, world: LinkWorld) -> Iterator[Finding]:
        raise NotImplementedError

    def _edits(self, conf: CorosyncConf) -> tuple[ConfEdit, ...]:
        raise NotImplementedError


def _with_usual(conf: CorosyncConf, usual: Mapping[str, str], addresses: Mapping[str, str]) -> dict[str, str]:
    """Return *addresses*, completed with the default from *usual* for each cluster node that has no entry."""
    names = {node.name for node in conf.nodes}
    return {name: address for name, address in usual.items() if name in names} | dict(addresses)


@dataclass(frozen=True, slots=True, kw_only=True)
class AddLink(_Change):
    """Add a corosync link.

    Attributes:
        addresses: the link's addresses, by Proxmox VE node name.
        usual: the addresses from hosts.toml, used for nodes not in ``addresses``. May include nodes not yet joined.
    """

    name: ClassVar[str] = "cluster.add-link"

    addresses: Mapping[str, str]
    usual: Mapping[str, str] = field(default_factory=dict)

    @property
    def summary(self) -> str:
        return f"add corosync link {self.link}"

    def _speaks_against(self, conf: CorosyncConf, world: LinkWorld) -> Iterator[Finding]:
        return link_findings.add_findings(conf, self.link, _with_usual(conf, self.usual, self.addresses), world)

    def _edits(self, conf: CorosyncConf) -> tuple[ConfEdit, ...]:
        return link_edit.add_link(conf, self.link, _with_usual(conf, self.usual, self.addresses))


@dataclass(frozen=True, slots=True, kw_only=True)
class RemoveLink(_Change):
    """Remove a corosync link."""

    name: ClassVar[str] = "cluster.remove-link"

    @property
    def summary(self) -> str:
        return f"remove corosync link {self.link}"

    def _speaks_against(self, conf: CorosyncConf, world: LinkWorld) -> Iterator[Finding]:
        return link_findings.remove_findings(conf, self.link, world)

    def _edits(self, conf: CorosyncConf) -> tuple[ConfEdit, ...]:
        return link_edit.remove_link(conf, self.link)


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeLink(_Change):
    """Change the addresses of a corosync link.

    Attributes:
        addresses: the new addresses, by Proxmox VE node name. Other nodes keep their address.
        over: the number of an additional link that is added first, carries the traffic during the change, and is kept.
            None if the existing links carry the traffic.
        over_addresses: the additional link's addresses, as for :class:`AddLink`.
        over_usual: the additional link's default addresses, as for :class:`AddLink`.
    """

    name: ClassVar[str] = "cluster.change-link"

    addresses: Mapping[str, str]
    over: int | None = None
    over_addresses: Mapping[str, str] = field(default_factory=dict)
    over_usual: Mapping[str, str] = field(default_factory=dict)

    @property
    def summary(self) -> str:
        return f"change the addresses of corosync link {self.link}"

    def _aside(self, conf: CorosyncConf) -> tuple[int, Mapping[str, str]] | None:
        return None if self.over is None else (self.over, _with_usual(conf, self.over_usual, self.over_addresses))

    def _speaks_against(self, conf: CorosyncConf, world: LinkWorld) -> Iterator[Finding]:
        return link_findings.change_findings(conf, self.link, self.addresses, world, aside=self._aside(conf))

    def _edits(self, conf: CorosyncConf) -> tuple[ConfEdit, ...]:
        return link_edit.change_link(conf, self.link, self.addresses, aside=self._aside(conf))
