"""Test that the emulated `zfs` and `zpool` and real OpenZFS give the same results for a table of command sequences."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.support.zfs_sequences import SEQUENCES, normalize, real_script, run_emulated


@pytest.fixture(scope="module")
def zfs_lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    lab = Lab.up(tmp_path_factory.mktemp("zfs"), nodes=2, blank=True, zfs=True, tied=True, block=free_block(151))
    yield lab
    lab.down()


@pytest.mark.slow
@pytest.mark.parametrize("name", SEQUENCES)
def test_emulated_zfs_gives_the_expected_output_for_each_command_sequence(name: str, tmp_path: Path) -> None:
    assert run_emulated(SEQUENCES[name], tmp_path) == SEQUENCES[name]


@pytest.mark.lab
@pytest.mark.zfs
@pytest.mark.timeout(330, func_only=True)
@pytest.mark.parametrize("name", SEQUENCES)
def test_real_openzfs_gives_the_expected_output_for_each_command_sequence(name: str, zfs_lab: Lab) -> None:
    _, output, errors = zfs_lab.exec("pve01", ["storage-vm", "sh", "-c", real_script(SEQUENCES[name])], timeout=300)

    assert normalize((output + errors).decode()) == SEQUENCES[name]
