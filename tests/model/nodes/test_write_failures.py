"""A full root disk and a pmxcfs that rejects writes, with the journal of a real node that was reset for that reason."""

from __future__ import annotations

import os
import shlex
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.finding import Severity
from pvefleet.engine import planning
from pvefleet.facts.observation import Seen
from pvefleet.facts.pve.database_error import DATABASE_ERROR
from pvefleet.features.ha.status_command import ha_status
from pvefleet.features.snapshots.create import CreateSnapshots
from pvefleet.features.status.command import cluster_status
from tests.support.fleets import fleet_of
from tests.support.in_memory.state.default_usage import root_disk
from tests.support.in_memory.world import World
from tests.support.local_sources import run_sources
from tests.support.outages import OutageWorld
from tests.support.plans import facts_for
from tests.support.real_kernel import default_installation, fail_database, journal_of, output_of

ERROR = "commit transaction failed: database or disk is full"
IMMINENT = "the HA watchdog is armed, so a reset is imminent"


def standalone_with_ha() -> World:
    world = World(1)
    world["pve01"].corosync = "absent"
    world.add("ct:101", "pve01")
    return world


def problems(world: World) -> dict[str, str]:
    """Return the messages of the warnings and critical findings, which both reports must share."""
    status, ha = (
        {finding.code: finding.message for finding in report.findings if finding.severity is not Severity.INFO}
        for report in (cluster_status(fleet_of(world)), ha_status(fleet_of(world)))
    )
    assert status == ha
    return status


def test_a_healthy_standalone_node_with_ha_has_no_problem() -> None:
    assert problems(standalone_with_ha()) == {}


def test_a_full_root_disk_with_an_armed_watchdog_is_critical() -> None:
    world = standalone_with_ha()
    world["pve01"].overrides["root-disk"] = root_disk(free=0)

    assert problems(world) == {"STO-E-0008": f"pve01: the root disk has 0 B free; {IMMINENT}"}


def test_a_full_root_disk_without_an_armed_watchdog_is_a_warning() -> None:
    world = World(3)
    world["pve01"].overrides["root-disk"] = root_disk(free=0)

    assert [finding.code for finding in cluster_status(fleet_of(world)).findings] == ["STO-W-0001"]


def test_pmxcfs_rejects_writes_until_it_is_restarted_although_the_disk_has_space() -> None:
    world = standalone_with_ha()

    fail_database(world)
    assert problems(world) == {"PMX-E-0007": f"pmxcfs on pve01 rejects all writes to /etc/pve; {IMMINENT}"}

    fail_database(world, pid=3000)
    assert problems(world) == {}


def test_a_standalone_node_reports_an_unresponsive_lrm_with_an_armed_watchdog() -> None:
    world = standalone_with_ha()
    world.ha.lrm_ages["pve01"] = 41

    assert problems(world) == {"HAV-E-0002": f"the LRM on pve01 has not updated its status for 41 s; {IMMINENT}"}


def test_a_plan_is_refused_on_a_node_whose_pmxcfs_rejects_writes() -> None:
    world, procedure = default_installation(), CreateSnapshots("101", "two")
    fail_database(world)
    facts = facts_for(procedure, world)

    report = planning.plan(procedure, facts, ()).report

    assert report.refusals == ("PMX-E-0007:pve01",)
    assert report.blocking_findings[0].advice[-1].command == "systemctl restart pve-cluster"


def test_node_why_names_the_full_disk_behind_a_fence() -> None:
    lines = journal_of("root-disk-full", "journalctl -q -b -1")
    world = OutageWorld().reboot([(when - lines[-1][0], program, message) for when, program, message in lines])

    verdict = world.verdict()

    assert "pmxcfs rejected all writes because the root disk was full" in verdict.summary
    assert ERROR in verdict.evidence[0].message
    assert "runbook.show disk-full --set node=" in verdict.advice[-1].command


def test_node_why_does_not_blame_a_file_system_error_that_ha_has_outlived() -> None:
    lines = journal_of("softdog-reset", "journalctl")
    expiry = next(when for when, _, message in lines if "watchdog expired" in message)
    error = "EXT4-fs error (device dm-6): ext4_journal_check_start:84: comm sh: Detected aborted journal"
    shifted = [(when - expiry, program, message) for when, program, message in lines]

    verdict = OutageWorld().reboot([(-162, "kernel", error), *shifted]).verdict()

    assert "an HA service stopped updating the watchdog" in verdict.summary


def read_source(directory: Path, journalctl: str, *, is_outdated: bool) -> Seen[str]:
    """Run the real shell source on files in *directory*, with a function in place of journalctl."""
    (directory / "pve-cluster.pid").write_text("1052\n")
    (directory / "lrm_status").touch()
    time = 0 if is_outdated else 2**32
    os.utime(directory / "lrm_status", (time, time))
    (source,) = DATABASE_ERROR.sources
    shell = source.shell.replace("/run/", "@/").replace("/etc/pve/local/", "@/").replace("@/", f"{directory}/")
    return DATABASE_ERROR.parse(run_sources(replace(source, shell=f"journalctl() {{ {journalctl}; }}\n{shell}")))


@pytest.mark.parametrize(("is_outdated", "expected"), [(True, ERROR), (False, "")])
def test_the_journal_is_searched_only_if_the_lrm_status_is_outdated(
    tmp_path: Path, is_outdated: bool, expected: str
) -> None:
    journalctl = f"printf %s {shlex.quote(output_of('root-disk-full', 'journalctl -q -b -1'))}"

    assert read_source(tmp_path, journalctl, is_outdated=is_outdated).value == expected


@pytest.mark.parametrize(("journalctl", "expected"), [("return 1", ""), ("echo 'Failed to open' >&2; return 1", None)])
def test_an_unreadable_journal_is_unknown_but_a_search_without_a_match_is_not(
    tmp_path: Path, journalctl: str, expected: str | None
) -> None:
    assert read_source(tmp_path, journalctl, is_outdated=True).or_none == expected
