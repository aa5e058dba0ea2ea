"""``cluster.add-link``, ``remove-link``, ``change-link``: corosync's links changed live, never leaving anybody without.

An address never changes in place, corosync refuses that: the link is removed and added anew, while another carries the
traffic; where there is no other one, a further link is added first, and stays.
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
    """What the three have in common."""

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
        """What comes next."""
        return f"{PROGRAM} cluster.links"

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield what would leave somebody without a link, and whose watchdog is armed meanwhile."""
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
        """Return the new contents."""
        record = conf_of_record(facts)
        if record is None:
            raise Refused("corosync.conf could not be read from any node")
        # Versions count on from the highest that any node has, wherever it has it.
        conf = with_version(record.conf, next_version(writing.versions_seen(facts)) - 1)
        try:
            return writing.premise(facts, self._edits(conf), disarms=self.disarm_ha and disarmed_ha.needed(facts))
        except (ParseError, ValueError) as error:
            raise Refused(f"cannot {self.summary}: {error}") from error

    def lanes(self, premise: writing.Premise) -> Iterator[Lane]:
        """Yield one lane."""
        steps = writing.steps(premise, accepted=self.accepted, guarded=True)
        yield Lane(disarmed_ha.around(steps, through=premise.editor if premise.disarms else ""))

    def diff(self, premise: writing.Premise) -> tuple[str, ...]:
        """Return what changes in corosync.conf, reload by reload."""
        return tuple(line for edit in premise.edits for line in edit.diff)

    def _of_the_token(self, conf: CorosyncConf, facts: ClusterFacts) -> Iterator[Finding]:
        try:
            made = self._edits(conf)
        except (ParseError, ValueError):
            return  # what speaks against the change says why
        yield from token_findings(conf, read(made[-1].text), ha_managed=ha_view(facts, membership(facts)).used)

    def _speaks_against(self, conf: CorosyncConf, world: LinkWorld) -> Iterator[Finding]:
        raise NotImplementedError

    def _edits(self, conf: CorosyncConf) -> tuple[ConfEdit, ...]:
        raise NotImplementedError


def _with_usual(conf: CorosyncConf, usual: Mapping[str, str], addresses: Mapping[str, str]) -> dict[str, str]:
    """Return *addresses*, with the usual one of every node that is in the cluster and not among them."""
    names = {node.name for node in conf.nodes}
    return {name: address for name, address in usual.items() if name in names} | dict(addresses)


@dataclass(frozen=True, slots=True, kw_only=True)
class AddLink(_Change):
    """Add a link.

    Attributes:
        addresses: by the nodes' names in the cluster.
        usual: those of hosts.toml, for nodes that are not named; also of nodes that are still to join.
    """

    name: ClassVar[str] = "cluster.add-link"

    addresses: Mapping[str, str]
    usual: Mapping[str, str] = field(default_factory=dict)

    @property
    def summary(self) -> str:
        """What it does."""
        return f"add corosync link {self.link}"

    def _speaks_against(self, conf: CorosyncConf, world: LinkWorld) -> Iterator[Finding]:
        return link_findings.add_findings(conf, self.link, _with_usual(conf, self.usual, self.addresses), world)

    def _edits(self, conf: CorosyncConf) -> tuple[ConfEdit, ...]:
        return link_edit.add_link(conf, self.link, _with_usual(conf, self.usual, self.addresses))


@dataclass(frozen=True, slots=True, kw_only=True)
class RemoveLink(_Change):
    """Remove a link."""

    name: ClassVar[str] = "cluster.remove-link"

    @property
    def summary(self) -> str:
        """What it does."""
        return f"remove corosync link {self.link}"

    def _speaks_against(self, conf: CorosyncConf, world: LinkWorld) -> Iterator[Finding]:
        return link_findings.remove_findings(conf, self.link, world)

    def _edits(self, conf: CorosyncConf) -> tuple[ConfEdit, ...]:
        return link_edit.remove_link(conf, self.link)


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeLink(_Change):
    """Give a link other addresses.

    Attributes:
        addresses: the new ones, by the nodes' names in the cluster; a node that is not named keeps its own.
        over: the number of a further link that is added first, carries the traffic meanwhile, and stays; None: those
            that are there carry it.
        over_addresses, over_usual: its addresses, as those of :class:`AddLink`.
    """

    name: ClassVar[str] = "cluster.change-link"

    addresses: Mapping[str, str]
    over: int | None = None
    over_addresses: Mapping[str, str] = field(default_factory=dict)
    over_usual: Mapping[str, str] = field(default_factory=dict)

    @property
    def summary(self) -> str:
        """What it does."""
        return f"change the addresses of corosync link {self.link}"

    def _aside(self, conf: CorosyncConf) -> tuple[int, Mapping[str, str]] | None:
        return None if self.over is None else (self.over, _with_usual(conf, self.over_usual, self.over_addresses))

    def _speaks_against(self, conf: CorosyncConf, world: LinkWorld) -> Iterator[Finding]:
        return link_findings.change_findings(conf, self.link, self.addresses, world, aside=self._aside(conf))

    def _edits(self, conf: CorosyncConf) -> tuple[ConfEdit, ...]:
        return link_edit.change_link(conf, self.link, self.addresses, aside=self._aside(conf))
