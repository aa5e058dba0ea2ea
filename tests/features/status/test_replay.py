"""Tests that replaying a recording reproduces every report byte for byte, as text and as JSON."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.cli.on_node import replay_fleet
from pvefleet.core.errors import UnreachableReason
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.replay import recording
from pvefleet.facts.runs.held_run import RUNS
from pvefleet.facts.section import all_sections
from pvefleet.features.guests.list_command import list_guests
from pvefleet.features.guests.listing import guest_list
from pvefleet.features.guests.selector import parse
from pvefleet.features.replication.report_command import read_log, replication_status
from pvefleet.features.replication.status import replication_report
from pvefleet.features.status.reports import status_report
from pvefleet.model.cluster import reconcile
from pvefleet.transport.environment import Environment
from tests.support.in_memory.state.replication import HOUR
from tests.support.in_memory.world import World, make_storage_world
from tests.support.scenarios.status_reports import REPORTS, render_text_and_json

EVERYTHING = frozenset(all_sections().values())


def faulty_cluster() -> World:
    """Return a cluster with findings for every report, including dead, hung, unparsable and untrusted nodes."""
    world = make_storage_world(5)
    world.add("vm:100", "pve01")
    world.vm(100, "pve01", "scsi0: local-zfs:vm-100-disk-0\n\n[s1]\ncores: 1\nsnaptime: 1794990000\n", status="running")
    world.ct(101, "pve02", "lock: backup\nmemory: 64\n")
    world.job("100-0", "pve03", synced=2 * HOUR, tried=60, fails=2, error="no space left on device")
    world.journal["pve01"] = (
        "1794990000.900000 pve01 pve-ha-crm[9]: recover service 'vm:104' from fenced node 'pve02' to node 'pve03'\n"
    )
    world.kill("pve04")
    world["pve03"].pmxcfs = "hung"
    world["pve05"].unreachable = UnreachableReason.HOST_KEY_CHANGED
    world["pve02"].overrides["quorum"] = (0, "Quorum-Informationen\n", "warned\n")
    world.cut.add(("pve01", 1))
    return world


@pytest.mark.slow
@pytest.mark.parametrize("command", REPORTS)
def test_every_report_replayed_from_a_recording_equals_the_live_report(command: str, tmp_path: Path) -> None:
    poll = faulty_cluster().poll(*all_sections().values())
    recording.save(poll, tmp_path / "rec")

    replayed = reconcile(recording.load(tmp_path / "rec", EVERYTHING))

    make = REPORTS[command]
    assert render_text_and_json(make(replayed)) == render_text_and_json(make(reconcile(poll)))


def fleet_of(directory: Path) -> Any:
    return replay_fleet(Environment({}, interactive=False), directory)


def test_a_replay_keeps_the_node_selection_of_the_recorded_command(tmp_path: Path) -> None:
    poll = faulty_cluster().poll(GUESTS, GUEST_CONFIGS, RUNS)
    recording.save(poll, tmp_path / "rec", named=["pve02"])

    replayed = list_guests(fleet_of(tmp_path / "rec"), "@all")

    assert [guest.vmid for guest in replayed.guests] == [101]
    assert replayed == guest_list(reconcile(poll), parse("@all"), ("pve02",))


def test_a_replayed_replication_status_applies_the_guest_selector(tmp_path: Path) -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02")
    world.job("101-0", "pve02")
    recording.save(world.poll(REPLICATION, GUEST_CONFIGS, HA), tmp_path / "rec")

    report = replication_status(fleet_of(tmp_path / "rec"), "101", problems=False)

    assert [row.job for row in report.jobs] == ["101-0"]


def test_a_replay_uses_the_rpo_policy_stored_in_the_recording(tmp_path: Path) -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", schedule="0/4:00", synced=2 * HOUR)
    recording.save(world.poll(REPLICATION), tmp_path / "rec", rpo_seconds=HOUR)

    fleet = fleet_of(tmp_path / "rec")
    report = replication_report(fleet.facts(REPLICATION), rpo_seconds=fleet.policy.rpo_seconds)

    assert "REP-W-0012" in {finding.code for finding in report.findings}


def test_the_full_log_of_a_replication_job_is_replayed_from_a_recording(tmp_path: Path) -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", log="start replication job\nend replication job")
    recording.save(world.poll(REPLICATION), tmp_path / "rec")
    full_log = "".join(f"2026-11-18 12:00:01 100-0: line {n}\n" for n in range(50)).encode()
    recording.add_output(tmp_path / "rec", "pve01", "replication-log-100-0", full_log)

    log = read_log(fleet_of(tmp_path / "rec"), "100-0").logs[0]

    assert (len(log.lines), log.whole, log.node) == (50, True, "pve01")


def test_replaying_an_older_recording_warns_about_a_missing_source(tmp_path: Path) -> None:
    poll = make_storage_world(2).poll(GUESTS)
    for outcome in poll.outcomes:
        assert outcome.value is not None
        outcome.value.answers.by_name.pop("members")  # type: ignore[attr-defined]
    recording.save(poll, tmp_path / "rec")

    report = status_report(reconcile(recording.load(tmp_path / "rec", frozenset())))

    assert ("OUT-W-0003", "file") in [(finding.code, finding.subject) for finding in report.findings]
