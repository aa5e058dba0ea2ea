"""``cluster.set-totem``: settings of ``totem`` and of links changed live, with a fallback.

corosync before 3.1.10 works out link timers before it reads a new token: those that are not written take a second
reload.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import ClassVar

from parsers.corosync_conf import read
from pvefleet.cluster import cluster_health
from pvefleet.cluster.ha_view import ha_view
from pvefleet.cluster.membership import conf_of_record, membership
from pvefleet.cluster.timers import links_follow
from pvefleet.cluster.totem import Applies
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.corosync import corosync_change
from pvefleet.corosync import write_corosync_conf as writing
from pvefleet.corosync.corosync_edit import next_version
from pvefleet.corosync.totem import UNCHANGED, TotemPlan, links_follow_late, plan_totem
from pvefleet.corosync.totem_keys import lookup, parse_settings
from pvefleet.engine.procedure import Lane, NothingToDo, Procedure, Remedy, Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section

_TOKEN = frozenset({"token", "token_coefficient"})
"""What link timers are worked out from where they are not written."""


@dataclass(frozen=True, slots=True)
class SetTotem(Procedure[writing.Premise]):
    """Change settings of corosync.conf's ``totem`` section: ``key=value`` each; ``key=`` takes one out."""

    name: ClassVar[str] = "cluster.set-totem"
    reads: ClassVar[frozenset[Section]] = writing.READS | {Section.HEALTH}
    keeps_backup: ClassVar[bool] = True
    premise_type: ClassVar[type[writing.Premise]] = writing.Premise
    members_alone: ClassVar[bool] = True

    settings: tuple[str, ...]
    accepted: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        """What it does."""
        return f"set {' '.join(self.settings)} in corosync.conf"

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield what corosync does not check itself, and what waits for a restart."""
        yield from corosync_change.leftover_findings(facts)
        yield from corosync_change.version_findings(facts.cluster or "cluster", corosync_change.versions(facts))
        found = self._plan(facts)
        if found is not None:
            yield from found.findings

    def premise(self, facts: ClusterFacts) -> writing.Premise:
        """Return the new content."""
        found = self._plan(facts)
        if found is None:
            raise Refused("corosync.conf could not be read from any node")
        if found.edit is None:
            raise NothingToDo(UNCHANGED)
        return writing.premise(facts, (found.edit,))

    def lanes(self, premise: writing.Premise) -> Iterator[Lane]:
        """Yield one lane."""
        steps = tuple(writing.steps(premise, accepted=self.accepted, guarded=False))
        edit = premise.edits[-1]
        late = links_follow_late(read(edit.revert), read(edit.text), len(premise.ids))
        yield Lane((*steps, _reload(premise, edit.version)) if late else steps)

    def diff(self, premise: writing.Premise) -> tuple[str, ...]:
        """Return what changes in corosync.conf."""
        return tuple(line for edit in premise.edits for line in edit.diff)

    @property
    def next_command(self) -> str:
        """Return the restart that a setting waits for."""
        return f"{PROGRAM} cluster.restart-corosync" if self._waiting else ""

    @property
    def afterwards(self) -> tuple[str, ...]:
        """Return which settings wait for a restart."""
        waiting = self._waiting
        if not waiting:
            return ()
        return (f"Restart corosync on one node at a time to apply {', '.join(waiting)}.",)

    @property
    def after_undo(self) -> tuple[str, ...]:
        """Return what is to be done once it is taken back: a reload, where link timers follow one reload late."""
        if not {one.partition("=")[0].strip() for one in self.settings} & _TOKEN:
            return ()
        return ("To adjust the link timers to the restored token timeout, reload on any node: corosync-cfgtool -R",)

    @property
    def _waiting(self) -> list[str]:
        return [one for one in self.settings if lookup(one.partition("=")[0].strip())[0].applies is Applies.RESTART]

    def _plan(self, facts: ClusterFacts) -> TotemPlan | None:
        record, members = conf_of_record(facts), membership(facts)
        if record is None:
            return None
        return plan_totem(
            record.conf,
            parse_settings(self.settings),
            len(members.peers),
            ha_view(facts, members).used,
            version=next_version(writing.versions_seen(facts)),
            links_late=corosync_change.links_late(corosync_change.versions(facts)),
        )


def _reload(premise: writing.Premise, version: int) -> Step:
    """Return the reload that changes nothing but the link timers: every member takes part, whoever asks for it."""
    timers = premise.timers
    gate = (
        cluster_health.all_nodes_are_members,
        cluster_health.all_links_connected,
        cluster_health.one_config,
        corosync_change.everyone_writes,
        cluster_health.ha_settled,
    )
    reload = (writing.reload_command(premise.editor),)
    return Step(
        id=f"reload/{version}",
        title="reload corosync again to adjust the link timers to the new token timeout",
        reads=frozenset({Section.COROSYNC, Section.SETTINGS, Section.HA}),
        gate=gate,
        gate_timeout=timers.link_return,
        act=reload,
        remedy=Remedy("reload corosync again, because a node still has the old link timers", gate, reload),
        done=(links_follow,),
        settled=(
            cluster_health.all_links_connected,
            cluster_health.all_nodes_are_members,
            cluster_health.one_config,
            corosync_change.everyone_writes,
        ),
        steady=cluster_health.ring_ids,
        timeout=timers.reload + timers.link_return,
        stable_for=timers.link_loss,
    )
