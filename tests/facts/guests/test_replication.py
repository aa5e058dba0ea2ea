"""Tests for the replication sources, run by a real shell on a directory that replaces the node's root."""

from __future__ import annotations

import json
import os
import subprocess
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import pytest

from pvefleet.facts.guests import replication
from pvefleet.facts.guests.replication import Process, ReplicationFacts
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.sources import Source, compose_script, decode_answers
from pvefleet.facts.storage.implied import IMPLIED
from tests.support.fake_host import FakeHost
from tests.support.waiting import HANG_TIMEOUT_SECONDS

NONCE = "0123456789abcdef"
PASSING_PROBE = Source("probe", "true", 2)
STATE = {"last_sync": 1, "last_try": 1, "last_iteration": 1, "fail_count": 0}


@dataclass
class FakeNode:
    """A directory that replaces the root file system of a node."""

    root: Path

    def write(self, path: str, content: str) -> Path:
        file = self.root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(content)
        return file

    def log(self, job: str, *lines: str) -> None:
        text = "".join(f"2026-11-21 05:06:{n % 60:02} {job}: {line}\n" for n, line in enumerate(lines))
        self.write(f"var/log/pve/replicate/{job}", text)

    def facts(self) -> ReplicationFacts:
        """Run the real sources with their paths redirected to the root directory, and parse the output."""
        return replication.parse_replication(decode_answers(self._run(), NONCE))

    def _run(self) -> bytes:
        placed = []
        for source in replication.SOURCES:
            shell = source.shell.replace("at=''", f"at={self.root}")
            for path in ("/etc/pve", "/etc/localtime", "/var/lib/pve-manager", "/var/log/pve"):
                shell = shell.replace(path, f"{self.root}{path}")
            placed.append(Source(source.name, shell, 20, quick=source.quick, inline=source.inline))
        result = subprocess.run(
            ["/bin/sh", "-s", "--", NONCE],
            input=compose_script(placed, PASSING_PROBE).encode(),
            capture_output=True,
            timeout=HANG_TIMEOUT_SECONDS,
            check=True,
        )
        assert result.stderr == b""
        return result.stdout


@pytest.fixture
def node(tmp_path: Path) -> FakeNode:
    for directory in ("etc/pve", "var/lib/pve-manager", "var/log/pve/replicate"):
        (tmp_path / directory).mkdir(parents=True)
    return FakeNode(tmp_path)


def value(fact: Seen[object]) -> object:
    assert fact.problem is None, fact.problem
    return fact.value


def test_node_without_replication_files_or_a_time_zone_has_no_jobs_and_uses_utc(node: FakeNode) -> None:
    facts = node.facts()

    assert facts.jobs.value
    assert (facts.jobs.value.jobs, facts.jobs.value.changed_at) == ((), None)
    assert [value(fact) for fact in (facts.states, facts.running, facts.logs)] == [(), (), ()]
    assert value(facts.storages) == (IMPLIED,)
    assert facts.zone.value
    assert facts.zone.value.name == "UTC"


def test_missing_replication_state_and_log_directories_are_read_as_empty(tmp_path: Path) -> None:
    for directory in ("etc/pve", "var/lib", "var/log"):
        (tmp_path / directory).mkdir(parents=True)

    facts = FakeNode(tmp_path).facts()

    assert (value(facts.states), value(facts.logs)) == ((), ())


def test_replication_jobs_are_read_with_the_mtime_and_digest_of_replication_cfg(node: FakeNode) -> None:
    path = node.write("etc/pve/replication.cfg", "local: 100-0\n\ttarget pve02\n\tsource pve01\n\n")
    os.utime(path, (1_790_000_000, 1_790_000_000))

    jobs = node.facts().jobs.value

    assert jobs
    assert [(job.id, job.target, job.source) for job in jobs.jobs] == [("100-0", "pve02", "pve01")]
    assert (jobs.changed_at, len(jobs.digest)) == (1_790_000_000, 64)


def test_empty_replication_cfg_has_no_jobs_and_a_malformed_one_is_unparsable(node: FakeNode) -> None:
    path = node.write("etc/pve/replication.cfg", "")
    facts = node.facts()
    assert facts.jobs.value
    assert facts.jobs.value.jobs == ()

    path.write_text("local 100-0\n")
    assert node.facts().jobs.kind is ProblemKind.NOT_UNDERSTOOD


