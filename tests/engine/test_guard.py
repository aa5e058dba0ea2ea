"""Tests the guard scripts that run on a node, and the parsers of their output."""

from __future__ import annotations

import fcntl
import os
import resource
import subprocess
from hashlib import sha256
from math import inf
from pathlib import Path

import pytest

from pvefleet.engine.commands import REFUSED, Command, Queued
from pvefleet.engine.guard import (
    BASE,
    CLUSTER_LOCK,
    MAX_KEPT_RUNS,
    RELEASE,
    GuardStatus,
    StepCommands,
    commands_script,
    first_failure,
    last_output_line,
    lease_idle_seconds,
    list_runs_script,
    script_timeout,
    split_step_output,
)
from pvefleet.engine.journal import Entry
from pvefleet.engine.reports.runs import RunState
from pvefleet.facts.pve.fingerprint import CA_CERTIFICATE

pytestmark = pytest.mark.clocked


@pytest.mark.parametrize(
    ("output", "expected"),
    [
        ("", ""),
        ("exit 0\n", ""),
        ("a warning\nexit 0\nexit 0\n", ""),
        ("exit 1\n", "exit status 1"),
        ("first\nthe file is another one by now\n\nexit 3\n", "the file is another one by now (exit status 3)"),
        (
            "ok\nexit 0\nJob for corosync.service failed\nexit 1\nlater\nexit 2\n",
            "Job for corosync.service failed (exit status 1)",
        ),
        ("ok\nexit 0\nexit 124\n", "exit status 124"),
        ("cannot open 'x'\nusage:\n\tsnapshot [-r] <dataset@snap>\nexit 2\n", "cannot open 'x' (exit status 2)"),
    ],
)
def test_first_failure_quotes_the_error_of_the_first_failed_command(output: str, expected: str) -> None:
    assert first_failure(output) == expected


@pytest.mark.parametrize(
    ("output", "expected"),
    [("", "no output"), ("armed\nexit 0\nthe record has changed\n\nexit 75\n", "the record has changed")],
)
def test_last_output_line_returns_the_message_of_a_refusing_command(output: str, expected: str) -> None:
    assert last_output_line(output) == expected


@pytest.mark.parametrize(
    ("output", "seconds"),
    [("ever\n", inf), ("1700000010.500 1700000008.450\n", 2.0), ("17.0 17.01\n", 0.0), ("", 0.0), ("17.0 -\n", 0.0)],
)
def test_lease_idle_time_is_parsed_and_is_zero_for_unusable_output(output: str, seconds: float) -> None:
    assert lease_idle_seconds(output) == pytest.approx(seconds)


def release_cluster_lock(tmp_path: Path, refusals: int, on_refusal: str = ":") -> Path:
    """Release the lock in /etc/pve while ``rmdir`` fails *refusals* times, and return the lock's path."""
    lock = tmp_path / "lock"
    lock.mkdir()
    (lock / "owner").write_text("run\n")
    shim = tmp_path / "rmdir"
    shim.write_text(
        f'#!/bin/sh\necho >>"$0.asked"\n[ "$(wc -l <"$0.asked")" -gt {refusals} ] || {{ {on_refusal}; exit 1; }}\n'
        'exec /bin/rmdir "$@"\n'
    )
    shim.chmod(0o755)
    text = RELEASE.replace(BASE, str(tmp_path / "base")).replace(CLUSTER_LOCK, str(lock))
    argv = ["/bin/sh", "-s", "--", "run", "1", "0"]
    subprocess.run(argv, input=text.replace("PATH=", f"PATH={tmp_path}:"), text=True, timeout=20, check=True)
    assert (tmp_path / "rmdir.asked").exists()
    return lock


@pytest.mark.clocked
@pytest.mark.parametrize("refusals", [1, 3])
def test_the_cluster_lock_is_released_although_pmxcfs_briefly_refuses_the_removal(
    tmp_path: Path, refusals: int
) -> None:
    assert not release_cluster_lock(tmp_path, refusals).exists()


@pytest.mark.clocked
def test_a_retried_release_keeps_the_cluster_lock_that_another_run_has_taken(tmp_path: Path) -> None:
    assert (release_cluster_lock(tmp_path, 1, 'echo another >"$1/owner"') / "owner").read_text() == "another\n"


