"""Tests for faults during a rolling corosync restart.

The run must exit with a defined code, restart no further node, and resume after the repair. The fault hits pve02, which
is restarted first or after pve01. pve03 must then stay untouched.
"""

from __future__ import annotations

import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from lab.client import Lab
from tests.support.fab_process import FabProcess, corosync_restarts_since, count_corosync_starts, resume, suspended
from tests.system.conftest import SETTLE_SECONDS, Operator, wait_until_healthy

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

FAULTY, NEXT = "pve02", "pve03"
STABILITY_WAIT = "checks pass; confirming stability"
"""The progress message while a restarted node is healthy and is observed for a while before the next restart."""
SCRIPT = "sh -s -- [0-9]*-[0-9]*-[0-9a-f]* 1 20"
"""The pattern that matches the step script in a node's process list."""


@dataclass
class RestartOutcome:
    """The exit code, report and standard error of a run, and the number of corosync restarts on each node."""

    code: int
    report: dict[str, Any]
    err: str
    restarts: dict[str, int]

    @property
    def phases(self) -> dict[str, str]:
        """The phase of each restart step, by node name."""
        return {step["id"].removeprefix("restart/"): step["phase"] for step in self.report["steps"]}

    @property
    def why(self) -> str:
        """The reason why the restart of the faulty node stopped."""
        return str(next(step["why"] for step in self.report["steps"] if step["id"] == f"restart/{FAULTY}"))


@pytest.fixture(autouse=True)
def _wait_for_healthy_cluster(operator: Operator, lab: Lab) -> None:
    """Wait for a healthy cluster, because a link that an earlier test cut needs time to reconnect."""
    assert wait_until_healthy(operator, lab)


def sh(lab: Lab, text: str, *, node: str = FAULTY, seconds: float = 30) -> tuple[int, str]:
    code, out, err = lab.exec(node, ["sh", "-c", text], timeout=seconds)
    return code, (out + err).decode()


def restart(operator: Operator, state: Path, nodes: str = "pve02,pve03") -> FabProcess:
    return FabProcess(operator.hosts, state, "-H", nodes, "cluster.restart-corosync", "--yes")


def wait_for_outcome(lab: Lab, running: FabProcess, before: dict[str, int]) -> RestartOutcome:
    code, lines, err = running.end()
    return RestartOutcome(code, lines[-1], err, corosync_restarts_since(lab, before))


def assert_resumes(lab: Lab, operator: Operator, state: Path, run: str) -> None:
    """Resume the run from another workstation after the repair, and assert that it leaves a healthy cluster."""
    assert wait_until_healthy(operator, lab, but_for_run=run)
    before = count_corosync_starts(lab, NEXT)
    code, report, err = resume(operator.hosts, state, run)
    assert code == 0, err
    assert {step["phase"] for step in report["steps"]} <= {"done", "already"}
    assert corosync_restarts_since(lab, before) == {NEXT: 1}
    assert wait_until_healthy(operator, lab)


def wait_until_no_node_is_quorate(operator: Operator) -> bool:
    """Wait until every node has detected the loss of quorum. Return False after a timeout."""
    end = time.monotonic() + SETTLE_SECONDS
    while any(node["quorate"] for node in operator.status().document["nodes"]):
        if time.monotonic() > end:
            return False
    return True


def run_with_fault_before_restart(
    lab: Lab, operator: Operator, state: Path, *, fault: str, repair: str
) -> RestartOutcome:
    """Inject a fault on pve02 after pve01 has restarted, wait for the run to exit, and repair the fault."""
    before = count_corosync_starts(lab, FAULTY, NEXT)
    running = restart(operator, state, "pve01,pve02,pve03")
    running.until_waiting("restart/pve01", why=STABILITY_WAIT)
    with suspended(running):
        sh(lab, fault)
    try:
        return wait_for_outcome(lab, running, before)
    finally:
        sh(lab, repair)


