"""``cluster.set-totem``: change ``totem`` and link settings live, protected by a rollback timer.

corosync before 3.1.10 computes the link timers before it reads the new token timeout. Link timers that are not set
explicitly therefore need a second reload.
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
from pvefleet.facts.corosync import COROSYNC, SETTINGS
from pvefleet.facts.ha import HA
from pvefleet.facts.health import HEALTH
from pvefleet.facts.section import Section

_TOKEN = frozenset({"token", "token_coefficient"})
"""The settings from which corosync computes link timers that are not set explicitly."""


@dataclass(frozen=True, slots=True)
class SetTotem(Procedure[writing.Premise]):
    """Change the ``totem`` section of corosync.conf. Each setting is ``key=value``, or ``key=`` to remove the key."""

    name: ClassVar[str] = "cluster.set-totem"
    reads: ClassVar[frozenset[Section]] = writing.READS | {HEALTH}
    keeps_backup: ClassVar[bool] = True
    premise_type: ClassVar[type[writing.Premise]] = writing.Premise
    members_alone: ClassVar[bool] = True

    settings: tuple[str, ...]
    accepted: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        return f"set {' '.join(self.settings)} in corosync.conf"

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield the problems that corosync does not check for, and the settings that need a restart."""
        yield from corosync_change.leftover_findings(facts)
        yield from corosync_change.version_findings(facts.cluster or "cluster", corosync_change.versions(facts))
        plan = self._plan(facts)
        if plan is not None:
            yield from plan.findings

    def premise(self, facts: ClusterFacts) -> writing.Premise:
        """Return the new corosync.conf content."""
        plan = self._plan(facts)
        if plan is None:
            raise Refused("corosync.conf could not be read from any node")
        if plan.edit is None:
            raise NothingToDo(UNCHANGED)
        return writing.premise(facts, (plan.edit,))

    def lanes(self, premise: writing.Premise) -> Iterator[Lane]:
        steps = tuple(writing.steps(premise, accepted=self.accepted, guarded=False))
        edit = premise.edits[-1]
        late = links_follow_late(read(edit.revert), read(edit.text), len(premise.ids))
        yield Lane((*steps, _reload(premise, edit.version)) if late else steps)

    def diff(self, premise: writing.Premise) -> tuple[str, ...]:
        return tuple(line for edit in premise.edits for line in edit.diff)

    @property
    def next_command(self) -> str:
        """The restart command, if a setting needs a restart."""
        return f"{PROGRAM} cluster.restart-corosync" if self._waiting else ""

    def follow_up_notes(self, premise: writing.Premise) -> tuple[str, ...]:  # noqa: ARG002
        """Return a note that lists the settings that need a restart."""
        waiting = self._waiting
        if not waiting:
            return ()
        return (f"Restart corosync on one node at a time to apply {', '.join(waiting)}.",)

    @property
    def after_undo(self) -> tuple[str, ...]:
        """A note to reload corosync after undoing a token change, because the link timers follow one reload late."""
        if not {setting.partition("=")[0].strip() for setting in self.settings} & _TOKEN:
            return ()
        return ("To adjust the link timers to the restored token timeout, reload on any node: corosync-cfgtool -R",)

    @property
    def _waiting(self) -> list[str]:
        return [
            setting
            for setting in self.settings
            if lookup(setting.partition("=")[0].strip())[0].applies is Applies.RESTART
        ]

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
    """Return the step for the second reload, which changes only the link timers. A reload affects every member."""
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
        reads=frozenset({COROSYNC, SETTINGS, HA}),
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
