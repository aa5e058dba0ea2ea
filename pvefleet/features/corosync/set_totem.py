"""``cluster.set-totem``: change ``totem`` and link settings live, protected by a rollback timer.

corosync before 3.1.10 computes the link timers before it reads the new token timeout. Link timers that are not set
explicitly therefore need a second reload.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from parsers.corosync_conf import read
from pvefleet.core.advice import NextStep, native_step, remark, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import NothingToDo, Procedure, Traits
from pvefleet.engine.reports.runs import Details
from pvefleet.engine.steps import ActionStep, Remedy
from pvefleet.features.corosync import change_checks
from pvefleet.features.corosync import write_conf as writing
from pvefleet.features.corosync.totem_keys import lookup_setting, parse_settings
from pvefleet.features.corosync.totem_plan import UNCHANGED, TotemPlan, links_follow_late, plan_totem
from pvefleet.features.guests.steps.released_starts import ReleasedStarts
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.quorum.timers import are_link_timers_current
from pvefleet.model.quorum.totem import Applies

_RESTART = suggest(TaskCall("cluster.restart-corosync"))
_TOKEN_KEYS = frozenset({"token", "token_coefficient"})
"""The settings from which corosync computes link timers that are not set explicitly."""


@dataclass(frozen=True, slots=True)
class SetTotem(Procedure[writing.ConfChangePremise]):
    """Change the ``totem`` section of corosync.conf. Each setting is ``key=value``, or ``key=`` to remove the key."""

    name = "cluster.set-totem"
    traits = Traits(keeps_backup=True, members_only=True)

    settings: tuple[str, ...]
    accepted: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        return f"set {' '.join(self.settings)} in corosync.conf"

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Yield the problems that corosync does not check for, and the settings that need a restart."""
        yield from change_checks.leftover_findings(cluster)
        yield from change_checks.version_findings(cluster.name or "cluster", cluster.corosync_versions)
        plan = self._plan(cluster)
        if plan is not None:
            yield from plan.findings

    def premise(self, cluster: Cluster) -> writing.ConfChangePremise:
        """Return the new corosync.conf content."""
        plan = self._plan(cluster)
        if plan is None:
            raise Refused("corosync.conf could not be read from any node")
        if plan.edit is None:
            raise NothingToDo(UNCHANGED, hint=_RESTART if self._settings_needing_restart else ())
        return writing.conf_change_premise(cluster, (plan.edit,))

    def lanes(self, premise: writing.ConfChangePremise) -> Iterator[Lane]:
        steps = tuple(writing.conf_change_steps(premise, accepted=self.accepted, guarded=False))
        edit = premise.edits[-1]
        late = links_follow_late(read(edit.revert), read(edit.text), len(premise.ids))
        yield Lane((*steps, _second_reload_step(premise, edit.version)) if late else steps)

    def plan_details(self, premise: writing.ConfChangePremise | None, cluster: Cluster) -> Details:  # noqa: ARG002
        return Details(diff=tuple(line for edit in premise.edits for line in edit.diff) if premise else ())

    def advice(self, outcome: Outcome[writing.ConfChangePremise]) -> Iterator[NextStep]:
        if outcome.applied and (waiting := self._settings_needing_restart):
            yield remark(f"Restart corosync on one node at a time to apply {', '.join(waiting)}")
            if outcome.done:
                yield _RESTART
        if outcome.undone and {setting.partition("=")[0].strip() for setting in self.settings} & _TOKEN_KEYS:
            # The link timers follow a changed token one reload late.
            condition = "To adjust the link timers to the restored token timeout"
            yield native_step("reload on any node", "corosync-cfgtool -R", node="", condition=condition)

    @property
    def _settings_needing_restart(self) -> list[str]:
        return [
            setting
            for setting in self.settings
            if lookup_setting(setting.partition("=")[0].strip())[0].applies is Applies.RESTART
        ]

    def _plan(self, cluster: Cluster) -> TotemPlan | None:
        record, members = cluster.corosync_conf, cluster.membership
        if record is None:
            return None
        return plan_totem(
            record.conf,
            parse_settings(self.settings),
            len(members.peers),
            cluster.ha.has_resources,
            version=writing.highest_version(cluster) + 1,
            links_late=change_checks.needs_second_reload(cluster.corosync_versions),
        )


def _second_reload_step(premise: writing.ConfChangePremise, version: int) -> ActionStep:
    """Return the step for the second reload, which changes only the link timers. A reload affects every member."""
    timers = premise.timers
    gate = (
        cluster_health.all_nodes_are_members,
        cluster_health.all_links_connected,
        cluster_health.all_run_same_config,
        change_checks.pmxcfs_writable_on_all,
        cluster_health.is_ha_settled,
    )
    reload = (writing.reload_command(premise.editor),)
    return ActionStep(
        id=f"reload/{version}",
        title="reload corosync again to adjust the link timers to the new token timeout",
        gate=gate,
        gate_timeout=timers.link_return,
        act=reload,
        gives_quorum=ReleasedStarts(),
        remedy=Remedy("reload corosync again, because a node still has the old link timers", gate, reload),
        done=(are_link_timers_current,),
        settled=(
            cluster_health.all_links_connected,
            cluster_health.all_nodes_are_members,
            cluster_health.all_run_same_config,
            change_checks.pmxcfs_writable_on_all,
        ),
        steady=cluster_health.ring_ids,
        timeout=timers.reload + timers.link_return,
        stable_for=timers.link_loss,
    )
