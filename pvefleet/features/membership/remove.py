"""``cluster.remove``: permanently remove one running node, or several dead nodes together.

A running node is emptied and shut down first. ``pvecm delnode`` checks neither for guests nor whether the node is
alive, so this procedure does. Before anything is deleted, the configuration that refers to the node is backed up on
every other node.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial

from pvefleet.core.advice import Fix, NextStep, manual_step, pvefleet_step, remark
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.removal import LEAVING_NODE_HAS_GUESTS, LEAVING_NODE_IS_REPLICA_TARGET
from pvefleet.core.formatting import listed
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.core.remote_files import SINGLE_READ
from pvefleet.core.stored_names import stored_as
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import expected_findings
from pvefleet.engine.commands import Command
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Confirmation, Procedure, Traits
from pvefleet.engine.reports.runs import Details
from pvefleet.engine.special_hosts import SpecialHosts
from pvefleet.engine.steps import ActionStep, Revert, Step
from pvefleet.features.guests.provider_findings import planned_storage_findings, running_dependents
from pvefleet.features.guests.providers import outage_of
from pvefleet.features.guests.replicas import last_copy
from pvefleet.features.guests.steps import guest_state
from pvefleet.features.guests.steps.provider_gate import with_provider_gate
from pvefleet.features.maintenance.checks import ha_guests_have_left
from pvefleet.features.maintenance.drain_plan import DrainPlan, drain_findings, drain_impact, plan_drain
from pvefleet.features.maintenance.guest_verdicts import guest_verdicts
from pvefleet.features.maintenance.node_outage import power_off
from pvefleet.features.membership import removal, remove_findings
from pvefleet.features.membership.delnode import LeavingNode, delnode_step
from pvefleet.features.membership.qdevice_steps import remove_qdevice_step, setup_precheck_commands, setup_qdevice_step
from pvefleet.features.membership.remove_drain import (
    ALL_GUESTS,
    JobGroup,
    drain_for_removal_steps,
    end_maintenance_step,
    incoming_job_steps,
    incoming_jobs,
    reversed_job_groups,
)
from pvefleet.features.migration.migrate_and_failback import migration_row
from pvefleet.features.replication.steps import OldJob
from pvefleet.model.cluster import Cluster
from pvefleet.model.quorum import expected_votes as expected
from pvefleet.model.quorum import votes
from pvefleet.model.quorum.timers import cluster_timers
from pvefleet.model.verdict import Check

_SHUTDOWN_TIMEOUT = 300.0
"""Seconds allowed for a node without guests to shut down and be confirmed off."""
_POLL_TIMEOUT = 15.0

_CLEAN_UP = shell_script(__package__, "clean_up_node.sh", SINGLE_READ=SINGLE_READ)


@dataclass(frozen=True, slots=True)
class RemovePremise:
    """The facts on which the plan of a removal depends.

    Attributes:
        leaving: the nodes to remove, in order.
        addresses: the address of each of those nodes, by name.
        away: the other nodes in the nodelist that are offline.
        is_member: whether the node is a member and must therefore be shut down first.
        device: the QNetd server of the QDevice to remove; empty if there is no QDevice, or if it is kept.
        timeout: seconds to wait for quorum and a writable /etc/pve.
        emptied: the plan for draining the node; None if no drain was requested.
        jobs: the replication jobs of the drained guests, some of which will then target the node. Each group is deleted
            in one step.
        in_maintenance: whether the node is already in HA maintenance mode, which must be disabled while HA still knows
            the node.
        incoming_jobs: the replication jobs that already target the drained node. Their replicas are kept.
    """

    leaving: tuple[LeavingNode, ...]
    addresses: Mapping[str, str]
    away: tuple[str, ...]
    is_member: bool = field(metadata=stored_as("runs"))
    device: str
    timeout: float = field(metadata=stored_as("within"))
    emptied: DrainPlan | None = None
    jobs: tuple[JobGroup, ...] = field(default=(), compare=False)
    in_maintenance: bool = field(default=False, metadata=stored_as("rests"))
    incoming_jobs: tuple[OldJob, ...] = ()


def deferred_qdevice_note(premise: RemovePremise) -> Fix:
    """Return the advice for a QDevice that must be removed, but cannot be while other nodes are offline."""
    if premise.is_member or not premise.device or not premise.away:
        return ()
    offline = ", ".join(premise.away)
    return (
        remark("The QDevice is still set up for the previous number of nodes"),
        manual_step(f"Bring {offline} back online"),
        pvefleet_step("Then remove the QDevice", TaskCall("cluster.qdevice-remove")),
    )


@dataclass(frozen=True, slots=True)
class RemoveNode(Procedure[RemovePremise]):
    """Remove nodes from the cluster.

    Attributes:
        nodes: the nodes to remove. Several are allowed only if they are dead.
        dead: whether the nodes are permanently down. Otherwise, the single node is shut down first.
        provable: whether every node has a BMC that can confirm that it is powered off.
        off: pairs of a node and how the operator knows that it is off, for nodes that no BMC can confirm.
        drain: whether to migrate the node's guests to other nodes first.
    """

    name = "cluster.remove"
    traits = Traits(keeps_backup=True, next_task="cluster.status", step_guard=with_provider_gate)

    nodes: tuple[str, ...]
    dead: bool = False
    provable: bool = False
    off: tuple[tuple[str, str], ...] = ()
    drain: bool = field(default=False, kw_only=True)

    @property
    def summary(self) -> str:
        return f"remove {', '.join(self.nodes)} from the cluster"

    @property
    def special_hosts(self) -> SpecialHosts:
        """A node that is drained first needs the lease and the run journal until the run powers it off."""
        if self.drain:
            return SpecialHosts(switched_off=self.nodes, stated_off=self.off)
        return SpecialHosts(departing=self.nodes, stated_off=self.off)

    def with_statements(self, off: tuple[tuple[str, str], ...]) -> RemoveNode | None:
        return replace(self, off=(*self.off, *off)) if self.dead else None

    def confirmation(self, premise: RemovePremise | None) -> Confirmation:  # noqa: ARG002
        """Return the statements that the nodes are off or, without such statements, the nodes to remove."""
        return Confirmation(self.special_hosts.off_confirmation or f"remove {', '.join(self.nodes)}")

    def advice(self, outcome: Outcome[RemovePremise]) -> Iterator[NextStep]:
        names = ",".join(self.nodes)
        if outcome.undone:
            yield remark(f"If you want {names} back in the cluster, power it on")
            condition = "If a node was already removed from the nodelist"
            yield pvefleet_step("reset it", TaskCall("-H", names, "cluster.reset"), condition=condition)
            yield pvefleet_step("join it again", TaskCall("-H", names, "cluster.join"), condition="After the reset")
        if not outcome.applied:
            return
        for node in self.nodes:
            yield pvefleet_step(
                f"Keep {node} powered off: it must not boot on this network with its current installation. To "
                "reuse the node, wipe its disk, or boot it and reset it",
                TaskCall("-H", node, "cluster.reset"),
            )
            yield pvefleet_step("", TaskCall("-H", node, "cluster.join"), condition="To add the node again after that")
            yield remark(
                f"The local settings of {node} are in this run's backup; its RESTORE file explains how to restore them"
            )
        yield remark(f"Remove {', '.join(self.nodes)} from hosts.toml, unless you plan to join it again")
        yield from deferred_qdevice_note(outcome.premise)
        if jobs := [job.id for group in (*outcome.premise.jobs, outcome.premise.incoming_jobs) for job in group]:
            yield pvefleet_step(
                f"Replication jobs that targeted {self.nodes[0]} after the migration were deleted (possibly "
                f"{', '.join(jobs)}). Check the remaining jobs",
                TaskCall("replication.status"),
            )

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Yield the blockers of the removal, and the settings that refer to the nodes."""
        found = remove_findings.removal_findings(cluster, self.nodes, dead=self.dead, provable=self.provable)
        if not self.dead:
            outage = outage_of(cluster, nodes=self.nodes, moved=cluster.guests_by_vmid)
            yield from planned_storage_findings(outage, running_dependents(cluster, outage))
        if not self._needs_drain(cluster):
            yield from found
            return
        resolved = [LEAVING_NODE_HAS_GUESTS]
        resolved += [LEAVING_NODE_IS_REPLICA_TARGET] if incoming_jobs(cluster, self.nodes[0]) else []
        yield from (finding for finding in found if finding.code not in resolved)
        yield from drain_findings(cluster, self.nodes[0], ALL_GUESTS)

    def impact(self, premise: RemovePremise, cluster: Cluster) -> tuple[str, ...]:
        action = "powered off and permanently removed" if premise.is_member else "permanently removed"
        nodes = f"{action} from the cluster: {listed(self.nodes)}"
        if premise.emptied:
            return (nodes, *drain_impact((premise.emptied,), until="started manually"))
        stranded = sorted(vmid for leaving in premise.leaving for vmid in cluster.reported_on(leaving.node))
        return (nodes, f"guests that stay down until they are recovered: {listed(stranded)}") if stranded else (nodes,)

    def plan_details(self, premise: RemovePremise | None, cluster: Cluster) -> Details:  # noqa: ARG002
        node = self.nodes[0]
        return Details(
            guests=tuple(guest_verdicts(cluster, node, ALL_GUESTS).rows(node)) if self._needs_drain(cluster) else ()
        )

    def run_details(self, outcome: Outcome[RemovePremise]) -> Details:
        drain = outcome.premise.emptied
        return Details(guests=tuple(map(migration_row, drain.migrations)) if drain and outcome.done else ())

    def _needs_drain(self, cluster: Cluster) -> bool:
        return self.drain and removal.needs_shutdown(cluster, self.nodes, dead=self.dead)

    def premise(self, cluster: Cluster) -> RemovePremise:
        """Return the leaving and remaining nodes, and the votes needed for quorum during the removal."""
        record, timers = cluster.corosync_conf, cluster_timers(cluster)
        staying = tuple(name for name in expected.online_nodes(cluster) if name not in self.nodes)
        if record is None or timers is None or not staying:
            raise Refused("the corosync membership could not be read from any node that would remain in the cluster")
        through = votes.corosync_restart_order(cluster, staying)[0]
        runs = removal.needs_shutdown(cluster, self.nodes, dead=self.dead)
        lowered_votes = removal.expected_votes_for_removal(cluster, self.nodes, with_qdevice=not runs)
        pve_names = cluster.names.cluster_names
        vote_totals = removal.votes_after_each_removal(cluster, self.nodes, with_qdevice=not runs)
        verdicts = guest_verdicts(cluster, self.nodes[0], ALL_GUESTS) if self._needs_drain(cluster) else None
        manager = cluster.ha.manager
        return RemovePremise(
            leaving=tuple(
                LeavingNode(node, pve_names[node], through, staying, lowered_votes, before, after)
                for node, before, after in zip(self.nodes, vote_totals, vote_totals[1:], strict=False)
            ),
            addresses={node: removal.cluster_address(cluster, node) for node in self.nodes},
            away=tuple(name for name in expected.offline_nodes(cluster) if name not in self.nodes),
            is_member=runs,
            device=removal.qdevice_to_remove(cluster, self.nodes, leaving_node_runs=runs),
            timeout=timers.rejoin,
            emptied=plan_drain(cluster, self.nodes[0], verdicts) if verdicts else None,
            jobs=tuple(reversed_job_groups(verdicts)) if verdicts else (),
            in_maintenance=runs and manager is not None and self.nodes[0] in manager.maintenance_requested,
            incoming_jobs=incoming_jobs(cluster, self.nodes[0]) if verdicts else (),
        )

    def lanes(self, premise: RemovePremise) -> Iterator[Lane]:
        """Yield one lane that removes all nodes from the nodelist, since quorum may depend on that, then cleans up."""
        steps: list[Step] = []
        for index, leaving in enumerate(premise.leaving):
            if premise.is_member:
                steps.append(self._power_off_step(leaving, premise))
            if premise.emptied or premise.in_maintenance:
                steps.append(end_maintenance_step(leaving))
            steps.append(self._delnode_step(leaving, premise, others=self.nodes[index + 1 :]))
        first, in_maintenance = premise.leaving[0], premise.in_maintenance
        steps += [*incoming_job_steps(first, premise.incoming_jobs), self._cleanup_step(premise.leaving)]
        drain = (
            drain_for_removal_steps(first, premise.emptied, premise.jobs, in_maintenance=in_maintenance)
            if premise.emptied
            else ()
        )
        # Verify the guests while they can still be moved back to the node, and again after the node is removed.
        promises = premise.emptied.promises if premise.emptied else ()
        before = (*drain, *guest_state.verification_step(promises, id=f"verify/{first.node}"))
        removing = self._with_qdevice_steps(steps, premise) if premise.device else steps
        yield Lane((*before, *removing, *guest_state.verification_step(promises)))

    def _with_qdevice_steps(self, steps: list[Step], premise: RemovePremise) -> tuple[Step, ...]:
        """Return *steps* plus the removal of the QDevice: first if the node is running, last if the nodes are down.

        After a running node is removed, the QDevice is set up again if an even number of nodes remains.
        """
        staying, through, timeout = premise.leaving[0].staying, premise.leaving[0].through, premise.timeout
        if not premise.is_member:
            last = () if deferred_qdevice_note(premise) else (remove_qdevice_step(through, staying, timeout=timeout),)
            return (*steps, *last)
        title = f"remove the QDevice on {premise.device} (new total: {premise.leaving[0].before} votes)"
        members = (*staying, *self.nodes)
        if len(staying) % 2:
            return (remove_qdevice_step(through, members, timeout=timeout, title=title), *steps)
        restore = setup_qdevice_step(through, premise.device, timeout=timeout, total=premise.leaving[-1].after + 1)
        prechecks = setup_precheck_commands(through, staying, premise.device)
        drop = remove_qdevice_step(
            through, members, timeout=timeout, title=title, before=prechecks, revert=Revert.in_lane(restore)
        )
        return (drop, *steps, restore)

    def _power_off_step(self, leaving: LeavingNode, premise: RemovePremise) -> ActionStep:
        node, name = leaving.node, leaving.pve_name
        known_hosts = f"/etc/pve/nodes/{name}/ssh_known_hosts /etc/ssh/ssh_known_hosts"
        options = ("BatchMode=yes", "ConnectTimeout=10", f"HostKeyAlias={name}", f"UserKnownHostsFile={known_hosts}")
        argv = (
            "ssh",
            *(argument for option in options for argument in ("-o", option)),
            f"root@{premise.addresses[node]}",
        )
        command = Command(
            leaving.through, (*argv, "systemctl", "poweroff"), 30.0, note=f"ssh {name} systemctl poweroff"
        )
        is_drained = premise.emptied is not None
        return ActionStep(
            id=f"off/{node}",
            title=f"shut down {node} and verify that it is powered off",
            gate=(
                *((partial(ha_guests_have_left, node=node),) if is_drained else ()),
                partial(removal.has_no_guests, node=node, pve_name=name),
                partial(removal.are_remaining_nodes_healthy, staying=leaving.staying),
                partial(last_copy.data_survives_node_removal, nodes=(node,)),
            ),
            act=(power_off(node) if is_drained else command,),
            stops_node=node,
            done=(partial(removal.is_down_or_removed, node=node),),
            timeout=_SHUTDOWN_TIMEOUT,
            expects=expected_findings.nodelist_change(node),
        )

    def _delnode_step(self, leaving: LeavingNode, premise: RemovePremise, *, others: tuple[str, ...]) -> ActionStep:
        node, staying = leaving.node, leaving.staying
        gate: tuple[Check, ...] = (
            partial(removal.are_down_or_unconfigured, names=(node,)),
            partial(expected.are_nodes_quorate, names=staying),
        )
        if leaving.votes:
            must_be_down = (node, *others, *premise.away)
            gate = (
                partial(removal.are_down_or_unconfigured, names=must_be_down),
                partial(expected.has_exact_members, names=staying),
            )
        if not self.dead:
            gate = (partial(removal.has_no_guests, node=node, pve_name=leaving.pve_name), *gate)

        # The remaining nodes may still be forming their new membership when the node's power-off is confirmed.
        gate_timeout = premise.timeout if premise.is_member else 0.0
        return delnode_step(leaving, gate=gate, gate_timeout=gate_timeout, timeout=premise.timeout)

    def _cleanup_step(self, removed: tuple[LeavingNode, ...]) -> ActionStep:
        staying, names = removed[0].staying, [leaving.pve_name for leaving in removed]
        return ActionStep(
            id="tidy",
            title=f"clean up /etc/pve for {listed(self.nodes)}: remove SSH keys and node directories without guests",
            gate=(
                *(partial(removal.is_removed_from_nodelist, pve_name=name, staying=staying) for name in names),
                partial(removal.are_remaining_nodes_healthy, staying=staying),
            ),
            continues_after_failure=True,
            act=tuple(
                Command(
                    removed[0].through,
                    ("/bin/sh", "-c", _CLEAN_UP, "pvefleet-tidy", name),
                    30.0,
                    note=f"rm -r /etc/pve/nodes/{name}; remove root@{name} from authorized_keys and known_hosts",
                )
                for name in names
            ),
            done=tuple(partial(removal.is_node_cleaned_up, pve_name=name, staying=staying) for name in names),
            timeout=_POLL_TIMEOUT,
        )
