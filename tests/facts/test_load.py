"""The facts script samples the load with shell builtins, and only competition for CPUs or memory counts."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.facts import load
from pvefleet.facts.load import Load
from pvefleet.facts.sources import Answers, Source, compose_script, decode_answers, extend_timeouts, scaled_timeout
from tests.support.local_sources import NONCE, PASSING_PROBE
from tests.support.waiting import HANG_TIMEOUT_SECONDS

pytestmark = pytest.mark.clocked


def write_kernel_files(
    root: Path, *, online: str = "0-1", loadavg: str = "0.10 0.2 0.3 1/99 7", cpu: str = "", memory: str = ""
) -> None:
    files = {"online": online, "loadavg": loadavg}
    if cpu:
        files["cpu"] = (
            f"some avg10={cpu} avg60=1.00 avg300=1.00 total=9\nfull avg10=0.00 avg60=0.00 avg300=0.00 total=0"
        )
        files["memory"] = f"some avg10=99.00 avg60=1.00 avg300=1.00 total=9\nfull avg10={memory} avg60=0.00 total=0"
    for name, text in files.items():
        (root / name).write_text(text + "\n")


def redirect_kernel_paths(root: Path, script: str) -> str:
    for directory in ("/sys/devices/system/cpu/", "/proc/pressure/"):
        script = script.replace(directory, f"{root}/")
    return script.replace("/proc/loadavg", f"{root}/loadavg")


def run(root: Path, script: str) -> Answers:
    argv = ["/bin/sh", "-s", "--", NONCE]
    result = subprocess.run(
        argv,
        input=redirect_kernel_paths(root, script).encode(),
        capture_output=True,
        timeout=HANG_TIMEOUT_SECONDS,
        check=True,
    )
    assert result.stderr == b""
    return decode_answers(result.stdout, NONCE)


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({}, Load(2, 0.1, 0)),
        ({"online": "0"}, Load(1, 0.1, 0)),
        ({"online": "0-3,6,8-11", "loadavg": "37.77 9 3 41/900 7"}, Load(9, 37.77, 40)),
        ({"cpu": "98.50", "memory": "0.25"}, Load(2, 0.1, 0, 98.5, 0.25)),
    ],
)
def test_load_sample_is_taken_with_shell_builtins_only(tmp_path: Path, files: dict[str, str], expected: Load) -> None:
    write_kernel_files(tmp_path, **files)
    script = redirect_kernel_paths(tmp_path, f'set -u\nPATH=/nonexistent\n{load.SAMPLE}sample_load\nprintf %s "$load"')

    result = subprocess.run(["/bin/sh", "-c", script], capture_output=True, check=True)

    assert (load.highest(result.stdout), result.stderr) == (expected, b"")


@pytest.mark.parametrize(
    ("files", "deferred"),
    [
        ({"loadavg": "37.77 9 3 37/900 7"}, True),
        ({"cpu": "1.00", "memory": "45.00"}, True),
        ({"loadavg": "41.20 9 3 1/900 7", "cpu": "0.00", "memory": "0.00"}, False),
    ],
)
def test_a_busy_node_reports_its_load_without_starting_a_source(
    tmp_path: Path, files: dict[str, str], deferred: bool
) -> None:
    write_kernel_files(tmp_path, **files)
    script = compose_script(
        [Source("touch", f"touch {tmp_path}/ran", 60)], Source("probe", "true", 60), defer_if_busy=True
    )

    sample = load.highest(run(tmp_path, script).load_samples)

    assert sample is not None
    assert (sample.is_busy, (tmp_path / "ran").exists()) == (deferred, not deferred)


def test_the_load_is_sampled_again_after_the_sources(tmp_path: Path) -> None:
    write_kernel_files(tmp_path)
    rising = Source("rising", f"echo '30.00 9 3 31/900 7' >{tmp_path}/loadavg", 60)

    assert load.highest(run(tmp_path, compose_script([rising], PASSING_PROBE)).load_samples) == Load(2, 30.0, 30)


def test_fact_sources_still_run_if_the_load_cannot_be_read(tmp_path: Path) -> None:
    answers = run(
        tmp_path,
        compose_script(
            [Source("inner", f"echo {scaled_timeout(3)}", 60)], PASSING_PROBE, defer_if_busy=True, slowdown=4
        ),
    )

    assert load.highest(answers.load_samples) is None
    assert answers.by_name["inner"].stdout == b"12\n"


@pytest.mark.parametrize(
    ("sample", "slowdown"),
    [
        (Load(2, 37.0, 36, 99.0, 0.0), 18.0),
        (Load(64, 37.0, 36, 30.0, 0.0), 1.0),
        (Load(2, 41.0, 1, 0.0, 0.0), 1.0),
        (Load(2, 41.0, 1), 1.0),
        (Load(2, 0.3, 30), 1.0),
        (Load(2, 3.0, 36, 40.0, 0.0), 18.0),
        (Load(2, 20.0, 0, 0.0, 50.0), 6.0),
    ],
)
def test_only_competition_for_cpus_or_memory_slows_a_node_down(sample: Load, slowdown: float) -> None:
    assert sample.slowdown == slowdown


@pytest.mark.parametrize("text", [b"", b"\xff\n", b"0 1.0 4 - -\n", b"2 1.0 4\n", b"2 x 4 - -\n", b"2 nan 4 50 inf\n"])
def test_malformed_load_sample_leaves_the_load_unknown(text: bytes) -> None:
    assert load.highest(text) is None


@pytest.mark.parametrize(
    ("slowdown", "cap", "expected"), [(3, 60, (6, 9, 24)), (18, 60, (30, 54, 30)), (18, 1, (2, 3, 8))]
)
def test_timeouts_grow_with_the_slowdown_up_to_the_cap(slowdown: int, cap: float, expected: tuple[int, ...]) -> None:
    sources = [Source("free", "true", 3), Source("bound", "true", 8, needs_pmxcfs=True)]

    extended, probe = extend_timeouts(sources, Source("probe", "true", 2), slowdown=slowdown, max_seconds=cap)

    assert (probe.seconds, *(source.seconds for source in extended)) == expected
