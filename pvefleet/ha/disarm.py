"""``ha.disarm`` and ``ha.arm``: HA switched off for work on the whole cluster, and on again."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import ClassVar

from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.stopped_agents import is_told
from pvefleet.core.errors import Refused
from pvefleet.core.evidence import OperatorStatement
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import named
from pvefleet.core.program import PROGRAM
from pvefleet.engine.procedure import Lane, Procedure
from pvefleet.evidence.checks import sentence
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.guests import guest_state
from pvefleet.guests.guest_inventory import guest_inventory
from pvefleet.guests.guest_state import GuestPromise
from pvefleet.ha import disarmed_ha, impact, kept_states, stopped_ha
from pvefleet.ha.forced_stop import shutdown_warning
from pvefleet.ha.guest_steps import IGNORED, STARTED, settings_of, writer


@dataclass(frozen=True, slots=True)
class Premise:
    """What the plan rests on: the node whose ``ha-manager`` is asked, and how HA is.

    Attributes:
        used: is any guest under it?
        disarmed: is it, or on its way there?
        frozen: guests of nodes that are away: HA recovers none of them once it is armed.
        services: the nodes in the order in which their HA services are stopped, where that is how it is disarmed.
        waiting: orders that the manager takes up once it is back.
        promises: the guests that HA starts or stops once it is armed.
    """

    through: str
    used: bool
    disarmed: bool
    frozen: tuple[str, ...] = ()
    services: tuple[str, ...] = ()
    waiting: tuple[str, ...] = ()
    promises: tuple[GuestPromise, ...] = field(default=(), compare=False)


@dataclass(frozen=True, slots=True)
class _SwitchHa(Procedure[Premise]):
    reads: ClassVar[frozenset[Section]] = frozenset({Section.COROSYNC, Section.HA})
    premise_type: ClassVar[type[Premise]] = Premise

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:  # noqa: ARG002
        """Nothing: what has to hold is the step's gate."""
        yield from ()


@dataclass(frozen=True, slots=True)
class DisarmHa(_SwitchHa):
    """Disarm HA. *mode* is what becomes of its guests meanwhile: ``freeze`` or ``ignore``."""

    name: ClassVar[str] = "ha.disarm"
    depends_on: ClassVar[tuple[str, ...]] = ("version",)

    mode: str = "freeze"

    @property
    def summary(self) -> str:
        """What it does."""
        return "disarm HA"

    def summary_of(self, premise: Premise) -> str:
        """Return the same, and what it comes to where the manager cannot be told."""
        if not premise.services:
            return self.summary
        nodes = named(premise.services, "node")
        return f"disarm HA by stopping the LRM and CRM on {nodes}; guests keep running without HA protection"

    @property
    def nothing_to_do_reason(self) -> str:
        """Why nothing has to be done."""
        return "HA is already disarmed or has no resources"

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return how HA is now, and whether its manager can be told."""
        view = _view(facts)
        disarmed = is_told(view) or stopped_ha.stopped(facts).met
        services = () if disarmed or stopped_ha.can_be_told(facts) else stopped_ha.order(facts)
        return Premise(writer(facts, view), view.used, disarmed, services=services)

    def impact(self, premise: Premise, facts: ClusterFacts) -> tuple[str, ...]:  # noqa: ARG002
        """State that the guests lose their HA protection."""
        return ("no downtime; HA does not restart or recover any guest until it is armed again",)

    def follow_up_notes(self, premise: Premise) -> tuple[str, ...]:
        """Return how long it stays so, and what must not be done meanwhile."""
        ways = (f"HA recovers no guests until you arm it again: {PROGRAM} ha.arm",)
        if not premise.services or self.mode == "ignore":
            return ways
        return (
            *ways,
            "While HA is disarmed, qm and pct requests for HA resources stay queued. A node that shuts down or reboots "
            "kills its running HA guests.",
        )

    def alternatives(self, step: str) -> tuple[str, ...]:  # noqa: ARG002
        """Return what to do about an agent that does not stop."""
        return (
            "Never kill an LRM: the watchdog would reset its node. An LRM does not stop while HA is migrating one of "
            "its resources. To release that resource, run ha-manager set SID --state ignored. Find the resource: "
            f"{PROGRAM} ha.status",
        )

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield the one step; none where HA is disarmed."""
        if premise.used and not premise.disarmed:
            step = disarmed_ha.disarm_step(premise.through, self.mode, stops=premise.services)
            back = disarmed_ha.arm_step(premise.through, starts=premise.services)
            yield Lane((replace(step, temporary=True, undo=back),))


