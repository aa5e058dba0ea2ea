"""The crash campaign: seeded histories of failures and recoveries, judged by the records on the disks."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.campaign.cluster import new_cluster
from tests.campaign.history import history_of
from tests.campaign.play import Play

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1200)]

SEEDS = {"emulated": range(1, 61), "real": range(1, 16)}


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    histories = [
        pytest.param(storage, seed, marks=[pytest.mark.zfs] if storage == "real" else [])
        for storage, seeds in SEEDS.items()
        for seed in metafunc.config.getoption("--seed") or seeds
    ]
    metafunc.parametrize(("storage", "seed"), histories)


def test_recovery_from_a_seeded_random_node_crash_preserves_the_guests_acknowledged_writes(
    storage: str, seed: int, tmp_path: Path
) -> None:
    print(f"to repeat this history: .venv/bin/pytest tests/campaign/test_histories.py -k {storage} --seed {seed} -s")
    history = history_of(seed)
    with new_cluster(tmp_path, zfs=storage == "real", ha=history.has_ha) as cluster:
        play = Play(history, cluster)

        play.run()

        assert list(play.violations()) == []
