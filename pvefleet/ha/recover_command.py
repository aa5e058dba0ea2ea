"""``ha.recover``: show why an HA resource is stuck and how to recover it, ask for a method, and run it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from pvefleet.app.change import ChangeOptions, change
from pvefleet.cluster.membership import membership
from pvefleet.cluster.reach import unread_nodes
from pvefleet.cluster.report_fields import common
from pvefleet.cluster.run import PlanReport, RunReport
from pvefleet.cluster.status import GuestState
from pvefleet.core.errors import ExitCode, Refused, UsageError
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.fleet.fleet import Fleet
from pvefleet.ha import guest_journal
from pvefleet.ha.manage_guests import RemoveGuests
from pvefleet.ha.recover_guest import RecoverGuest
from pvefleet.ha.recover_report import RecoverReport, Way
from pvefleet.ha.recover_ways import REMOVE, ways
from pvefleet.ha.stranded import READS, Stranded, reasons, stranded

_RUNS = {GuestState.RUNNING: True, GuestState.STOPPED: False}


def recover(fleet: Fleet, guest: str, *, way: str, options: ChangeOptions) -> RecoverReport | PlanReport | RunReport:
    """Recover a resource by the method *way*. Without one, show the methods and ask if there is a terminal."""
    facts = fleet.facts(*READS)
    resource = stranded(facts, guest)
    methods = ways(facts, resource)
    if not way:
        report = _report(fleet, facts, resource, methods)
        if options.plan or not methods:
            return report
        way = _asked(fleet, report)
    names = [method.name for method in methods if method.name]
    if methods and way not in names:
        raise UsageError(
            f"{way} is not a recovery option for {resource.shown}", hint=f"pass --way {' or '.join(names)}"
        )
    number = str(resource.guest.vmid)
    return change(fleet, RemoveGuests(number) if way == REMOVE else RecoverGuest(number, way), options)


def _report(fleet: Fleet, facts: ClusterFacts, one: Stranded, known: Sequence[Way]) -> RecoverReport:
    argv = guest_journal.argv(one.sid)
    journals = fleet.fan_out(
        lambda node: node.run(argv, timeout=guest_journal.SECONDS), nodes=fleet.nodes, seconds=guest_journal.SECONDS
    )
    journal_texts = {journal.node: journal.value.text for journal in journals if journal.value}
    # A node that is down is often the reason for running this command, so it must not affect the exit code.
    report_fields: Any = common(facts, unread_nodes(facts, membership(facts))) | {"exit_code": ExitCode.OK}
    return RecoverReport(
        **report_fields,
        guest=one.shown,
        state=one.state,
        node=one.guest.node,
        running=_RUNS.get(one.guest.state),
        reasons=tuple(reasons(facts, one)) if known else (),
        journal=guest_journal.troubles(journal_texts) if known else (),
        ways=tuple(known),
    )


def _asked(fleet: Fleet, report: RecoverReport) -> str:
    """Ask the operator for a recovery method. Raise Refused if there is no terminal or no method is chosen."""
    from pvefleet.ha.recover_view import ask_way

    if not fleet.environment.interactive:
        names = " or ".join(method.name for method in report.ways if method.name)
        hint = f"pass --way {names}; --plan shows the impact of each option"
        raise Refused("no recovery option was chosen; no changes were made", hint=hint)
    if chosen := ask_way(report):
        return chosen
    raise Refused("no recovery option was chosen; no changes were made")
