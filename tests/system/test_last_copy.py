"""A node loses a guest's disks, as one does that was installed anew: its copy is told, kept, and runs it again."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from tests.system.conftest import Operator, Ran

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

DISK = "rpool/data/vm-101-disk-0"
"""Of a machine on pve02 that is copied to pve03."""
DEVICE = f"/dev/zvol/{DISK}"


@pytest.mark.story("guest.switchover")
def test_a_guest_whose_disks_are_gone_runs_on_from_its_copy(operator: Operator, lab: Lab, tmp_path: Path) -> None:
    def fab(*argv: str, exit_: int = 0) -> Ran:
        ran = operator.fab(*argv, PVEFLEET_STATE=str(tmp_path / "state"))
        assert ran.exit == exit_, (argv, ran.out, ran.err)
        return ran

    def sh(node: str, text: str) -> str:
        code, out, err = lab.exec(node, ["sh", "-c", text])
        assert code == 0, (text, out, err)
        return out.decode()

    sh("pve02", f"printf 'orders of today' | dd of={DEVICE} conv=notrunc status=none")
    fab("replication.run", "101-0", "--yes")
    sh("pve02", f"qm stop 101; zfs destroy -r {DISK}")

    status = fab("cluster.status", "--json", exit_=5)
    (gone,) = [one for one in status.document["findings"] if one["severity"] == "critical"]
    assert (gone["code"], gone["subject"]) == ("REP-E-0026", "101")
    native = gone["commands"][-1].removeprefix("fab ").split()
    assert native == ["guest.switchover", "--guests", "101", "--to", "pve03"]

    refused = fab("replication.delete", "101-0", "--confirm", "delete the copy of 101-0", exit_=3)
    assert "blocked by JOB-E-0012" in refused.err
    assert "the data of guest 101" in refused.err
    fab("replication.delete", "101-0", "--accept", "JOB-E-0012:101=no matter", "--plan", exit_=2)

    fab(*native, "--confirm", "run 101 from copies")
    assert "running" in sh("pve03", "qm status 101")
    assert sh("pve03", f"head -c 15 {DEVICE}") == "orders of today"

    # A new copy on the old node, and home again.
    fab("replication.enable", "101-0", "--yes")
    fab(*native[:-1], "pve02", "--yes")
    assert sh("pve02", f"head -c 15 {DEVICE}") == "orders of today"
