"""``ha.disarm`` and ``ha.arm``: suspend HA for work on the whole cluster, and resume it."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace

from pvefleet.core.advice import NextStep, native_step, pvefleet_step, remark
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import named
from pvefleet.core.program import PROGRAM
from pvefleet.core.stored_names import stored_as
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Confirmation, Procedure, Traits
from pvefleet.engine.special_hosts import SpecialHosts
from pvefleet.engine.steps import Revert
from pvefleet.features.guests import start_checks
from pvefleet.features.guests.backup import standby
from pvefleet.features.guests.steps import guest_state
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.ha import disarm_steps, keep_in_place, keep_stopped, saved_states, systemd_services
from pvefleet.features.ha.forced_stop import shutdown_warning, state_change_impact
from pvefleet.features.ha.keep_in_place import KeptGuest
from pvefleet.features.ha.resource_steps import IGNORED, STARTED, ha_manager_node, settings_of
from pvefleet.features.ha.standby_gate import started_by_armed_ha, with_standby_gate
from pvefleet.model.cluster import Cluster
from pvefleet.model.cluster_health import offline_and_unreachable
from pvefleet.model.ha.state import HaModel, is_natively_disarmed


@dataclass(frozen=True, slots=True)
class Premise:
    """The state of HA on which the plan depends.

    Attributes:
        through: the node on which ``ha-manager`` runs.
        used: whether there are any HA resources.
        disarmed: whether HA is disarmed or disarming.
        frozen: the frozen resources on offline nodes. HA does not recover them after it is armed.
        service_nodes: the nodes in the order in which their HA services are stopped, if HA is disarmed by that method.
        waiting: the queued commands that the CRM runs when it starts again.
        promises: the guests that HA starts or stops once it is armed.
        offline: the offline nodes without which the CRM disarms HA.
        kept: the guests that HA must not migrate, because that would overwrite unreplicated data.
        stay_stopped: the ignored resources whose guests HA would start when it is armed.
    """

    through: str
    used: bool
    disarmed: bool
    frozen: tuple[str, ...] = ()
    service_nodes: tuple[str, ...] = field(default=(), metadata=stored_as("services"))
    waiting: tuple[str, ...] = ()
    promises: tuple[GuestPromise, ...] = field(default=(), compare=False)
    offline: tuple[str, ...] = ()
    kept: tuple[KeptGuest, ...] = ()
    stay_stopped: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class DisarmHa(Procedure[Premise]):
    """Disarm HA. *mode* is the resource mode while HA is disarmed: ``freeze`` or ``ignore``."""

    name = "ha.disarm"
    traits = Traits(depends_on=("version",), edits_cluster_files=False)

    mode: str = "freeze"

    @property
    def summary(self) -> str:
        return "disarm HA"

    def detailed_summary(self, premise: Premise) -> str:
        if not premise.service_nodes:
            return self.summary
        nodes = named(premise.service_nodes, "node")
        return f"disarm HA by stopping the LRM and CRM on {nodes}; guests keep running without HA protection"

    @property
    def nothing_to_do_reason(self) -> str:
        return "HA is already disarmed or has no resources"

    def premise(self, cluster: Cluster) -> Premise:
        view = _require_ha_model(cluster)
        offline = offline_and_unreachable(cluster)
        disarmed = is_natively_disarmed(view) or systemd_services.are_ha_services_stopped(cluster, offline=offline).met
        services = (
            ()
            if disarmed or systemd_services.all_support_disarm(cluster)
            else systemd_services.service_stop_order(cluster)
        )
        through = ha_manager_node(cluster)
        return Premise(through, view.has_resources, disarmed, service_nodes=services, offline=offline)

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:  # noqa: ARG002
        return ("no downtime; HA does not restart or recover any guest until it is armed again",)

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        if outcome.applied:
            yield pvefleet_step("HA recovers no guests until you arm it again", TaskCall("ha.arm"))
        if outcome.applied and outcome.premise.service_nodes:
            for node in outcome.premise.offline:
                yield remark(
                    f"The HA services of {node} start when it boots, and may arm its watchdog. Then run ha.disarm again"
                )
            if self.mode != "ignore":
                yield remark(
                    "While HA is disarmed, qm and pct requests for HA resources stay queued. A node that shuts down or "
                    "reboots kills its running HA guests"
                )
        if outcome.stuck:
            yield pvefleet_step(
                "Never kill an LRM: the watchdog would reset its node. An LRM does not stop while HA is "
                "migrating one of its resources. To release that resource, run ha-manager set SID --state "
                "ignored. Find the resource",
                TaskCall("ha.status"),
            )

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        if premise.used and not premise.disarmed:
            rearm = disarm_steps.arm_step(premise.through, start_services_on=premise.service_nodes)
            step = disarm_steps.disarm_step(
                premise.through,
                self.mode,
                stop_services_on=premise.service_nodes,
                offline=premise.offline,
                revert=Revert.on_abort(rearm),
            )
            yield Lane((step,))


@dataclass(frozen=True, slots=True)
class ArmHa(Procedure[Premise]):
    """Arm HA again, once every node is online or confirmed down.

    Attributes:
        stated_off: pairs of a node and the operator's statement of how it is known to be off, if no BMC can confirm
            that.
    """

    name = "ha.arm"
    traits = Traits(step_guard=with_standby_gate)

    stated_off: tuple[tuple[str, str], ...] = field(default=(), metadata=stored_as("off"))

    @property
    def summary(self) -> str:
        return "arm HA"

    def detailed_summary(self, premise: Premise) -> str:
        queued = f"; the CRM then runs its queued commands: {', '.join(premise.waiting)}" if premise.waiting else ""
        stopped = [promise for promise in premise.promises if not promise.running]
        if not stopped:
            return f"{self.summary}{queued}"
        labels = named([promise.label for promise in stopped], "guest")
        return (
            f"{self.summary}{queued}; HA shuts down {labels} ({shutdown_warning([promise.sid for promise in stopped])})"
        )

    @property
    def nothing_to_do_reason(self) -> str:
        return "HA is already armed"

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        if _arming_starts_guests(cluster):
            vmids = started_by_armed_ha(cluster)
            yield from standby.start_findings(cluster, vmids)
            yield from start_checks.data_findings(cluster, vmids)

    def premise(self, cluster: Cluster) -> Premise:
        view = _require_ha_model(cluster)
        natively_disarmed = is_natively_disarmed(view)
        services_stopped = _are_services_stopped(cluster)
        services = systemd_services.service_stop_order(cluster) if services_stopped and not natively_disarmed else ()
        kept = keep_in_place.guests_to_keep(cluster) if natively_disarmed or services else ()
        ignored = keep_in_place.ignored_sids(kept)
        queue = view.command_queue if services else None
        return Premise(
            ha_manager_node(cluster),
            view.has_resources,
            disarmed=natively_disarmed or bool(services),
            frozen=disarm_steps.frozen_on_offline_nodes(cluster),
            service_nodes=services,
            waiting=queue.lines if queue else (),
            promises=tuple(promise for promise in _pending_changes(cluster) if promise.sid not in ignored),
            kept=kept,
            stay_stopped=keep_stopped.ignored_resources_that_would_start(cluster),
        )

    @property
    def special_hosts(self) -> SpecialHosts:
        return SpecialHosts(stated_off=self.stated_off)

    def confirmation(self, premise: Premise | None) -> Confirmation:  # noqa: ARG002
        return Confirmation(self.special_hosts.off_confirmation)

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:  # noqa: ARG002
        lines = state_change_impact(
            starting=[promise.sid for promise in premise.promises if promise.running],
            stopping=[promise.sid for promise in premise.promises if not promise.running],
        )
        return (*lines, *(guest.explanation for guest in premise.kept))

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        for sid in outcome.premise.frozen if outcome.applied else ():
            yield native_step(
                f"{sid} stays frozen because its node is down. To have HA recover it, run ha-manager set {sid} "
                f"--state ignored, wait until {PROGRAM} ha.status shows it as ignored, then run",
                f"ha-manager set {sid} --state started",
                node="",
            )
        if outcome.applied:
            yield from keep_in_place.advice(outcome.premise.kept)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        if premise.disarmed:
            # Fail immediately instead of waiting for an offline node: the operator wants the answer now.
            ignored = keep_in_place.ignored_sids(premise.kept)
            arm = disarm_steps.arm_step(
                premise.through,
                start_services_on=premise.service_nodes,
                left_ignored=ignored,
                gate_timeout=0.0,
                atomic=True,
            )
            keep = keep_in_place.keep_steps(premise.kept, through=premise.through)
            arming = keep_stopped.around_arm_step(arm, premise.stay_stopped, through=premise.through)
            yield Lane((*keep, *arming, *guest_state.verification_step(premise.promises)))


def _are_services_stopped(cluster: Cluster) -> bool:
    return bool(systemd_services.nodes_with_stopped_lrm(cluster)) or saved_states.has_saved_states(cluster.ha)


def _arming_starts_guests(cluster: Cluster) -> bool:
    """Return whether HA is disarmed, and would start a guest that is not known to be running."""
    if not (is_natively_disarmed(cluster.ha) or _are_services_stopped(cluster)):
        return False
    vmids = started_by_armed_ha(cluster)
    guests = (guest for guest in cluster.guests if guest.vmid in vmids)
    return not all(cluster.is_running(guest.vmid, on=guest.node).is_yes for guest in guests)


def _pending_changes(cluster: Cluster) -> Iterator[GuestPromise]:
    """Yield the requested state of each HA resource that is known to differ from it. HA skips resources in error."""
    for present in guest_state.promise_unchanged(cluster.guests):
        resource, service = cluster.ha.resources.value.get(present.sid), cluster.ha.services.get(present.sid)
        if resource is None or resource.state == IGNORED or (service and service.state == "error"):
            continue
        if (settings_of(resource).state == STARTED) != present.running:
            yield replace(present, running=not present.running)


def _require_ha_model(cluster: Cluster) -> HaModel:
    view = cluster.ha
    if view.files is None:
        raise Refused("the HA configuration (/etc/pve/ha) could not be read on any node")
    return view
