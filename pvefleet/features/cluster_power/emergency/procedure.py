"""``cluster.shutdown --emergency``: every node receives a job that powers it off before a deadline.

Only the first step has commands. The jobs carry out the other steps and write their journal entries.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from pvefleet.core.advice import NextStep, pvefleet_step
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.config import NODE_OF_ANOTHER_CLUSTER
from pvefleet.core.findings.emergency import (
    EMERGENCY_INTERRUPTS_TASKS,
    EMERGENCY_NODE_LEFT_OUT,
    EMERGENCY_OVERRIDES_RUN,
    EMERGENCY_WATCHDOG_RESET,
)
from pvefleet.core.findings.node import HOSTNAME_MISMATCH
from pvefleet.core.formatting import count, listed
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import planning
from pvefleet.engine.commands import Command
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Confirmation, Procedure, Traits
from pvefleet.engine.reports.runs import Details
from pvefleet.engine.special_hosts import SpecialHosts
from pvefleet.engine.steps import ActionStep, VerificationStep
from pvefleet.facts.agent.black_box import BLACK_BOX
from pvefleet.facts.guests.marks import GUEST_MARKS
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.runs.held_run import RUNS
from pvefleet.facts.storage.ceph import CEPH
from pvefleet.features.cluster_power import shutdown_marker
from pvefleet.features.cluster_power.cluster_checks import BootIds, were_powered_off
from pvefleet.features.cluster_power.emergency.bundle import bundle_for
from pvefleet.features.cluster_power.emergency.guest_stopper import start_times
from pvefleet.features.cluster_power.emergency.order import (
    HA_STEP,
    HAND_OVER_STEP,
    RECEIVE,
    WATCHDOG_SECONDS,
    Order,
    Timetable,
    guests_step,
    off_step,
)
from pvefleet.features.cluster_power.emergency.record import PROCEDURE, GuestRecord
from pvefleet.features.cluster_power.startup_order import ClusterGuest, with_provider_levels
from pvefleet.features.guests.providers import READS as PROVIDER_READS
from pvefleet.features.guests.startup import startup_of
from pvefleet.features.guests.steps.downtime import impact_line
from pvefleet.model import cluster_health
from pvefleet.model.advice.last_line import last_line
from pvefleet.model.ceph import health as ceph_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.releases import lacks_disarm_command
from pvefleet.model.nodes.standing import without_unjoined_nodes
from pvefleet.model.verdict import MET, Verdict, unmet

HAND_OVER_TIMEOUT = 20.0


@dataclass(frozen=True, slots=True)
class Premise:
    """The nodes that take part. Each node records its own guests, because they may change until the last moment.

    Attributes:
        hostnames: the host name of every cluster node, including unreachable ones, by its name in hosts.toml. A
            member that hosts.toml does not list has its host name as the key, and gets the job from the other nodes.
        boots: the boot ID of each node that has responded.
        authkey: the digest of the cluster's authkey.
        supports_disarm: no node is known to lack the ``disarm-ha`` command.
        ceph_nodes: the nodes that are known to run Ceph services.
        providers: the running guests that are known to provide a storage or the QDevice.
    """

    cluster: str
    hostnames: Mapping[str, str]
    boots: Mapping[str, str]
    authkey: str = ""
    supports_disarm: bool = True
    ceph_nodes: tuple[str, ...] = ()
    providers: tuple[ClusterGuest, ...] = ()


@dataclass(frozen=True, slots=True)
class EmergencyShutdown(Procedure[Premise]):
    """Power off the cluster within *deadline* seconds, whatever its state.

    Attributes:
        nodes: all nodes in hosts.toml.
        run: the ID of the run, under which the nodes store their records.
        standbys: the clusters that may take over the guests. ``cluster.start`` must check them.
    """

    name = PROCEDURE
    # There is no time for a second poll.
    extra_reads = PROVIDER_READS | {GUEST_MARKS, HA, RUNS, CEPH, BLACK_BOX}
    traits = Traits(members_only=True, next_task="cluster.start")

    nodes: tuple[str, ...] = ()
    deadline: int = 0
    auto_start: bool = False
    run: str = ""
    standbys: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        return f"shut down all guests and power off all nodes within {self.deadline} s"

    @property
    def allowed_in_split_brain(self) -> bool:
        return True

    def confirmation(self, premise: Premise | None) -> Confirmation:
        return Confirmation(premise.cluster if premise else "")

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        for lease in {lease.run: lease for lease in cluster.leases.values() if lease.procedure != self.name}.values():
            command = f" ({lease.procedure})" if lease.procedure else ""
            yield EMERGENCY_OVERRIDES_RUN.finding(lease.run, f"run {lease.run}{command} of {lease.owner} is overridden")
        for node in cluster.nodes:
            if not node.responded:
                message = f"{node.name} is left out unless it responds before the power-off"
                yield EMERGENCY_NODE_LEFT_OUT.finding(node.name, message, [node.error.message] if node.error else [])
                continue
            if _will_be_reset(node):
                reason = "it has no quorum" if node.pmxcfs.or_none else "its /etc/pve does not respond"
                message = f"the watchdog resets {node.name} within {WATCHDOG_SECONDS} s, because {reason}"
                yield EMERGENCY_WATCHDOG_RESET.finding(node.name, message)
            if busy := sorted(set(node.busy_with.or_else(()))):
                yield EMERGENCY_INTERRUPTS_TASKS.finding(
                    node.name, f"tasks on {node.name} are interrupted: {listed(busy)}"
                )
        if self.auto_start:
            yield from shutdown_marker.auto_start_findings(cluster)

    def premise(self, cluster: Cluster) -> Premise:
        boots = {name: machine.boot_id for name, machine in cluster.machines.items()}
        if not cluster.responding_nodes:
            raise Refused("no node is reachable")
        versions = [node.version.value.version for node in cluster.responding_nodes if node.version.or_none]
        return Premise(
            cluster=cluster.name,
            hostnames={
                **{peer.name: peer.name for peer in cluster.membership.peers if not peer.listed},
                **cluster.names.cluster_names,
            },
            boots=boots,
            authkey=cluster.fingerprint.authkey,
            supports_disarm=not any(map(lacks_disarm_command, versions)),
            ceph_nodes=tuple(name for name in boots if ceph_health.runs_ceph_daemons(cluster, name)),
            providers=_running_providers(cluster),
        )

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:
        vmids = sorted(cluster.running_vmids)
        others = [name for name in premise.hostnames if name not in premise.boots]
        also = f"; also {listed(others)}, if another node can connect" if others else ""
        reset = [node.name for node in cluster.responding_nodes if _will_be_reset(node)]
        sooner = f" (on {listed(reset)}: before the watchdog expires)" if reset else ""
        force_at = Timetable(0, self.deadline).force_guests
        return (
            *((f"shut down until cluster.start: {count(len(vmids), 'guest')} ({listed(vmids)})",) if vmids else ()),
            f"guests that are still running after about {force_at:.0f} s{sooner} are forced off and may lose data",
            *impact_line("shut down last, as providers of a storage or the QDevice", premise.providers),
            *_describe_limits(_running_guests(cluster, premise.providers), force_at),
            f"powered off: {listed(tuple(premise.boots))}{also}",
            "this cannot be canceled: the nodes continue without this command",
        )

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        if outcome.applied:
            automatic = "after power-on, the agent starts the cluster; to start it yourself, run"
            manual = "to start the cluster again, power on the nodes and run"
            yield from shutdown_marker.standby_remarks(self.standbys if self.auto_start else ())
            yield pvefleet_step(automatic if self.auto_start else manual, TaskCall(self.traits.next_task))
        if outcome.incomplete:
            # A resume does not repeat a finished hand-over for a job that has died.
            options = (self.deadline, *(["--auto-start"] if self.auto_start else []))
            condition = "If a node is still on after the deadline"
            yield pvefleet_step(
                "repeat the shutdown",
                TaskCall("cluster.shutdown --emergency --deadline", *options),
                condition=condition,
            )

    def run_details(self, outcome: Outcome[Premise]) -> Details:
        notes = []
        for node in sorted(outcome.premise.hostnames):
            notes += [f"{node}: {text}" for text in outcome.output.get(guests_step(node), ())]
            if node not in outcome.premise.boots and guests_step(node) not in outcome.output:
                notes.append(f"{node}: left out, because it did not respond or failed the identity check")
        return Details(notes=tuple(notes))

    @property
    def special_hosts(self) -> SpecialHosts:
        return SpecialHosts(switched_off=self.nodes)

    def order(self, premise: Premise) -> Order:
        """Return the instructions for the nodes, without the start of the run journal."""
        mark = shutdown_marker.mark_argv(self.run, auto_start=self.auto_start)
        order = Order(self.run, premise.hostnames, premise.boots, premise.authkey, premise.supports_disarm, mark)
        providers = {str(guest.vmid): (guest.provider_level, guest.serves) for guest in premise.providers}
        return replace(order, providers=providers)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield one lane. Its steps count as done once the nodes have been off, so a resume then closes the run."""
        order = self.order(premise)
        note = "systemd-run --unit=pvefleet-emergency (a job that carries out the following steps)"
        commands = tuple(
            Command(node, RECEIVE, HAND_OVER_TIMEOUT, stdin=bundle_for(node, order, self.deadline), note=note)
            for node in premise.boots
        )
        were_off = partial(were_powered_off, nodes=premise.boots, boots=premise.boots)
        hand_over = ActionStep(
            id=HAND_OVER_STEP,
            title=f"hand the shutdown over to {listed(tuple(premise.boots))}",
            gate=(),
            parallel=True,
            act=commands,
            unlisted_loss="the shutdown forces off every guest that is still running near its deadline",
            done=(were_off,),
            timeout=float(self.deadline),
        )
        method = "disarm HA" if premise.supports_disarm else "disarm HA by stopping its services"
        ha = VerificationStep(
            id=HA_STEP,
            title=method,
            done=(partial(_is_ha_irrelevant, boots=premise.boots),),
            timeout=float(self.deadline),
            hidden_if_done=True,
        )
        guests = [
            self._node_step(guests_step(node), f"stop the guests on {node} in reverse startup order", node, premise)
            for node in premise.hostnames
        ]
        off = [self._node_step(off_step(node), _off_title(node, premise), node, premise) for node in premise.hostnames]
        yield Lane((hand_over, ha, *guests, *off))

    def _node_step(self, id: str, title: str, node: str, premise: Premise) -> VerificationStep:
        """Return a step of one node's job. For a node that has not responded, it is shown only if the node acts."""
        is_listed = node in premise.boots
        done = (partial(were_powered_off, nodes=(node,), boots=premise.boots),) if is_listed else ()
        return VerificationStep(
            id=id, title=title, done=done, timeout=float(self.deadline), hidden_if_done=not is_listed
        )


