"""``node.update``: upgrade the packages of one node at a time, while its guests keep running on it.

The packages restart their own services: corosync, pmxcfs, sshd, the API daemons, and the CRM and LRM. The LRM stops
only after an active CRM has frozen its resources, so HA must be working. The next node follows once all are back.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from pvefleet.core.advice import NextStep, pvefleet_step, run_next, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.ha import NO_CRM_MASTER
from pvefleet.core.findings.node import UNREACHABLE_BUT_MEMBER
from pvefleet.core.findings.quorum import QUORUM_LOST
from pvefleet.core.findings.restart import RESTART_LOSES_QUORUM, RESTART_WATCHDOG_ARMED
from pvefleet.core.formatting import listed
from pvefleet.core.program import PROGRAM
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import expected_findings
from pvefleet.engine.demands import answer
from pvefleet.engine.expected_findings import Expected
from pvefleet.engine.first_polls import first_poll
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.engine.reports.runs import Details
from pvefleet.engine.special_hosts import SpecialHosts
from pvefleet.engine.state_machine import Phase
from pvefleet.engine.steps import OnResume, Step, VerificationStep
from pvefleet.facts.host.services import HA_DAEMONS, SCHEDULER, WEB_DAEMONS
from pvefleet.features.corosync import restart_corosync
from pvefleet.features.guests.steps import guest_state
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.ha import disarm_steps
from pvefleet.features.ha.crm_commands import crm_accepts_commands, idle_crm_findings
from pvefleet.features.maintenance import boot_gate, update_need, update_packages
from pvefleet.model import cluster_health
from pvefleet.model.advice.votes import missing_votes_fix
from pvefleet.model.cluster import Cluster
from pvefleet.model.quorum import qdevice, votes
from pvefleet.model.quorum.timers import cluster_timers
from pvefleet.model.services import ServiceState, service_state
from pvefleet.model.verdict import MET, Check, Verdict, failed_permanently, first_unmet, unmet

_GATE_TIMEOUT = 900.0
"""Seconds to wait for a backup or a migration to end."""
_SERVICES_TIMEOUT = 180.0
_MIN_STABLE_SECONDS = 3.0
_SAFE_LINKS = 2
"""With fewer corosync links, a restart under an armed watchdog is refused even if the risk is accepted."""
_HEALTHY = (cluster_health.is_complete_or_standalone, cluster_health.all_links_connected, cluster_health.is_ha_settled)


@dataclass(frozen=True, slots=True)
class UpdateTurn:
    """One node's turn.

    Attributes:
        lists: how many times pvefleet had run ``apt-get update`` on the node before.
        services: the services that are active, and must be active again afterwards.
        promises: the guests that are running, and must still be running afterwards.
    """

    node: str
    lists: int
    services: tuple[str, ...] = field(compare=False)
    promises: tuple[GuestPromise, ...] = field(compare=False)


@dataclass(frozen=True, slots=True)
class UpdatePremise:
    """The turns in order, whether a QDevice votes, and for how long the cluster must be stable after an upgrade."""

    turns: tuple[UpdateTurn, ...]
    qdevice: bool
    stable_for: float = field(compare=False)
    is_standalone: bool = False


@dataclass(frozen=True, slots=True)
class Update(Procedure[UpdatePremise]):
    """Upgrade the packages of nodes, one after another, without a reboot."""

    name = "node.update"
    traits = Traits(
        depends_on=("quorum", "guest_processes", "ha.watchdog"), members_only=True, edits_cluster_files=False
    )

    nodes: tuple[str, ...]
    accepted: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        return f"upgrade the packages on {', '.join(self.nodes)}"

    @property
    def special_hosts(self) -> SpecialHosts:
        """A node that has failed must not prevent aborting the run."""
        return SpecialHosts(optional_for_undo=self.nodes)

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        yield from update_packages.findings(cluster, self.nodes)
        yield from idle_crm_findings(cluster)
        for node in self._armed_restarts(cluster):
            message = f"the upgrade restarts corosync, and {cluster_health.describe_watchdog(cluster, node)}"
            yield RESTART_WATCHDOG_ARMED.finding(node, message, fix=(self._drain_fix,))
        restarts = any(update_need.restarts_corosync(cluster, node) for node in self.nodes)
        if restarts and restart_corosync.is_two_node_without_qdevice(cluster):
            message = "the upgrade restarts corosync, so the two-node cluster briefly loses quorum"
            yield RESTART_LOSES_QUORUM.finding(cluster.name or "cluster", message, fix=missing_votes_fix(cluster))

    def premise(self, cluster: Cluster) -> UpdatePremise:
        if not (healthy := first_unmet(_HEALTHY, cluster)).met:
            raise Refused(healthy.why, hint=suggest(self.traits.status_command))
        if self._armed_restarts(cluster) and cluster_health.link_count(cluster) < _SAFE_LINKS:
            raise Refused(
                "with only one corosync link, the risk of an armed watchdog cannot be accepted",
                hint=run_next(self._drain_fix.command),
            )
        if cluster.is_standalone:
            return UpdatePremise((_turn_of(cluster, self.nodes[0]),), False, _MIN_STABLE_SECONDS, is_standalone=True)
        timers = cluster_timers(cluster)
        if timers is None:
            raise Refused("the corosync timeouts could not be read on any node")
        turns = tuple(_turn_of(cluster, node) for node in votes.corosync_restart_order(cluster, self.nodes))
        stable_for = max(_MIN_STABLE_SECONDS, 2 * (timers.worst_case - timers.token))
        return UpdatePremise(turns, qdevice.is_qdevice_voting(cluster).met, stable_for)

    def plan_details(self, premise: UpdatePremise | None, cluster: Cluster) -> Details:  # noqa: ARG002
        return Details(packages=tuple(update_need.pending_packages(cluster, node) for node in self.nodes))

    def impact(self, premise: UpdatePremise, cluster: Cluster) -> tuple[str, ...]:  # noqa: ARG002
        lines = ["guests keep running on their nodes; upgraded services restart, which can close open consoles"]
        if armed := [node for node in self.nodes if node in cluster_health.armed_nodes(cluster)]:
            lines.append(f"worst case: if corosync or pmxcfs does not restart, HA fences the node ({listed(armed)})")
        return tuple(lines)

    def lanes(self, premise: UpdatePremise) -> Iterator[Lane]:
        lists = update_packages.apt_update_step({turn.node: turn.lists for turn in premise.turns})
        decisions, steps = list[Step](), list[Step]()
        for turn in premise.turns:
            turn_steps = list(self._turn(turn, premise))
            decision = update_need.decision_step(turn.node, turn.lists, turn_steps, reboots=False)
            # The new lists may bring a corosync upgrade. Stop for that before the first node is upgraded.
            decisions.append(decision.with_gate(self._corosync_gate(turn)))
            steps += turn_steps
        yield Lane((lists, *decisions, *steps))

    @property
    def _drain_fix(self) -> NextStep:
        command = TaskCall("node.reboot", *self.nodes, "--update", "--if-needed")
        return pvefleet_step("Drain each node for its upgrade, and reboot it", command)

    def _armed_restarts(self, cluster: Cluster) -> list[str]:
        """Return the nodes on which the upgrade would restart corosync while the HA watchdog is armed."""
        armed = cluster_health.armed_nodes(cluster)
        return [node for node in self.nodes if node in armed and update_need.restarts_corosync(cluster, node)]

    def _corosync_gate(self, turn: UpdateTurn) -> Check:
        return partial(_corosync_risk_is_accepted, node=turn.node, accepted=self.accepted)

    def _turn(self, turn: UpdateTurn, premise: UpdatePremise) -> Iterator[Step]:
        node = turn.node
        gate = (
            *_HEALTHY,
            partial(cluster_health.is_pmxcfs_writable, node=node),
            crm_accepts_commands,
            disarm_steps.no_resource_in_transition,
            partial(restart_corosync.no_guest_migrating, accepted=()),
            partial(_no_task_runs, node=node),
            self._corosync_gate(turn),
            partial(_corosync_would_restart, node=node),
        )
        yield update_packages.lists_step(node, turn.lists)
        loses_quorum = any(risk.startswith(f"{RESTART_LOSES_QUORUM}:") for risk in self.accepted)
        expects = (
            *expected_findings.upgrade(node),
            Expected((UNREACHABLE_BUT_MEMBER,), node),
            Expected((NO_CRM_MASTER, *((QUORUM_LOST,) if loses_quorum else ()))),
        )
        healthy = (*_HEALTHY, qdevice.is_qdevice_voting) if premise.qdevice else _HEALTHY
        step = update_packages.upgrade_step(node, turn.lists, healthy, stable_for=premise.stable_for, expects=expects)
        yield step.with_gate(*gate, timeout=_GATE_TIMEOUT)
        yield VerificationStep(
            id=f"services/{node}",
            title=f"wait until the services on {node} are running and HA manages its guests again",
            done=(
                partial(_services_are_active, node=node, services=turn.services),
                partial(_lrm_has_resumed, node=node),
                *_HEALTHY,
            ),
            timeout=_SERVICES_TIMEOUT,
            on_resume=OnResume.TRUST_JOURNAL,
            expects=expects,
        )
        yield from guest_state.verification_step(turn.promises, id=f"verify/{node}")

    def run_details(self, outcome: Outcome[UpdatePremise]) -> Details:
        details = update_need.package_results(outcome, {turn.node: turn.lists for turn in outcome.premise.turns})
        problems = boot_gate.problems_after_upgrade(outcome, self.nodes)
        return replace(details, notes=(*details.notes, *(f"{found.message} ({found.code})" for _, found in problems)))

    def advice(self, outcome: Outcome[UpdatePremise]) -> Iterator[NextStep]:
        for verb, _, node in (step.partition("/") for step in outcome.stuck):
            log = "upgrade" if verb == "services" else verb
            yield from update_packages.apt_log_hint(log, (node,) if node else self.nodes)
        if not outcome.done:
            yield from self._advice_after_new_lists(outcome)
            return
        if at_risk := dict(boot_gate.problems_after_upgrade(outcome, self.nodes)):
            yield suggest(TaskCall("node.check-boot", *at_risk))
        pending = [row.node for row in self.run_details(outcome).packages if row.needs_reboot]
        if pending and outcome.premise.is_standalone:
            yield suggest(TaskCall("cluster.exec", *pending, "--", "systemctl", "reboot"))
        elif pending:
            yield suggest(TaskCall("node.reboot", *pending))

    def _advice_after_new_lists(self, outcome: Outcome[UpdatePremise]) -> Iterator[NextStep]:
        """Yield the fix for a corosync upgrade that only the new package lists have shown."""
        was_refused = not outcome.is_open and Phase.REFUSED in outcome.phases.values()
        if was_refused and outcome.observe and answer(self._armed_restarts, outcome.observe, first_poll(self.name)):
            yield from (self._drain_fix, *run_next(self._drain_fix.command))


def _turn_of(cluster: Cluster, node: str) -> UpdateTurn:
    lists = update_packages.apt_update_count(cluster, node)
    states = {unit: service_state(cluster.node(node), unit) for unit in (*WEB_DAEMONS, SCHEDULER, *HA_DAEMONS)}
    if lists is None or not all(state.is_read for state in states.values()):
        raise Refused(f"the {'package' if lists is None else 'service'} status of {node} could not be read")
    promises = guest_state.promise_unchanged(guest for guest in cluster.guests if guest.node == node)
    services = tuple(unit for unit, state in states.items() if state.value.is_up)
    return UpdateTurn(node, lists, services, tuple(promise for promise in promises if promise.running))


def _corosync_risk_is_accepted(cluster: Cluster, *, node: str, accepted: Sequence[str]) -> Verdict:
    """Check the rules of ``cluster.restart-corosync`` for the watchdog and quorum, if corosync is upgraded."""
    if not update_need.restarts_corosync(cluster, node):
        return MET
    if not (healthy := first_unmet(_HEALTHY, cluster)).met:
        return healthy
    rules = (restart_corosync.watchdog_allows_restart, restart_corosync.quorum_allows_restart)
    verdict = first_unmet(tuple(partial(rule, node=node, accepted=accepted) for rule in rules), cluster)
    if verdict.met:
        return MET
    return failed_permanently(
        f"the upgrade of {node} restarts corosync, but {verdict.why}. "
        f"Show the options: {PROGRAM} node.update {node} --plan"
    )


def _corosync_would_restart(cluster: Cluster, *, node: str) -> Verdict:
    """Check that corosync would start and rejoin the cluster, if it is upgraded."""
    checks = (cluster_health.is_config_valid, cluster_health.has_cluster_authkey, cluster_health.has_space_for_corosync)
    if not update_need.restarts_corosync(cluster, node):
        return MET
    return first_unmet((cluster_health.all_run_same_config, *(partial(check, node=node) for check in checks)), cluster)


def _no_task_runs(cluster: Cluster, *, node: str) -> Verdict:
    """Check that no task runs on *node*. A task that ends while pmxcfs restarts can leave its guest locked."""
    busy = cluster.node(node).busy_with.value
    return unmet(f"a task is still running on {node}: {busy[0]}") if busy else MET


def _services_are_active(cluster: Cluster, *, node: str, services: Sequence[str]) -> Verdict:
    down = [unit for unit in services if service_state(cluster.node(node), unit).value is not ServiceState.RUNNING]
    return unmet(f"services are not running on {node} after the upgrade: {', '.join(down)}") if down else MET


def _lrm_has_resumed(cluster: Cluster, *, node: str) -> Verdict:
    """Check that the LRM has restarted, and that the CRM has unfrozen the node's HA resources."""
    model = cluster.ha
    if model.has_resources and any(
        lrm.name == node and lrm.status and lrm.status.mode == "restart" for lrm in model.lrms
    ):
        return unmet(f"the HA LRM on {node} is still restarting")
    frozen = [service.sid for service in model.services.values() if service.node == node and service.state == "freeze"]
    return unmet(f"HA resources on {node} are still frozen: {listed(frozen)}") if frozen else MET
