"""lost-node keeps the unreplicated data of a guest that HA has recovered and would fail back."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.scenes import shell
from pvefleet.runbooks.rehearse_command import inject_fault
from tests.support.rehearsing import rehearsal

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]

FIRST_RUN = "until pvesr run --id 103-0; do sleep 1; done"
RECOVERED = "until ha-manager status | grep -q 'vm:103 (pve02, started'; do sleep 2; done"


def test_data_written_before_the_failure_survives_the_failback(tmp_path: Path) -> None:
    with rehearsal("lost-node", tmp_path) as rehearsed:
        lab = rehearsed.lab
        # The sample's rule prefers pve01 for VM 103. The schedule keeps the write from being replicated.
        shell(lab, "pve01", "pvesr create-local-job 103-0 pve02 --schedule yearly && " + FIRST_RUN)
        shell(lab, "pve01", "echo UNREPLICATED >/dev/zvol/rpool/data/vm-103-disk-0")
        state = inject_fault(rehearsed.ours, "lost-node", ["node=pve01"])
        assert lab.exec("pve03", ["sh", "-c", RECOVERED], timeout=300)[0] == 0

        rehearsed.by_the_tool(state)

        assert "UNREPLICATED" in shell(lab, "pve01", "cat /dev/zvol/rpool/data/salvage-*-vm-103-disk-0")
        assert "running" in shell(lab, "pve01", "qm status 103")
        assert "failback 0" not in shell(lab, "pve01", "cat /etc/pve/ha/resources.cfg")
