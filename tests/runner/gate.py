"""Select the tests of the release gate. No I/O."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from random import Random

LAB_MINUTES = 110
"""The total duration of the gate's tests in the suite ``lab``, of which two run at a time."""
_SHORT_SECONDS = 60
_FAULTS = "killed|frozen|a link cut|no corosync|disk full|no quorum"


@dataclass(frozen=True)
class Sample:
    """*count* tests of *suite* that match *pattern*, for each text that the pattern's groups match."""

    suite: str
    pattern: str
    count: int = 1

    def choose(self, tests: Sequence[str], random: Random) -> Iterator[str]:
        groups = defaultdict[tuple[str, ...], list[str]](list)
        for test in tests:
            if match := re.search(self.pattern, test):
                groups[match.groups()].append(test)
        if not groups:
            raise LookupError(f"no test of the suite {self.suite} matches {self.pattern}")
        for members in groups.values():
            yield from random.sample(members, min(self.count, len(members)))


SAMPLES = (
    # Every journey.
    Sample("lab", r"_journey\.py::(\w+)"),
    # The runbooks that the suite "runbooks" does not have, either by the tool or on paper.
    Sample("lab", r"test_ceph_runbooks\.py::\w+\[(.*)-(?:tool|paper)\]"),
    Sample("lab", r"test_cluster_lost\.py::\w+\[(?:tool|paper)\]"),
    Sample("two-labs", r"test_second_site_runbooks\.py"),
    # Each kind of fault during a change, and a kill.
    Sample("lab", rf"test_faults_in_(?:edits|changes)\.py::\w+\[.*-({_FAULTS})"),
    Sample("lab", r"test_(killed_at_every_step|drain_faults)\.py::test_\w*killed"),
    # Crash histories.
    Sample("lab", r"test_histories\.py::\w+\[emulated-", count=5),
    # A short run on real ZFS.
    Sample("zfs", r"test_zfs_sequences\.py::\w+\[(.*)\]"),
    Sample("zfs", r"test_histories\.py"),
    Sample("zfs", r"tests/system/(\w+)\.py"),
)


def select(
    tests: Mapping[str, Sequence[str]], pinned: Mapping[str, Sequence[str]], durations: Mapping[str, float], seed: str
) -> dict[str, list[str]]:
    """Return the tests that the gate takes from the suites that it does not run completely.

    These are the *pinned* cases, the samples, and as many short lab tests as fit into the remaining time. *tests* has
    all tests of those suites, in the order in which they run.
    """
    random = Random(seed)
    chosen = {suite: set(pinned.get(suite, ())) for suite in tests}
    for suite, cases in pinned.items():
        if missing := sorted(set(cases) - set(tests.get(suite, ()))):
            raise LookupError(f"the suite {suite} lacks these pinned cases: {', '.join(missing)}")
    for sample in SAMPLES:
        chosen[sample.suite].update(sample.choose(tests[sample.suite], random))

    seconds = {test: durations.get(test, _SHORT_SECONDS) for test in tests["lab"]}
    left = 60 * LAB_MINUTES - sum(seconds[test] for test in chosen["lab"])
    for test in random.sample(tests["lab"], len(tests["lab"])):
        if test not in chosen["lab"] and seconds[test] <= min(_SHORT_SECONDS, left):
            chosen["lab"].add(test)
            left -= seconds[test]
    return {suite: [test for test in tests[suite] if test in chosen[suite]] for suite in tests if chosen[suite]}
