"""``node.record --alerts`` on the nodes of an in-memory cluster, with real state files and a real receiver."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.core.errors import Refused
from pvefleet.core.node import CommandResult
from pvefleet.features.agent import alert_command
from pvefleet.features.agent.alerts import state_on_node
from pvefleet.features.agent.alerts.settings import AlertSettings, HttpTarget, serialize_settings
from pvefleet.features.agent.report import AgentReport
from tests.support.alert_receiver import Receiver, local_receiver
from tests.support.fleets import NetworkedNode, fleet_of
from tests.support.in_memory.state.pools import DATA
from tests.support.in_memory.world import World, make_storage_world

pytestmark = pytest.mark.clocked


@dataclass
class Cluster:
    world: World
    root: Path
    receiver: Receiver
    monkeypatch: pytest.MonkeyPatch
    before_write: Callable[[], object] | None = None

    def check(self, name: str, after: float = 0) -> AgentReport:
        """Run the check on the node *name*, *after* seconds."""
        for node in self.world.nodes.values():
            node.uptime += after
        self._become(name)
        nodes = tuple(NodeWithAlertState(self.world, node, cluster=self) for node in self.world.listed)
        fleet = fleet_of(self.world)
        policy = replace(fleet.policy, clock_skew_seconds=1e12)
        return alert_command.send_due_alerts(replace(fleet, nodes=nodes, origin_node=name, policy=policy))

    def _become(self, name: str) -> None:
        self.monkeypatch.setattr(alert_command, "ALERTS_DIRECTORY", self.root / name / "alerts")
        self.monkeypatch.setattr(alert_command, "SETTINGS_FILE", self.root / name / "alerts/settings.json")
        self.monkeypatch.setattr(alert_command, "WAIVERS_FILE", self.root / name / "waivers.toml")

    def alerts(self) -> list[tuple[str, str, str]]:
        return [(alert["node"], alert["state"], alert["finding"]["code"]) for alert in self.receiver.alerts()]


@dataclass(kw_only=True)
class NodeWithAlertState(NetworkedNode):
    cluster: Cluster

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        if argv[0] != "python3":
            return super().run(argv, timeout=timeout, stdin=stdin)
        request, home = json.loads(stdin), self.cluster.root / self.name
        if "state" in request and (interfere := self.cluster.before_write):
            self.cluster.before_write = None
            interfere()
        return CommandResult(0, json.dumps(state_on_node.serve(home / "alerts", home / "run", request)).encode(), b"")


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    world = World(3)
    with local_receiver() as receiver:
        for name in world.nodes:
            (tmp_path / name / "alerts").mkdir(parents=True)
            targets = HttpTarget(receiver.heartbeat_url), HttpTarget(receiver.webhook_url)
            settings = AlertSettings(*targets, prometheus_file=str(tmp_path / name / "pvefleet.prom"))
            (tmp_path / name / "alerts/settings.json").write_bytes(serialize_settings(settings))
        yield Cluster(world, tmp_path, receiver, monkeypatch)


def test_alert_check_is_refused_on_a_workstation() -> None:
    with pytest.raises(Refused, match="only on a cluster node"):
        alert_command.send_due_alerts(fleet_of(World(3)))


def test_alert_check_sends_a_heartbeat_rotates_the_schedule_and_updates_prometheus_files(cluster: Cluster) -> None:
    assert cluster.check("pve02").exit_code == 0

    assert (cluster.alerts(), len(cluster.receiver.heartbeats())) == ([], 1)
    schedules = [(cluster.root / name / "run/schedule").read_text() for name in cluster.world.nodes]
    assert schedules == ["287 1 3\n", "287 2 1 3\n", "287 0\n"]
    assert all("pvefleet_" in (cluster.root / name / "pvefleet.prom").read_text() for name in cluster.world.nodes)


def test_alert_is_sent_once_when_nodes_take_turns_running_the_check(cluster: Cluster) -> None:
    cluster.world.kill("pve02")

    for name in ("pve01", "pve03", "pve01", "pve03"):
        cluster.check(name, 200)

    assert cluster.alerts() == [("pve03", "firing", "NOD-E-0001")]


def test_alert_is_sent_once_when_two_nodes_check_concurrently(cluster: Cluster) -> None:
    cluster.world.kill("pve02")
    cluster.check("pve01")
    cluster.before_write = lambda: cluster.check("pve03")

    cluster.check("pve01", 30)

    assert cluster.alerts() == [("pve03", "firing", "NOD-E-0001")]


@pytest.mark.parametrize("response", ["200", "500"])
def test_alert_is_delivered_once_although_the_sending_node_dies(cluster: Cluster, response: str) -> None:
    cluster.world.cut.add(("pve02", 1))
    cluster.check("pve02")
    cluster.receiver.respond(response)
    report = cluster.check("pve01", 70)
    assert (report.exit_code == 0, len(cluster.receiver.heartbeats())) == (
        (True, 2) if response == "200" else (False, 1)
    )
    cluster.receiver.respond("200")
    cluster.world.kill("pve01")

    cluster.check("pve03", 10)

    assert cluster.alerts() == [("pve01", "firing", "LNK-W-0001")]


def test_both_sides_of_a_corosync_partition_send_an_alert_although_ssh_still_works(cluster: Cluster) -> None:
    cluster.world["pve03"].partition = 1

    for name in ("pve01", "pve03", "pve02", "pve03", "pve01"):
        cluster.check(name, 30)

    assert cluster.alerts() == [("pve02", "firing", "QUO-E-0002"), ("pve03", "firing", "QUO-E-0002")]
    assert len(cluster.receiver.heartbeats()) == 3


def test_alert_is_not_repeated_while_one_copy_of_the_alert_state_is_intact(cluster: Cluster) -> None:
    cluster.world.kill("pve02")
    cluster.check("pve01")
    cluster.check("pve01", 30)
    for file in sorted(cluster.root.glob("*/*/state"))[1:]:
        file.write_bytes(b"\xff\0 damaged")

    cluster.check("pve03", 30)
    cluster.check("pve03", 30)

    assert len(cluster.alerts()) == 1


def test_alert_is_sent_once_despite_unwritable_state_files_a_hung_pmxcfs_and_a_damaged_waivers_file(
    cluster: Cluster,
) -> None:
    for name in cluster.world.nodes:
        (cluster.root / name / "alerts/state").mkdir()
        (cluster.root / name / "alerts/webhook").touch()
        (cluster.root / name / "waivers.toml").write_text("[[")
    cluster.world["pve01"].pmxcfs = "hung"

    reports = [cluster.check("pve01", 70) for _ in range(3)]

    assert cluster.alerts() == [("pve01", "firing", "PMX-E-0002")]
    assert "the waivers were ignored" in reports[0].nodes[0].note


def test_alert_check_that_crashes_sends_no_heartbeat(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(alert_command, "check_report", lambda *_, **__: 1 / 0)

    with pytest.raises(ZeroDivisionError):
        cluster.check("pve01")

    assert cluster.receiver.requests() == []


def test_alert_reports_the_unreplicated_data_of_a_returned_node_until_it_is_gone(cluster: Cluster) -> None:
    world = cluster.world = make_storage_world()
    world.vm(100, "pve03", "scsi0: local-zfs:vm-100-disk-0,size=4G\n", status="running")
    world.job("100-0", "pve02", on="pve03", synced=None, disable=1)
    world.replicated(100, 0, 60, "pve02", "pve03")
    old_disk = world.pools.volumes["pve02"][f"{DATA}/vm-100-disk-0"]
    old_disk.written = 4096
    for name in ("pve01", "pve02", "pve03"):
        cluster.check(name, 1000)

    del world.pools.volumes["pve02"][f"{DATA}/vm-100-disk-0"]
    for name in ("pve01", "pve02", "pve03"):
        cluster.check(name, 1000)

    assert [state for _, state, code in cluster.alerts() if code == "FOV-W-0020"] == ["firing", "unknown"]
