"""Reports that use black boxes and configuration backups."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from fabfile import ns
from pvefleet.core.release import VERSION
from pvefleet.facts.agent.black_box import LastSeen
from pvefleet.features.agent import black_box_content
from pvefleet.features.guests.list_command import list_guests
from pvefleet.features.replication.report_command import replication_status
from pvefleet.features.status.command import cluster_status
from tests.support.fixes import fix_problem
from tests.support.fleets import fleet_of
from tests.support.forked import ProcessResult, pvefleet
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World, make_storage_world

OFFLINE_FIXTURES = Path(__file__).parents[2] / "fixtures/offline/v1"
"""The directory with a black box and a backup of the lab, both in format 1."""


@pytest.fixture
def world() -> World:
    world = make_storage_world(3)
    world.vm(101, "pve02", status="running", name="db")
    world.job("101-0", "pve03", on="pve02", synced=600)
    for node in world.nodes.values():
        node.overrides["agent"] = (0, f"{VERSION} {NOW - 60:.0f}\n", "")
    return world


def summary_of_pve02(world: World) -> LastSeen:
    return next(
        summary
        for summary in black_box_content.node_summaries(world.facts(*black_box_content.SECTIONS))
        if summary.node == "pve02"
    )


def kill_pve02(world: World, last_seen_on_pve01: str, last_seen_on_pve03: str) -> None:
    world.kill("pve02")
    world["pve01"].overrides["last-seen"] = (0, last_seen_on_pve01, "")
    world["pve03"].overrides["last-seen"] = (0, last_seen_on_pve03, "")


def agent_messages(world: World) -> list[str]:
    found = [finding for finding in cluster_status(fleet_of(world)).findings if finding.code.startswith("AGT")]
    assert [fix_problem(finding) for finding in found] == [""] * len(found)
    return [finding.message for finding in found]


def test_reports_show_a_dead_nodes_guests_and_replicas_from_the_newest_black_box(world: World) -> None:
    last = summary_of_pve02(world)
    assert agent_messages(world) == []
    kill_pve02(world, replace(last, at=NOW - 900, guests=()).line, replace(last, at=NOW - 180).line)
    fleet = fleet_of(world)

    assert agent_messages(world) == ["pve02 had 1 guest (1 running) 3m ago, according to the black box on pve03"]
    for report in (list_guests(fleet, "@all"), replication_status(fleet, "@all", problems=False)):
        (last_known,) = (finding for finding in report.findings if finding.code == "AGT-I-0001")
        assert last_known.evidence == ("101 db: running; replica on pve03 from 2026-11-18T10:56:40Z",)
    assert [guest.state for guest in list_guests(fleet, "@all").guests] == ["unknown"], (
        "the last known state is not the current state"
    )


@pytest.mark.parametrize(("age", "expected"), [(1700, []), (1900, [("AGT-W-0003", "pve02")])])
def test_status_reports_a_black_box_that_is_older_than_half_an_hour(
    world: World, age: int, expected: list[tuple[str, str]]
) -> None:
    world["pve02"].overrides["agent"] = (0, f"{VERSION} {NOW - age:.0f}\n", "")

    findings = cluster_status(fleet_of(world)).findings

    assert [(finding.code, finding.subject) for finding in findings if finding.code.startswith("AGT")] == expected


def test_black_box_record_of_a_same_named_node_in_another_cluster_is_ignored(world: World) -> None:
    kill_pve02(world, replace(summary_of_pve02(world), fingerprint="a:b").line, "")

    assert agent_messages(world) == []


@pytest.mark.parametrize(("line", "why"), [('{"format": 2}\n', "a newer pvefleet"), ('{"form', "corrupt")])
def test_unparsable_black_box_is_reported_and_the_other_black_box_is_still_used(
    world: World, line: str, why: str
) -> None:
    kill_pve02(world, line, summary_of_pve02(world).line)

    unread, last_known = agent_messages(world)
    assert why in unread
    assert last_known.endswith("the black box on pve03")


def test_cluster_status_reports_an_outdated_agent_and_a_black_box_that_is_no_longer_updated(
    world: World,
) -> None:
    world["pve01"].overrides["agent"] = (0, f"0.1.9 {NOW:.0f}\n", "")
    for name in ("pve02", "pve03"):
        world[name].overrides["agent"] = (0, f"{VERSION} {NOW - 7260:.0f}\n", "")
    world["pve03"].uptime = 30

    assert agent_messages(world) == [
        "the black box (cluster state record) on pve02 has not been updated for 2h 1m",
        f"the pvefleet agent on pve01 is version 0.1.9, but this program is {VERSION}",
    ]


def test_node_with_a_hung_pmxcfs_gets_no_new_summary_in_the_black_box(world: World) -> None:
    world["pve02"].pmxcfs = "hung"

    assert [summary.node for summary in black_box_content.node_summaries(world.facts(*black_box_content.SECTIONS))] == [
        "pve01",
        "pve03",
    ]


@pytest.mark.parametrize(
    ("writer", "expected_order"),
    [("pve01", "pve02 pve03 pve01"), ("pve03", "pve01 pve02 pve03"), ("", "pve01 pve02 pve03")],
    ids=["first node wrote last", "last node wrote last", "workstation wrote last"],
)
def test_black_box_writing_order_starts_with_the_node_after_the_last_writer(writer: str, expected_order: str) -> None:
    turns = black_box_content.writing_order(("pve01", "pve02", "pve03"), writer)

    assert turns == {name: position for position, name in enumerate(expected_order.split())}


Command = Callable[..., ProcessResult]


@pytest.fixture(scope="module")
def command(tmp_path_factory: pytest.TempPathFactory) -> Command:
    return partial(pvefleet, HOME=str(tmp_path_factory.mktemp("home")))


TASK_ARGUMENTS = {"snapshot.config": ("100", "base"), "ha.what-if": ("--lost", "pve02")}
TASK_ARGUMENTS |= dict.fromkeys(("runbook.show", "runbook.print"), ("lost-node",))


@pytest.mark.slow
@pytest.mark.parametrize("task", [name for name in ns.task_names if ns[name].reads and name != "cluster.logs"])
@pytest.mark.parametrize("file", ["blackbox.zip", "backup.tar.gz"])
def test_every_report_works_offline_and_does_not_treat_missing_data_as_a_fault(
    command: Command, task: str, file: str
) -> None:
    result = command(task, *TASK_ARGUMENTS.get(task, ()), "--offline", str(OFFLINE_FIXTURES / file), "--json")

    assert result.err.startswith("note  offline: showing the b"), result.err
    assert result.out, result.err
    wrong = [finding["code"] for finding in json.loads(result.out)["findings"] if finding["severity"] != "info"]
    if (task, file) == ("runbook.drill", "backup.tar.gz"):
        # Four guests have neither a replication job nor a backup job.
        assert wrong == [*["DRL-W-0004"] * 4, "OUT-W-0003"]
        return
    assert [code for code in wrong if not code.startswith("HAV-W-003")] in ([], ["OUT-W-0003"])


def test_offline_backup_lists_the_guests_of_all_nodes_with_unknown_state(command: Command, tmp_path: Path) -> None:
    subprocess.run(
        ["tar", "-xf", OFFLINE_FIXTURES / "backup.tar.gz", "-C", tmp_path, "--strip-components=1"], check=True
    )

    def guests(source: Path) -> list[tuple[str, ...]]:
        rows = json.loads(command("guest.list", "100-101", "--offline", str(source), "--json").out)["guests"]
        return [(row["name"], row["node"], row["state"]) for row in rows]

    assert guests(OFFLINE_FIXTURES) == [("web01", "pve01", "running"), ("db01", "pve02", "stopped")]
    assert guests(tmp_path) == [("web01", "pve01", "unknown"), ("db01", "pve02", "unknown")]
    assert guests(OFFLINE_FIXTURES / "backup.tar.gz") == guests(tmp_path)


@pytest.mark.parametrize("file", ["blackbox.zip", "backup.tar.gz"])
@pytest.mark.parametrize("share", [0, 0.5])
def test_truncated_offline_file_is_refused_with_one_error_and_a_hint(
    command: Command, tmp_path: Path, file: str, share: float
) -> None:
    content = (OFFLINE_FIXTURES / file).read_bytes()
    (tmp_path / file).write_bytes(content[: int(share * len(content))])

    result = command("cluster.status", "--offline", str(tmp_path / file), columns=400)

    assert (result.exit, result.out, result.err.count("\n")) == (2, "", 2)
    assert ("is incomplete" if share else "is an empty file") in result.err
    assert "hint: copy" in result.err
