"""How the benchmarks run a command: duration, peak memory, timeout, and detection of failed runs."""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path

import pytest

from benchmarks.commands import BenchError, Command, run
from benchmarks.sampling import run_alternately

pytestmark = pytest.mark.clocked


def shell(text: str, **options: object) -> Command:
    return Command(text, ["/bin/sh", "-c", text], **options)  # type: ignore[arg-type]


def test_benchmark_run_records_the_duration_exit_code_and_output_of_a_command() -> None:
    result = run(shell("sleep 0.2; cat; echo said >&2", stdin=b"given"), seconds=10)
    assert (result.exit, result.stdout, result.stderr) == (0, b"given", b"said\n")
    assert result.seconds >= 0.2


def test_benchmark_peak_memory_excludes_the_memory_of_the_measuring_process() -> None:
    ballast = bytearray(200 << 20)
    small = run(Command("small", ["true"]), seconds=10)
    large = run(Command("large", [sys.executable, "-c", "b'x' * (60 << 20)"]), seconds=10)
    assert len(ballast) == 200 << 20
    assert small.peak_mib < 30
    assert 60 < large.peak_mib < 150


def test_benchmark_timeout_kills_the_command_and_its_child_processes(tmp_path: Path) -> None:
    pid_file, started = tmp_path / "begun", time.monotonic()
    with pytest.raises(BenchError, match="exited with -9"):
        run(shell(f"sleep 60 & echo $! >{pid_file}; wait"), seconds=1)
    assert time.monotonic() - started < 30
    # The process that adopted the killed child may not have reaped it yet.
    state = Path(f"/proc/{pid_file.read_text().strip()}/stat")
    assert not state.exists() or ") Z " in state.read_text()


@pytest.mark.parametrize(
    ("command", "why"),
    [
        (shell("echo no >&2; exit 3"), "exited with 3: no"),
        (shell("echo plan >&2; echo pve02 failed; echo next; exit 20"), "exited with 20: pve02 failed"),
        (shell("echo one", expected=(b"one", 2)), "returned 1 of 2 answers"),
        (Command("gone", ["/no/such/program"]), "could not be started"),
    ],
)
def test_benchmark_run_raises_an_error_for_a_failed_or_incomplete_command(command: Command, why: str) -> None:
    with pytest.raises(BenchError, match=why):
        run(command, seconds=10)


def test_benchmark_run_accepts_a_nonzero_exit_status_that_is_declared_as_success() -> None:
    assert run(shell("exit 4", ok_exit_codes=frozenset({0, 4})), seconds=10).exit == 4


def test_benchmarked_command_does_not_inherit_pvefleet_environment_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PVEFLEET_HOSTS", "/elsewhere")
    result = run(shell("echo ${PVEFLEET_HOSTS-none} $MINE", variables={"MINE": "mine"}), seconds=10)
    assert result.stdout == b"none mine\n"
    assert os.environ["PVEFLEET_HOSTS"] == "/elsewhere"


def test_benchmarked_commands_alternate_after_one_uncounted_warm_up_run(tmp_path: Path) -> None:
    log = tmp_path / "log"
    commands = {name: shell(f"echo {name} >>{log}") for name in ("a", "b")}
    samples = run_alternately(commands, rounds=2, budget=60)
    assert log.read_text().split() == ["a", "b"] * 3
    assert [len(sample.values) for sample in samples.values()] == [2, 2]


def test_failing_benchmark_command_is_dropped_and_the_others_are_still_measured() -> None:
    samples = run_alternately({"good": shell("true"), "bad": shell("exit 7")}, rounds=2, budget=60)
    assert len(samples["good"].values) == 2
    assert samples["bad"].values == ()
    assert "exited with 7" in samples["bad"].failure


def test_benchmark_starts_no_further_round_after_its_time_budget_is_spent() -> None:
    assert len(run_alternately({"one": shell("true")}, rounds=50, budget=0.0)["one"].values) == 1