def test_rolling_restart_stops_when_the_restarting_node_freezes_and_resumes_later(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    before = count_corosync_starts(lab, NEXT)
    running = restart(operator, tmp_path / "one")
    running.until_waiting(f"restart/{FAULTY}")
    lab.freeze(FAULTY)

    outcome = wait_for_outcome(lab, running, before)

    assert (outcome.code, outcome.report["state"]) == (21, "stuck")
    assert outcome.phases == {FAULTY: "stuck", NEXT: "waiting"}
    assert outcome.restarts == {NEXT: 0}
    lab.restore()
    assert_resumes(lab, operator, tmp_path / "two", outcome.report["id"])


def test_rolling_restart_stops_when_a_link_of_the_restarting_node_is_cut(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    before = count_corosync_starts(lab, NEXT)
    running = restart(operator, tmp_path / "one")
    running.until_waiting(f"restart/{FAULTY}")
    lab.cut(FAULTY, link=1)

    outcome = wait_for_outcome(lab, running, before)

    assert outcome.code == 21
    assert outcome.phases == {FAULTY: "stuck", NEXT: "waiting"}
    assert "link 1" in outcome.why
    assert outcome.restarts == {NEXT: 0}
    lab.restore()
    assert_resumes(lab, operator, tmp_path / "two", outcome.report["id"])


def test_rolling_restart_restarts_each_node_once_when_ssh_disconnects_mid_command(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    """The command continues without the connection, and pvefleet reads its outcome from the cluster state."""
    before = count_corosync_starts(lab)
    running = restart(operator, tmp_path)
    running.until(f"restart/{FAULTY}", "intent")
    code, output = sh(
        lab,
        f"for i in $(seq 500); do pid=$(pgrep -of '{SCRIPT}'); "
        'if [ -n "$pid" ] && pgrep -f "systemctl restart corosync" >/dev/null; then '
        'kill -9 "$(ps -o ppid= -p "$pid" | tr -d " ")"; exit 0; fi; sleep 0.01; done; exit 1',
    )
    assert code == 0, output

    outcome = wait_for_outcome(lab, running, before)

    assert outcome.code == 0, outcome.err
    assert outcome.restarts == {"pve01": 0, FAULTY: 1, NEXT: 1}


def test_rolling_restart_stops_when_corosync_fails_to_start_on_a_node(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    """The cause is a failing ExecStartPre command, which no pre-check can detect."""
    before = count_corosync_starts(lab, NEXT)
    running = restart(operator, tmp_path / "one", "pve01,pve02,pve03")
    running.until_waiting("restart/pve01", why=STABILITY_WAIT)
    directory = "/etc/systemd/system/corosync.service.d"
    with suspended(running):
        sh(lab, f"mkdir -p {directory} && printf '[Service]\nExecStartPre=/bin/false\n' >{directory}/broken.conf")
        sh(lab, "systemctl daemon-reload")
    try:
        outcome = wait_for_outcome(lab, running, before)
    finally:
        sh(lab, f"rm -r {directory}; systemctl daemon-reload")

    assert outcome.code == 21, outcome.report
    assert outcome.phases == {"pve01": "done", FAULTY: "stuck", NEXT: "waiting"}
    assert "corosync" in outcome.why
    assert outcome.restarts == {NEXT: 0}
    assert sh(lab, "systemctl reset-failed corosync; systemctl start corosync")[0] == 0
    assert_resumes(lab, operator, tmp_path / "two", outcome.report["id"])


def test_rolling_restart_refuses_a_node_whose_corosync_state_directory_is_missing(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    """``corosync -t`` detects the problem, so the running corosync is not restarted."""
    outcome = run_with_fault_before_restart(
        lab,
        operator,
        tmp_path / "one",
        fault="mv /var/lib/corosync /var/lib/corosync.away && touch /var/lib/corosync",
        repair="rm -f /var/lib/corosync; mv /var/lib/corosync.away /var/lib/corosync",
    )

    assert outcome.code == 20
    assert outcome.phases == {"pve01": "done", FAULTY: "refused", NEXT: "waiting"}
    assert outcome.why.startswith("could not validate corosync.conf on pve02 with corosync -t: "), outcome.why
    assert "/var/lib/corosync" in outcome.why
    assert outcome.restarts == {FAULTY: 0, NEXT: 0}
    assert_resumes(lab, operator, tmp_path / "two", outcome.report["id"])


def test_rolling_restart_refuses_a_node_whose_authkey_file_was_replaced(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    """The running corosync has the old key in memory. A restart would load the new key and isolate the node."""
    outcome = run_with_fault_before_restart(
        lab,
        operator,
        tmp_path / "one",
        fault="cd /etc/corosync && mv authkey authkey.away && head -c 256 /dev/urandom >authkey",
        repair="mv /etc/corosync/authkey.away /etc/corosync/authkey",
    )

    assert outcome.code == 20
    assert outcome.phases == {"pve01": "done", FAULTY: "refused", NEXT: "waiting"}
    assert outcome.why.startswith("/etc/corosync/authkey differs between pve02 and pve01"), outcome.why
    assert outcome.restarts == {FAULTY: 0, NEXT: 0}
    assert_resumes(lab, operator, tmp_path / "two", outcome.report["id"])


def test_rolling_restart_stops_before_a_node_whose_disk_is_full(operator: Operator, lab: Lab, tmp_path: Path) -> None:
    """The node's pmxcfs cannot write either. Whichever fault is detected first, no further node is restarted."""
    before = count_corosync_starts(lab, FAULTY, NEXT)
    running = restart(operator, tmp_path / "one", "pve01,pve02,pve03")
    running.until_waiting("restart/pve01")
    with suspended(running):
        fill = "for size in 64k 4k 512 1; do dd if=/dev/zero bs=$size 2>/dev/null; done >/var/lib/filling"
        full = sh(lab, f"{fill}; echo more >/var/lib/more")[0] != 0
    try:
        outcome = wait_for_outcome(lab, running, before)
    finally:
        sh(lab, "rm -f /var/lib/filling /var/lib/more; systemctl restart pve-cluster", seconds=60)

    assert full
    assert outcome.code in (20, 21), outcome.report["steps"]
    assert outcome.restarts == {FAULTY: 0, NEXT: 0}
    assert_resumes(lab, operator, tmp_path / "two", outcome.report["id"])


def test_corosync_restart_and_set_totem_are_refused_without_quorum(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    before = count_corosync_starts(lab)
    lab.partition(("pve01",), ("pve02",), ("pve03",))
    assert wait_until_no_node_is_quorate(operator)

    for number, change in enumerate((["cluster.restart-corosync"], ["cluster.set-totem", "--set", "token=3500"])):
        result = operator.fab(*change, "--yes", PVEFLEET_STATE=str(tmp_path / str(number)))
        assert result.exit == 3, result.err
        assert "quorum" in result.err or "member" in result.err

    assert corosync_restarts_since(lab, before) == dict.fromkeys(before, 0)


def test_rolling_restart_stops_when_quorum_is_lost_and_resumes_after_it_returns(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    before = count_corosync_starts(lab, NEXT)
    running = restart(operator, tmp_path / "one")
    running.until_waiting(f"restart/{FAULTY}")
    lab.partition(("pve01",), ("pve02",), ("pve03",))

    outcome = wait_for_outcome(lab, running, before)

    assert outcome.code == 21
    assert outcome.phases == {FAULTY: "stuck", NEXT: "waiting"}
    assert outcome.restarts == {NEXT: 0}
    lab.join()
    assert_resumes(lab, operator, tmp_path / "two", outcome.report["id"])