def test_queued_commands_start_after_the_other_commands_of_their_step_unless_one_refuses(tmp_path: Path) -> None:
    (tmp_path / "lease").write_text("run\t1\tme\n")
    (tmp_path / "runs" / "run").mkdir(parents=True)

    def check(text: str) -> Command:
        return Command("pve01", ("sh", "-c", text), 5.0, may_refuse=True)

    def task(name: str) -> Command:
        return Command("pve01", ("true",), 5.0, queued=Queued(name, 9.0, 1))

    parts = [
        StepCommands((task("a"), check("ls tasks 2>/dev/null || echo none yet")), "begin a", "end a"),
        StepCommands((check(f"echo whom?; exit {REFUSED}"), task("b")), "begin b", "end b"),
        StepCommands((check("echo alone"),), "begin c", "end c"),
    ]

    script = commands_script(parts, nonce="7").replace(BASE, str(tmp_path))
    argv = ["/bin/sh", "-s", "--", "run", "1", "2"]
    result = subprocess.run(argv, input=script, capture_output=True, text=True, timeout=20, check=False, cwd=tmp_path)

    assert (result.returncode, result.stderr) == (GuardStatus.OK, "")
    assert split_step_output(result.stdout, "7") == {
        0: ("none yet\nexit 0\nexit 0\n", False),
        1: (f"whom?\nexit {REFUSED}\n", True),
        2: ("alone\nexit 0\n", False),
    }
    journal = (tmp_path / "runs" / "run" / "journal").read_text().split("\n")
    assert sorted(line for line in journal if line.startswith("end")) == ["end a", "end c"]


@pytest.mark.parametrize("continues", [False, True])
def test_a_failed_command_skips_the_later_and_the_queued_commands_of_its_own_step(
    tmp_path: Path, continues: bool
) -> None:
    (tmp_path / "lease").write_text("run\t1\tme\n")
    (tmp_path / "runs" / "run").mkdir(parents=True)
    fail, echo = Command("pve01", ("false",), 5.0), Command("pve01", ("echo", "ran"), 5.0)
    task = Command("pve01", ("true",), 5.0, queued=Queued("a", 9.0, 1, keep_record=True))
    parts = [StepCommands((fail, echo, task), "begin a", "end a", continues), StepCommands((echo,), "begin b", "end b")]

    script = commands_script(parts, nonce="7").replace(BASE, str(tmp_path))
    argv = ["/bin/sh", "-s", "--", "run", "1", "2"]
    result = subprocess.run(argv, input=script, capture_output=True, text=True, timeout=20, check=True)

    assert split_step_output(result.stdout, "7") == {
        0: ("exit 1\nran\nexit 0\nexit 0\n" if continues else "exit 1\n", False),
        1: ("ran\nexit 0\n", False),
    }
    assert (tmp_path / "tasks" / "a").exists() is continues
    assert {"end a", "end b"} <= set((tmp_path / "runs" / "run" / "journal").read_text().splitlines())


@pytest.mark.parametrize("paused", [False, True])
def test_the_guard_script_writes_pending_journal_entries_even_if_the_run_is_paused(
    tmp_path: Path, paused: bool
) -> None:
    (tmp_path / "lease").write_text("run\t1\tme\n")
    run = tmp_path / "runs" / "run"
    run.mkdir(parents=True)
    if paused:
        (run / "pause").touch()
    part = StepCommands((Command("pve01", ("true",), 5.0),), "begin a", "end a")

    script = commands_script([part], nonce="7", before=["one is done", "another is done"]).replace(BASE, str(tmp_path))
    argv = ["/bin/sh", "-s", "--", "run", "1", "2"]
    result = subprocess.run(argv, input=script, capture_output=True, text=True, timeout=20, check=False)

    assert result.returncode == (GuardStatus.PAUSED if paused else GuardStatus.OK)
    written = [line for line in (run / "journal").read_text().splitlines() if line]
    assert written == ["one is done", "another is done", *([] if paused else ["begin a", "end a"])]


def run_guarded(directory: Path, command: Command) -> subprocess.CompletedProcess[str]:
    (directory / "lease").write_text("run\t1\tme\n")
    (directory / "runs" / "run").mkdir(parents=True)
    script = commands_script([StepCommands((command,), "begin", "end")], nonce="7").replace(BASE, str(directory))
    argv = ["/bin/sh", "-s", "--", "run", "1", "0.1"]
    return subprocess.run(argv, input=script, capture_output=True, text=True, timeout=20, check=False)


