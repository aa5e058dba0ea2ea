"""Establish that a node is off when a rescue lacks nothing else: from an earlier run, the operator, or the node's BMC.

This only supplies a statement or cuts the power. The plan is then made again, with every check for a sign of life.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from pvefleet.cli.evidence.bmc import other_node_names, require_bmc, switch_power
from pvefleet.cli.evidence.power import PowerOutcome
from pvefleet.cli.evidence.power_off import read_power
from pvefleet.cli.evidence.statement_journal import read_standing_statements
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.next_commands import with_off_statements
from pvefleet.cli.skipped_node import skip_direct_logins
from pvefleet.cli.views.present import present_note
from pvefleet.core.advice import Fix, manual_step, pvefleet_step
from pvefleet.core.bmc import Power
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.evidence import Proof
from pvefleet.core.inventory import NodeEntry
from pvefleet.core.statements import is_placeholder, replaces_bmc, with_prefix, without_prefix
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import planning
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.planning import Planned
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import PlanReport
from pvefleet.engine.statements import StandingStatement
from pvefleet.facts.demand import if_polled
from pvefleet.model.cluster import Cluster
from pvefleet.model.evidence.checks import (
    UNREACHABLE_BMC_CAUTION,
    checked_reading,
    needs_only_statement,
    needs_statement_for_bmc,
)
from pvefleet.model.replicas.unreplicated import wait_for_recovery


@dataclass(slots=True)
class OffNodes:
    """What was established about the nodes that a plan needs to be off.

    Attributes:
        standing: the statements of earlier runs.
        stated: how the operator knows that each node is off, as answered at a prompt.
        powered_off: the nodes that were powered off through their BMCs.
        still_on: the nodes that only need to be powered off, for which the operator could not be asked.
        unstated: the nodes that lack only a statement, for which the operator could not be asked.
        confirmation: the text that the command needs together with ``--off`` for those nodes.
        bmc_unreachable: the nodes that need a statement that replaces their BMC.
    """

    standing: list[StandingStatement] = field(default_factory=list)
    stated: dict[str, str] = field(default_factory=dict)
    powered_off: list[str] = field(default_factory=list)
    still_on: list[str] = field(default_factory=list)
    unstated: list[str] = field(default_factory=list)
    confirmation: str = ""
    bmc_unreachable: list[str] = field(default_factory=list)

    @property
    def statements(self) -> tuple[tuple[str, str], ...]:
        """The standing and the new statements, as ``--off`` would give them."""
        return (*((statement.node, statement.how) for statement in self.standing), *self.stated.items())

    def with_advice(self, report: PlanReport, typed: TaskCall | None, *, only_plans: bool) -> PlanReport:
        """Return the plan with the way forward for an operator who could not be asked. *typed* is the command line."""
        if self.still_on and report.refusals:
            node = self.still_on[0]
            command, condition = TaskCall("node.power", node, "off"), f"If the guests of {node} should run elsewhere"
            advice = (pvefleet_step("power it off first", command, condition=condition),)
            # A script that runs the next command must not cut the power by doing so.
            return replace(report, advice=advice, next_command=command.plus("--plan"))
        confirmation = "" if only_plans else self.confirmation
        return with_off_statements(report, typed, self.unstated, confirmation, self.bmc_unreachable)

    def shown_in(self, planned: Planned, as_typed: Procedure[Any]) -> Planned:
        """Return the plan with the earlier statements that it rests on, and without asking for any statement again."""
        report = planned.report
        earlier = tuple(statement.description for statement in self.standing) if report.impact else ()
        confirmation = as_typed.confirmation(planned.premise).text
        return replace(planned, report=replace(report, impact=(*earlier, *report.impact), confirmation=confirmation))


def establish_off(fleet: Fleet, planned: Planned, accepts: Sequence[Accept], *, may_ask: bool) -> OffNodes:
    """Use the statements of earlier runs, and then ask about each further node without which the plan would differ."""
    cluster, hosts = planned.facts, planned.procedure.special_hosts
    entries = {entry.name: entry for entry in fleet.entries}
    result = OffNodes(bmc_unreachable=[proof.node for proof in cluster.proofs if needs_statement_for_bmc(proof)])
    if planned.procedure.with_statements(()) is None:
        return result
    proofs = {proof.node: proof for proof in cluster.proofs if proof.node not in hosts.statements or proof.alive}
    silent = [node for node, proof in proofs.items() if any(map(needs_only_statement, proof.findings))]
    # A removal is no reason to cut the power of a running node.
    is_removal = bool(hosts.departing or hosts.switched_off)
    running = [
        node for node, proof in proofs.items() if not is_removal and _can_be_powered_off(cluster, proof, entries)
    ]
    if not (silent or running):
        return result
    if_off = _plan_if_off(planned, {*silent, *running}, accepts)
    needed = [
        node
        for node in (*silent, *running)
        if _outcome(_plan_if_off(planned, {*silent, *running} - {node}, accepts)) != _outcome(if_off)
    ]
    journaled = read_standing_statements(fleet, cluster, [node for node in needed if node in silent])
    standing = {
        node: statement
        for node, statement in journaled.items()
        if node not in result.bmc_unreachable or replaces_bmc(statement.how)
    }
    result.standing = list(standing.values())
    if if_off.report.refusals or not if_off.report.steps:
        return result
    for node in (node for node in needed if node not in standing):
        if node in running and not may_ask:
            result.still_on.append(node)
        elif node in running:
            result.powered_off += [node] if _offer_power_off(fleet, entries[node], cluster) else []
        elif may_ask:
            result.stated[node] = _ask_for_statement(cluster, proofs[node])
        else:
            result.unstated.append(node)
    if result.unstated and (stated := if_off.procedure.with_statements(tuple((node, "") for node in result.unstated))):
        result.confirmation = stated.confirmation(if_off.premise).text
    return result


def _can_be_powered_off(cluster: Cluster, proof: Proof, entries: dict[str, NodeEntry]) -> bool:
    """Check that a node that is not down has a BMC, and is of no use: it is no member, and runs no commands."""
    return proof.alive and entries[proof.node].bmc is not None and not _is_in_service(cluster, proof.node)


def _is_in_service(cluster: Cluster, node: str) -> bool:
    return bool(cluster.membership.seen_by(node)) or cluster.responding_node(node) is not None


def _plan_if_off(planned: Planned, nodes: Collection[str], accepts: Sequence[Accept]) -> Planned:
    """Return the plan as if the *nodes* were confirmed down. It only decides what to ask, and is never run."""
    proofs = tuple(
        replace(proof, alive=False, suffices=True, findings=()) if proof.node in nodes else proof
        for proof in planned.facts.proofs
    )
    return planning.plan(planned.procedure, replace(planned.facts, proofs=proofs), accepts) if nodes else planned


def _outcome(planned: Planned) -> object:
    return planned.report.refusals, planned.premise


def _ask_for_statement(cluster: Cluster, proof: Proof) -> str:
    """Return how the operator knows that a node is off. Raise Refused unless the operator states that it is."""
    from pvefleet.cli.views.prompt import ask_text, ask_yes

    node = proof.node
    present_note(f"{node} does not respond, but an isolated node may still be running its guests")
    if proof.is_bmc_unreachable:
        present_note(f"its BMC does not respond either, but {UNREACHABLE_BMC_CAUTION}")
    how = ask_text("How do you know? (Enter cancels): ") if ask_yes(f"Is {node} powered off?") else ""
    if is_placeholder(how):
        raise UsageError(f"{how!r} is a placeholder, not your statement; no changes were made")
    if not without_prefix(how):
        text = f"power {node} off on site, or verify that it is off, and then repeat the command"
        wait: Fix = ()
        with if_polled():
            wait = wait_for_recovery(cluster, node)
        hint = (manual_step(text), *wait) if wait else text
        raise Refused(f"{node} is not confirmed down; no changes were made", hint=hint)
    return with_prefix(without_prefix(how)) if needs_statement_for_bmc(proof) else how


def _offer_power_off(fleet: Fleet, entry: NodeEntry, cluster: Cluster) -> bool:
    """Power off a node whose BMC reports power on, if the operator agrees. Return whether it was powered off."""
    from pvefleet.cli.views.prompt import ask_yes

    name, bmc = entry.name, require_bmc(fleet, entry)
    reading = read_power(bmc, fleet.environment.monotonic)
    if checked_reading(reading, entry.pve_name, other_node_names(fleet, entry)).power is not Power.ON:
        return False
    present_note(f"{name} has left the cluster, but is powered on and may still be running its guests")
    if not ask_yes(f"Power off {name} through its BMC now?"):
        return False
    # The operator may have taken an hour to answer.
    cluster = skip_direct_logins(fleet, [name]).facts()
    if _is_in_service(cluster, name) or cluster.membership.main is None:
        raise Refused(
            f"refused, no changes were made: {name} may have rejoined the cluster while the prompt was open",
            hint=pvefleet_step("check the cluster", TaskCall("cluster.status")),
        )
    with fleet.waits.waiting_for([f"the BMC of {name}"]):
        outcome = switch_power(fleet, entry, bmc, cluster, Power.OFF).outcome
    if outcome is not PowerOutcome.OFF:
        raise Refused(
            f"the BMC has not confirmed that {name} is powered off; no guest was changed",
            hint=pvefleet_step("check the power state", TaskCall("node.power", name, "status")),
        )
    present_note(f"{name} is powered off")
    return True
