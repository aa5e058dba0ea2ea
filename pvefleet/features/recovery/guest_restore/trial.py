"""``guest.restore --test``: prove that a backup can be restored and started, without touching production."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from pvefleet.core.advice import NextStep, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding, Severity
from pvefleet.core.findings import guest_restore, restore_tests
from pvefleet.core.findings.catalogue import kind_by_code, kinds_in
from pvefleet.core.formatting import duration, listed, named, span
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane, Use
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import NothingToDo, Procedure, Traits
from pvefleet.engine.reports.runs import Details
from pvefleet.engine.steps import blocked_step
from pvefleet.facts.storage.separate_storages import SEPARATE_STORAGES
from pvefleet.features.guests.sources.trials import RESTORE_TESTS, TrialOutcome, TrialResult
from pvefleet.features.recovery.guest_restore import trial_steps
from pvefleet.features.recovery.guest_restore.trial_config import TrialPlan
from pvefleet.features.recovery.guest_restore.trial_decide import TrialDecision, TrialRequest, decide_tests
from pvefleet.features.recovery.guest_restore.vmid_rules import unknown_rules_notes
from pvefleet.model.cluster import Cluster


@dataclass(frozen=True, slots=True)
class Premise:
    """The tests in order, and each excluded guest with the code of its finding."""

    tests: tuple[TrialPlan, ...]
    blocked: tuple[tuple[int, str], ...] = ()


@dataclass(frozen=True, slots=True)
class RunRestoreTests(Procedure[Premise]):
    """Test the backups of guests, one after another. A failed test stops no other test."""

    name = "guest.restore --test"
    extra_reads = frozenset({SEPARATE_STORAGES})
    traits = Traits(
        depends_on=("zfs.datasets", "room.machinery", "room.storages"),
        stops_all=False,
        per_guest_codes=frozenset(kind.code for kind in (*kinds_in(guest_restore), *kinds_in(restore_tests))),
        status_task="guest.backups",
        next_task="runbook.drill",
    )

    request: TrialRequest
    accepted: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        guests = self.request.options.guests
        return f"test the restore of {'guest' if guests.isdecimal() else 'the guests'} {guests}"

    def detailed_summary(self, premise: Premise) -> str:
        labels = [test.label for test in premise.tests] + [f"guest {vmid}" for vmid, _ in premise.blocked]
        return f"test the restore of {named(labels, 'guest')}"

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        if outcome.done and (source := self.request.options.source):
            yield suggest(TaskCall("runbook.drill --lost", source.source))

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        yield from (finding for finding in self.request.choice.remarks if finding.severity is not Severity.INFO)
        yield from self._decide(cluster).findings

    def premise(self, cluster: Cluster) -> Premise:
        decision = self._decide(cluster)
        if not decision.tests and (blocked := list(decision.blocked.values())):
            codes = listed(list(dict.fromkeys(finding.code for finding in blocked)))
            raise Refused(f"blocked by {codes}")
        if not decision.tests:
            raise NothingToDo("no guest that can be started is selected")
        excluded = tuple((vmid, finding.code) for vmid, finding in sorted(decision.blocked.items()))
        return Premise(tuple(decision.tests), excluded)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        for test in premise.tests:
            yield Lane(trial_steps.trial_steps(test), uses=(Use(trial_steps.TASK),))
        for vmid, code in premise.blocked:
            reason = f"{kind_by_code(code).name} ({code})"
            yield Lane((blocked_step(f"blocked/{vmid}", f"test the restore of guest {vmid} (blocked)", reason),))

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:
        tested = {test.vmid for test in premise.tests}
        backups = [backup for backup in self.request.choice.backups if backup.vmid in tested]
        age = span(max(0, cluster.replication.clock - min(backup.taken for backup in backups)))
        places = list(dict.fromkeys(f"{test.storage} on {test.node}" for test in premise.tests))
        lacking = [f"{disk.key} of guest {backup.vmid}" for backup in backups for disk in backup.config.lacking]
        lines = [
            f"no existing guest is changed; the restore adds I/O load to storage {listed(places)}",
            f"the backup is {age} old" if len(backups) == 1 else f"the backups are up to {age} old",
        ]
        if lacking:
            lines.append(f"not in the backup, so not tested: {listed(lacking)}")
        if jobs := listed(self.request.jobs_for_all_guests):
            lines.append(
                f"backup job {jobs} selects all guests; if it starts during a test, it includes the test guest"
            )
        return (*lines, *unknown_rules_notes(cluster))

    def plan_details(self, premise: Premise | None, cluster: Cluster) -> Details:  # noqa: ARG002
        return Details(similar_lanes=True)

    def run_details(self, outcome: Outcome[Premise]) -> Details:
        if outcome.reverted or not outcome.observe:
            return Details()
        cluster = outcome.observe(frozenset({RESTORE_TESTS}))
        results = ((test, trial_steps.result_of(cluster, test)) for test in outcome.premise.tests)
        return Details(notes=tuple(_describe(test, result) for test, result in results if result))

    def _decide(self, cluster: Cluster) -> TrialDecision:
        return decide_tests(cluster, self.request, self.accepted)


def _describe(test: TrialPlan, result: TrialResult) -> str:
    if result.outcome is not TrialOutcome.PASSED:
        return f"{test.label}: test {result.outcome}; backup {result.archive}"
    text = f"{test.label}: test passed; restored and started in {duration(result.seconds or 0)}"
    if result.agent_seconds is None:
        return f"{text}; no guest agent, so the boot was not checked"
    return f"{text}; the guest agent answered {duration(result.agent_seconds)} later"
