"""Tests for the sources that read a node's HA state, and for parsing their incomplete output."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from pvefleet.facts.host.services import HA_DAEMONS
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.pve import ha
from pvefleet.facts.pve.ha import HA, HA_HISTORY, HaFacts, HaFiles
from pvefleet.facts.section import Section
from pvefleet.facts.sources import Answer, Answers
from tests.support.in_memory.world import World
from tests.support.waiting import HANG_TIMEOUT_SECONDS

LRM = json.dumps({"mode": "active", "results": {}, "state": "active", "timestamp": 1795232764})


@pytest.fixture
def pve(tmp_path: Path) -> Path:
    """Return a directory with the layout of /etc/pve."""
    for name in ("pve01", "pve02"):
        (tmp_path / "nodes" / name / "qemu-server").mkdir(parents=True)
        (tmp_path / "nodes" / name / "lrm_status").write_text(LRM)
    (tmp_path / "ha").mkdir()
    return tmp_path


def run(pve: Path) -> Answers:
    """Run the real ha-files source on *pve* in place of /etc/pve."""
    shell = next(source.shell for source in ha.SOURCES if source.name == "ha-files").replace("/etc/pve", str(pve))
    result = subprocess.run(["/bin/sh", "-c", shell], capture_output=True, timeout=HANG_TIMEOUT_SECONDS, check=False)
    return Answers({"ha-files": Answer(result.returncode, result.stdout, result.stderr)}, 0.0, 0.0)


def read_ha_files(pve: Path) -> HaFiles:
    parsed = ha.files(run(pve))
    assert parsed.or_none is not None, parsed.problem
    return parsed.value


def test_ha_files_source_returns_all_ha_files_and_the_clock_of_the_node(pve: Path) -> None:
    (pve / "ha/resources.cfg").write_text("vm: 100\n\tcomment Web – Straße\n\tstate started\n\n")
    (pve / "ha/rules.cfg").write_text("node-affinity: prefer\n\tnodes pve01:2,pve02\n\tresources vm:100\n")
    (pve / "ha/manager_status").write_text('{"master_node":"pve01","node_status":{},"service_status":{}}')
    (pve / "ha/crm_commands").write_text("migrate vm:100 pve02\n")
    (pve / "datacenter.cfg").write_text("keyboard: de\nha: shutdown_policy=migrate\ncrs: ha=static\n")

    ha_files = read_ha_files(pve)

    assert ha_files.clock > 1_700_000_000
    assert ha_files.present == ("crm_commands", "manager_status", "resources.cfg", "rules.cfg")
    assert ha_files.resources.or_none is not None
    assert [(resource.sid, resource.comment) for resource in ha_files.resources.value] == [("vm:100", "Web – Straße")]
    assert ha_files.rules.or_none is not None
    assert ha_files.rules.value[0].nodes == (("pve01", 2), ("pve02", None))
    assert ha_files.manager.or_none is not None
    assert ha_files.manager.value.master_node == "pve01"
    assert ha_files.commands.or_none is not None
    assert ha_files.commands.value.lines == ("migrate vm:100 pve02",)
    assert ha_files.commands.value.changed_at == pytest.approx(ha_files.clock, abs=60)
    assert [name for name, _ in ha_files.lrms] == ["pve01", "pve02"]
    assert (ha_files.options.shutdown_policy, ha_files.options.scheduling) == ("migrate", "static")
    assert [name for name, _ in ha_files.digests] == ["resources.cfg", "rules.cfg"]


@pytest.mark.parametrize("has_ha_directory", [True, False])
def test_ha_files_that_the_directory_listing_lacks_are_read_as_empty(pve: Path, has_ha_directory: bool) -> None:
    if not has_ha_directory:
        (pve / "ha").rmdir()
    for status in pve.glob("nodes/*/lrm_status"):
        status.unlink()

    ha_files = read_ha_files(pve)

    assert ha_files.present == ()
    assert ha_files.resources.value == ha_files.groups.value == ha_files.rules.value == ()
    assert ha_files.manager.or_none is not None
    assert ha_files.manager.value.master_node is None
    assert ha_files.lrms == ()
    assert (ha_files.options.shutdown_policy, ha_files.options.scheduling) == ("conditional", "basic")


def test_passwords_of_fence_cfg_do_not_leave_the_node(pve: Path) -> None:
    (pve / "ha/fence.cfg").write_text("pve01: ipmi,password=hunter2\n")

    assert b"hunter2" not in run(pve).by_name["ha-files"].stdout
    assert read_ha_files(pve).present == ("fence.cfg",)


def test_ha_files_source_fails_if_etc_pve_cannot_be_entered(tmp_path: Path) -> None:
    parsed = ha.files(run(tmp_path / "nothing"))

    assert parsed.or_none is None
    assert parsed.kind is ProblemKind.FAILED


def test_unparsable_ha_manager_status_does_not_affect_the_other_ha_files(pve: Path) -> None:
    (pve / "ha/resources.cfg").write_text("vm: 100\n\tstate started\n")
    (pve / "ha/manager_status").write_text("{")

    ha_files = read_ha_files(pve)

    assert ha_files.manager.kind is ProblemKind.NOT_UNDERSTOOD
    assert ha_files.resources.value


def test_truncated_archive_of_ha_files_is_reported_as_unparsable(pve: Path) -> None:
    (pve / "ha/resources.cfg").write_text("vm: 100\n\tstate started\n")
    complete = run(pve).by_name["ha-files"].stdout
    archive_start = complete.index(b"\n\n") + 2
    for cut in (archive_start, archive_start + 100, archive_start + 600):
        parsed = ha.files(Answers({"ha-files": Answer(0, complete[:cut], b"")}, 0.0, 0.0))
        assert parsed.kind is ProblemKind.NOT_UNDERSTOOD, cut


def test_ha_file_that_shrank_during_the_read_is_parsed_without_its_zero_padding(pve: Path) -> None:
    (pve / "ha/resources.cfg").write_bytes(b"vm: 100\n\tstate started\n" + b"\0" * 200)

    assert read_ha_files(pve).resources.value


@pytest.mark.parametrize("stdout", [b"", b"file ./ha/resources.cfg\n\n", b"clock soon\n\n"])
def test_ha_files_output_without_a_valid_clock_line_is_reported_as_unparsable(stdout: bytes) -> None:
    parsed = ha.files(Answers({"ha-files": Answer(0, stdout, b"")}, 0.0, 0.0))

    assert parsed.kind is ProblemKind.NOT_UNDERSTOOD


def collect_ha_facts(world: World, *sections: Section) -> HaFacts:
    facts = world.facts(HA, *sections).nodes[0][HA]
    assert facts is not None
    return facts


def test_ha_watchdog_facts_contain_the_armed_state_and_the_driver() -> None:
    world = World(1)
    world.armed = {"pve01"}
    watchdog = collect_ha_facts(world).watchdog.value
    assert watchdog is not None
    assert (watchdog.armed, watchdog.driver) == (True, "Software Watchdog")

    world["pve01"].overrides["ha-watchdog"] = (0, "released\n", "")
    watchdog = collect_ha_facts(world).watchdog.value
    assert watchdog is not None
    assert (watchdog.armed, watchdog.driver) == (False, "")

    world["pve01"].overrides["ha-watchdog"] = (0, "", "")
    assert collect_ha_facts(world).watchdog.kind is ProblemKind.NOT_UNDERSTOOD


def test_the_states_of_the_ha_services_are_read_or_unknown() -> None:
    world = World(1)
    world["pve01"].units |= {"pve-ha-crm": "failed", "pve-ha-lrm": "inactive"}
    units = collect_ha_facts(world).units.value
    assert [units[unit].active_state for unit in HA_DAEMONS] == ["active", "failed", "inactive"]

    world["pve01"].overrides["unit-states"] = (1, "", "System has not been booted with systemd\n")
    assert collect_ha_facts(world).units.or_none is None


def test_ha_facts_list_running_migrations_but_not_finished_ones() -> None:
    world = World(1)
    world["pve01"].overrides["ha-tasks"] = (
        0,
        "UPID:pve01:00000D2C:0003C0F2:6B00F980:qmigrate:201:root@pam: 0\n"
        "UPID:pve01:00000D2D:0003C0F2:6B00F980:qmigrate:202:root@pam: 1 6B00F990 OK\n"
        "UPID:pve01:00000D2E:0003C0F2:6B00F980:qmstart:203:root@pam: 0\n",
        "",
    )
    moving = collect_ha_facts(world).moving.value
    assert moving is not None
    assert [(migration.vmid, migration.since) for migration in moving] == [(201, 0x6B00F980)]


def test_failover_history_is_read_from_the_journal_only_on_request_and_sorted_by_time() -> None:
    world = World(1)
    assert collect_ha_facts(world).failovers is None

    no_failover = collect_ha_facts(world, HA_HISTORY).failovers
    assert no_failover is not None
    assert no_failover.value == ()

    world.journal["pve01"] = (
        "1795232764.500000 pve01 pve-ha-crm[912]: recover service 'vm:104' from fenced node 'pve02' to node 'pve03'\n"
    )
    one_failover = collect_ha_facts(world, HA_HISTORY).failovers
    assert one_failover is not None
    assert one_failover.or_none is not None
    assert [(f.at, f.sid, f.source, f.target) for f in one_failover.value] == [
        (1795232764.5, "vm:104", "pve02", "pve03")
    ]

    world.journal["pve01"] += world.journal["pve01"].replace("1795232764", "1795232700").replace("104", "105")
    two_failovers = collect_ha_facts(world, HA_HISTORY).failovers
    assert two_failovers is not None
    assert [failover.sid for failover in two_failovers.value or ()] == ["vm:105", "vm:104"], (
        "journalctl has the newest first"
    )

    world["pve01"].overrides["ha-journal"] = (1, "", "Failed to open journal: Permission denied\n")
    failed = collect_ha_facts(world, HA_HISTORY).failovers
    assert failed is not None
    assert failed.kind is ProblemKind.FAILED


def test_ha_facts_are_none_if_the_ha_section_was_not_requested() -> None:
    assert not World(1).facts().nodes[0].has(HA)
