"""``cluster.shutdown``: power off the whole cluster in order. ``cluster.start`` reverses this from the journal.

HA is disarmed first, because the watchdog would otherwise reset the nodes that lose quorum during the shutdown, and
they would boot again. The HA guests are then shut down like other guests. The run's lock in /etc/pve is removed before
the first node is powered off, because no node could remove it later.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from pvefleet.core.advice import NextStep, manual_step, pvefleet_step, remark
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.site import (
    SITE_CEPH_UNHEALTHY,
    SITE_GUEST_LOCKED,
    SITE_HA_FROZEN,
    SITE_HA_RESOURCE_IN_ERROR,
    SITE_NODE_UNREACHABLE,
    SITE_TASKS_RUNNING,
)
from pvefleet.core.formatting import count, listed
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Confirmation, Procedure, Traits
from pvefleet.engine.reports.runs import Details, GuestMove
from pvefleet.engine.special_hosts import SpecialHosts
from pvefleet.engine.steps import ActionStep, Revert, Step, StepWithGoal
from pvefleet.features.cluster_power import autostart, cluster_checks, cluster_steps, shutdown_marker
from pvefleet.features.cluster_power.startup_order import (
    ClusterGuest,
    providing_nodes,
    shutdown_groups,
    with_provider_levels,
)
from pvefleet.features.guests.locks.kinds import unlock_advice
from pvefleet.features.guests.steps.downtime import impact_line
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.ha import disarm_steps
from pvefleet.features.ha.disarm import DisarmHa
from pvefleet.features.ha.resource_steps import IGNORED, STARTED, settings_of
from pvefleet.features.maintenance import ceph_steps
from pvefleet.features.maintenance.ceph_steps import CephBefore
from pvefleet.features.maintenance.guest_verdicts import SHUT_DOWN
from pvefleet.model.ceph import health as ceph_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.guests.identity import identity_of
from pvefleet.model.verdict import passes_or_is_obsolete


@dataclass(frozen=True, slots=True)
class Premise:
    """The facts that the shutdown plan depends on.

    Attributes:
        cluster: the cluster's name.
        through: the node that runs ``ha-manager``; empty if HA does not need to be disarmed.
        guests: the running guests, which ``cluster.start`` starts again.
        boots: the boot ID of each node that is powered off.
        turns: the nodes in power-off order. The nodes of one turn are powered off in parallel.
        monitors: the nodes that run Ceph monitors.
        ceph: Ceph's state before the shutdown; None without Ceph.
        services: the nodes whose HA services are stopped, in this order, if the CRM has no disarm command.
        kept_off: the stopped HA guests whose ``onboot`` option is cleared until ``cluster.start``.
        offline: the nodes that were already offline.
        marks_nodes: whether the run leaves a marker on the nodes. Runs of older releases did not.
        hostnames: the Proxmox VE name of each node, by its name in hosts.toml.
    """

    cluster: str
    through: str
    guests: tuple[ClusterGuest, ...]
    boots: Mapping[str, str]
    turns: tuple[tuple[str, ...], ...]
    monitors: tuple[str, ...]
    ceph: CephBefore | None = None
    services: tuple[str, ...] = ()
    kept_off: tuple[ClusterGuest, ...] = ()
    offline: tuple[str, ...] = ()
    marks_nodes: bool = False
    hostnames: Mapping[str, str] = field(default_factory=dict)

    def with_node_names(self, names: Mapping[str, str]) -> Premise:
        """Return the premise for another inventory. *names* has its node names, by their Proxmox VE names."""

        def name(node: str) -> str:
            return names.get(self.hostnames.get(node, ""), node)

        return replace(
            self,
            through=name(self.through),
            guests=tuple(replace(guest, node=name(guest.node)) for guest in self.guests),
            boots={name(node): boot_id for node, boot_id in self.boots.items()},
            turns=tuple(tuple(map(name, turn)) for turn in self.turns),
            monitors=tuple(map(name, self.monitors)),
            ceph=self.ceph and replace(self.ceph, through=tuple(map(name, self.ceph.through))),
            services=tuple(map(name, self.services)),
            kept_off=tuple(replace(guest, node=name(guest.node)) for guest in self.kept_off),
            offline=tuple(map(name, self.offline)),
            hostnames={name(node): hostname for node, hostname in self.hostnames.items()},
        )


@dataclass(frozen=True, slots=True)
class ShutdownCluster(Procedure[Premise]):
    """Shut down all guests and power off all nodes.

    Attributes:
        nodes: all nodes in hosts.toml.
        stop_rest: force-stop the guests that do not shut down within their timeout.
        here: the name of the host that pvefleet runs on.
        key: distinguishes this run's tasks from those of other runs.
        auto_start: ask the agent to run ``cluster.start`` once the cluster is back.
        standbys: the clusters that may take over the guests. ``cluster.start`` must check them.
    """

    name = "cluster.shutdown"
    traits = Traits(
        depends_on=("version", "guest_processes"),
        members_only=True,
        next_task="cluster.start",
        edits_cluster_files=False,
    )

    nodes: tuple[str, ...] = ()
    stop_rest: bool = False
    here: str = ""
    key: str = ""
    accepted: tuple[str, ...] = ()
    auto_start: bool = False
    standbys: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        return "shut down all guests and power off all nodes"

    def detailed_summary(self, premise: Premise) -> str:
        return f"shut down {count(len(premise.guests), 'guest')} and power off {count(len(premise.boots), 'node')}"

    def confirmation(self, premise: Premise | None) -> Confirmation:
        """Return the cluster's name, because an operator who is not on site may be unable to power it on again."""
        return Confirmation(premise.cluster if premise else "")

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:  # noqa: ARG002
        forced = self.stop_rest and premise.guests
        return (
            *impact_line("shut down until cluster.start", premise.guests),
            *(("guests that do not shut down in time are force-stopped and may lose data",) if forced else ()),
            f"powered off: {listed(tuple(premise.boots))}",
        )

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        monitors = outcome.premise.monitors
        first = f" (first the Ceph monitor nodes: {listed(monitors)})" if monitors else ""
        if outcome.applied and self.auto_start:
            yield remark(f"power on all nodes{first}; the agent then starts the cluster")
            yield from shutdown_marker.standby_remarks(self.standbys)
        elif outcome.applied:
            text = f"to start the cluster again, power on the nodes{first} and run"
            yield pvefleet_step(text, TaskCall(self.traits.next_task))

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        view = cluster.ha
        for node in cluster.nodes:
            if not node.responded:
                yield SITE_NODE_UNREACHABLE.finding(node.name, f"{node.name} is unreachable")
            if busy := sorted(set(node.busy_with.or_else(()))):
                yield SITE_TASKS_RUNNING.finding(
                    node.name, f"tasks are still running on {node.name}: {', '.join(busy)}"
                )
        if self.auto_start:
            yield from shutdown_marker.auto_start_findings(cluster, blocking=True)
        if view.manager and view.manager.disarm and view.manager.disarm.mode != "ignore":
            message = "HA is disarmed in freeze mode, so the HA guests cannot be shut down"
            yield SITE_HA_FROZEN.finding(cluster.name or "cluster", message)
        ceph = next(
            (node.name for node in cluster.responding_nodes if ceph_health.runs_ceph_daemons(cluster, node.name)), ""
        )
        if ceph and not (verdict := ceph_health.is_ceph_healthy(cluster)).met:
            yield SITE_CEPH_UNHEALTHY.finding((*ceph_health.monitor_nodes(cluster), ceph)[0], verdict.why)
        for guest in _running(cluster):
            if guest.known_lock and guest.has_running_task.is_no:
                message = f"guest {guest.vmid} is locked ({guest.known_lock}) and cannot be shut down"
                emergency = manual_step("add --emergency, which ignores locks", condition="In a power failure")
                fix = (emergency, *unlock_advice(cluster, guest).fix())
                yield SITE_GUEST_LOCKED.finding(str(guest.vmid), message, fix=fix)
        for service in view.services.values():
            if service.state == "error":
                yield SITE_HA_RESOURCE_IN_ERROR.finding(service.sid, f"HA resource {service.sid} is in the error state")

    def plan_details(self, premise: Premise | None, cluster: Cluster) -> Details:  # noqa: ARG002
        groups = shutdown_groups(_cluster_guests(cluster))
        rows = (
            GuestMove(guest.vmid, guest.name, guest.node, "", None, None, False, "", (), how=SHUT_DOWN)
            for group in groups
            for guest in group.guests
        )
        return Details(guests=(*rows, *autostart.plan_rows(cluster)))

    def premise(self, cluster: Cluster) -> Premise:
        boots = {name: machine.boot_id for name, machine in cluster.machines.items()}
        unknown = next((node.name for node in cluster.responding_nodes if node.name not in boots), "")
        if unknown or not boots:
            raise Refused(f"the boot ID could not be read on {unknown or 'any node'}")
        if not cluster.guest_inventory.known:
            raise Refused("the guest list could not be read")
        ha = DisarmHa("ignore").premise(cluster)
        disarms = ha.used and not ha.disarmed
        if disarms and not ha.through:
            raise Refused(
                "cannot disarm HA because pmxcfs (/etc/pve) is not writable on any node; armed watchdogs would reset "
                "the nodes during the shutdown"
            )
        monitors = ceph_health.monitor_nodes(cluster)
        servers = (*monitors, *sorted(providing_nodes(cluster).intersection(boots)))
        return Premise(
            cluster=cluster.name,
            through=ha.through if disarms else "",
            services=ha.service_nodes if disarms else (),
            guests=_cluster_guests(cluster),
            boots=boots,
            turns=_turns(tuple(boots), servers, self._local_node(cluster)),
            monitors=monitors,
            ceph=ceph_steps.state_before(cluster, tuple(boots)),
            kept_off=autostart.guests_to_keep_off(cluster),
            offline=ha.offline,
            marks_nodes=True,
            hostnames=cluster.names.cluster_names,
        )

    def _local_node(self, cluster: Cluster) -> str:
        """Return the node that pvefleet runs on, or an empty string."""
        hosts = {machine.hostname: name for name, machine in cluster.machines.items()}
        return hosts.get(self.here, "")

    @property
    def special_hosts(self) -> SpecialHosts:
        return SpecialHosts(switched_off=self.nodes)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield one lane: HA, the guests in the reverse of their startup order, the nodes."""
        started = tuple(guest for guest in premise.guests if guest.ha is None or guest.ha.state == STARTED)
        # An undo ends with the first steps, and verifies there that the guests run again. Without HA, the undo of the
        # first group does that too, because the undo of the marker is skipped if a guest has failed to start.
        promises = [GuestPromise(guest.vmid, guest.type, True) for guest in started]
        guests = tuple(self._guests(premise, () if premise.through else promises))
        steps: list[Step] = []
        if premise.through:
            arm = disarm_steps.arm_step(premise.through, start_services_on=premise.services, promises=promises)
            steps.append(_done_once_off(_disarm_step(premise, Revert.on_abort(arm)), premise))
        if premise.marks_nodes:
            mark = partial(shutdown_marker.mark_step, tuple(premise.boots), started, auto_start=self.auto_start)
            if guests and not premise.through:
                # A plan checks only the gate of its first step.
                steps.append(_done_once_off(mark(gate=guests[0].gate, promises=promises), premise))
            else:
                steps.append(_done_once_off(mark(), premise))
        steps += guests
        if premise.kept_off:
            steps.append(_done_once_off(autostart.clear_step(premise.kept_off), premise))
        # The flag is set once no guest uses Ceph any more.
        if premise.ceph is not None and not premise.ceph.noout:
            steps.append(_done_once_off(ceph_steps.noout_step(premise.ceph.through, by=self.name), premise))
        yield Lane((*steps, *self._off(premise)))

    def _guests(self, premise: Premise, promises: Sequence[GuestPromise]) -> Iterator[ActionStep]:
        """Yield the shutdown of each group. The undo of the first group verifies *promises*."""
        gate = _disarm_step(premise).done if any(guest.ha for guest in premise.guests) else ()
        for number, group in enumerate(shutdown_groups(premise.guests)):
            undo = cluster_steps.start_step(
                group,
                key=self.key,
                before=shutdown_marker.starting_commands(group.guests) if premise.marks_nodes else (),
                promises=() if number else promises,
            )
            yield cluster_steps.shutdown_step(group, premise.boots, force=self.stop_rest, gate=gate, undo=undo)

    def _off(self, premise: Premise) -> Iterator[Step]:
        yield _done_once_off(cluster_steps.idle_step(premise.boots), premise)
        remaining = [name for turn in premise.turns for name in turn]
        for number, turn in enumerate(premise.turns, 1):
            yield cluster_steps.power_off_step(str(number), turn, tuple(remaining), premise.boots)
            remaining = [name for name in remaining if name not in turn]


def _disarm_step(premise: Premise, revert: Revert | None = None) -> ActionStep:
    return disarm_steps.disarm_step(
        premise.through, "ignore", stop_services_on=premise.services, offline=premise.offline, revert=revert
    )


def _done_once_off(step: StepWithGoal, premise: Premise) -> StepWithGoal:
    """Return *step* so that it counts as done once the first nodes are off."""
    are_off = partial(cluster_checks.were_powered_off, nodes=premise.turns[0], boots=premise.boots)
    return step.wrap_done(partial(passes_or_is_obsolete, later=are_off))


def _running(cluster: Cluster) -> tuple[Guest, ...]:
    return tuple(guest for guest in cluster.guests if guest.state is GuestState.RUNNING)


def _cluster_guests(cluster: Cluster) -> tuple[ClusterGuest, ...]:
    """Return the running guests, each with its HA settings."""
    resources = cluster.ha.resources.or_else({})
    found = []
    for guest in _running(cluster):
        resource = resources.get(guest.sid)
        ha = settings_of(resource) if resource is not None and resource.state != IGNORED else None
        identity = identity_of(guest.type, guest.conf) if guest.conf else {}
        found.append(replace(ClusterGuest.of(guest), ha=ha, identity=identity))
    return with_provider_levels(cluster, found)


def _turns(nodes: tuple[str, ...], servers: tuple[str, ...], here: str) -> tuple[tuple[str, ...], ...]:
    """Return the nodes in power-off order: Ceph monitors and storage *servers* late, and one node alone at the end.

    The last node is the one that pvefleet runs on, if any. It confirms that the other nodes have left the cluster.
    """
    last = here or (servers or nodes)[-1]
    others = tuple(name for name in nodes if name not in (*servers, last))
    late = tuple(name for name in nodes if name in servers and name != last)
    return tuple(filter(None, (others, late, (last,))))
