"""``cluster.start``: a site is on again. What ran before it went off runs again, and HA is armed.

Guests are told apart by who starts them: HA its own once it is armed, the nodes those with ``onboot: 1`` while they
boot, this run the rest, in startup order. Each step is complete by itself: what has failed can be had by a new run.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import ClassVar

from pvefleet.cluster.ha_view import ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.run import GuestMove
from pvefleet.cluster.status import GuestState
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count
from pvefleet.core.program import PROGRAM
from pvefleet.drain import autostart, ceph_steps, site_checks, site_steps
from pvefleet.drain.ceph_steps import CephBefore
from pvefleet.drain.startup_order import SiteGuest, start_groups
from pvefleet.engine.procedure import Lane, Procedure, Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.failover.checks import sid
from pvefleet.findings.site import SITE_NODE_SILENT, SITE_NOT_RECORDED
from pvefleet.guests import guest_state, start_stop
from pvefleet.guests.guest_inventory import guest_inventory
from pvefleet.guests.guest_startup import startup_of
from pvefleet.guests.guest_state import GuestPromise
from pvefleet.ha import disarmed_ha
from pvefleet.ha.disarm import ArmHa
from pvefleet.ha.guest_steps import IGNORED, STARTED, settings_of

READS = frozenset({Section.GUESTS, Section.GUEST_CONFIGS, Section.HA, Section.TASKS, *ceph_steps.BACK_READS})
_HA_STARTS = 600.0
_CEPH = 900.0


@dataclass(frozen=True, slots=True)
class Premise:
    """What the plan rests on.

    Attributes:
        through: the node whose ``ha-manager`` arms HA; empty where it is armed, or was disarmed before.
        guests: those that this run starts, unless they run by then.
        by_ha: those that HA starts.
        ceph: how Ceph was before the site went off; None where there is none.
        services: the nodes whose HA services are started for that, where they were stopped.
        kept_off: the guests whose ``onboot`` option is restored.
    """

    through: str
    guests: tuple[SiteGuest, ...]
    by_ha: tuple[SiteGuest, ...]
    ceph: CephBefore | None = None
    services: tuple[str, ...] = ()
    kept_off: tuple[SiteGuest, ...] = ()


@dataclass(frozen=True, slots=True)
class StartCluster(Procedure[Premise]):
    """Start what ran before the site went off.

    Attributes:
        ran: what ran then, by the journal of ``cluster.shutdown``; None where there is none.
        since: when that was.
        arms: is HA armed in the end? Not where somebody had disarmed it before the shutdown.
        through: the node that the shutdown has disarmed HA through: while the nodes boot none takes orders yet.
        services: the nodes whose HA services it had stopped.
        ceph: how Ceph was then; None where there is none.
        key: what tells its tasks from those of other runs.
        kept_off: the guests whose ``onboot`` option the shutdown has cleared.
    """

    name: ClassVar[str] = "cluster.start"
    reads: ClassVar[frozenset[Section]] = READS
    premise_type: ClassVar[type[Premise]] = Premise
    members_alone: ClassVar[bool] = True

    ran: tuple[SiteGuest, ...] | None = None
    since: str = ""
    arms: bool = True
    through: str = ""
    services: tuple[str, ...] = ()
    ceph: CephBefore | None = None
    key: str = ""
    accepted: tuple[str, ...] = ()
    kept_off: tuple[int, ...] = ()

    @property
    def summary(self) -> str:
        """What it does."""
        if self.ran is None:
            return "start the guests that have onboot enabled"
        return f"start the guests that were running before the cluster shutdown{self.since and f' at {self.since}'}"

    @property
    def nothing_to_do_reason(self) -> str:
        """Why nothing has to be done."""
        return (
            "the cluster is quorate, all guests that were running before are running, and HA is in its previous state"
        )

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield who is not there, and that nobody knows what ran."""
        for node in facts.nodes:
            if not node.responded:
                yield SITE_NODE_SILENT.finding(node.name, f"{node.name} is unreachable")
        if self.ran is None:
            message = "no cluster.shutdown run is recorded, so only guests with onboot enabled are started"
            yield SITE_NOT_RECORDED.finding(facts.cluster or "cluster", message)

    @property
    def _away(self) -> tuple[str, ...]:
        """The nodes that are left out, as was accepted."""
        keys = (one.partition(":") for one in self.accepted)
        return tuple(subject for code, _, subject in keys if code == SITE_NODE_SILENT.code)

    def guest_moves(self, facts: ClusterFacts) -> tuple[GuestMove, ...]:
        """Return what becomes of each guest that ran before."""
        places = {one.vmid: one for one in guest_inventory(facts).guests}
        managed = self._managed(facts)
        rows = []
        for guest in self._wanted(facts):
            there = places.get(guest.vmid)
            why = how = ""
            if there is None:
                why = "the guest no longer exists"
            elif there.node != guest.node and guest.vmid not in managed:
                why = f"the guest was moved to {there.node} after the shutdown"
            elif there.state is GuestState.RUNNING:
                how = "runs already"
            else:
                how = "started by HA" if guest.vmid in managed else "started"
            rows.append(GuestMove(guest.vmid, guest.name, guest.node, "", None, None, False, why, (), how=how))
        return tuple(rows)

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return who is started by whom. Who runs already is no part of it: that changes while nodes boot."""
        inventory = guest_inventory(facts)
        if not inventory.known:
            raise Refused("the guest list could not be read", hint=f"{PROGRAM} cluster.status")
        ha = ArmHa().premise(facts)
        places, managed = {one.vmid: one.node for one in inventory.guests}, self._managed(facts)
        there = [
            guest for guest in self._wanted(facts) if guest.vmid in places and places[guest.vmid] not in self._away
        ]
        # What the shutdown has disarmed is armed, whatever a node says that is still booting.
        arms = self.arms and (ha.disarmed or self.ran is not None)
        return Premise(
            through=(ha.through or self.through) if arms else "",
            services=(ha.services or self.services) if arms else (),
            guests=tuple(one for one in there if one.vmid not in managed and places[one.vmid] == one.node),
            by_ha=tuple(one for one in there if managed.get(one.vmid) == STARTED),
            ceph=self.ceph,
            kept_off=tuple(
                SiteGuest(guest.vmid, guest.type, guest.node, guest.name or "")
                for guest in inventory.guests
                if guest.vmid in self.kept_off and guest.node not in self._away
            ),
        )

    def _wanted(self, facts: ClusterFacts) -> tuple[SiteGuest, ...]:
        """Return what ran before; where nobody knows, what is to start with its node."""
        if self.ran is not None:
            return self.ran
        return tuple(
            SiteGuest(one.vmid, one.type, one.node, one.name or "", startup_of(one.conf))
            for one in guest_inventory(facts).guests
            if autostart.starts_with_node(one)
        )

    def _managed(self, facts: ClusterFacts) -> Mapping[int, str]:
        """Return the guests that HA looks after once it is armed, each with the state that it wants.

        Where its services were stopped, it is to ignore them until then.
        """
        if not self.arms and ArmHa().premise(facts).disarmed:
            return {}
        before = {one.vmid: one.ha.state for one in self.ran or () if one.ha is not None}
        resources = ha_view(facts, membership(facts)).resources or {}
        found = {one.vmid: resources.get(sid(one)) for one in guest_inventory(facts).guests}
        states = {vmid: settings_of(resource).state for vmid, resource in found.items() if resource is not None}
        now = {vmid: before.get(vmid, IGNORED) if state == IGNORED else state for vmid, state in states.items()}
        return {vmid: state for vmid, state in now.items() if state != IGNORED}

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield one lane: the nodes together, the guests in startup order, HA."""
        yield Lane(tuple(self._steps(premise)))

    def _ceph(self, premise: Premise) -> Iterator[Step]:
        """Yield what gives Ceph back to the guests: its OSDs are up, and noout is off where the shutdown had set it."""
        if premise.ceph is None:
            return
        yield Step(
            id="ceph",
            title="wait for the Ceph monitor quorum and for the OSDs to come up",
            reads=ceph_steps.BACK_READS,
            gate=(),
            act=(),
            done=ceph_steps.back(premise.ceph),
            timeout=_CEPH,
            atomic=True,
        )
        yield replace(ceph_steps.release_step(premise.ceph.through), atomic=True)

    def _steps(self, premise: Premise) -> Iterator[Step]:
        yield site_steps.together_step(self._away)
        yield from self._ceph(premise)
        groups = start_groups(premise.guests)
        for number, group in enumerate(groups, 1):
            yield site_steps.start_step(group, key=self.key, last=number == len(groups))
        if premise.through:
            yield replace(disarmed_ha.arm_step(premise.through, starts=premise.services), atomic=True)
        if premise.kept_off:
            yield autostart.restore_step(premise.kept_off)
        if every := (*premise.guests, *premise.by_ha):
            promises = tuple(GuestPromise(guest.vmid, guest.type, True) for guest in every)
            yield Step(
                id="all",
                title=f"verify that {count(len(every), 'guest')} {'is' if len(every) == 1 else 'are'} running again",
                reads=start_stop.READS | guest_state.READS,
                gate=(),
                act=(),
                done=(
                    partial(site_checks.all_run, guests=premise.guests, key=self.key),
                    partial(guest_state.guests_as_promised, promises=promises),
                ),
                timeout=_HA_STARTS,
                atomic=True,
            )
