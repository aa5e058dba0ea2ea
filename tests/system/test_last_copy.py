"""Tests that the replica of a guest whose disks are lost is reported, protected from deletion and used to run it."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from tests.system.conftest import CommandResult, Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

DISK = "rpool/data/vm-101-disk-0"
"""The disk of VM 101, which runs on pve02 and is replicated to pve03."""
DEVICE = f"/dev/zvol/{DISK}"


@pytest.mark.story("guest.switchover")
def test_switchover_runs_a_guest_with_lost_disks_from_its_protected_last_replica(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    def fab(*argv: str, exit_: int = 0) -> CommandResult:
        result = operator.fab(*argv, PVEFLEET_STATE=str(tmp_path / "state"))
        assert result.exit == exit_, (argv, result.out, result.err)
        return result

    def sh(node: str, text: str) -> str:
        code, out, err = lab.exec(node, ["sh", "-c", text])
        assert code == 0, (text, out, err)
        return out.decode()

    sh("pve02", f"printf 'orders of today' | dd of={DEVICE} conv=notrunc status=none")
    fab("replication.run", "101-0", "--yes")
    sh("pve02", f"qm stop 101; zfs destroy -r {DISK}")

    status = fab("cluster.status", "--json", exit_=5)
    (critical,) = [finding for finding in status.document["findings"] if finding["severity"] == "critical"]
    assert (critical["code"], critical["subject"]) == ("REP-E-0026", "101")
    switchover = critical["commands"][-1].removeprefix("fab ").split()
    assert switchover == ["guest.switchover", "--guests", "101", "--to", "pve03"]

    refused = fab("replication.delete", "101-0", "--confirm", "delete the replica of 101-0", exit_=3)
    assert "blocked by JOB-E-0012" in refused.err
    assert "the data of guest 101" in refused.err
    fab("replication.delete", "101-0", "--accept", "JOB-E-0012:101=no matter", "--plan", exit_=2)

    fab(*switchover, "--confirm", "recover 101 from replica")
    assert "running" in sh("pve03", "qm status 101")
    assert sh("pve03", f"head -c 15 {DEVICE}") == "orders of today"

    # Replicate to the original node, and switch back to it.
    fab("replication.enable", "101-0", "--yes")
    fab(*switchover[:-1], "pve02", "--yes")
    assert sh("pve02", f"head -c 15 {DEVICE}") == "orders of today"
