"""Code that needs the value of an unread source ends as "unknown": in a check, a plan, a run and a report."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import ClassVar

import pytest

from pvefleet.core.advice import NextStep, remark
from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.core.findings.output import SAFETY_SOURCE_UNREAD, SOURCE_UNREAD
from pvefleet.core.findings.storage import STORAGE_NOT_ONLINE
from pvefleet.engine import planning, runs
from pvefleet.engine.commands import Command
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.steps import ActionStep
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.marks import GUEST_MARKS
from pvefleet.facts.guests.replication import REPLICATION, STORAGES_SOURCE
from pvefleet.facts.pve.ha import HA
from pvefleet.features.guests import providers
from pvefleet.features.guests.steps.guest_marks import is_free_to_change
from pvefleet.features.guests.steps.provider_gate import with_provider_gate
from pvefleet.features.maintenance.node_steps import no_stale_import_on_targets
from pvefleet.features.status.health_check import HealthCheck
from pvefleet.model.verdict import MET, Verdict, first_unmet
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for

FAILED = (2, "", "Input/output error")
WHY = "/etc/pve/ha on pve02 could not be read: Input/output error"


def world_without(source: str, *nodes: str) -> World:
    world = World(3)
    for name in nodes or world.nodes:
        world[name].overrides[source] = FAILED
    return world


def needs_ha_files(facts: ClusterFacts) -> Verdict:
    assert facts.node("pve02")[HA].files.value
    return MET


def findings_that_need_ha_files(facts: ClusterFacts) -> Iterator[Finding]:
    yield replace(STORAGE_NOT_ONLINE.finding("nas", "found first", node="pve01"), acceptable=False)
    needs_ha_files(facts)


@dataclass(frozen=True, slots=True)
class NoPremise:
    pass


@dataclass(frozen=True, slots=True)
class Example(Procedure[NoPremise]):
    """Reads the HA files of pve02 in the member *reads_in*."""

    name: ClassVar[str] = "test.example"
    summary = "run an example"

    reads_in: str

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        if self.reads_in == "findings":
            yield from findings_that_need_ha_files(facts)

    def premise(self, facts: ClusterFacts) -> NoPremise:
        if self.reads_in == "premise":
            needs_ha_files(facts)
        return NoPremise()

    def lanes(self, _premise: NoPremise) -> Iterator[Lane]:
        verdicts = iter((Verdict(False, "not yet"),) * 3)
        yield Lane((replace(example_step(), done=(lambda _: next(verdicts, MET),)),))

    def advice(self, outcome: Outcome[NoPremise]) -> Iterator[NextStep]:
        if outcome.observe:
            yield remark(needs_ha_files(outcome.observe(frozenset({HA}))).why)


def example_step(**fields: str) -> ActionStep:
    act = (Command("pve01", ("systemctl", "start", "example"), 5.0),)
    return ActionStep(id="example", title="example", gate=(), act=act, done=(needs_ha_files,), timeout=5.0, **fields)


def test_a_check_is_not_met_and_names_the_source_and_its_node() -> None:
    verdict = first_unmet((needs_ha_files,), world_without("ha-files", "pve02").facts(HA))

    assert verdict == Verdict(False, WHY)
    assert first_unmet((needs_ha_files,), World(3).facts(HA)).met


def test_a_plan_keeps_its_earlier_findings_and_is_refused() -> None:
    report = planning.plan(Example("findings"), world_without("ha-files", "pve02").facts(HA), ()).report

    assert report.exit_code == ExitCode.REFUSED
    messages = {finding.code: finding.message for finding in report.findings}
    assert (messages[STORAGE_NOT_ONLINE], messages[SAFETY_SOURCE_UNREAD]) == ("found first", WHY)


def test_a_plan_whose_premise_is_unknown_is_refused() -> None:
    report = planning.plan(Example("premise"), world_without("ha-files", "pve02").facts(HA), ()).report

    assert (report.exit_code, report.refusals) == (ExitCode.REFUSED, (WHY,))


def test_a_finished_run_is_reported_although_its_advice_needs_an_unread_source(tmp_path: Path) -> None:
    stage = Stage(tmp_path, world_without("ha-files", "pve02"))
    stage.ignore("^systemctl start")
    context = stage.process("one").run_context()

    report = runs.start(
        planning.plan(Example("advice"), facts_for(Example("advice"), context), ()), context, "20261121-032104-0001"
    )

    assert report.exit_code == ExitCode.OK
    assert any("this advice may be incomplete: /etc/pve/ha could not be read" in note for note in report.notes)


def test_a_health_check_keeps_its_earlier_findings_and_reports_the_source() -> None:
    found = HealthCheck(findings_that_need_ha_files, reads=(HA,)).run(world_without("ha-files", "pve02").facts(HA))

    assert [(finding.code, finding.subject) for finding in found] == [
        (STORAGE_NOT_ONLINE, "nas"),
        (SOURCE_UNREAD, "pve02"),
    ]


def test_maintenance_mode_is_refused_if_it_is_unknown_which_guests_would_leave() -> None:
    gate = (partial(no_stale_import_on_targets, node="pve01"),)

    assert first_unmet(gate, World(3).facts(GUESTS, HA)).met
    assert first_unmet(gate, world_without("vmlist").facts(GUESTS, HA)).why == "the guest list could not be read"


@pytest.mark.parametrize("removable", [(), ("snapshot-delete",)])
def test_a_lock_is_not_taken_for_stale_while_the_running_tasks_are_unread(removable: tuple[str, ...]) -> None:
    world = world_without("guest-tasks")
    world.vm(100, "pve01", "lock: snapshot-delete\n")

    verdict = is_free_to_change(world.facts(GUEST_MARKS), node="pve01", vmid=100, removable_locks=removable)

    assert (verdict.met, verdict.final) == (False, False)
    assert "the running tasks on pve01 could not be read" in verdict.why


def test_a_node_is_not_stopped_while_it_is_unknown_which_storages_it_provides() -> None:
    world = world_without(STORAGES_SOURCE.name)

    step = with_provider_gate(example_step(stops_node="pve01"), world.facts(*providers.READS, HA), ())

    assert "storage.cfg or the guest list could not be read" in first_unmet(step.gate, world.facts(REPLICATION)).why


def test_a_check_names_the_node_also_if_its_answer_is_derived_from_the_source() -> None:
    cluster = world_without("ha-files", "pve02").facts(HA)

    verdict = first_unmet((lambda facts: facts.node("pve02").ha_files.map(bool).value,), cluster)

    assert " on pve02 could not be read" in verdict.why
