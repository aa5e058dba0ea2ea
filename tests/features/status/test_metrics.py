"""Tests for the Prometheus metrics and their file.

tests/system/test_prometheus.py checks the same text with promtool.
"""

from __future__ import annotations

import errno
import os
import re
from dataclasses import replace
from datetime import datetime
from pathlib import Path

import pytest

from pvefleet.core.errors import Undelivered
from pvefleet.core.findings.links import LINK_DOWN
from pvefleet.core.findings.node import NODE_DOWN
from pvefleet.core.findings.quorum import QUORUM_LOST
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.features.status.check import check_report, checked_sections
from pvefleet.features.status.check_report import Waiver
from pvefleet.features.status.metrics import METRICS, metrics_text
from pvefleet.features.status.metrics_command import alert_rules, write_metrics
from tests.support.backup_scenarios import (
    POLLED_AT,
    make_backed_up_world,
    take_server_offline,
)
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.replication import HOUR
from tests.support.in_memory.world import World, make_storage_world


def facts_of(world: World, here: str = "") -> ClusterFacts:
    return world.facts(*checked_sections(), here=here)


def values(text: str) -> dict[str, int]:
    """Return each value by its series, without the prefix, the cluster label and quotes."""
    samples = [line.rsplit(" ", 1) for line in text.splitlines() if not line.startswith("#")]
    metrics = {
        re.sub(r'^pvefleet_|\{cluster="lab"\}|cluster="lab",|"', "", name): int(value) for name, value in samples
    }
    assert len(metrics) == len(samples), "a series occurs twice"
    return metrics


def exported(world: World, *waivers: Waiver, here: str = "") -> dict[str, int]:
    facts = facts_of(world, here)
    return values(metrics_text(facts, check_report(facts, waivers=waivers)))


def unreachable(name: str = "lab") -> World:
    world = World(3, name=name)
    for node in world.nodes:
        world.kill(node)
    return world


def write(path: Path, world: World, taken_at: str = "2026-11-21T00:00:00Z") -> int:
    facts = replace(facts_of(world), taken_at=taken_at)
    write_metrics(path, facts, check_report(facts))
    return int(datetime.fromisoformat(taken_at).timestamp())


def test_metrics_export_a_dead_node_as_down_and_omit_the_series_that_it_would_supply() -> None:
    world = World(3)
    world.kill("pve02")

    metrics = exported(world)

    assert [metrics[name] for name in ("quorate", "votes", "expected_votes", "quorum_votes")] == [1, 2, 3, 2]
    assert metrics["findings{code=NOD-E-0001,severity=critical}"] == 1
    assert (metrics["node_reachable{node=pve02}"], metrics["node_member{node=pve02}"]) == (0, 0)
    assert (metrics["node_reachable{node=pve01}"], metrics["node_member{node=pve01}"]) == (1, 1)
    assert metrics["node_state{node=pve02,state=offline}"] == 1
    assert metrics["link_up{link=0,source=pve01,target=pve02}"] == 0
    assert metrics["link_up{link=0,source=pve01,target=pve03}"] == 1
    assert "node_quorate{node=pve02}" not in metrics
    assert not [series for series in metrics if "source=pve02" in series]


def test_metrics_export_lost_quorum_as_zero() -> None:
    world = World(3)
    world.kill("pve02")
    world.kill("pve03")

    metrics = exported(world)

    assert (metrics["quorate"], metrics["node_quorate{node=pve01}"], metrics["check_success"]) == (0, 0, 1)


def test_metrics_omit_quorum_and_membership_if_the_quorum_query_timed_out() -> None:
    world = World(3)
    for node in world.nodes.values():
        node.overrides["quorum"] = (124, "", "")

    names = {series.partition("{")[0] for series in exported(world)}

    assert names.isdisjoint({"quorate", "votes", "expected_votes", "node_member", "node_quorate"})


def test_a_node_that_was_not_polled_is_not_exported_as_unreachable() -> None:
    metrics = exported(World(3), here="pve01")

    assert "node_reachable{node=pve02}" not in metrics
    assert metrics["node_member{node=pve02}"] == 1


def test_metrics_count_waived_findings_separately() -> None:
    world = World(3)
    world.kill("pve02")

    metrics = exported(world, Waiver("NOD-E-0001", "pve02", "ops", "repair", "2099-01-01"))

    assert metrics["waived_findings{code=NOD-E-0001,severity=critical}"] == 1
    assert "findings{code=NOD-E-0001,severity=critical}" not in metrics


