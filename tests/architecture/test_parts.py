"""Every test on a lab that is no story is in one part of all tests, and in no other."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from itertools import chain
from pathlib import Path

import pytest

from tests import parts as runner
from tests.parts import BEYOND_STORIES, PARTS, ROOT, USUAL, WHOLE, Part, main, run_all
from tests.support.waiting import HANGS

_COLLECT = """
import json, sys, pytest
for argv in json.load(sys.stdin):
    pytest.main(["--collect-only", "-q", "-p", "no:cacheprovider", "-p", "no:xdist", *argv])
    print(end="\\f")
"""


def collected(*asked: Sequence[str]) -> list[list[str]]:
    """Return the tests of each of these command lines, by one process that loads them once."""
    argv = [sys.executable, "-c", _COLLECT]
    said = subprocess.run(
        argv, input=json.dumps(asked), cwd=ROOT, capture_output=True, text=True, timeout=HANGS, check=True
    ).stdout
    return [[line for line in one.splitlines() if "::" in line] for one in said.split("\f")[:-1]]


def serial(part: Part) -> tuple[str, ...]:
    options = part.argv
    workers = options.index("-n")
    return (*options[:workers], *options[workers + options[workers:].index("--dist") + 2 :])


@pytest.mark.parametrize("runs", [PARTS, WHOLE], ids=["one by one", "together"])
def test_every_test_on_a_lab_is_in_one_part(runs: Sequence[Part]) -> None:
    parts = (serial(part) for part in runs if part.on_labs)
    every, *by_part = collected(
        ("-m", BEYOND_STORIES, "tests/lab", "tests/fleet", "tests/system", "tests/campaign"), *parts
    )
    found = Counter(chain(*by_part))

    assert len(found) > 700
    assert [test for test, times in found.items() if times > 1] == []
    assert set(every) == set(found)


def test_every_marked_test_is_run_usually() -> None:
    parts = (("-m", part.argv[1], *part.files) for part in USUAL if not part.patient)
    marked, *usual = collected(("-m", "story or alone or (clocked and not lab)", "tests"), *parts)

    assert len(marked) > 500
    assert sorted(marked) == sorted(chain(*usual))


def test_no_other_folder_has_tests_on_a_lab() -> None:
    folders = [path for path in (ROOT / "tests").rglob("test_*.py") if "pytest.mark.lab" in path.read_text()]
    named = {path.relative_to(ROOT).parts[1] for path in folders} - {"architecture"}

    assert named == {"lab", "fleet", "system", "campaign"}


def test_the_manual_names_them() -> None:
    manual = (ROOT / "docs/development.md").read_text()

    assert [part.proves for number, part in enumerate(PARTS, 1) if f"| {number} | {part.proves} |" not in manual] == []


@pytest.mark.parametrize("word", ["0", str(len(PARTS) + 1), "first"])
def test_a_part_that_there_is_not_is_refused(word: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([word]) == 2
    assert f"no part {word}: there are 1 to {len(PARTS)}" in capsys.readouterr().err


def test_every_sweep_is_in_a_part_that_takes_all_of_it() -> None:
    whole = [ROOT / file for part in PARTS if "--every-moment" in part.options for file in part.files]
    files = [path for path in (ROOT / "tests").rglob("test_*.py") if path.parent.name not in ("architecture", "system")]
    sweeps = [path for path in files if re.search(r"mark\.sweep|\bmoments\(|KillPoints\(|\bsweep\(", path.read_text())]

    assert len(sweeps) > 30
    assert [path for path in sweeps if path not in whole and path.parent not in whole] == []


_FLAKY = """
from pathlib import Path
import pytest

def fail_once(name):
    attempts = Path(name)
    with attempts.open("a") as file:
        file.write("x")
    assert attempts.read_text() != "x"

def test_in_memory(): fail_once("in-memory")

@pytest.mark.story
def test_flaky_story(): fail_once("story")

@pytest.mark.story
def test_steady_story(): pass
"""
_STORIES = Part("stories", ("test_flaky.py",), ("-m", "story"))
_IN_MEMORY = Part("in memory", ("test_flaky.py",), ("-m", "not story"))


@pytest.fixture
def flaky_suite(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Point the runner at a suite in which a story and an in-memory test each fail on their first attempt."""
    shutil.copy(ROOT / "tests/conftest.py", tmp_path)
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    (tmp_path / "test_flaky.py").write_text(_FLAKY)
    monkeypatch.setattr(runner, "ROOT", tmp_path)
    # At idle priority the inner run would wait for the rest of this suite.
    monkeypatch.setattr(runner, "BESIDE", runner.BESIDE[runner.BESIDE.index(sys.executable) :])
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_ADDOPTS", f"--timeout {HANGS}")
    return tmp_path


@pytest.mark.parametrize("parts", [[_IN_MEMORY], [_STORIES, _IN_MEMORY]], ids=["alone", "beside a lab"])
def test_an_in_memory_test_is_never_retried(flaky_suite: Path, parts: list[Part]) -> None:
    assert not run_all(parts)
    assert (flaky_suite / "in-memory").read_text() == "x"


@pytest.mark.usefixtures("flaky_suite")
def test_the_summary_names_a_lab_test_that_passed_only_on_a_retry(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_all([_STORIES])
    assert capsys.readouterr().out.endswith("=== stories\npassed only on a retry: test_flaky.py::test_flaky_story\n")


def test_a_lab_test_that_fails_twice_fails_its_part(flaky_suite: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (flaky_suite / "test_flaky.py").write_text(_FLAKY.replace('!= "x"', '== ""'))

    assert not run_all([_STORIES])
    assert capsys.readouterr().out.endswith("=== stories\nfailed: stories\n")


def test_every_in_memory_kill_sweep_uses_the_shared_checks() -> None:
    texts = {path: path.read_text() for path in (ROOT / "tests").rglob("test_*.py") if path != Path(__file__)}
    loops = [path for path, text in texts.items() if "kill_at=moment" in text]

    assert len(loops) > 10
    assert [path for path in loops if not re.search(r"KillPoints\(|branches\.sweep\(", texts[path])] == []