def plan_emergency(procedure: EmergencyShutdown, cluster: Cluster) -> planning.Planned:
    """Return the plan, which only a wrong identity refuses. A member that hosts.toml does not list is not one."""
    planned = planning.plan(procedure, without_unjoined_nodes(cluster), ())
    report = planned.report
    wrong = [finding for finding in report.findings if finding.code in (HOSTNAME_MISMATCH, NODE_OF_ANOTHER_CLUSTER)]
    if wrong:
        refusals = tuple(f"{finding.code}:{finding.subject}" for finding in wrong)
        explain = TaskCall("explain", wrong[0].code)
        report = replace(report, refusals=refusals, advice=last_line(wrong, is_refusal=True), next_command=explain)
    else:
        report = replace(
            report, refusals=(), advice=(), next_command="", impact=procedure.impact(planned.premise, planned.facts)
        )
    return replace(planned, report=report)


def _running_providers(cluster: Cluster) -> tuple[ClusterGuest, ...]:
    running = (guest for guest in cluster.guests if guest.state is GuestState.RUNNING)
    guests = with_provider_levels(cluster, [ClusterGuest(guest.vmid, guest.type, guest.node) for guest in running])
    return tuple(guest for guest in guests if guest.provider_level)


def _running_guests(cluster: Cluster, providers: Sequence[ClusterGuest]) -> list[GuestRecord]:
    levels = {guest.vmid: guest.provider_level for guest in providers}
    guests = []
    for node in cluster.responding_nodes:
        processes = node.guest_processes.or_none
        for guest in node.marked_guests.or_else(()):
            if processes and guest.vmid in processes.running:
                startup = startup_of(guest.conf)
                record = GuestRecord(guest.vmid, guest.type, order=startup.order, down=startup.down)
                guests.append(replace(record, provider_level=levels.get(guest.vmid, 0)))
    return sorted(guests, key=lambda guest: guest.vmid)