def test_unreadable_replication_config_and_state_files_are_failures_and_not_empty(node: FakeNode) -> None:
    (node.root / "etc/pve/replication.cfg").mkdir()
    (node.root / "var/lib/pve-manager/pve-replication-state.json").symlink_to("gone")

    facts = node.facts()

    assert facts.jobs.kind is ProblemKind.FAILED
    assert facts.states.kind is ProblemKind.FAILED


def test_replication_log_source_fails_if_the_log_directory_is_a_regular_file(node: FakeNode) -> None:
    (node.root / "var/log/pve/replicate").rmdir()
    (node.root / "var/log/pve/replicate").write_text("")

    assert node.facts().logs.kind is ProblemKind.FAILED


def test_running_replication_is_identified_by_the_pid_and_start_time_in_the_state_file(node: FakeNode) -> None:
    own = Path("/proc/self/stat").read_text()
    pid, started = os.getpid(), int(own.rpartition(")")[2].split()[19])
    state = {
        "100": {"local/pve02": STATE | {"pid": pid, "ptime": str(started)}},
        "101": {"local/pve02": STATE | {"pid": 2**22 + 5, "ptime": "1"}},
    }
    node.write("var/lib/pve-manager/pve-replication-state.json", json.dumps(state, separators=(",", ":")))

    facts = node.facts()

    assert facts.states.value
    assert [(job_state.guest, job_state.target) for job_state in facts.states.value] == [(100, "pve02"), (101, "pve02")]
    assert value(facts.running) == (Process(pid, started),)


def test_replication_log_source_returns_the_last_lines_of_each_log_whatever_they_contain(node: FakeNode) -> None:
    node.log("100-0", *(f"line {n}" for n in range(30)))
    node.log("101-12", "one", "==> 100-0 <==", "100-0\tline 99", "\ttabs\tin it")
    node.write("var/log/pve/replicate/102-0", "")
    node.write("var/log/pve/replicate/103-0", "no end of line")
    node.write("var/log/pve/replicate/104-0", "2026-11-21 05:06:00 104-0: error: a\nb\n")
    node.write("var/log/pve/replicate/.105-0.swp", "x\n")

    logs = {log.job: log.lines for log in node.facts().logs.value or ()}

    assert [line.rpartition(" ")[2] for line in logs["100-0"]] == [str(n) for n in range(18, 30)]
    assert len(logs["101-12"]) == 4
    assert logs["101-12"][2].endswith("100-0\tline 99")
    assert logs["103-0"] == ("no end of line",)
    assert logs["104-0"][1] == "b"
    assert sorted(logs) == ["100-0", "101-12", "103-0", "104-0"]


def test_node_time_zone_is_read_from_etc_localtime_as_a_symlink_or_a_copy(node: FakeNode) -> None:
    system = Path("/usr/share/zoneinfo/Europe/Berlin")
    if not system.exists():
        pytest.skip("needs the rules of Europe/Berlin")
    local = node.root / "etc/localtime"
    local.symlink_to(system)
    linked = node.facts().zone.value
    local.unlink()
    local.write_bytes(system.read_bytes())
    copied = node.facts().zone.value

    assert linked
    assert copied
    assert (linked.name, copied.name) == ("Europe/Berlin", "")
    for zone in (linked.zone, copied.zone):
        summer = datetime(2026, 7, 1, 12, tzinfo=UTC).astimezone(zone)
        assert summer.strftime("%H:%M") == "14:00"


def test_invalid_etc_localtime_is_reported_as_unparsable(node: FakeNode) -> None:
    node.write("etc/localtime", "not the rules of a zone")

    assert node.facts().zone.kind is ProblemKind.NOT_UNDERSTOOD


def test_only_replication_snapshots_pools_and_guest_disks_are_kept_from_zfs_list(tmp_path: Path) -> None:
    host = FakeHost(tmp_path)
    host.program(
        "zfs",
        """case $* in
        *snapshot*) printf 'tank/vm-100-disk-0@%s\\n' daily __replicate_100-0_17__ __replicate_old ;;
        *) printf '%s\\n' tank tank/data tank/vm-100-disk-0 'tank/my files' ;;
        esac""",
    )

    facts = replication.parse_replication(host.run(*(s for s in replication.SOURCES if "zfs list" in s.shell)))

    assert value(facts.held) == (replication.HeldSnapshot("tank/vm-100-disk-0", "__replicate_100-0_17__"),)
    assert value(facts.disks) == {"tank", "tank/vm-100-disk-0"}
