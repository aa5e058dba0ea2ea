"""``ha.recover``: shows why HA does no more for a guest and the ways out, asks for one, and goes it."""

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
    """Lead a guest out of trouble by a *way*; without one show all, and ask where there is a terminal."""
    facts = fleet.facts(*READS)
    one = stranded(facts, guest)
    known = ways(facts, one)
    if not way:
        report = _report(fleet, facts, one, known)
        if options.plan or not known:
            return report
        way = _asked(fleet, report)
    named = [one.name for one in known if one.name]
    if known and way not in named:
        raise UsageError(f"{way} is not a recovery option for {one.shown}", hint=f"pass --way {' or '.join(named)}")
    number = str(one.guest.vmid)
    return change(fleet, RemoveGuests(number) if way == REMOVE else RecoverGuest(number, way), options)


def _report(fleet: Fleet, facts: ClusterFacts, one: Stranded, known: Sequence[Way]) -> RecoverReport:
    argv = guest_journal.argv(one.sid)
    journals = fleet.fan_out(
        lambda node: node.run(argv, timeout=guest_journal.SECONDS), nodes=fleet.nodes, seconds=guest_journal.SECONDS
    )
    said = {journal.node: journal.value.text for journal in journals if journal.value}
    # A dead node is why one asks, and no reason to fail.
    whole: Any = common(facts, unread_nodes(facts, membership(facts))) | {"exit_code": ExitCode.OK}
    return RecoverReport(
        **whole,
        guest=one.shown,
        state=one.state,
        node=one.guest.node,
        running=_RUNS.get(one.guest.state),
        reasons=tuple(reasons(facts, one)) if known else (),
        journal=guest_journal.troubles(said) if known else (),
        ways=tuple(known),
    )


def _asked(fleet: Fleet, report: RecoverReport) -> str:
    """Return the way that somebody chooses on the terminal; raise Refused where nobody does."""
    from pvefleet.ha.recover_view import ask_way

    if not fleet.environment.interactive:
        names = " or ".join(way.name for way in report.ways if way.name)
        hint = f"pass --way {names}; --plan shows the impact of each option"
        raise Refused("no recovery option was chosen; no changes were made", hint=hint)
    if way := ask_way(report):
        return way
    raise Refused("no recovery option was chosen; no changes were made")