def _describe_limits(guests: Sequence[GuestRecord], force_at: float) -> Iterator[str]:
    """Yield when each later startup order begins to shut down, and which guests have a shorter limit of their own."""
    if later := list(start_times(guests, 0.0, force_at).items())[1:]:
        times = ", ".join(f"{_group_name(order)} after about {seconds:.0f} s" for order, seconds in later)
        yield f"later startup orders begin to shut down at the latest: {times}"
    if limits := [f"{guest.label} after {guest.down} s" for guest in guests if guest.down and guest.down < force_at]:
        yield f"forced off sooner, counted from the shutdown request (down=): {listed(limits)}"


def _group_name(order: int | None) -> str:
    return "providers" if order is not None and order < 0 else f"order {order}"


def _off_title(node: str, premise: Premise) -> str:
    if node in premise.ceph_nodes:
        return f"set noout, and power off {node} when all guests of the cluster have stopped"
    return f"power off {node}"


def _will_be_reset(node: ClusterNode) -> bool:
    watchdog = node.watchdog.or_none
    return bool(watchdog and watchdog.armed) and not (node.pmxcfs.or_none and node.pmxcfs.value.writable)


def _is_ha_irrelevant(cluster: Cluster, *, boots: BootIds) -> Verdict:
    """Check that HA is not in use, or that the nodes have been powered off."""
    if were_powered_off(cluster, nodes=boots, boots=boots).met:
        return MET
    is_used = cluster.ha.has_resources or cluster_health.armed_nodes(cluster)
    return unmet("HA is in use") if is_used else MET
