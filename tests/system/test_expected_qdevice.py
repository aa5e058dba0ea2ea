"""cluster.expected on real corosync with a QDevice whose QNetd server is down."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from lab.scenes import shell
from tests.support.rehearsals import rehearsal
from tests.support.variants import Variant
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


def wait_for(lab: Lab, test: str) -> None:
    script = f"for n in $(seq 50); do {test} && exit; sleep 1; done; corosync-quorumtool -s; journalctl -n 40; exit 1"
    for node in lab.names:
        code, output, _ = lab.exec(node, ["sh", "-c", script], timeout=120)
        assert code == 0, output.decode()


def test_expected_forces_quorum_without_qnetd_and_restore_returns_the_qdevice_vote(tmp_path: Path) -> None:
    with rehearsal("lost-quorum-qdevice", tmp_path, Variant({"guests": 0})) as rehearsed:
        lab, operator = rehearsed.lab, Operator(rehearsed.lab.hosts_toml)
        rehearsed.product_lab.run_lines(["lab.kill qnetd pve02"])
        assert operator.until(("QUO-E-0001", "lab"), others=True).exit == 5

        forced = operator.fab("cluster.expected", "1", "--confirm", "expected 1")

        assert forced.exit == 0, forced.out + forced.err
        assert "cluster.qdevice-status" in forced.out
        shell(lab, "pve01", "touch /etc/pve/written")

        rehearsed.product_lab.run_lines(["lab.start qnetd pve02"])
        wait_for(lab, "corosync-quorumtool -s | grep -q 'Nodes: *2' && ! corosync-cfgtool -s | grep -q disconnected")

        restored = operator.fab("cluster.expected", "--restore", "--yes")

        assert restored.exit == 0, restored.out + restored.err
        wait_for(lab, "systemctl start corosync-qdevice; corosync-quorumtool -s | grep -q 'Total votes: *3'")
