"""Tests that an interrupted run cannot be resumed after its cluster was replaced by one with the same name."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.fab_process import FabProcess, corosync_restarts_since, count_corosync_starts
from tests.system.conftest import Operator, wait_until_healthy

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

KEY, CA_CERTIFICATE = "/etc/corosync/authkey", "/etc/pve/pve-root-ca.pem"


class RebuiltCluster:
    """Makes the lab cluster look newly built by replacing its corosync authkey and its CA certificate."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab

    def everywhere(self, text: str) -> None:
        for name in self.lab.names:
            self.on(name, text)

    def on(self, name: str, text: str) -> None:
        code, out, err = self.lab.exec(name, ["sh", "-ec", text])
        assert code == 0, (name, out, err)

    def build(self) -> None:
        self.everywhere(f"cp -p {KEY} /root/authkey; chmod u+w {KEY}; echo another >{KEY}")
        self.on("pve01", f"cp {CA_CERTIFICATE} /root/authority; echo another >{CA_CERTIFICATE}")

    def put_back(self) -> None:
        self.everywhere(f"[ ! -e /root/authkey ] || mv /root/authkey {KEY}")
        self.on(
            "pve01", f"[ ! -e /root/authority ] || {{ cat /root/authority >{CA_CERTIFICATE}; rm /root/authority; }}"
        )


@pytest.fixture
def rebuilt(lab: Lab) -> Iterator[RebuiltCluster]:
    cluster = RebuiltCluster(lab)
    yield cluster
    cluster.put_back()


def test_run_of_a_replaced_cluster_cannot_be_resumed_and_its_lease_can_be_cleaned(
    operator: Operator, lab: Lab, rebuilt: RebuiltCluster, tmp_path: Path
) -> None:
    killed = FabProcess(operator.hosts, tmp_path, "-H", "pve01,pve02", "cluster.restart-corosync", "--yes")
    run = killed.until("restart/pve01", "done")["run"]
    killed.kill()
    assert wait_until_healthy(operator, lab)
    before = count_corosync_starts(lab)
    rebuilt.build()
    # Only pve02 keeps the run state of the old cluster on its disk.
    for name in ("pve01", "pve03"):
        rebuilt.on(name, "rm -rf /var/lib/pvefleet /etc/pve/priv/lock/pvefleet")
    variables = {"PVEFLEET_STATE": str(tmp_path)}

    listed = operator.fab("run.list", "--json", **variables)
    resumed = operator.fab("run.resume", run, "--yes", **variables)
    blocked = operator.fab("snapshot.create", "100", "before", "--yes", **variables)
    cleaned = operator.fab("run.clean", "--yes", **variables)
    again = operator.fab("snapshot.create", "100", "before", "--yes", **variables)

    assert (listed.exit, listed.out.strip()) == (0, "[]")
    assert "a run of another cluster left its lease on pve02" in listed.err
    assert resumed.exit == 3
    assert "is from another cluster" in resumed.err
    assert blocked.exit == 3
    assert f"pve02 holds the lease of run {run}" in blocked.err
    assert (cleaned.exit, again.exit) == (0, 0), (cleaned.err, again.err)
    assert corosync_restarts_since(lab, before) == {"pve01": 0, "pve02": 0, "pve03": 0}
    assert operator.fab("snapshot.delete", "100", "before", "--yes", **variables).exit == 0
