"""A finding from a new fact needs a section, a finding kind and a check, and no other change."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.on_node import replay_fleet
from pvefleet.core.advice import native_step
from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.core.findings.kind import Kind
from pvefleet.engine.demands import missing_from, reads_of
from pvefleet.facts.advice_needs import NEEDS
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.demand import asked_by
from pvefleet.facts.guests.marks import GUEST_MARKS
from pvefleet.facts.guests.room import STORAGE_STATES, STORAGES
from pvefleet.facts.host.neighbors import NEIGHBORS
from pvefleet.facts.observation import Seen
from pvefleet.facts.runs.storage import RUN_STORAGE
from pvefleet.facts.section import ParsedSection, Section
from pvefleet.facts.sources import Answers, Source
from pvefleet.facts.storage.plugin_sharing import PLUGIN_SHARING
from pvefleet.features.guests.sources.bandwidth import BANDWIDTH_LIMITS
from pvefleet.features.status import host_health_checks
from pvefleet.features.status.check import all_checks, checked_sections
from pvefleet.features.status.check_command import run_checks
from pvefleet.features.status.health_check import HealthCheck
from pvefleet.transport.environment import Environment
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World, make_storage_world


def pools(answers: Answers) -> Seen[list[list[str]]]:
    return answers.read("example-pools", "zpool list", lambda text: [line.split() for line in text.splitlines()])


POOLS = ParsedSection("example", (Source("example-pools", "zpool list -H -o name,health", 5),), pools)
DEGRADED = Kind(
    "STO-W-0999",
    "ZFS pool is degraded",
    "Another disk failure may lose data.",
    native_step("Run on {subject}", "zpool status", node="{subject}"),
)


def pool_findings(facts: ClusterFacts) -> Iterator[Finding]:
    for node in facts.responding_nodes:
        for name, health in node[POOLS].value:
            if health != "ONLINE":
                yield DEGRADED.finding(node.name, f"pool {name} is {health}")


CHECK = HealthCheck(pool_findings, reads=(POOLS,), area="STO")


def add(check: HealthCheck, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host_health_checks, "STORAGE_CHECKS", (*host_health_checks.STORAGE_CHECKS, check))


def cluster(*, exit_status: int = 0) -> World:
    world = make_storage_world(3)
    for node in world.nodes.values():
        node.overrides["example-pools"] = (0, "rpool\tONLINE\n", "")
    world["pve02"].overrides["example-pools"] = (exit_status, "rpool\tDEGRADED\n", "")
    return world


def findings(fleet: Fleet, only: str = "STO") -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in run_checks(fleet, only=only)[1].findings]


def replay(directory: Path) -> Fleet:
    return replay_fleet(Environment({}, interactive=False), directory)


def test_a_new_check_reports_its_finding_live_and_from_a_recording(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    add(CHECK, monkeypatch)

    assert findings(replace(fleet_of(cluster()), record=tmp_path / "new")) == [(DEGRADED, "pve02")]
    assert findings(replay(tmp_path / "new")) == [(DEGRADED, "pve02")]


def undeclared_sections() -> set[Section]:
    """Return what the checks ask for and no check declares, apart from the details that only other polls read."""
    declared = checked_sections()
    facts = cluster().facts(*declared)
    asked = reads_of((partial(run, health_check) for health_check in all_checks()), facts)
    on_demand = {BANDWIDTH_LIMITS, GUEST_MARKS, NEIGHBORS, PLUGIN_SHARING, RUN_STORAGE, STORAGE_STATES, STORAGES}
    return set(missing_from(declared, asked)).difference(on_demand, *(need.sections for need in NEEDS))


def run(health_check: HealthCheck, facts) -> list[Finding]:
    return list(health_check.find(facts))


def test_every_section_that_a_health_check_asks_for_is_declared(monkeypatch: pytest.MonkeyPatch) -> None:
    assert undeclared_sections() == set()

    add(replace(CHECK, reads=()), monkeypatch)
    assert undeclared_sections() == {POOLS}


@pytest.mark.parametrize("exit_status", [1, 124])
def test_a_failed_source_of_a_new_section_is_reported_for_its_area(
    exit_status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    add(CHECK, monkeypatch)
    fleet = fleet_of(cluster(exit_status=exit_status))

    (finding,) = run_checks(fleet, only="STO")[1].findings

    assert (finding.code[:3], finding.subject) == ("OUT", "pve02")
    assert "zpool list" in finding.message
    assert findings(fleet, "SVC") == []


def test_a_recording_without_the_new_section_replays_it_as_unknown(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    run_checks(replace(fleet_of(cluster()), record=tmp_path / "old"))
    add(CHECK, monkeypatch)

    report = run_checks(replay(tmp_path / "old"), only="STO")[1]

    (finding,) = report.findings
    assert (finding.code, finding.evidence[0]) == ("OUT-W-0003", "sections not recorded: example")
    assert report.exit_code is ExitCode.WARNING


@pytest.mark.slow
def test_a_health_check_with_required_sections_asks_only_for_what_the_daily_check_reads() -> None:
    everything = make_storage_world(3).facts(*checked_sections())

    for check in (check for check in all_checks() if check.reads):
        asked = asked_by(lambda cluster, check=check: list(check.find(cluster)), everything)
        assert not {item for item in missing_from(checked_sections(), asked) if isinstance(item, Section)}, check
