"""``cluster.shutdown --emergency``: plan, confirm, hand the job to the nodes, and report while this process lives.

The engine's own start is not used, because it waits for every node, needs a writable disk and respects other leases.
The plan, the journal and the report are the engine's, so the ``run.*`` commands work as for any other run.
"""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from pvefleet.cli.change import ChangeOptions, RepeatedChange, new_run_id
from pvefleet.cli.consent import confirm_plan
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.known_standbys import known_standbys
from pvefleet.cli.next_commands import ending_with
from pvefleet.cli.registry import view_of
from pvefleet.cli.views.present import present_plan
from pvefleet.cli.views.progress import progress
from pvefleet.core.advice import pvefleet_step, run_next, suggest
from pvefleet.core.errors import ExitCode, Interrupted, PvefleetError, Refused, UsageError
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import journal_copies
from pvefleet.engine.codec import encode
from pvefleet.engine.journal import FORMAT, TAKEN, Entry, Header, merge, read_entries, read_header, taken_by
from pvefleet.engine.planning import Planned
from pvefleet.engine.reports.runs import PlanReport, RunEvent, RunReport, RunState
from pvefleet.engine.run_report import build_run_report
from pvefleet.engine.state_machine import Phase
from pvefleet.features.cluster_power.emergency.hand_over_command import Contact, Contacts
from pvefleet.features.cluster_power.emergency.order import END_NUMBER, off_step
from pvefleet.features.cluster_power.emergency.procedure import HAND_OVER_TIMEOUT, EmergencyShutdown, plan_emergency
from pvefleet.features.cluster_power.emergency.record import NodeRecord, Stage
from pvefleet.transport.environment import Environment

MIN_DEADLINE = 10
_MAX_STARTUP_SECONDS = 10.0
_OVERTIME_SECONDS = 15.0
"""Seconds after the deadline until a node that still responds is reported as failed."""
_TICK_SECONDS = 0.1


def emergency_request(fleet: Fleet, *, emergency: bool, deadline: str, auto_start: bool) -> EmergencyRequest:
    """Check the options, and return the request. Its deadline counts from the start of this process."""
    if not emergency:
        raise UsageError("--deadline requires --emergency")
    if not deadline.isdecimal() or int(deadline) < MIN_DEADLINE:
        raise UsageError(
            f"--emergency requires --deadline with a whole number of seconds, at least {MIN_DEADLINE}",
            hint=suggest(TaskCall("cluster.shutdown --emergency --deadline 300")),
        )
    if set(fleet.targets) != set(fleet.entries):
        hint = pvefleet_step("", TaskCall("node.shutdown", fleet.targets[0].name), condition="for a single node")
        raise UsageError("cluster.shutdown applies to the whole cluster", hint=hint)
    nodes = tuple(entry.name for entry in fleet.entries)
    procedure = EmergencyShutdown(nodes, int(deadline), auto_start, new_run_id(fleet), known_standbys(fleet))
    # The cap is for a script that calls the Python API after hours.
    used = min(_process_age(), _MAX_STARTUP_SECONDS, procedure.deadline / 4)
    return EmergencyRequest(procedure, fleet.environment.monotonic() - used + procedure.deadline)


def _process_age() -> float:
    with suppress(OSError, AttributeError, ValueError, IndexError):
        ticks = int(Path("/proc/self/stat").read_text().rpartition(")")[2].split()[19])
        age = time.clock_gettime(time.CLOCK_BOOTTIME) - ticks / os.sysconf("SC_CLK_TCK")
        return max(age, 0.0)
    return 1.0


