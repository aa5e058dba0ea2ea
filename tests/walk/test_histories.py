"""Fixed histories, and the sample of the gate. ``python -m tests.walk SEED`` prints the screens of one."""

from random import Random

import pytest

from tests.walk.history import SHAPES, Setting, play
from tests.walk.judge import Outcome

FLAWLESS = (17, 10, 12, 7, 11, 23, 0, 41, 20, 49, 105, 22, 8, 24, 43, 46, 52, 77, 147, 3, 61, 130029)
_SAMPLED_SEEDS = range(10_000, 1_000_000)


def pytest_generate_tests(metafunc):
    option = metafunc.config.option
    if "seed" in metafunc.fixturenames:
        fixed = [pytest.param(seed, True, id=f"fixed-{seed}") for seed in FLAWLESS]
        sample = Random(option.sample_seed).sample(_SAMPLED_SEEDS, option.histories)
        sampled = [pytest.param(seed, False, id=f"sampled-{seed}") for seed in sample]
        metafunc.parametrize(("seed", "must_be_flawless"), fixed + sampled)


def test_an_operator_who_follows_the_last_lines_reaches_the_goal(seed, must_be_flawless):
    history = play(seed)

    assert history.verdict.outcome is Outcome.GOAL, f"{history}\n{history.screens}"
    if must_be_flawless:
        assert not history.verdict.flaws, f"{history}\n{history.screens}"


def test_the_fixed_histories_have_every_shape():
    assert {Setting.of_seed(seed).shape for seed in FLAWLESS} == SHAPES.keys()
