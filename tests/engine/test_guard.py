"""The scripts on a node: what they run, and what is made of what they print."""

from __future__ import annotations

import fcntl
import os
import resource
import subprocess
from hashlib import sha256
from math import inf
from pathlib import Path

import pytest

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
from pvefleet.engine.procedure import REFUSED, Command, Queued
from pvefleet.facts.certificates import CA_CERTIFICATE

pytestmark = pytest.mark.clocked


@pytest.mark.parametrize(
    ("output", "said"),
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
def test_the_first_command_that_failed_is_quoted(output: str, said: str) -> None:
    assert first_failure(output) == said


@pytest.mark.parametrize(
    ("output", "said"),
    [("", "no output"), ("armed\nexit 0\nthe record has changed\n\nexit 75\n", "the record has changed")],
)
def test_one_that_refuses_is_quoted_by_its_last_line(output: str, said: str) -> None:
    assert last_output_line(output) == said


@pytest.mark.parametrize(
    ("output", "seconds"),
    [("ever\n", inf), ("1700000010.500 1700000008.450\n", 2.0), ("17.0 17.01\n", 0.0), ("", 0.0), ("17.0 -\n", 0.0)],
)
def test_how_long_nobody_had_a_lease_is_known_or_taken_for_no_time_at_all(output: str, seconds: float) -> None:
    assert lease_idle_seconds(output) == pytest.approx(seconds)


def given_up(tmp_path: Path, refusals: int, meanwhile: str = ":") -> Path:
    """Give the lock in /etc/pve up, whose removal fails so many times; return where it was."""
    lock = tmp_path / "lock"
    lock.mkdir()
    (lock / "owner").write_text("run\n")
    refuses = tmp_path / "rmdir"
    refuses.write_text(
        f'#!/bin/sh\necho >>"$0.asked"\n[ "$(wc -l <"$0.asked")" -gt {refusals} ] || {{ {meanwhile}; exit 1; }}\n'
        'exec /bin/rmdir "$@"\n'
    )
    refuses.chmod(0o755)
    text = RELEASE.replace(BASE, str(tmp_path / "base")).replace(CLUSTER_LOCK, str(lock))
    argv = ["/bin/sh", "-s", "--", "run", "1", "0"]
    subprocess.run(argv, input=text.replace("PATH=", f"PATH={tmp_path}:"), text=True, timeout=20, check=True)
    assert (tmp_path / "rmdir.asked").exists()
    return lock


@pytest.mark.clocked
@pytest.mark.parametrize("refusals", [1, 3])
def test_the_lock_in_etc_pve_is_given_up_also_where_pmxcfs_refuses_for_a_moment(tmp_path: Path, refusals: int) -> None:
    assert not given_up(tmp_path, refusals).exists()


@pytest.mark.clocked
def test_it_is_left_to_another_run_that_has_taken_it_meanwhile(tmp_path: Path) -> None:
    assert (given_up(tmp_path, 1, 'echo another >"$1/owner"') / "owner").read_text() == "another\n"


def test_queued_commands_begin_behind_the_others_of_their_step_unless_one_of_those_refuses(tmp_path: Path) -> None:
    (tmp_path / "lease").write_text("run\t1\tme\n")
    (tmp_path / "runs" / "run").mkdir(parents=True)

    def look(text: str) -> Command:
        return Command("pve01", ("sh", "-c", text), 5.0, may_refuse=True)

    def task(name: str) -> Command:
        return Command("pve01", ("true",), 5.0, queued=Queued(name, 9.0, 1))

    parts = [
        StepCommands((task("a"), look("ls tasks 2>/dev/null || echo none yet")), "begin a", "end a"),
        StepCommands((look(f"echo whom?; exit {REFUSED}"), task("b")), "begin b", "end b"),
        StepCommands((look("echo alone"),), "begin c", "end c"),
    ]

    script = commands_script(parts, nonce="7").replace(BASE, str(tmp_path))
    argv = ["/bin/sh", "-s", "--", "run", "1", "2"]
    done = subprocess.run(argv, input=script, capture_output=True, text=True, timeout=20, check=False, cwd=tmp_path)

    assert (done.returncode, done.stderr) == (GuardStatus.OK, "")
    assert split_step_output(done.stdout, "7") == {
        0: ("none yet\nexit 0\nexit 0\n", False),
        1: (f"whom?\nexit {REFUSED}\n", True),
        2: ("alone\nexit 0\n", False),
    }
    journal = (tmp_path / "runs" / "run" / "journal").read_text().split("\n")
    assert sorted(line for line in journal if line.startswith("end")) == ["end a", "end c"]


@pytest.mark.parametrize("paused", [False, True])
def test_what_came_up_before_is_written_down_whether_or_not_anything_is_done(tmp_path: Path, paused: bool) -> None:
    (tmp_path / "lease").write_text("run\t1\tme\n")
    run = tmp_path / "runs" / "run"
    run.mkdir(parents=True)
    if paused:
        (run / "pause").touch()
    part = StepCommands((Command("pve01", ("true",), 5.0),), "begin a", "end a")

    script = commands_script([part], nonce="7", before=["one is done", "another is done"]).replace(BASE, str(tmp_path))
    argv = ["/bin/sh", "-s", "--", "run", "1", "2"]
    done = subprocess.run(argv, input=script, capture_output=True, text=True, timeout=20, check=False)

    assert done.returncode == (GuardStatus.PAUSED if paused else GuardStatus.OK)
    written = [line for line in (run / "journal").read_text().splitlines() if line]
    assert written == ["one is done", "another is done", *([] if paused else ["begin a", "end a"])]


def acted(folder: Path, command: Command) -> subprocess.CompletedProcess[str]:
    (folder / "lease").write_text("run\t1\tme\n")
    (folder / "runs" / "run").mkdir(parents=True)
    script = commands_script([StepCommands((command,), "begin", "end")], nonce="7").replace(BASE, str(folder))
    argv = ["/bin/sh", "-s", "--", "run", "1", "0.1"]
    return subprocess.run(argv, input=script, capture_output=True, text=True, timeout=20, check=False)


def test_nothing_is_run_while_another_command_acts_on_the_node(tmp_path: Path) -> None:
    with (tmp_path / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        done = acted(tmp_path, Command("pve01", ("touch", f"{tmp_path}/ran"), 5.0))

    assert (done.returncode, (tmp_path / "ran").exists()) == (GuardStatus.BUSY, False)


def test_a_command_is_ended_at_its_limit(tmp_path: Path) -> None:
    done = acted(tmp_path, Command("pve01", ("sleep", "60"), 0.1))

    assert (done.returncode, split_step_output(done.stdout, "7")) == (GuardStatus.OK, {0: ("exit 124\n", False)})


def test_queued_commands_are_begun_together_and_so_is_the_time_that_takes() -> None:
    alone = Command("pve01", ("true",), 5.0)
    many = [Command("pve01", ("true",), 20.0, queued=Queued(str(number), 9.0, 1)) for number in range(100)]

    assert script_timeout([alone, alone]) == 2 * 11 + 15
    assert script_timeout([alone, *many]) == 11 + 26 + 15


def test_what_a_script_did_not_come_to_is_missing_in_what_it_says() -> None:
    assert split_step_output("one\nexit 0\n@7 0 \ntwo\n", "7") == {0: ("one\nexit 0\n", False)}
    assert split_step_output("", "7") == {}


@pytest.mark.parametrize("hangs", [False, True])
def test_a_hung_cluster_file_system_costs_the_authority_alone(tmp_path: Path, hangs: bool) -> None:
    key, authority = tmp_path / "authkey", tmp_path / "authority"
    key.write_text("key")
    # Nobody writes into it: whoever reads there waits.
    os.mkfifo(authority) if hangs else authority.write_text("certificate")
    (tmp_path / "lease").write_text("run\t1\tme\n")
    text = (
        list_runs_script()
        .replace(BASE, str(tmp_path))
        .replace("/etc/corosync/authkey", str(key))
        .replace(CA_CERTIFICATE, str(authority))
    )

    argv = ["/bin/sh", "-s", "--", "7"]
    done = subprocess.run(argv, input=text, capture_output=True, text=True, timeout=20, check=False)

    digests = [sha256(one).hexdigest() for one in (b"key", b"certificate")]
    known = f"{digests[0]}:" if hangs else f"{digests[0]}:{digests[1]}\n"
    assert done.stdout == f"@7 cluster\n{known}\n@7 lease\nrun\t1\tme\n@7 end\n"


def looked_at(folder: Path, count: int, *, closed: str = "") -> tuple[str, int]:
    """What a node with so many old runs prints, and how much memory all processes for that touched."""
    for number in range(count):
        place = folder / "runs" / f"20250101-{number:06d}-0001"
        place.mkdir(parents=True)
        (place / "header").write_text("{}\n")
        (place / "journal").write_text("\n{}" if number else "\nopen")
    before = resource.getrusage(resource.RUSAGE_CHILDREN).ru_minflt
    text = list_runs_script(closed).replace(BASE, str(folder))
    argv = ["/bin/sh", "-s", "--", "7"]
    done = subprocess.run(argv, input=text, capture_output=True, text=True, timeout=60, check=True)
    return done.stdout, resource.getrusage(resource.RUSAGE_CHILDREN).ru_minflt - before


def test_thousands_of_runs_are_read_by_as_many_processes_as_one(tmp_path: Path) -> None:
    _, of_one = looked_at(tmp_path / "one", 1)
    said, of_many = looked_at(tmp_path / "many", 1000)

    assert (said.count("/header\n{}\n"), said.count("/journal\n\n{}")) == (1000, 999)
    assert said.count("\n@7 file\n") == 2000, "each begins on a line of its own"
    assert of_many < 5 * of_one


def test_who_looks_lets_go_of_old_runs_that_are_over(tmp_path: Path) -> None:
    said, _ = looked_at(tmp_path, MAX_KEPT_RUNS + 7, closed="[{]}")

    left = sorted(path.name for path in (tmp_path / "runs").iterdir())
    assert left[:2] == ["20250101-000000-0001", "20250101-000007-0001"]
    assert said.count("/header\n") == len(left) == MAX_KEPT_RUNS + 1
