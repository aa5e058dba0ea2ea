"""Tests that the replication reports read jobs, states and logs from the nodes, even without quorum, daemons or the
source.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from lab.client import Lab
from tests.support.waiting import poll_until
from tests.system.conftest import SETTLE_SECONDS, CommandResult, Operator, repair_lab

pytestmark = [pytest.mark.lab, pytest.mark.clocked, pytest.mark.timeout(240)]

CFG = "/etc/pve/replication.cfg"
STATE = "/var/lib/pve-manager/pve-replication-state.json"
LOGS = "/var/log/pve/replicate"
MAX_STATUS_SECONDS = 10.0
AGE = 120
ERROR = "command '/usr/bin/ssh -e none root@10.77.0.3 -- pvesr prepare-local-job' failed: exit code 255"
REASON = "ssh: connect to host 10.77.0.3 port 22: No route to host"


@dataclass(frozen=True)
class Jobs:
    """One replication job per node, from its first guest to the next node. The job on the second node is failing."""

    owners: dict[str, str]
    schedule: str

    def of(self, node: str) -> str:
        """Return the ID of the job that runs on *node*."""
        return next(job for job, owner in self.owners.items() if owner == node)


def distant_schedule(now: int) -> str:
    """Return a daily schedule that is due in about 12 hours, so that the nodes' scheduler does not run the jobs."""
    return f"{(time.gmtime(now).tm_hour + 12) % 24:02}:00"


def write_file(lab: Lab, node: str, path: str, content: str) -> None:
    """Write a file on a node. The caller must restore any previous content that other tests need."""
    directory = path.rpartition("/")[0]
    code, _, error = lab.exec(node, ["sh", "-c", f"mkdir -p {directory} && cat >{path}"], stdin=content.encode())
    assert code == 0, error


def read_file(lab: Lab, node: str, path: str) -> str | None:
    code, out, _ = lab.exec(node, ["cat", path])
    return out.decode() if code == 0 else None


@pytest.fixture
def jobs(operator: Operator, lab: Lab) -> Iterator[Jobs]:
    """Write jobs to replication.cfg, a state file on each node, and a job log on the second node."""
    guests = json.loads(lab.exec("pve01", ["cat", "/etc/pve/.vmlist"])[1])["ids"]
    first = {guest["node"]: int(vmid) for vmid, guest in sorted(guests.items(), reverse=True)}
    names = sorted(first)
    targets = dict(zip(names, [*names[1:], names[0]], strict=True))
    before = {(node, STATE): read_file(lab, node, STATE) for node in names} | {
        ("pve01", CFG): read_file(lab, "pve01", CFG)
    }
    now = int(time.time())
    schedule = distant_schedule(now)
    cfg = ""
    for node in names:
        vmid, target = first[node], targets[node]
        cfg += (
            f"local: {vmid}-0\n\tcomment made by a test\n\ttarget {target}\n\tschedule {schedule}\n\tsource {node}\n\n"
        )
        failed = {"fail_count": 3, "error": ERROR, "last_try": now} if node == names[1] else {}
        entry: dict[str, Any] = {
            "last_sync": now - AGE,
            "last_try": now - AGE,
            "last_iteration": now,
            "fail_count": 0,
            "duration": 1.5,
            "last_node": node,
            "storeid_list": ["local-zfs"],
        }
        write_file(lab, node, STATE, json.dumps({str(vmid): {f"local/{target}": entry | failed}}))
    failing = f"{first[names[1]]}-0"
    lines = (
        "start replication job",
        f"(remote_prepare_local_job) {REASON}",
        f"end replication job with error: {ERROR}",
    )
    write_file(
        lab, names[1], f"{LOGS}/{failing}", "".join(f"2026-11-21 05:06:00 {failing}: {line}\n" for line in lines)
    )
    write_file(lab, "pve01", CFG, cfg)
    yield Jobs({f"{first[node]}-0": node for node in names}, schedule)
    repair_lab(lab)
    for (node, path), content in before.items():
        if content is None:
            lab.exec(node, ["rm", "-f", path])
        else:
            write_file(lab, node, path, content)


def rows(document: dict[str, Any]) -> dict[str, dict[str, Any]]:
    return {row["job"]: row for row in document["jobs"]}


def wait_for_jobs(operator: Operator, holds: Callable[[dict[str, dict[str, Any]]], bool]) -> CommandResult:
    """Poll replication.status until *holds* accepts the job rows, and return the last result even after a timeout."""
    return poll_until(
        lambda: operator.fab("replication.status", "--json"),
        lambda result: holds(rows(result.document)),
        SETTLE_SECONDS,
    )


def test_replication_status_shows_every_job_with_the_lag_from_its_source_node(operator: Operator, jobs: Jobs) -> None:
    result = operator.fab("replication.status", "--json")

    found = rows(result.document)
    assert {job: row["source"] for job, row in found.items()} == jobs.owners
    assert {row["state"] for row in found.values()} == {"ok", "failing"}
    for row in found.values():
        assert AGE <= row["lag_seconds"] < AGE + 120
        assert row["comment"] == ""
    assert found[jobs.of("pve02")]["reason"] == REASON
    assert ("REP-E-0001", jobs.of("pve02")) in result.findings
    assert result.exit == 5
    assert result.seconds < MAX_STATUS_SECONDS