@dataclass(frozen=True, slots=True)
class EmergencyRequest(RepeatedChange):
    """An emergency shutdown that must be complete at *end*, on the local monotonic clock."""

    procedure: EmergencyShutdown
    end: float

    def run(self, fleet: Fleet, options: ChangeOptions) -> PlanReport | RunReport:
        contacts = Contacts(fleet, self.procedure.extra_reads)
        cluster = contacts.facts(is_urgent=bool(options.confirm) and not options.plan)
        if not cluster.responding_nodes:
            raise next(node.error for node in cluster.nodes if node.error)
        # No finding needs to be accepted, so an --accept from a script for the regular shutdown is ignored.
        planned = plan_emergency(self.procedure, cluster)
        report = planned.report
        if options.plan:
            arguments = (token for token in sys.argv[1:] if token not in ("--plan", "--dry-run"))
            return report if report.refusals or options.quiet else ending_with(report, TaskCall("", *arguments))
        if report.refusals:
            raise Refused(
                f"refused, no changes were made: {report.reasons[0]}",
                hint=report.advice or run_next(report.next_command),
            )
        shows_plan = not (options.as_json or options.quiet)
        if shows_plan and not options.confirm:
            present_plan(report, view_of)
        confirmed = _confirm(planned, options, fleet.environment)
        # The time at the prompt must not be taken from the guests.
        end = self.end if options.confirm else fleet.environment.monotonic() + self.procedure.deadline
        run = _Run(fleet, planned, contacts, end)
        try:
            header = run.hand_over(confirmed)
            if shows_plan and options.confirm:
                # Only now, because output can block or fail.
                with suppress(PvefleetError, OSError):
                    present_plan(report, view_of)
            with progress(as_json=options.as_json, quiet=options.quiet) as on_event:
                return run.follow(header, on_event)
        except KeyboardInterrupt as error:
            raise Interrupted(
                "interrupted; the nodes that have received the shutdown continue with it",
                hint=suggest(TaskCall("run.show", self.procedure.run)),
            ) from error
        finally:
            contacts.stop()


def _confirm(planned: Planned, options: ChangeOptions, environment: Environment) -> str:
    """Return the confirmation text. A single host also accepts its own name, because it may have no cluster name."""
    report, hostnames = planned.report, tuple(planned.premise.hostnames.values())
    own_name = hostnames if len(hostnames) == 1 else ()
    if own_name and options.confirm and not (report.confirmation or options.yes):
        report = replace(report, confirmation=own_name[0])
    is_withheld = not options.quiet and (options.as_json or bool(options.confirm))
    return confirm_plan(
        report,
        yes=options.yes,
        confirm=options.confirm,
        environment=environment,
        alternatives=own_name,
        is_withheld=is_withheld,
    )