def test_metrics_include_ha_and_replication_but_no_timestamp_for_a_missing_replica() -> None:
    world = make_storage_world(3)
    world.add("vm:100", "pve01")
    world.vm(100, "pve01", "scsi0: local-zfs:vm-100-disk-0\n", status="running")
    world.job("100-0", "pve02", synced=2 * HOUR)
    world.job("101-0", "pve03", synced=None)

    metrics = exported(world)

    assert metrics["ha_state{state=armed}"] == metrics["ha_manager_state{state=active}"] == 1
    assert metrics["ha_resource_state{resource=vm:100,state=started}"] == 1
    assert metrics["ha_node_state{node=pve01,state=online}"] == 1
    assert metrics["replica_timestamp_seconds{vmid=100,target=pve02}"] == int(NOW - 2 * HOUR)
    assert metrics["replication_state{vmid=101,target=pve03,state=never}"] == 1
    assert "replica_timestamp_seconds{vmid=101,target=pve03}" not in metrics


def test_unread_ha_files_are_exported_as_unknown() -> None:
    world = make_storage_world(3)
    world.add("vm:100", "pve01")
    for node in world.nodes.values():
        node.pmxcfs = "hung"

    metrics = [series for series in exported(world) if series.startswith("ha_")]

    assert metrics == ["ha_state{state=unknown}", "ha_manager_state{state=unknown}"]


def test_metrics_include_a_backup_timestamp_only_for_a_known_backup() -> None:
    world = make_backed_up_world(2)
    world.prune_backups(101)

    def backups() -> dict[str, int]:
        return {series: value for series, value in exported(world).items() if series.startswith("backup")}

    assert backups() == {
        "backup_state{vmid=100,state=known}": 1,
        "backup_state{vmid=101,state=none}": 1,
        "backup_timestamp_seconds{vmid=100}": int(POLLED_AT - 3 * HOUR),
    }
    take_server_offline(world)
    assert backups() == {"backup_state{vmid=100,state=unknown}": 1, "backup_state{vmid=101,state=unknown}": 1}


def test_prometheus_label_values_are_escaped() -> None:
    facts = facts_of(World(3))

    text = metrics_text(facts, replace(check_report(facts), cluster='a"b\\c\nd\x1b'))

    assert 'pvefleet_quorate{cluster="a\\"b\\\\c\\nd?"} 1\n' in text


def test_the_metrics_file_keeps_the_last_success_time_while_no_node_can_be_read(tmp_path: Path) -> None:
    path = tmp_path / "pve.prom"
    success = write(path, World(3))
    write(path, unreachable(), "2026-11-21T00:05:00Z")
    attempt = write(path, unreachable(), "2026-11-21T00:10:00Z")

    metrics = values(path.read_text())

    assert (metrics["check_success"], metrics["check_timestamp_seconds"]) == (0, attempt)
    assert metrics["check_last_success_timestamp_seconds"] == success
    assert not [series for series in metrics if series.startswith(("quorate", "link", "node_member", "ha_"))]


@pytest.mark.parametrize(
    "previous", [None, b"\xff\x00", b'pvefleet_check_last_success_timestamp_seconds{cluster="b"} 5']
)
def test_the_metrics_file_has_no_last_success_time_without_a_valid_earlier_value(
    tmp_path: Path, previous: bytes | None
) -> None:
    path = tmp_path / "pve.prom"
    if previous:
        path.write_bytes(previous)

    write(path, unreachable())

    assert "last_success" not in path.read_text()


def test_the_metrics_file_is_world_readable_regardless_of_the_umask(tmp_path: Path) -> None:
    umask = os.umask(0o077)
    try:
        write(tmp_path / "pve.prom", World(3))
    finally:
        os.umask(umask)

    assert [(path.name, path.stat().st_mode & 0o777) for path in tmp_path.iterdir()] == [("pve.prom", 0o644)]


def test_a_full_disk_keeps_the_old_metrics_file_and_leaves_no_temporary_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "pve.prom"
    path.write_text("old\n")

    def fail(descriptor: int) -> None:
        assert [file.read_text() for file in tmp_path.glob("*.prom")] == ["old\n"]
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(Undelivered, match=r"pve\.prom: No space left on device"):
        write(path, World(3))

    assert [file.read_text() for file in tmp_path.iterdir()] == ["old\n"]


@pytest.mark.parametrize("name", ["directory", "pipe", "link"])
def test_writing_metrics_refuses_a_path_that_is_not_a_regular_file(tmp_path: Path, name: str) -> None:
    (tmp_path / "directory").mkdir()
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "link").symlink_to(tmp_path / "pipe")

    with pytest.raises(Undelivered, match="not a regular file"):
        write(tmp_path / name, unreachable())


def test_writing_metrics_refuses_a_path_in_pmxcfs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pvefleet.features.status.metrics_command._PMXCFS", tmp_path)

    with pytest.raises(Undelivered, match="read-only without quorum"):
        write(tmp_path / "pve.prom", World(3))


def test_the_alert_rules_use_existing_metrics_and_finding_codes() -> None:
    rules = "\n".join(alert_rules().lines)

    assert set(re.findall(r"pvefleet_(\w+)", rules)) <= set(METRICS)
    assert set(re.findall(r"[A-Z]{3}-[EWI]-\d{4}", rules)) == {QUORUM_LOST, NODE_DOWN, LINK_DOWN}
