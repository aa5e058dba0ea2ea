"""Tests for runs on real corosync: uninterrupted, killed and resumed, taken over, paused and refused."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.fab_process import (
    FabProcess,
    corosync_restarted_once_per_node,
    corosync_restarts_since,
    count_corosync_starts,
    resume,
)
from tests.support.quorum_monitor import monitor_quorum
from tests.support.waiting import poll_until, wait_until
from tests.system.conftest import Operator, wait_until_healthy

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


def test_rolling_corosync_restart_restarts_each_node_once_and_keeps_quorum(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    before = count_corosync_starts(lab)

    with monitor_quorum(lab) as lost:
        code, lines, err = FabProcess(operator.hosts, tmp_path, "cluster.restart-corosync", "--yes").end()

    assert code == 0, err
    assert lines[-1]["kind"] == "RunReport"
    assert [step["phase"] for step in lines[-1]["steps"]] == ["done"] * 3
    assert corosync_restarted_once_per_node(lab, before)
    assert lost == []
    assert wait_until_healthy(operator, lab)


@pytest.mark.parametrize(
    ("step", "phase"),
    [
        ("restart/pve02", "intent"),
        ("restart/pve01", "intent"),
        ("restart/pve01", "done"),
        ("restart/pve02", "waiting"),
        ("restart/pve02", "done"),
        ("restart/pve03", "intent"),
        ("restart/pve03", "done"),
    ],
)
def test_killed_rolling_restart_resumes_on_another_workstation_without_repeating_a_node(
    operator: Operator, lab: Lab, tmp_path: Path, step: str, phase: str
) -> None:
    before = count_corosync_starts(lab)

    with monitor_quorum(lab) as lost:
        killed = FabProcess(operator.hosts, tmp_path / "one", "cluster.restart-corosync", "--yes")
        killed.until_waiting(step) if phase == "waiting" else killed.until(step, phase)
        killed.kill()
        # Find the run from a workstation that has no local record of it.
        run = operator.runs(PVEFLEET_STATE=str(tmp_path / "two"))[0]
        assert run["state"] in ("running", "done")
        if run["state"] == "running":
            code, report, err = resume(operator.hosts, tmp_path / "two", run["id"])
            assert code == 0, err
            assert {entry["phase"] for entry in report["steps"]} <= {"done", "already"}

    assert corosync_restarted_once_per_node(lab, before)
    assert lost == []
    assert wait_until_healthy(operator, lab)


def test_rolling_restart_resumes_after_its_step_script_is_killed_on_the_node(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    """The script on the node dies between journalling its intent and the end of its command."""
    before = count_corosync_starts(lab)
    killed = FabProcess(operator.hosts, tmp_path / "one", "-H", "pve02,pve03", "cluster.restart-corosync", "--yes")
    event = killed.until("restart/pve02", "intent")
    kill_script = (
        "for i in $(seq 200); do pid=$(pgrep -f 'sh -s -- [0-9]*-[0-9]*-[0-9a-f]* 1 20' | head -n 1);"
        ' if [ -n "$pid" ]; then kill -9 "$pid"; exit 0; fi; sleep 0.01; done; exit 1'
    )
    assert lab.exec("pve02", ["sh", "-c", kill_script], timeout=20)[0] == 0, "there was nothing to kill"
    killed.kill()

    code, report, err = resume(operator.hosts, tmp_path / "two", event["run"])

    assert code == 0, err
    assert {entry["phase"] for entry in report["steps"]} <= {"done", "already"}
    after = corosync_restarts_since(lab, before)
    assert after["pve01"] == 0
    assert after["pve02"] in (1, 2), "killed before its command: it is run again"
    assert after["pve03"] == 1
    assert wait_until_healthy(operator, lab)


def test_process_whose_run_was_taken_over_makes_no_further_changes(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    before = count_corosync_starts(lab)
    first = FabProcess(operator.hosts, tmp_path / "one", "-H", "pve01,pve02", "cluster.restart-corosync", "--yes")
    event = first.until("restart/pve01", "done")
    first.process.send_signal(signal.SIGSTOP)

    code, _, err = resume(operator.hosts, tmp_path / "two", event["run"])
    assert code == 0, err
    first.process.send_signal(signal.SIGCONT)
    code, _, err = first.end()

    assert code in (3, 20), err
    assert "this process no longer controls the run" in err
    assert corosync_restarts_since(lab, before) == {"pve01": 1, "pve02": 1, "pve03": 0}


def test_second_operator_is_refused_with_the_id_of_the_run_that_holds_the_lease(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    before = count_corosync_starts(lab)
    first = FabProcess(operator.hosts, tmp_path / "one", "-H", "pve01,pve02", "cluster.restart-corosync", "--yes")
    event = first.until("restart/pve01", "done")
    first.process.send_signal(signal.SIGSTOP)

    second = operator.fab("cluster.restart-corosync", "--yes", PVEFLEET_STATE=str(tmp_path / "two"))
    first.process.send_signal(signal.SIGCONT)
    code, _, err = first.end()

    assert second.exit == 3
    assert event["run"] in second.err
    assert code == 0, err
    assert corosync_restarts_since(lab, before) == {"pve01": 1, "pve02": 1, "pve03": 0}


def test_second_operator_is_refused_while_corosync_restarts_on_a_node(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    """Depending on tenths of a second, the blocker is either the lease or the restarting node."""
    before = count_corosync_starts(lab)
    first = FabProcess(operator.hosts, tmp_path / "one", "-H", "pve01", "cluster.restart-corosync", "--yes")
    first.until("restart/pve01", "intent")

    second = operator.fab("cluster.restart-corosync", "--yes", PVEFLEET_STATE=str(tmp_path / "two"))
    code, _, err = first.end()

    assert second.exit == 3
    assert code == 0, err
    assert corosync_restarts_since(lab, before) == {"pve01": 1, "pve02": 0, "pve03": 0}


def test_a_run_that_is_asked_to_pause_stops_before_its_next_step(operator: Operator, lab: Lab, tmp_path: Path) -> None:
    before = count_corosync_starts(lab)
    running = FabProcess(operator.hosts, tmp_path / "one", "-H", "pve01,pve02", "cluster.restart-corosync", "--yes")
    run = running.until("restart/pve01", "intent")["run"]

    asked = operator.fab("run.pause", run, PVEFLEET_STATE=str(tmp_path / "two"))
    code, lines, err = running.end()
    shown = operator.fab("run.show", run, "--json", PVEFLEET_STATE=str(tmp_path / "two"))

    assert asked.exit == 0, asked.err
    assert (code, lines[-1]["state"]) == (20, "paused"), err
    assert {entry["id"]: entry["phase"] for entry in shown.document["steps"]} == {
        "restart/pve01": "done",
        "restart/pve02": "paused",
    }
    assert corosync_restarts_since(lab, before) == {"pve01": 1, "pve02": 0, "pve03": 0}
    code, _, err = resume(operator.hosts, tmp_path / "two", run)
    assert code == 0, err
    assert corosync_restarts_since(lab, before) == {"pve01": 1, "pve02": 1, "pve03": 0}


def test_rolling_restart_stops_when_the_restarting_node_dies_and_resumes_later(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    before = count_corosync_starts(lab)
    running = FabProcess(operator.hosts, tmp_path / "one", "-H", "pve02,pve03", "cluster.restart-corosync", "--yes")
    running.until_waiting("restart/pve02")
    lab.kill("pve02")

    code, lines, _ = running.end()

    assert code == 21
    report = lines[-1]
    assert report["state"] == "stuck"
    assert {entry["id"]: entry["phase"] for entry in report["steps"]} == {
        "restart/pve02": "stuck",
        "restart/pve03": "waiting",
    }
    assert count_corosync_starts(lab, "pve03")["pve03"] == before["pve03"], "no second node was touched"

    lab.restore()
    assert wait_until_healthy(operator, lab, but_for_run=report["id"])
    code, report, err = resume(operator.hosts, tmp_path / "two", report["id"])
    assert code == 0, err


def test_corosync_restart_is_refused_while_a_guest_is_being_migrated(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    """A migration ends with a write to /etc/pve, which is read-only during the restart."""
    slow = "/etc/pvelab/durations.json"
    lab.exec("pve02", ["sh", "-c", f"""echo '{{"qmigrate": 20}}' >{slow}; qm migrate 104 pve03 >/dev/null 2>&1 &"""])
    try:
        result = operator.fab("cluster.restart-corosync", "--plan", "--json", PVEFLEET_STATE=str(tmp_path))
    finally:
        lab.exec("pve02", ["sh", "-c", f"rm {slow}; pkill -f 'qm migrate'; qm unlock 104"])

    assert (result.exit, result.document["refusals"]) == (3, ["RST-W-0004:pve02"])


def test_unjoined_node_in_hosts_toml_does_not_block_corosync_changes(inventory: Path, tmp_path: Path) -> None:
    """hosts.toml lists the node with the members, but it is powered off."""
    with inventory.open("a") as file:
        file.write('[clusters.lab.nodes.pve09]\naddress = "127.77.9.9:2222"\nlinks = ["10.77.0.9", "10.78.0.9"]\n')

    for change in (["cluster.restart-corosync"], ["cluster.set-totem", "--set", "token=3500"]):
        result = Operator(inventory).fab(*change, "--plan", PVEFLEET_STATE=str(tmp_path))
        assert result.exit == 0, result.out


def test_corosync_restart_is_refused_while_a_member_is_down(operator: Operator, lab: Lab, tmp_path: Path) -> None:
    lab.kill("pve02")
    operator.until(("NOD-E-0001", "pve02"), others=True)
    before = count_corosync_starts(lab, "pve01")

    result = operator.fab("cluster.restart-corosync", "--yes", PVEFLEET_STATE=str(tmp_path))

    assert result.exit == 3
    assert "pve02 could not be read" in result.err
    assert count_corosync_starts(lab, "pve01") == before


def test_a_run_whose_node_has_died_is_aborted_once_the_node_is_confirmed_down(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    killed = FabProcess(operator.hosts, tmp_path, "cluster.restart-corosync", "--yes")
    killed.until("restart/pve01", "done")
    killed.kill()
    lab.kill("pve03")
    failover = ("guest.failover", "pve03", "--off", "pve03=unplugged", "--plan")
    assert "run.clean" in (refused := operator.fab("run.resume", "--yes")).err, refused.err

    clean = ("run.clean", "--yes", "--off", "pve03=unplugged")
    result = poll_until(lambda: operator.fab(*clean), lambda result: result.exit == 0, 90)

    assert result.exit == 0, result.out + result.err
    assert operator.runs()[0]["state"] == "cleaned"
    assert "RUN-" not in operator.fab(*failover).out


def test_the_lease_of_a_drain_is_released_before_its_settings_can_be_reverted(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    lab.exec("pve03", ["sh", "-c", "ha-manager add ct:102"])
    assert wait_until(lambda: operator.fab("node.drain", "pve02", "--plan").exit == 0, 90)
    killed = FabProcess(operator.hosts, tmp_path, "node.drain", "pve02", "--yes")
    killed.until("maintenance/pve02", "done")
    killed.kill()
    lab.kill("pve02")

    result = poll_until(
        lambda: operator.fab("run.clean", "--yes", "--off", "pve02=unplugged"), lambda result: result.exit == 0, 90
    )

    assert "still to do" in " ".join(result.out.split()), result.out + result.err
    assert lab.exec("pve01", ["cat", "/var/lib/pvefleet/lease"])[1] == b""
    lab.start("pve02")
    lab.wait_quorate()
    assert poll_until(lambda: operator.fab("run.clean", "--yes"), lambda result: result.exit == 0, 90).exit == 0
    assert operator.runs()[0]["state"] == "cleaned"
