"""The gate's selection from the real suites."""

from __future__ import annotations

import json
import re
from pathlib import Path
from random import Random

import pytest

from tests.runner import gate
from tests.runner.execution import collect_tests
from tests.runner.pinned import pinned_cases
from tests.runner.suites import RUNBOOKS, SAMPLED_IN_GATE
from tests.support.rehearsals import SHIPPED_RUNBOOKS

ROOT = Path(__file__).parents[2]


@pytest.mark.timeout(900)
def test_the_gate_has_its_pinned_cases_and_every_runbook_within_its_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(ROOT)
    pinned = pinned_cases()
    suites = [suite for suite in SAMPLED_IN_GATE if suite.name in {"lab", "zfs", "two-labs", *pinned}]
    tests = {suite.name: collect_tests(suite) for suite in suites}
    durations = json.loads((ROOT / "tests/runner/durations/lab.json").read_text())

    first, again, other = (gate.select(tests, pinned, durations, seed) for seed in ("a", "a", "b"))

    assert first == again != other
    for chosen in (first, other):
        assert all(set(cases) <= set(chosen[suite]) for suite, cases in pinned.items())
        assert sum(durations.get(test, 60) for test in chosen["lab"]) == pytest.approx(60 * gate.LAB_MINUTES, abs=60)
    one_way = {match[1] for test in collect_tests(RUNBOOKS) if (match := re.search(r"\[(.*)\]", test))}
    sampled = {name for name in SHIPPED_RUNBOOKS if name.startswith("ceph-")} | {
        "cluster-lost",
        "site-lost",
        "site-return",
    }
    assert one_way | sampled == set(SHIPPED_RUNBOOKS)


def test_a_pinned_case_that_no_longer_exists_is_an_error() -> None:
    with pytest.raises(LookupError, match="lacks these pinned cases: renamed"):
        gate.select({"lab": ["test_a"]}, {"lab": ["renamed"]}, {}, "seed")


def test_a_sample_takes_one_case_of_each_group_and_fails_without_any() -> None:
    tests = ["t[a-tool]", "t[a-paper]", "t[b-tool]", "t[b-paper]"]

    chosen = list(gate.Sample("lab", r"\[(.)-").choose(tests, Random(1)))

    assert [test[2] for test in chosen] == ["a", "b"]
    with pytest.raises(LookupError, match="no test of the suite lab matches"):
        list(gate.Sample("lab", "renamed").choose(tests, Random(1)))
