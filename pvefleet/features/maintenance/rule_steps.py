"""Steps that suspend an HA rule for a drain, and restore it.

A rule is restored only after HA has brought its guests back. If two guests that a rule keeps apart still share a node,
the CRM moves the one whose ID sorts first, which need not be the one that was drained.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from pvefleet.core.comments import CommentAction, CommentOwner, withhold
from pvefleet.core.findings.drain import RULE_SUSPENDED
from pvefleet.core.findings.ha import RULE_MOVES_GUEST_TO_UNFIT_NODE
from pvefleet.core.perl_text import escape_rule_comment
from pvefleet.engine.commands import Command
from pvefleet.engine.comment_commands import with_comments
from pvefleet.engine.consequences import Consequences
from pvefleet.engine.expected_findings import Expected
from pvefleet.engine.steps import ActionStep, OnResume, Remedy, Revert, VerificationStep
from pvefleet.engine.transfer_watch import ALL_MIGRATIONS
from pvefleet.features.ha.estimate import estimate_placement, move_findings
from pvefleet.features.ha.forecast import OutcomeKind
from pvefleet.features.ha.suspended_rules import SuspendedRule, is_suspended, split_comment, with_suspended
from pvefleet.features.maintenance.checks import repeated_migration_failure
from pvefleet.features.maintenance.drain_plan import DrainPlan
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.rule_conflicts import Constraint
from pvefleet.model.ha.rules import all_constraints
from pvefleet.model.ha.state import HaModel
from pvefleet.model.verdict import MET, Check, Verdict, failed_permanently, unmet

_COMMAND_TIMEOUT = 30.0
_STEP_TIMEOUT = 30.0
RETURN_TIMEOUT = 1800.0
"""The default for the seconds in which HA brings the guests of a rule back."""


def suspend_step(rule: SuspendedRule, drain: DrainPlan, *, restored_in_lane: bool) -> ActionStep:
    """Return the step that suspends *rule* for a drain. ``run.undo`` and ``run.clean`` restore the rule."""
    node, pve_name, through = drain.node, drain.pve_names[drain.node], drain.through
    restore, _ = restore_steps(rule, node, pve_name, through, drain.within)
    option = "--restricted=0" if rule.is_group else "--disable=1"
    gate: tuple[Check, ...] = (
        partial(cluster_health.is_pmxcfs_writable, node=through),
        partial(_is_unchanged, rule=rule),
    )
    command = _set(rule, through, option, _comment_option(rule, rule.marked_comment(pve_name)))
    return ActionStep(
        id=f"suspend/{node}/{rule.name}",
        title=f"suspend {rule.label}, which keeps guests from leaving {node}",
        gate=gate,
        act=(command,),
        consequences=Consequences(changes_ha=partial(_with_rule, rule=rule, suspended=True)),
        done=(partial(_has_been_suspended, rule=rule),),
        timeout=_STEP_TIMEOUT,
        expects=(Expected((RULE_SUSPENDED,), rule.name, restore.id),),
        revert=Revert.in_lane(restore) if restored_in_lane else Revert.on_abort(restore),
        remedy=_retry_with_resources(rule, gate, command),
    )


def restore_steps(
    rule: SuspendedRule,
    node: str,
    pve_name: str,
    through: str,
    return_timeout: float = RETURN_TIMEOUT,
    *,
    first_gate: Sequence[Check] = (),
    atomic: bool = False,
) -> tuple[ActionStep, VerificationStep]:
    """Return the step that restores *rule* and its comment, and the step that waits until HA has applied it.

    The restored rule moves guests if the drained ones did not fail back.
    """
    options = ["--restricted=1"] if rule.is_group else ["--strict=1"] if rule.was_group else []
    deleted = [*(() if options else ("disable",)), *(() if rule.own_comment else ("comment",))]
    options += [_comment_option(rule, rule.own_comment)] if rule.own_comment else []
    options += ["--delete", ",".join(deleted)] if deleted else []
    gate: tuple[Check, ...] = (
        partial(cluster_health.is_pmxcfs_writable, node=through),
        partial(_is_safe_to_restore, rule=rule),
    )
    command = _set(rule, through, *options)
    restore = ActionStep(
        id=f"restore/{node}/{rule.name}",
        title=f"restore {rule.label}",
        gate=(*first_gate, *gate),
        gate_timeout=return_timeout,
        gate_transfers=ALL_MIGRATIONS,
        act=(command,),
        consequences=Consequences(changes_ha=partial(_with_rule, rule=rule, suspended=False)),
        done=(partial(_has_been_restored, rule=rule, pve_name=pve_name),),
        timeout=_STEP_TIMEOUT,
        atomic=atomic,
        remedy=_retry_with_resources(rule, gate, command),
    )
    wait = VerificationStep(
        id=f"placed/{node}/{rule.name}",
        title=f"wait until HA has applied {rule.label}",
        done=(partial(_guests_are_placed, rule=rule),),
        timeout=return_timeout,
        transfers=ALL_MIGRATIONS,
        on_resume=OnResume.TRUST_JOURNAL,
    )
    return restore, wait


def _with_rule(_cluster: Cluster, ha: HaModel, *, rule: SuspendedRule, suspended: bool) -> HaModel:
    return with_suspended(ha, (rule,), suspended=suspended)


def _retry_with_resources(rule: SuspendedRule, gate: tuple[Check, ...], command: Command) -> Remedy | None:
    """Return a second attempt at *command*, for the releases that reject a change without the rule's resources.

    The first attempt omits the resources, because the operator may change them while the rule is suspended.
    """
    if rule.is_group or not rule.resources_option:
        return None
    return Remedy(
        f"repeat the change of {rule.label} with its resources",
        gate=(*gate, partial(_has_planned_resources, rule=rule)),
        act=(replace(command, argv=(*command.argv, *rule.resources_option)),),
    )


def _has_planned_resources(cluster: Cluster, *, rule: SuspendedRule) -> Verdict:
    is_same = cluster.ha.resources_option(rule.name) == rule.resources_option
    return MET if is_same else unmet(f"the resources of {rule.label} were changed outside this run")


def _comment_option(rule: SuspendedRule, comment: str) -> str:
    return f"--comment={comment if rule.is_group else escape_rule_comment(comment)}"


def _set(rule: SuspendedRule, through: str, *options: str) -> Command:
    verb = ("groupset",) if rule.is_group else ("rules", "set", rule.type)
    owner = CommentOwner.GROUP if rule.is_group else CommentOwner.RULE
    command = Command(through, ("ha-manager", *verb, rule.name, *options), _COMMAND_TIMEOUT)
    return with_comments(command, CommentAction.KEEP, owner, (rule.name,)) if rule.has_comment else command


def _configured(view: HaModel, rule: SuspendedRule) -> Constraint | None:
    return next((entry for entry in all_constraints(view) if (entry.name, entry.type) == (rule.name, rule.type)), None)


def _is_unchanged(cluster: Cluster, *, rule: SuspendedRule) -> Verdict:
    """Check that the rule is in force, and that restoring it would not delete a new comment."""
    view = cluster.ha
    current = _configured(view, rule)
    if current is None:
        return unmet(f"{rule.label} was not found")
    changed = (
        is_suspended(view, rule) or withhold(split_comment(current.comment)[1], rule.own_comment) != rule.own_comment
    )
    return unmet(f"{rule.label} was changed outside this run") if changed else MET


def _has_been_suspended(cluster: Cluster, *, rule: SuspendedRule) -> Verdict:
    view = cluster.ha
    current = _configured(view, rule)
    if current is None:
        return unmet(f"{rule.label} was not found")
    marked = split_comment(current.comment)[0]
    return MET if marked and is_suspended(view, rule) else unmet(f"{rule.label} has not been suspended")


def _has_been_restored(cluster: Cluster, *, rule: SuspendedRule, pve_name: str) -> Verdict:
    """Check that the rule is in force without a marker, unless it was removed, or suspended for another node since."""
    view = cluster.ha
    if (view.groups.or_none if rule.is_group else view.rules.or_none) is None:
        return unmet("the HA configuration could not be read")
    current = _configured(view, rule)
    if current is None:
        return MET
    marked_for = split_comment(current.comment)[0]
    still_suspended = marked_for == pve_name if marked_for else is_suspended(view, rule)
    return unmet(f"{rule.label} is still suspended") if still_suspended else MET


def _guests_are_placed(cluster: Cluster, *, rule: SuspendedRule) -> Verdict:
    """Check that HA is not moving any of the rule's guests, and is not about to."""
    view = cluster.ha
    current = _configured(view, rule)
    if (view.groups.or_none if rule.is_group else view.rules.or_none) is None or view.manager is None:
        return unmet("the HA configuration or the CRM status could not be read")
    moves_guests = view.has_active_master and not view.manager.disarm
    outcomes = estimate_placement(cluster, view).outcomes if moves_guests else {}
    for sid in current.resources if current else ():
        service, outcome = view.services.get(sid), outcomes.get(sid)
        if service and outcome and (service.target or outcome.kind is OutcomeKind.MOVES):
            if errors := repeated_migration_failure(cluster, service):
                return failed_permanently(f"HA has failed twice to migrate {sid}: {', '.join(errors)}", undone=True)
            return unmet(f"HA has not finished moving {sid} to {service.target or outcome.target}")
    return MET


def _is_safe_to_restore(cluster: Cluster, *, rule: SuspendedRule) -> Verdict:
    """Check that HA has finished moving the rule's guests, and that the rule sends none to a node that is unfit."""
    if not (placed := _guests_are_placed(cluster, rule=rule)).met:
        return placed
    view = cluster.ha
    for finding in move_findings(cluster, view, with_suspended(view, (rule,), suspended=False)):
        if finding.code == RULE_MOVES_GUEST_TO_UNFIT_NODE:
            return failed_permanently(f"{rule.label} stays suspended, because {finding.message}")
        return unmet(finding.message)
    return MET
