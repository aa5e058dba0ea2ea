"""Faults in the prerequisites of native operations, on real SSH and network interfaces. The printed fix must work."""

from __future__ import annotations

import json

import pytest

from tests.advice.lab_cluster import THREE_NODES, LabCluster, Labs
from tests.support.labs import mark_lab_for_replacement
from tests.support.waiting import poll_until

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


@pytest.fixture
def cluster(tmp_path_factory: pytest.TempPathFactory) -> LabCluster:
    cluster = Labs(tmp_path_factory).healthy(THREE_NODES)
    mark_lab_for_replacement()
    return cluster


def output(cluster: LabCluster, command: str, exit_code: int) -> str:
    result = cluster.operator.fab(*command.split())
    print(f"$ {command}\n{result.err}{result.out}")
    assert result.exit == exit_code, result.out
    return " ".join((result.out + result.err).split())


def test_following_the_advice_returns_a_guest_to_the_node_that_has_its_disk(cluster: LabCluster) -> None:
    cluster.shell("pve01", "qm stop 103 && mv /etc/pve/qemu-server/103.conf /etc/pve/nodes/pve02/qemu-server/")
    cluster.shell("pve02", "qm set 103 --onboot 1 && ! qm start 103")

    assert "are on pve01" in output(cluster, "guest.start 103 --yes", 3)
    cluster.follow_advice(conditions=["If the guest last ran on pve01"])


def test_the_ssh_path_between_nodes_is_diagnosed_part_by_part(cluster: LabCluster) -> None:
    cluster.shell("pve03", "truncate -s 200 /root/.ssh/id_rsa")
    assert "id_rsa on pve03 is damaged" in output(cluster, "replication.run 105-0 --yes --accept NOD-W-0021=test", 21)
    assert "id_rsa on pve03 is damaged" in output(cluster, "cluster.status", 4)
    refusal = json.loads(cluster.operator.fab("replication.run", "105-0", "--plan", "--json").out)
    cluster.shell("pve03", refusal["next_command"].removeprefix("on pve03: "))
    # sshd may still block pve03 for its failed logins.
    poll_until(
        lambda: cluster.operator.fab("replication.run", "105-0", "--plan").out,
        lambda out: "PerSourcePenalties" not in out,
        60,
    )
    output(cluster, "replication.run 105-0 --yes", 0)

    migrate = "guest.migrate 103 pve02"
    cluster.shell("pve01", "echo 'migration: secure,network=10.78.0.0/24' >>/etc/pve/datacenter.cfg")
    cluster.shell("pve02", "ip address add 10.78.0.202/32 dev lo")
    assert "multiple, different" in cluster.shell("pve01", "! qm migrate 103 pve02 --online --with-local-disks 2>&1")
    assert "pve02 has 2 addresses" in output(cluster, f"{migrate} --plan", 3)
    cluster.shell("pve02", "ip address del 10.78.0.202/32 dev lo")

    cluster.shell("pve01", "printf 'Host 10.78.*\\n  Port 2222\\n' >>/root/.ssh/config")
    assert "cannot log in to pve02 at 10.78." in output(cluster, f"{migrate} --plan", 3)
    cluster.shell("pve01", "sed -i '/Port 2222/d' /root/.ssh/config")
    output(cluster, f"{migrate} --yes", 0)


def test_a_plan_explains_that_sshd_blocks_a_node_after_failed_logins(cluster: LabCluster) -> None:
    login = "ssh -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null daemon@10.77.0.1 true"
    cluster.shell("pve03", f"for attempt in 1 2 3 4 5 6 7 8; do {login} & done; wait")

    assert "PerSourcePenalties" in output(cluster, "replication.run 105-0 --plan", 3)
    assert "penalty" in cluster.shell("pve01", "journalctl -u ssh -n 20")