class _Run:
    """The run as the caller sees it. The nodes write the journal entries, and the caller collects them."""

    def __init__(self, fleet: Fleet, planned: Planned, contacts: Contacts, end: float) -> None:
        assert isinstance(planned.procedure, EmergencyShutdown)
        self._environment, self._planned, self._contacts, self._end = fleet.environment, planned, contacts, end
        self._procedure = planned.procedure
        self._owner = f"{self._environment.user()}@{self._environment.hostname()}"
        self._first = Entry(1, 1, self._environment.timestamp(), "", TAKEN, taken_by(RunState.DONE, self._owner))
        hostname = self._environment.hostname().partition(".")[0]
        self._is_on_node = hostname in planned.premise.hostnames.values()
        self._members = [contacts.by_name[name] for name in planned.premise.hostnames if name in contacts.by_name]

    def hand_over(self, confirmed: str) -> Header:
        """Send the job to all nodes. Once one has confirmed it, return the header of that node's run."""
        planned = self._planned
        header = Header(
            format=FORMAT,
            id=self._procedure.run,
            procedure=self._procedure.name,
            cluster=planned.facts.cluster,
            options=json.dumps(encode(self._procedure)),
            premise=json.dumps(encode(planned.premise)),
            nodes=tuple(node.name for node in planned.facts.responding_nodes),
            owner=self._owner,
            started=self._first.at,
            confirmed=confirmed,
            fingerprint=planned.facts.fingerprint,
        )
        order = replace(
            self._procedure.order(planned.premise),
            owner=self._owner,
            fingerprint=header.fingerprint.text if header.fingerprint.known else "",
            header=header.line,
            first_entry=self._first.line,
        )
        self._contacts.hand_over(order, lambda: self._end - self._environment.monotonic())
        return self._accepted_header()

    def follow(self, header: Header, on_event: Callable[[RunEvent], None]) -> RunReport:
        """Report the nodes' progress until they are off, and return the report."""
        now = self._environment.timestamp
        steps = {step.id: step.title for step in self._planned.report.steps}
        summary = self._procedure.summary
        on_event(RunEvent("begun", header.id, now(), title=header.procedure, count=len(steps), summary=summary))
        self._keep_locally(header, [self._first] if header.id == self._procedure.run else [], is_first=True)
        known: set[Entry] = set()
        shown: set[tuple[str, str]] = set()
        while True:
            records = self._contacts.records()
            new = [entry for entry in merge(map(_entries, records)) if entry not in known]
            known.update(new)
            self._keep_locally(header, new)
            for entry in new:
                key = (entry.step, entry.phase)
                if entry.step in steps and entry.phase != Phase.RESULT and key not in shown:
                    shown.add(key)
                    event = RunEvent("step", header.id, entry.at, entry.step, steps[entry.step], entry.phase, entry.why)
                    on_event(replace(event, number=list(steps).index(entry.step) + 1, count=len(steps)))
            if self._has_ended(records) or self._environment.monotonic() >= self._end + _OVERTIME_SECONDS:
                break
            self._environment.pause(_TICK_SECONDS)
        failures = self._failures(records)
        self._keep_locally(header, failures)
        joined = "this shutdown was already in progress; it kept its options and used the earlier of the two deadlines"
        notes = () if header.id == self._procedure.run else (joined,)
        entries = merge([(self._first, *known, *failures)])
        report = build_run_report(header, entries, self._planned.lanes, self._procedure, notes=notes)
        on_event(RunEvent("ended", header.id, now(), title=header.procedure, phase=report.state))
        return replace(report, findings=self._planned.report.findings)

    def _accepted_header(self) -> Header:
        end = max(self._end, self._environment.monotonic() + HAND_OVER_TIMEOUT)
        while not any(contact.run for contact in self._members):
            if self._environment.monotonic() >= end or all(contact.is_wrong_host for contact in self._members):
                reasons = "; ".join(f"{peer.node.name}: {peer.error or 'no response'}" for peer in self._members)
                raise NoNodeConfirmed(f"no node has confirmed the shutdown: {reasons}", hint="run the command again")
            self._environment.pause(_TICK_SECONDS)
        accepted = [contact for contact in self._members if contact.run]
        chosen = next((contact for contact in accepted if contact.run == self._procedure.run), accepted[0])
        if not chosen.header:
            raise Refused(f"run {chosen.run} was resumed and is already shutting the cluster down")
        return read_header(chosen.header)

    def _participants(self, records: Sequence[NodeRecord]) -> list[Contact]:
        names = {*(record.node for record in records), *self._planned.premise.boots}
        return [contact for contact in self._members if contact.run or contact.node.name in names]

    def _has_ended(self, records: Sequence[NodeRecord]) -> bool:
        """Check that no node responds any more. A caller on a node must print its report before that."""
        going = {record.node for record in records if record.stage >= Stage.POWERING_OFF}
        return all(
            contact.is_unresponsive or contact.is_wrong_host or (self._is_on_node and contact.node.name in going)
            for contact in self._participants(records)
        )

    def _failures(self, records: Sequence[NodeRecord]) -> list[Entry]:
        """Return journal entries for the nodes whose power-off is unconfirmed, and an entry that closes the run."""
        going = {record.node for record in records if record.stage >= Stage.POWERING_OFF}
        reasons = {}
        for contact in self._participants(records):
            name = contact.node.name
            if name not in going:
                lost = "contact was lost before the node reported its power-off"
                reasons[name] = contact.error or (lost if contact.is_unresponsive else "the job did not finish")
            elif not (contact.is_unresponsive or self._is_on_node):
                reasons[name] = "the node still responds after the deadline"
        at = self._environment.timestamp()
        entries = [
            Entry(1, END_NUMBER + number, at, off_step(name), Phase.STUCK, why)
            for number, (name, why) in enumerate(reasons.items(), 1)
        ]
        return [*entries, Entry(1, 2 * END_NUMBER, at, "", RunState.PARTLY)] if entries else []

    def _keep_locally(self, header: Header, entries: Sequence[Entry], *, is_first: bool = False) -> None:
        """Write the local copy of the journal, if that is possible."""
        with suppress(OSError, UsageError):
            directory = self._environment.state_directory() / "runs"
            if is_first:
                journal_copies.write_header(directory, header)
            if entries:
                journal_copies.append_entries(directory, header.id, entries)


class NoNodeConfirmed(PvefleetError):
    """The job was sent, but it is unknown whether any node has started it."""

    exit_code = ExitCode.OUTCOME_UNKNOWN


def _entries(record: NodeRecord) -> tuple[Entry, ...]:
    return read_entries("\n".join(record.entries))
