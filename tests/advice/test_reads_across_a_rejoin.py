"""A node rejoins after pve01 is read and before the others are read. pve01 is quorate throughout."""

from pathlib import Path

import pytest

from tests.advice.clusters import Cluster, Layout


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    cluster = Cluster(tmp_path, Layout.THREE_NODES)
    cluster.stage.run("pve01", "ha-manager remove vm:100")
    cluster.stage.run("pve01", "qm stop 100")
    cluster.stage.run("pve03", "systemctl stop corosync")
    cluster.wait(30.0)
    stale = [cluster.model.answer("pve01", "quorum")]
    cluster.stage.run("pve03", "systemctl start corosync")
    cluster.wait(30.0)
    answer = type(cluster.model).answer

    def first_read_is_earlier(world, name, source):
        return stale.pop() if stale and (name, source) == ("pve01", "quorum") else answer(world, name, source)

    monkeypatch.setattr(type(cluster.model), "answer", first_read_is_earlier)
    return cluster


def test_status_reports_no_split_brain(cluster: Cluster) -> None:
    _, lines = cluster.screen("pvefleet cluster.status")
    assert "split" not in " ".join(lines), "\n".join(lines)


def test_a_start_is_not_refused_for_a_network_fault(cluster: Cluster) -> None:
    _, lines = cluster.screen("pvefleet guest.start 100 --plan")
    assert "not in the quorate partition" not in " ".join(lines), "\n".join(lines)
