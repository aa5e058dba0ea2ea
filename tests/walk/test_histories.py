"""The histories that have ended badly. ``python -m tests.walk SEED`` prints the screens of one."""

import pytest

from tests.support.known_faults import known_fault
from tests.walk.history import play


@pytest.mark.parametrize(
    "seed",
    [
        15,
        58,
        107,
        115,
        *(pytest.param(seed, marks=known_fault("the status is OK with a guest down")) for seed in (97, 141)),
        *(pytest.param(seed, marks=known_fault("the advice ends before the goal")) for seed in (13, 110)),
        pytest.param(102, marks=known_fault("the status and run.show advise each other")),
    ],
)
def test_an_operator_who_follows_the_last_lines_reaches_the_goal(seed):
    verdict, screens = play(seed)

    if verdict["outcome"] == "not judged":
        pytest.fail(screens)
    assert verdict["outcome"] == "goal", screens
