"""``ha.recover``: show why an HA resource is stuck and how to recover it, ask for a method, and run it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from pvefleet.cli.change import ChangeOptions, run_change
from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import ExitCode, Refused, UsageError
from pvefleet.engine.reports.runs import PlanReport, RunReport
from pvefleet.features.ha import guest_journal
from pvefleet.features.ha.manage_resources import RemoveGuests
from pvefleet.features.ha.recover import RecoverGuest
from pvefleet.features.ha.recover_diagnosis import (
    READS,
    StuckResource,
    diagnose_resource,
    repairs_before_start,
    stuck_reasons,
)
from pvefleet.features.ha.recover_methods import REMOVE, recovery_methods
from pvefleet.features.ha.recover_report import HaRecoveryMethod, RecoverReport
from pvefleet.features.ha.status_findings import manager_findings
from pvefleet.features.reporting.fields import common_fields
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.nodes.unreachable import unreachable_node_findings

_RUNS = {GuestState.RUNNING: True, GuestState.STOPPED: False}


def recover_resource(
    fleet: Fleet, guest: str, *, way: str, options: ChangeOptions
) -> RecoverReport | PlanReport | RunReport:
    """Recover a resource by the method *way*. Without one, show the methods and ask if there is a terminal."""
    cluster = fleet.facts(*READS)
    resource = diagnose_resource(cluster, guest)
    methods = recovery_methods(cluster, resource)
    if not way:
        report = _report(fleet, cluster, resource, methods)
        if options.plan or not methods:
            return report
        way = _ask_for_method(fleet, report)
    names = [method.name for method in methods if method.name]
    if methods and way not in names:
        raise UsageError(
            f"{way} is not a recovery option for {resource.label}", hint=f"pass --way {' or '.join(names)}"
        )
    number = str(resource.guest.vmid)
    return run_change(fleet, RemoveGuests(number) if way == REMOVE else RecoverGuest(number, way), options)


def _report(
    fleet: Fleet, cluster: Cluster, resource: StuckResource, methods: Sequence[HaRecoveryMethod]
) -> RecoverReport:
    argv = guest_journal.journalctl_argv(resource.sid)
    journals = fleet.fan_out(
        lambda node: node.run(argv, timeout=guest_journal.JOURNAL_TIMEOUT),
        nodes=fleet.nodes,
        seconds=guest_journal.JOURNAL_TIMEOUT,
    )
    journal_texts = {journal.node: journal.value.text for journal in journals if journal.value}
    findings = [*manager_findings(cluster), *unreachable_node_findings(cluster, cluster.membership)]
    # A node that is down is often the reason for running this command, so it must not affect the exit code.
    report_fields: Any = common_fields(cluster, findings) | {"exit_code": ExitCode.OK}
    return RecoverReport(
        **report_fields,
        guest=resource.label,
        state=resource.state,
        node=resource.guest.node,
        running=_RUNS.get(resource.guest.state),
        reasons=tuple(stuck_reasons(cluster, resource)) if methods else (),
        journal=guest_journal.recent_errors(journal_texts) if methods else (),
        ways=tuple(methods),
        repairs=repairs_before_start(cluster, resource),
    )


def _ask_for_method(fleet: Fleet, report: RecoverReport) -> str:
    """Ask the operator for a recovery method. Raise Refused if there is no terminal or no method is chosen."""
    from pvefleet.features.ha.recover_view import ask_recovery_method

    if not fleet.environment.interactive:
        names = " or ".join(method.name for method in report.ways if method.name)
        hint = f"pass --way {names}; --plan shows the impact of each option"
        raise Refused("no recovery option was chosen; no changes were made", hint=hint)
    if chosen := ask_recovery_method(report):
        return chosen
    raise Refused("no recovery option was chosen; no changes were made")
