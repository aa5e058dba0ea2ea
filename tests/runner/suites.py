"""The suites, which directories and markers select, and the shards of each tier."""

from __future__ import annotations

import os
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random

DURATIONS = Path("tests/runner/durations")
LABS = os.environ.get("LABS", "2")
LOWEST_VENV = ".venv-lowest"
LOWEST_PYTHONS = "/usr/bin/python3.11 python3.11 python3.12 python3.13 python3"
"""The candidates for that environment. Proxmox VE 8 has Python 3.11, and the oldest libraries lack newer wheels."""
_NOT_WITH_OLD_LIBRARIES = tuple(
    f"--ignore=tests/{path}" for path in ("architecture", "docs", "released/test_offered.py")
)
"""These tests check the source tree, or compare files that were generated with the locked versions."""

LAB_DIRECTORIES = ("tests/campaign", "tests/lab", "tests/system")
"""The lab suites collect only these directories."""
SLOW_DIRECTORIES = (
    *LAB_DIRECTORIES,
    "tests/native_syntax",
    "tests/outputs",
    *(f"tests/{name}" for name in ("advice", "benchmarks", "installations", "manual_changes", "runner", "unknown")),
    "tests/ageing",
    "tests/journeys",
    "tests/walk",
)
"""No test in these directories is quick, so ``make test`` does not import them."""


@dataclass(frozen=True)
class Suite:
    """The tests that a marker expression selects, and how pytest runs them.

    Attributes:
        paths: the directories or files to collect; by default, all.
        budget_seconds: a test that takes longer is listed in the summary, but does not fail.
        by_file: one worker runs all tests of a file, in order.
        lab: the tests need labs. Parallel labs can starve each other, so a failed test is retried once on its own.
        background: the tests have no real deadline, so they can use the processor time that other suites leave.
        exclusive: no other suite may run at the same time.
        lowest: the tests run with the oldest supported libraries.
        typical_seconds: the estimate for a test whose duration is not recorded.
    """

    name: str
    markers: str
    workers: str = "logical"
    shard_count: int = 1
    options: tuple[str, ...] = ()
    paths: tuple[str, ...] = ()
    budget_seconds: float = 300.0
    by_file: bool = False
    lab: bool = False
    background: bool = False
    exclusive: bool = False
    lowest: bool = False
    typical_seconds: float = 60.0

    @property
    def durations(self) -> Path:
        return DURATIONS / f"{self.name}.json"


@dataclass(frozen=True)
class Shard:
    """One pytest process: the part *number* of a suite, or with the number 0 the whole suite.

    Attributes:
        only: if not empty, the IDs of the only tests to run.
        continues: leave out the tests that have passed on the same code.
    """

    suite: Suite
    number: int = 1
    only: tuple[str, ...] = ()
    continues: bool = False

    @property
    def is_part(self) -> bool:
        return self.number > 0 and self.suite.shard_count > 1

    @property
    def name(self) -> str:
        return f"{self.suite.name}-{self.number}" if self.is_part else self.suite.name

    @property
    def arguments(self) -> list[str]:
        """The pytest arguments that run this shard."""
        suite = self.suite
        arguments = ["-m", suite.markers, "-n", suite.workers, *suite.options, *suite.paths]
        arguments += ["--dist", "loadfile" if suite.by_file else "worksteal"]
        if suite.background:
            arguments += ["--background"]
        if self.continues:
            arguments += ["--skip-passed"]
        if self.is_part:
            arguments += [f"--durations-path={suite.durations}"]
            if suite.lab:
                arguments += [f"--chunk={self.number}/{suite.shard_count}"]
            else:
                arguments += [f"--splits={suite.shard_count}", f"--group={self.number}"]
                arguments += ["--splitting-algorithm=least_duration"]
        return arguments


_lab_suite = partial(Suite, lab=True, paths=LAB_DIRECTORIES)

QUICK = (
    Suite("quick", "quick", budget_seconds=0.5),
    _lab_suite("smoke", "smoke", workers="0", paths=("tests/system/test_smoke.py",), budget_seconds=30),
)
"""The suites of ``make test``."""

SLOW = Suite("slow", "not (quick or lab or clocked)", shard_count=4, background=True, budget_seconds=60)
"""CI runs one shard. Without recorded durations, each shard has every fourth test, and so covers every subject."""

EVERY_COMMIT = (
    _lab_suite("stories", "story", LABS, by_file=True, budget_seconds=90),
    Suite("clocked", "clocked and not lab", workers="4", budget_seconds=30),
)
"""The suites that CI always runs after ``make test``."""

ROTATING = (
    _lab_suite(
        "lab", "lab and not (smoke or story or chained or zfs or kernel or two_labs or mutations)", LABS, shard_count=51
    ),
    _lab_suite("chained", "lab and chained", LABS, by_file=True),
    _lab_suite("two-labs", "two_labs", workers="0", shard_count=2),
    Suite(
        "sweeps",
        "sweep and not lab",
        shard_count=36,
        options=("--every-moment",),
        background=True,
        typical_seconds=10.0,
    ),
    Suite("lowest", "not lab", shard_count=8, options=_NOT_WITH_OLD_LIBRARIES, lowest=True, typical_seconds=0.2),
)
"""The suites of which CI runs one shard."""

COMPLETE_ONLY = (
    _lab_suite("zfs", "zfs", workers="0", shard_count=6, exclusive=True),
    _lab_suite("mutations", "mutations", workers="0", paths=("tests/system/test_mutations.py",)),
)
"""The suites that CI never runs. The VM of ``zfs`` needs an otherwise idle machine."""

KERNEL = _lab_suite("kernel", "kernel", workers="0", exclusive=True)
"""The stories on real storage. Their node needs an otherwise idle machine."""
RUNBOOKS = _lab_suite(
    "runbooks", "lab", LABS, options=("--one-way", "-k", "same_result"), paths=("tests/system/test_every_runbook.py",)
)
"""Each runbook either by the tool or on paper. The suite ``lab`` has the same tests, and compares both ways."""
WALK = Suite(
    "walk",
    "slow",
    options=("--histories=60", "-k", "sampled"),
    paths=("tests/walk/test_histories.py",),
    background=True,
    budget_seconds=60,
)
"""Histories that the sample seed chooses. The suite ``slow`` has only fixed ones, so CI does not depend on luck."""

WHOLE_IN_GATE = (*QUICK, SLOW, *EVERY_COMMIT, WALK, RUNBOOKS, KERNEL)
SAMPLED_IN_GATE = (*ROTATING, *COMPLETE_ONLY)
"""The gate takes samples and pinned cases from these suites, and the soak works through them."""
SUITES = (*QUICK, SLOW, *EVERY_COMMIT, *ROTATING, *COMPLETE_ONLY, KERNEL)


def shards_of(*suites: Suite) -> list[Shard]:
    return [Shard(suite, number) for suite in suites for number in range(1, suite.shard_count + 1)]


def ci_shards(commit: str) -> list[Shard]:
    """Return the shards that CI runs for *commit* after ``make test``."""
    random = Random(commit)
    return [random.choice(shards_of(SLOW)), *shards_of(*EVERY_COMMIT), random.choice(shards_of(*ROTATING))]
