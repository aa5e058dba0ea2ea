"""A node dies in the middle of a run, which keeps its lease. The last lines still lead to running guests."""

from __future__ import annotations

from enum import Enum
from functools import partial
from pathlib import Path
from unittest.mock import patch

import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.core.findings.rescue import failover_command
from pvefleet.engine import journal_copies
from pvefleet.engine.journal import Entry
from pvefleet.engine.state_machine import Phase
from pvefleet.features.guests.rescue import rescue_command
from pvefleet.transport.environment import Environment
from tests.advice.clusters import Cluster, Layout
from tests.journeys.limits import assert_at_most
from tests.journeys.operator import Operator
from tests.support.in_memory.process import Killed

OFF = {"pve02": "plugs pulled"}
SNAPSHOT = ("snapshot.create 101 before-update --yes", "^qm snapshot 101")
MIGRATION = ("guest.migrate 101 pve01 --yes", "^qm migrate 101")
DRAIN = ("node.drain pve02 --yes", "^qm migrate 101")
REBOOT = ("node.reboot pve02 --yes", "^qm migrate 101")


class End(Enum):
    """What happens to the pvefleet process when the node dies."""

    STOPS = "stops"
    KILLED_HERE = "killed here"
    KILLED_ELSEWHERE = "killed elsewhere"
    DIES_WITH_NODE = "dies with the node"


def lose_pve02_during(cluster: Cluster, run: tuple[str, str], end: End) -> None:
    """Start a command, and cut the power of pve02 while the native command of that *run* is at work."""
    command, native = run
    stage, variables = cluster.stage, cluster.environment.variables
    own_state, fan_out, has_died = variables["PVEFLEET_STATE"], Fleet.fan_out, list[bool]()

    def die() -> None:
        stage.power_off("pve02")
        has_died.append(True)

    def fan_out_unless_killed(*arguments, **options):
        if has_died and end is not End.STOPS:
            raise Killed
        if has_died:
            # The run reaches its timeout after fewer polls.
            cluster.wait(300.0)
        return fan_out(*arguments, **options)

    stage.seconds |= {"snapshot": 30, "migrate": 30}
    stage.before(native, lambda _: stage.call_later(10, die), times=1)
    if end in (End.KILLED_ELSEWHERE, End.DIES_WITH_NODE):
        variables["PVEFLEET_STATE"] = str(cluster.directory / "other-workstation")
    with (
        patch.object(Fleet, "fan_out", fan_out_unless_killed),
        patch.object(Environment, "hostname", lambda _: "pve02" if end is End.DIES_WITH_NODE else "laptop"),
    ):
        try:
            shown = cluster.screen(f"pvefleet {command}")
        except Killed:
            shown = None
    assert has_died, shown
    variables["PVEFLEET_STATE"] = own_state
    stage.seconds |= {"snapshot": 1, "migrate": 1}
    cluster.wait(300.0)
    cluster.note_surviving_writes()


def leases(cluster: Cluster) -> list[str]:
    return [name for name in cluster.model.nodes if (cluster.stage.node(name) / "pvefleet" / "lease").exists()]


def leftovers(cluster: Cluster) -> list[str]:
    """Return what keeps the cluster from being as it was before the run."""
    model = cluster.model
    return [
        *cluster.guest_problems(),
        *([] if model.owner(101) == "pve02" else ["VM 101 is not on pve02"]),
        *(f"{name} holds a lease" for name in leases(cluster)),
        *(f"job {job.id} is disabled" for job in model.replication_jobs.values() if job.is_disabled),
        *(f"{name} is in maintenance" for name, request in model.ha.manager.get("node_request", {}).items() if request),
    ]


@pytest.mark.parametrize(
    ("run", "end", "rescue", "way_back"),
    [
        pytest.param(SNAPSHOT, End.KILLED_HERE, (2, 100), (4, 125), id="snapshot killed here"),
        pytest.param(MIGRATION, End.STOPS, (2, 100), (4, 125), id="migration stops"),
        pytest.param(MIGRATION, End.DIES_WITH_NODE, (2, 100), (4, 125), id="migration dies with the node"),
        pytest.param(DRAIN, End.KILLED_HERE, (2, 100), (4, 135), id="drain killed here"),
        pytest.param(DRAIN, End.KILLED_ELSEWHERE, (2, 100), (4, 135), id="drain killed elsewhere"),
        pytest.param(REBOOT, End.STOPS, (2, 100), (4, 135), id="reboot stops"),
    ],
)
def test_guests_are_rescued_from_the_node_of_a_run_and_return_to_it(
    tmp_path: Path, run: tuple[str, str], end: End, rescue: tuple[int, int], way_back: tuple[int, int]
) -> None:
    """*rescue* and *way_back* are the limits on commands and lines."""
    cluster = Cluster(tmp_path, Layout.THREE_NODES)
    lose_pve02_during(cluster, run, end)
    operator = Operator(cluster, off=dict(OFF), max_commands=12)

    assert_at_most(operator.reach(cluster.guest_problems), commands=rescue[0], lines=rescue[1])
    operator.off.clear()
    cluster.stage.power_on("pve02")
    cluster.wait(120.0)
    assert_at_most(operator.reach(partial(leftovers, cluster)), commands=way_back[0], lines=way_back[1])


def test_waiting_target_process_of_a_migration_does_not_keep_its_guest_down(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, Layout.THREE_NODES)
    lose_pve02_during(cluster, MIGRATION, End.KILLED_HERE)
    cluster.model["pve01"].unconfigured_vms.add(101)

    assert_at_most(Operator(cluster, off=dict(OFF)).reach(cluster.guest_problems), commands=5, lines=140)


