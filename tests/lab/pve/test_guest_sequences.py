"""Test that the lab and the in-memory cluster give the same results for a table of command sequences."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest

from lab.pve.cfs import CommandError
from tests.lab.pve.captures import Shell
from tests.support.guest_sequences import SEQUENCES, VMID, play
from tests.support.in_memory.stage import Stage
from tests.support.scenarios.lab_pve_replication import create_vm_on_zfs, nodes_without_scheduler

__all__ = ["nodes_without_scheduler"]


def run_in_memory(stage: Stage, node: str, command: str) -> tuple[int, str, str]:
    try:
        return 0, stage.run(node, command), ""
    except CommandError as error:
        return error.code, "", str(error)


@pytest.mark.parametrize("name", SEQUENCES)
def test_in_memory_cluster_gives_the_expected_output_for_each_command_sequence(name: str, tmp_path: Path) -> None:
    stage = Stage(tmp_path)
    stage.world.vm(VMID, "pve01", f"scsi0: local-zfs:vm-{VMID}-disk-0,size=1G\n")
    stage.world.add_disks()

    assert play(SEQUENCES[name], partial(run_in_memory, stage)) == SEQUENCES[name]


@pytest.mark.lab
@pytest.mark.parametrize("name", SEQUENCES)
def test_lab_gives_the_expected_output_for_each_command_sequence(name: str, nodes_without_scheduler: Shell) -> None:
    create_vm_on_zfs(nodes_without_scheduler, VMID)

    assert play(SEQUENCES[name], nodes_without_scheduler.run) == SEQUENCES[name]
