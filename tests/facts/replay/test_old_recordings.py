"""A recording that lacks a section or a source replays, and the report says which facts are unknown."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.on_node import replay_fleet
from pvefleet.core.errors import ExitCode
from pvefleet.facts.quorum.corosync import SETTINGS
from pvefleet.facts.replay import recording
from pvefleet.facts.section import all_sections
from pvefleet.facts.storage.ceph import CEPH, CEPH_STOP
from pvefleet.features.corosync.checks import corosync_report
from pvefleet.features.guests.list_command import list_guests
from pvefleet.features.ha.status_command import ha_status
from pvefleet.features.replication.report_command import replication_status
from pvefleet.features.runbooks.list_show_print_command import list_runbooks
from pvefleet.features.snapshots.list_command import list_orphans, list_snapshots
from pvefleet.features.status.check_command import run_checks
from pvefleet.features.status.command import cluster_status
from pvefleet.transport.environment import Environment
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import make_storage_world
from tests.support.scenarios.status_reports import render_text_and_json

REPORTS: dict[str, Callable[[Fleet], Any]] = {
    "cluster.status": cluster_status,
    "cluster.check": lambda fleet: run_checks(fleet)[1],
    "ha.status": ha_status,
    "guest.list": lambda fleet: list_guests(fleet, "@all"),
    "snapshot.list": lambda fleet: list_snapshots(fleet, "@all"),
    "snapshot.orphans": lambda fleet: list_orphans(fleet, "@all"),
    "replication.status": lambda fleet: replication_status(fleet, "@all", problems=False),
    "runbook.list": lambda fleet: list_runbooks(fleet, "en"),
}


def replay(directory: Path) -> Fleet:
    return replay_fleet(Environment({}, interactive=False), directory)


@pytest.mark.slow
def test_check_replays_a_recording_without_ceph_and_reports_ceph_as_unknown(tmp_path: Path) -> None:
    sections = [section for section in all_sections().values() if section not in (CEPH, CEPH_STOP)]
    recording.save(make_storage_world(3).poll(*sections), tmp_path / "old")
    recording.save(make_storage_world(3).poll(*all_sections().values()), tmp_path / "new")

    old, new = (run_checks(replay(tmp_path / name))[1] for name in ("old", "new"))

    (added,) = (finding for finding in old.findings if finding not in new.findings)
    assert (added.code, added.evidence[0]) == ("OUT-W-0003", "sections not recorded: ceph")
    assert old.exit_code is ExitCode.WARNING


@pytest.mark.parametrize("command", REPORTS)
def test_a_report_replays_a_recording_that_has_only_the_base_section(command: str, tmp_path: Path) -> None:
    recording.save(make_storage_world(3).poll(), tmp_path / "old")

    report = REPORTS[command](replay(tmp_path / "old"))

    assert "OUT-W-0003" in [finding.code for finding in report.findings]
    assert report.exit_code >= ExitCode.WARNING
    assert all(render_text_and_json(report))


@pytest.mark.slow
def test_check_replays_a_recording_that_lacks_any_one_source(tmp_path: Path) -> None:
    recording.save(make_storage_world(1).poll(*all_sections().values()), tmp_path / "old")
    frame_file = tmp_path / "old/look.json"
    frame = json.loads(frame_file.read_text())
    exits = frame["nodes"][0]["exits"]
    complete = {finding.code for finding in run_checks(replay(tmp_path / "old"))[1].findings}

    added = {}
    for source in exits:
        frame["nodes"][0]["exits"] = {name: status for name, status in exits.items() if name != source}
        frame_file.write_text(json.dumps(frame))
        added[source] = {finding.code for finding in run_checks(replay(tmp_path / "old"))[1].findings} - complete

    assert added["members"] == {"OUT-W-0003"}
    unknown = {"OUT-W-0003", "REP-W-0022"}
    assert {source: codes for source, codes in added.items() if codes - unknown} == {}


def test_status_can_be_recorded_when_it_reads_the_guest_configurations_as_well(tmp_path: Path) -> None:
    world = make_storage_world(3)
    world.vm(100, "pve01", "scsi0: local-zfs:vm-100-disk-0\n")
    world.job("100-0", "pve02")
    world["pve01"].overrides["replication-disks"] = (0, "rpool\n", "")
    snapshot = "rpool/data/vm-100-disk-0@__replicate_100-0_1794990000__\n"
    world["pve02"].overrides["replication-held"] = (0, snapshot, "")

    live = cluster_status(replace(fleet_of(world), record=tmp_path / "rec"))

    assert (tmp_path / "rec/pve01/guest-configs.out").exists()
    assert cluster_status(replay(tmp_path / "rec")) == live


def test_corosync_report_does_not_take_unrecorded_settings_for_drift() -> None:
    facts = replay(Path(__file__).parents[3] / "docs/recordings/healthy").facts(SETTINGS)

    report = corosync_report(facts)

    assert (report.drift, [finding.code for finding in report.findings]) == ((), ["OUT-W-0003"])


def test_guest_list_does_not_blame_the_nodes_for_unrecorded_guest_configurations() -> None:
    report = list_guests(replay(Path(__file__).parents[3] / "docs/recordings/healthy"), "@all")

    assert report.guests
    assert ([finding.code for finding in report.findings], report.exit_code) == (["OUT-W-0003"], ExitCode.WARNING)