def test_open_run_does_not_block_forcing_quorum_on_the_second_of_two_nodes(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, Layout.TWO_NODES)
    lose_pve02_during(cluster, SNAPSHOT, End.KILLED_HERE)

    assert_at_most(Operator(cluster, off=dict(OFF)).reach(cluster.guest_problems), commands=3, lines=140)


@pytest.mark.parametrize(
    ("consent", "answer"), [("", "n"), ("--confirm 'pve02 is off, accept data loss'", "y")], ids=["declined", "script"]
)
def test_run_of_another_workstation_is_only_stopped_at_a_prompt(tmp_path: Path, consent: str, answer: str) -> None:
    cluster = Cluster(tmp_path, Layout.THREE_NODES)
    lose_pve02_during(cluster, DRAIN, End.KILLED_ELSEWHERE)
    wish = f"{failover_command('pve02')} --off pve02='plugs pulled' {consent}"

    transcript = Operator(cluster, off=dict(OFF), answers={"Stop run": answer}).reach(cluster.guest_problems, wish)

    assert [command.split()[1] for command in transcript.commands] == ["guest.failover", "run.clean", "guest.failover"]


def lease_epochs(cluster: Cluster) -> list[str]:
    return [(cluster.stage.node(name) / "pvefleet" / "lease").read_text().split()[1] for name in ("pve01", "pve03")]


def test_stopping_a_run_of_another_workstation_revokes_the_lease_of_its_process(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, Layout.THREE_NODES)
    lose_pve02_during(cluster, SNAPSHOT, End.KILLED_ELSEWHERE)
    assert lease_epochs(cluster) == ["1", "1"]

    Operator(cluster, off=dict(OFF)).reach(cluster.guest_problems)

    assert lease_epochs(cluster) == ["2", "2"]


def test_run_that_makes_progress_while_the_prompt_is_open_is_not_stopped(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, Layout.THREE_NODES)
    lose_pve02_during(cluster, SNAPSHOT, End.KILLED_ELSEWHERE)
    (journal,) = (cluster.stage.node("pve01") / "pvefleet" / "runs").glob("*/journal")

    def answer(lines: list[str]) -> str:
        if "Stop run" not in lines[-1]:
            return "pve02 is off, accept data loss"
        with journal.open("a") as file:
            print(Entry(1, 99, cluster.environment.timestamp(), "verify", Phase.INTENT).line, file=file)
        return "y"

    exit_code, lines = cluster.on_terminal(f"{failover_command('pve02')} --off pve02='plugs pulled'", answer)

    assert (exit_code, cluster.model.owner(101), lease_epochs(cluster)) == (3, "pve02", ["1", "1"]), lines
    assert " run.clean --run " in lines[-1]


def rescue_and_power_on(cluster: Cluster) -> None:
    Operator(cluster, off=dict(OFF)).reach(cluster.guest_problems)
    cluster.stage.power_on("pve02")
    cluster.wait(120.0)


@pytest.mark.parametrize("command", ["cluster.status", "run.show {run}"])
def test_another_workstation_advises_the_abort_of_a_run_whose_guests_were_rescued(tmp_path: Path, command: str) -> None:
    cluster = Cluster(tmp_path, Layout.THREE_NODES)
    lose_pve02_during(cluster, SNAPSHOT, End.KILLED_HERE)
    (run,) = (tmp_path / "state" / "runs").iterdir()
    rescue_and_power_on(cluster)
    cluster.environment.variables["PVEFLEET_STATE"] = str(tmp_path / "other-workstation")

    _, lines = cluster.screen(f"pvefleet {command.format(run=run.name)}")

    assert lines[-1].endswith(f" run.clean --run {run.name}")


def test_run_for_other_guests_is_resumed_after_the_rescue(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, Layout.THREE_NODES)
    lose_pve02_during(cluster, ("snapshot.create 103 before-update --yes", "^qm snapshot 103"), End.KILLED_HERE)
    (run,) = (tmp_path / "state" / "runs").iterdir()
    rescue_and_power_on(cluster)

    transcript = Operator(cluster).reach(partial(leftovers, cluster))

    assert transcript.commands[1].endswith(f" run.resume {run.name}")
    assert_at_most(transcript, commands=4, lines=135)


def test_abort_advises_a_failover_only_from_a_node_that_is_confirmed_down(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, Layout.THREE_NODES)
    cluster.stage.power_off("pve02")
    cluster.wait(300.0)

    def observe(reads):
        return cluster.model.facts(*reads)

    assert rescue_command(observe, ["pve01", "pve02"], down=["pve02"]) == failover_command("pve02")
    assert rescue_command(observe, ["pve01", "pve02"], down=[]) is None


def test_failover_leaves_the_lease_to_a_run_whose_process_is_alive(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, Layout.THREE_NODES)
    lose_pve02_during(cluster, SNAPSHOT, End.KILLED_HERE)
    (run,) = (tmp_path / "state" / "runs").iterdir()

    with journal_copies.mark_active(run.parent, run.name):
        transcript = Operator(cluster, off=dict(OFF)).follow(failover_command("pve02"), status="")

    assert (cluster.model.owner(101), leases(cluster)) == ("pve02", ["pve01", "pve02", "pve03"]), transcript
    assert "run.clean" not in " ".join(transcript.commands)