@dataclass(frozen=True, slots=True)
class ArmHa(_SwitchHa):
    """Arm HA again, once every node is there or proven down.

    Attributes:
        off: node and how it is known that it is off, where no BMC can prove it.
    """

    name: ClassVar[str] = "ha.arm"
    reads: ClassVar[frozenset[Section]] = _SwitchHa.reads | guest_state.READS | {Section.EVIDENCE}

    off: tuple[tuple[str, str], ...] = ()

    @property
    def summary(self) -> str:
        """What it does."""
        return "arm HA"

    def summary_of(self, premise: Premise) -> str:
        """Return the same, and what HA does at once."""
        orders = f"; the CRM then runs its queued commands: {', '.join(premise.waiting)}" if premise.waiting else ""
        stopped = [promise for promise in premise.promises if not promise.running]
        if not stopped:
            return f"{self.summary}{orders}"
        labels = named([promise.label for promise in stopped], "guest")
        return (
            f"{self.summary}{orders}; HA shuts down {labels} ({shutdown_warning([promise.sid for promise in stopped])})"
        )

    @property
    def nothing_to_do_reason(self) -> str:
        """Why nothing has to be done."""
        return "HA is already armed"

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return how HA was disarmed: its manager was told, or its services were stopped, on some nodes at least."""
        view = _view(facts)
        told = is_told(view)
        off = bool(stopped_ha.resting(facts, view)) or kept_states.are_kept(view)
        services = stopped_ha.order(facts) if off and not told else ()
        orders = view.files.commands.value if services and view.files else None
        return Premise(
            writer(facts, view),
            view.used,
            disarmed=told or bool(services),
            frozen=disarmed_ha.left_frozen(facts, view),
            services=services,
            waiting=orders.lines if orders else (),
            promises=tuple(_pending_changes(facts, view)),
        )

    @property
    def operator_statements(self) -> Mapping[str, OperatorStatement]:
        """What the operator states of each node."""
        return {node: OperatorStatement(sentence(node), how) for node, how in self.off}

    @property
    def confirmation(self) -> str:
        """What has to be typed: that the nodes are off."""
        return ", ".join(sentence(node) for node, _ in self.off)

    def impact(self, premise: Premise, facts: ClusterFacts) -> tuple[str, ...]:  # noqa: ARG002
        """Name the guests that HA starts or shuts down as soon as it is armed."""
        return impact.of_state_changes(
            starting=[promise.sid for promise in premise.promises if promise.running],
            stopping=[promise.sid for promise in premise.promises if not promise.running],
        )

    def follow_up_notes(self, premise: Premise) -> tuple[str, ...]:
        """Return how guests are recovered that HA leaves with their dead node."""
        return tuple(
            f"{sid} stays frozen because its node is down. To have HA recover it, run ha-manager set {sid} --state "
            f"ignored, wait until {PROGRAM} ha.status shows it as ignored, then run: ha-manager set {sid} --state "
            "started"
            for sid in premise.frozen
        )

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield the step that arms HA and the verification of its guests; nothing if HA is armed."""
        if premise.disarmed:
            # Nobody waits for a node that is away: whoever arms HA wants to know now.
            step = disarmed_ha.arm_step(premise.through, starts=premise.services)
            yield Lane((replace(step, gate_timeout=0.0, atomic=True), *guest_state.verification_step(premise.promises)))


def _pending_changes(facts: ClusterFacts, view: HaView) -> Iterator[GuestPromise]:
    """Yield the requested state of each HA guest that is known to be in the other state. HA leaves errors alone."""
    for present in guest_state.unchanged(guest_inventory(facts).guests):
        resource, service = (view.resources or {}).get(present.sid), view.services.get(present.sid)
        if resource is None or resource.state == IGNORED or (service and service.state == "error"):
            continue
        if (settings_of(resource).state == STARTED) != present.running:
            yield replace(present, running=not present.running)


def _view(facts: ClusterFacts) -> HaView:
    view = ha_view(facts, membership(facts))
    if view.files is None:
        raise Refused("the HA configuration (/etc/pve/ha) could not be read on any node")
    return view
