"""What reports make of black boxes and backups."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from fabfile import ns
from pvefleet.agent import black_box_content
from pvefleet.core.release import VERSION
from pvefleet.facts.black_box import LastSeen
from pvefleet.guests.list_command import list_guests
from pvefleet.replication.status_command import replication_status
from pvefleet.status.command import cluster_status
from tests.support.fixes import objection
from tests.support.fleets import fleet_of
from tests.support.forked import Ran, pvefleet
from tests.support.replication_world import ReplicationWorld
from tests.support.world import NOW

KEPT = Path(__file__).parents[1] / "fixtures/offline/v1"
"""A black box and a backup of the lab, each in format 1."""


@pytest.fixture
def world() -> ReplicationWorld:
    world = ReplicationWorld(3)
    world.vm(101, "pve02", status="running", name="db")
    world.job("101-0", "pve03", on="pve02", synced=600)
    for node in world.nodes.values():
        node.overrides["agent"] = (0, f"{VERSION} {NOW - 60:.0f}\n", "")
    return world


def gist(world: ReplicationWorld) -> LastSeen:
    return next(
        one for one in black_box_content.node_summaries(world.facts(*black_box_content.SECTIONS)) if one.node == "pve02"
    )


def dead(world: ReplicationWorld, first: str, third: str) -> None:
    world.kill("pve02")
    world["pve01"].overrides["last-seen"] = (0, first, "")
    world["pve03"].overrides["last-seen"] = (0, third, "")


def of_agents(world: ReplicationWorld) -> list[str]:
    found = [one for one in cluster_status(fleet_of(world)).findings if one.code.startswith("AGT")]
    assert [objection(one) for one in found] == [""] * len(found)
    return [one.message for one in found]


def test_the_newest_box_tells_of_a_dead_nodes_guests_jobs_and_copies(world: ReplicationWorld) -> None:
    last = gist(world)
    assert of_agents(world) == []
    dead(world, replace(last, at=NOW - 900, guests=()).line, replace(last, at=NOW - 180).line)
    fleet = fleet_of(world)

    assert of_agents(world) == ["pve02 had 1 guest (1 running) 3m ago, according to the black box on pve03"]
    for report in (list_guests(fleet, "@all"), replication_status(fleet, "@all", problems=False)):
        (knew,) = (one for one in report.findings if one.code == "AGT-I-0001")
        assert knew.evidence == ("101 db: running; replication job 101-0 to pve03, last sync 2026-11-18T10:56:40Z",)
    assert [one.state for one in list_guests(fleet, "@all").guests] == ["unknown"], "what was is not what is"


def test_a_namesake_of_another_cluster_is_not_told_of(world: ReplicationWorld) -> None:
    dead(world, replace(gist(world), fingerprint="a:b").line, "")

    assert of_agents(world) == []


@pytest.mark.parametrize(("line", "why"), [('{"format": 2}\n', "a newer pvefleet"), ('{"form', "corrupt")])
def test_a_box_that_is_not_understood_keeps_no_other_from_speaking(
    world: ReplicationWorld, line: str, why: str
) -> None:
    dead(world, line, gist(world).line)

    unread, knew = of_agents(world)
    assert why in unread
    assert knew.endswith("the black box on pve03")


def test_an_old_agent_and_a_box_that_is_not_written_are_named(world: ReplicationWorld) -> None:
    world["pve01"].overrides["agent"] = (0, f"0.1.9 {NOW:.0f}\n", "")
    for name in ("pve02", "pve03"):
        world[name].overrides["agent"] = (0, f"{VERSION} {NOW - 7260:.0f}\n", "")
    world["pve03"].uptime = 30

    assert of_agents(world) == [
        "the black box (cluster state record) on pve02 has not been updated for 2h 1m",
        f"the pvefleet agent on pve01 is version 0.1.9, but this program is {VERSION}",
    ]


def test_a_node_whose_pmxcfs_hangs_does_not_overwrite_its_last_word(world: ReplicationWorld) -> None:
    world["pve02"].pmxcfs = "hung"

    assert [one.node for one in black_box_content.node_summaries(world.facts(*black_box_content.SECTIONS))] == [
        "pve01",
        "pve03",
    ]


@pytest.mark.parametrize(
    ("writer", "next_ones"),
    [("pve01", "pve02 pve03 pve01"), ("pve03", "pve01 pve02 pve03"), ("", "pve01 pve02 pve03")],
    ids=["the first", "the last", "a workstation"],
)
def test_the_nodes_take_turns(writer: str, next_ones: str) -> None:
    turns = black_box_content.writing_order(("pve01", "pve02", "pve03"), writer)

    assert turns == {name: at for at, name in enumerate(next_ones.split())}


Command = Callable[..., Ran]


@pytest.fixture(scope="module")
def command(tmp_path_factory: pytest.TempPathFactory) -> Command:
    return partial(pvefleet, HOME=str(tmp_path_factory.mktemp("home")))


WORDS = {"snapshot.config": ("100", "base"), "ha.what-if": ("--lost", "pve02")}
WORDS |= dict.fromkeys(("runbook.show", "runbook.print"), ("lost-node",))


@pytest.mark.parametrize("task", [name for name in ns.task_names if ns[name].reads and name != "cluster.logs"])
@pytest.mark.parametrize("file", ["blackbox.zip", "backup.tar.gz"])
def test_every_report_is_made_of_them_and_no_lack_is_taken_for_a_fault(command: Command, task: str, file: str) -> None:
    ran = command(task, *WORDS.get(task, ()), "--offline", str(KEPT / file), "--json")

    assert ran.err.startswith("note  offline: showing the b"), ran.err
    assert ran.out, ran.err
    wrong = [one["code"] for one in json.loads(ran.out)["findings"] if one["severity"] != "info"]
    assert [code for code in wrong if not code.startswith("HAV-W-003")] in ([], ["OUT-W-0003"])


def test_a_backup_has_the_guests_of_all_nodes_but_not_what_they_do(command: Command, tmp_path: Path) -> None:
    subprocess.run(["tar", "-xf", KEPT / "backup.tar.gz", "-C", tmp_path, "--strip-components=1"], check=True)

    def guests(place: Path) -> list[tuple[str, ...]]:
        rows = json.loads(command("guest.list", "100-101", "--offline", str(place), "--json").out)["guests"]
        return [(row["name"], row["node"], row["state"]) for row in rows]

    assert guests(KEPT) == [("web01", "pve01", "running"), ("db01", "pve02", "stopped")]
    assert guests(tmp_path) == [("web01", "pve01", "unknown"), ("db01", "pve02", "unknown")]
    assert guests(KEPT / "backup.tar.gz") == guests(tmp_path)


@pytest.mark.parametrize("file", ["blackbox.zip", "backup.tar.gz"])
@pytest.mark.parametrize("share", [0, 0.5])
def test_half_a_file_is_refused_in_a_line(command: Command, tmp_path: Path, file: str, share: float) -> None:
    whole = (KEPT / file).read_bytes()
    (tmp_path / file).write_bytes(whole[: int(share * len(whole))])

    ran = command("cluster.status", "--offline", str(tmp_path / file), columns=400)

    assert (ran.exit, ran.out, ran.err.count("\n")) == (2, "", 1)
    assert "is incomplete" in ran.err