def test_the_guard_script_runs_nothing_while_another_command_holds_the_node_lock(tmp_path: Path) -> None:
    with (tmp_path / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        result = run_guarded(tmp_path, Command("pve01", ("touch", f"{tmp_path}/ran"), 5.0))

    assert (result.returncode, (tmp_path / "ran").exists()) == (GuardStatus.BUSY, False)


def test_the_guard_script_terminates_a_command_at_its_timeout(tmp_path: Path) -> None:
    result = run_guarded(tmp_path, Command("pve01", ("sleep", "60"), 0.1))

    assert (result.returncode, split_step_output(result.stdout, "7")) == (GuardStatus.OK, {0: ("exit 124\n", False)})


def test_the_script_timeout_counts_all_queued_commands_as_one_submission() -> None:
    direct = Command("pve01", ("true",), 5.0)
    queued = [Command("pve01", ("true",), 20.0, queued=Queued(str(number), 9.0, 1)) for number in range(100)]

    assert script_timeout([direct, direct]) == 2 * 11 + 15
    assert script_timeout([direct, *queued]) == 11 + 26 + 15


def test_split_step_output_omits_steps_that_the_script_did_not_finish() -> None:
    assert split_step_output("one\nexit 0\n@7 0 \ntwo\n", "7") == {0: ("one\nexit 0\n", False)}
    assert split_step_output("", "7") == {}


@pytest.mark.parametrize("hangs", [False, True])
def test_listing_runs_omits_only_the_ca_digest_when_pmxcfs_hangs(tmp_path: Path, hangs: bool) -> None:
    key, ca_file = tmp_path / "authkey", tmp_path / "authority"
    key.write_text("key")
    # Reading the FIFO blocks, because no process writes to it.
    os.mkfifo(ca_file) if hangs else ca_file.write_text("certificate")
    (tmp_path / "lease").write_text("run\t1\tme\n")
    text = (
        list_runs_script()
        .replace(BASE, str(tmp_path))
        .replace("/etc/corosync/authkey", str(key))
        .replace(CA_CERTIFICATE, str(ca_file))
    )

    argv = ["/bin/sh", "-s", "--", "7"]
    result = subprocess.run(argv, input=text, capture_output=True, text=True, timeout=20, check=False)

    digests = [sha256(content).hexdigest() for content in (b"key", b"certificate")]
    fingerprint = f"{digests[0]}:" if hangs else f"{digests[0]}:{digests[1]}\n"
    assert result.stdout == f"@7 cluster\n{fingerprint}\n@7 lease\nrun\t1\tme\n@7 end\n"


def list_runs(directory: Path, count: int) -> tuple[str, int]:
    """List *count* old runs on a node. Return the output, and the minor page faults of all processes involved."""
    for number in range(count):
        run_directory = directory / "runs" / f"20250101-{number:06d}-0001"
        run_directory.mkdir(parents=True)
        (run_directory / "header").write_text("{}\n")
        (run_directory / "journal").write_text("\n{}" if number else "\nopen")
    before = resource.getrusage(resource.RUSAGE_CHILDREN).ru_minflt
    text = list_runs_script().replace(BASE, str(directory))
    argv = ["/bin/sh", "-s", "--", "7"]
    result = subprocess.run(argv, input=text, capture_output=True, text=True, timeout=60, check=True)
    return result.stdout, resource.getrusage(resource.RUSAGE_CHILDREN).ru_minflt - before


def test_listing_a_thousand_runs_does_not_start_a_process_for_each_run(tmp_path: Path) -> None:
    _, faults_for_one = list_runs(tmp_path / "one", 1)
    output, faults_for_many = list_runs(tmp_path / "many", 1000)

    assert (output.count("/header\n{}\n"), output.count("/journal\n\n{}")) == (1000, 999)
    assert output.count("\n@7 file\n") == 2000, "each file marker starts on its own line"
    assert faults_for_many < 5 * faults_for_one


def test_listing_runs_on_a_node_deletes_no_old_run(tmp_path: Path) -> None:
    list_runs(tmp_path, MAX_KEPT_RUNS + 7)
    for journal in tmp_path.glob("runs/*/journal"):
        journal.write_text(f"\n{Entry(1, 1, '', '', RunState.DONE).line}\n")

    output, _ = list_runs(tmp_path, 0)

    assert output.count("/header\n") == len(list((tmp_path / "runs").iterdir())) == MAX_KEPT_RUNS + 7