def test_replication_status_shows_a_dead_source_as_unknown_and_a_dead_target_as_awaited(
    operator: Operator, lab: Lab, jobs: Jobs
) -> None:
    lab.kill("pve03")

    result = wait_for_jobs(operator, lambda found: found[jobs.of("pve02")]["target_online"] is False)

    found = rows(result.document)
    dead = found[jobs.of("pve03")]
    assert (dead["state"], dead["lag_seconds"], dead["next"]) == ("not-seen", None, "unknown")
    waiting = found[jobs.of("pve02")]
    assert (waiting["state"], waiting["next"], waiting["target_online"]) == ("failing", "when-target-returns", False)
    assert found[jobs.of("pve01")]["state"] == "ok"
    assert result.exit == 5
    assert result.seconds < MAX_STATUS_SECONDS


def test_replication_status_reports_the_lag_of_every_job_without_quorum(
    operator: Operator, lab: Lab, jobs: Jobs
) -> None:
    lab.partition(["pve01"], ["pve02"], ["pve03"])

    result = wait_for_jobs(operator, lambda found: {row["next"] for row in found.values()} == {"when-quorate"})

    assert {row["next"] for row in result.document["jobs"]} == {"when-quorate"}
    assert all(row["lag_seconds"] >= AGE for row in result.document["jobs"])
    assert result.exit == 5
    assert result.seconds < MAX_STATUS_SECONDS


def test_replication_status_lists_a_job_whose_source_node_has_pmxcfs_stopped(
    operator: Operator, lab: Lab, jobs: Jobs
) -> None:
    lab.exec("pve01", ["systemctl", "stop", "pve-cluster"])

    result = operator.fab("replication.status", "--json")

    row = rows(result.document)[jobs.of("pve01")]
    # Without node.prepare, a login needs pmxcfs. If the login fails, the report marks the job as not seen.
    assert row["state"] in ("ok", "not-seen")
    # The lag then comes from the snapshots on the target, if the first replication has already run.
    by_target = "age taken from the snapshots on pve02" in row["note"]
    assert (row["state"], by_target) != ("ok", True)
    assert (row["lag_seconds"] is not None) == (row["state"] == "ok" or by_target)


def test_replication_log_is_read_from_the_node_that_runs_the_job(operator: Operator, jobs: Jobs) -> None:
    job = jobs.of("pve02")

    single_job = operator.fab("replication.log", "--job", job, "--json")
    all_jobs = operator.fab("replication.log")
    unknown_job = operator.fab("replication.log", "--job", "999-9")

    log = single_job.document["logs"][0]
    assert (log["node"], log["end"], log["whole"], len(log["lines"])) == ("pve02", "error", True, 3)
    assert f"{job} on pve02: failed" in all_jobs.out
    assert unknown_job.exit == 2
    assert re.search(r"replication job '[\d-]+' does not exist", unknown_job.err)


def test_replication_list_explains_each_schedule_in_plain_text(operator: Operator, jobs: Jobs) -> None:
    result = operator.fab("replication.list", "--json")

    assert {job["job"] for job in result.document["jobs"]} == set(jobs.owners)
    assert {job["meaning"] for job in result.document["jobs"]} == {f"at {jobs.schedule} every day"}
    assert result.exit == 0


@pytest.mark.usefixtures("jobs")
def test_replication_status_replay_gives_the_recorded_jobs_and_exit_code(operator: Operator, tmp_path: Path) -> None:
    recorded = operator.fab("replication.status", "--json", "--record", str(tmp_path / "look"))

    replayed = operator.fab("replication.status", "--json", "--replay", str(tmp_path / "look"))

    assert rows(replayed.document).keys() == rows(recorded.document).keys()
    assert replayed.exit == recorded.exit


def test_replication_status_reports_the_jobs_that_the_lab_scheduler_runs_as_ok(operator: Operator) -> None:
    result = operator.fab("replication.status", "--json")

    assert rows(result.document)
    assert {row["state"] for row in result.document["jobs"]} == {"ok"}
    assert all(row["lag_seconds"] is not None for row in result.document["jobs"])
    assert result.exit == 0


def test_replication_status_shows_the_ssh_error_of_a_failed_job_until_it_succeeds(operator: Operator, lab: Lab) -> None:
    row = operator.fab("replication.status", "--json").document["jobs"][0]
    run = ["pvesr", "run", "--id", row["job"]]
    lab.exec(row["target"], ["systemctl", "stop", "ssh"])
    assert lab.exec(row["source"], run)[0] == 255
    lab.exec(row["target"], ["systemctl", "start", "ssh"])

    result = operator.fab("replication.status", "--json")

    failed = rows(result.document)[row["job"]]
    assert failed["state"] == "failing"
    assert failed["reason"].endswith("port 22: Connection refused")
    assert result.exit in (4, 5)
    code, _, error = lab.exec(row["source"], run)
    assert code == 0, error
    assert rows(operator.fab("replication.status", "--json").document)[row["job"]]["state"] == "ok"
