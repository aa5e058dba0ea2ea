"""Any report can be made again from a recording, byte for byte: as text and as JSON."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.app.on_node import replay_fleet
from pvefleet.core.errors import UnreachableReason
from pvefleet.facts import cluster, recording
from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.ha import HA
from pvefleet.facts.replication import REPLICATION
from pvefleet.facts.section import all_sections
from pvefleet.fleet.environment import Environment
from pvefleet.guests.list_command import list_guests
from pvefleet.guests.listing import guest_list
from pvefleet.guests.selector import parse
from pvefleet.replication.log_command import read_log
from pvefleet.replication.status_and_list import replication_report
from pvefleet.replication.status_command import replication_status
from pvefleet.status.reports import status_report
from tests.support.replication_world import HOUR
from tests.support.scenarios.status_replay import REPORTS, Cluster, printed

EVERYTHING = frozenset(all_sections().values())


def troubled() -> Cluster:
    """A cluster with something to say in every report: dead, hung, unreadable and refusing nodes among it."""
    world = Cluster(5)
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
def test_a_report_of_a_recording_is_the_report_itself(command: str, tmp_path: Path) -> None:
    look = troubled().look(*all_sections().values())
    recording.save(look, tmp_path / "rec")

    again = cluster.assemble(recording.load(tmp_path / "rec", EVERYTHING))

    make = REPORTS[command]
    assert printed(make(again)) == printed(make(cluster.assemble(look)))


def fleet_of(folder: Path) -> Any:
    return replay_fleet(Environment({}, interactive=False), folder)


def test_the_nodes_that_were_named_are_those_of_the_replay(tmp_path: Path) -> None:
    look = troubled().look(GUESTS, GUEST_CONFIGS)
    recording.save(look, tmp_path / "rec", named=["pve02"])

    again = list_guests(fleet_of(tmp_path / "rec"), "@all")

    assert [guest.vmid for guest in again.guests] == [101]
    assert again == guest_list(cluster.assemble(look), parse("@all"), ("pve02",))


def test_a_replay_shows_the_jobs_of_the_guests_that_are_asked_for(tmp_path: Path) -> None:
    world = Cluster(3)
    world.job("100-0", "pve02")
    world.job("101-0", "pve02")
    recording.save(world.look(REPLICATION, GUEST_CONFIGS, HA), tmp_path / "rec")

    report = replication_status(fleet_of(tmp_path / "rec"), "101", problems=False)

    assert [row.job for row in report.jobs] == ["101-0"]


def test_the_policy_that_held_then_holds_again(tmp_path: Path) -> None:
    world = Cluster(3)
    world.job("100-0", "pve02", schedule="0/4:00", synced=2 * HOUR)
    recording.save(world.look(REPLICATION), tmp_path / "rec", rpo_seconds=HOUR)

    fleet = fleet_of(tmp_path / "rec")
    report = replication_report(fleet.facts(REPLICATION), rpo_seconds=fleet.policy.rpo_seconds)

    assert "REP-W-0012" in {one.code for one in report.findings}


def test_the_whole_log_of_one_job_is_kept_beside_the_look(tmp_path: Path) -> None:
    world = Cluster(3)
    world.job("100-0", "pve02", log="start replication job\nend replication job")
    recording.save(world.look(REPLICATION), tmp_path / "rec")
    whole = "".join(f"2026-11-18 12:00:01 100-0: line {n}\n" for n in range(50)).encode()
    recording.add_output(tmp_path / "rec", "pve01", "replication-log-100-0", whole)

    log = read_log(fleet_of(tmp_path / "rec"), "100-0").logs[0]

    assert (len(log.lines), log.whole, log.node) == (50, True, "pve01")


def test_a_recording_of_an_older_version_lacks_a_source_and_says_so(tmp_path: Path) -> None:
    look = Cluster(2).look(GUESTS)
    for outcome in look.outcomes:
        assert outcome.value is not None
        outcome.value.answers.by_name.pop("members")  # type: ignore[attr-defined]
    recording.save(look, tmp_path / "rec")

    report = status_report(cluster.assemble(recording.load(tmp_path / "rec", frozenset())))

    assert ("OUT-W-0003", "file") in [(one.code, one.subject) for one in report.findings]
