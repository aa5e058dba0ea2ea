"""The Python API on an in-memory cluster. tests/architecture/test_package.py tests it from the installed wheel."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet import api
from pvefleet.cli import library
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.status.report import StatusReport
from tests.support.in_memory.process import StageNode
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.staged_fleet import fleet_for_stage

ROOT = Path(__file__).parents[2]
HOSTS = """\
[clusters.lab]
default = true
nodes = { pve01.address = "127.0.0.1:1", pve02.address = "127.0.0.2:1", pve03.address = "127.0.0.3:1" }
[clusters.other]
nodes = { other01.address = "127.0.0.4:1" }
"""


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> api.Cluster:
    """Open the cluster ``lab``, with the nodes and the clock of an in-memory cluster instead of SSH connections."""
    stage = Stage(tmp_path / "stage", World(3))
    environment = fleet_for_stage(stage, tmp_path / "state").environment

    def staged_nodes(entries: Any, *_args: Any, **_options: Any) -> tuple[StageNode, ...]:
        process = stage.process("api")
        return tuple(StageNode(process, entry.name) for entry in entries)

    monkeypatch.setattr("pvefleet.transport.ssh.connect.ssh_nodes", staged_nodes)
    monkeypatch.setattr(StageNode, "connect_in_background", lambda _node: None, raising=False)
    build = library.fleet_for_task
    monkeypatch.setattr(
        library, "fleet_for_task", lambda base, *rest: build(replace(base, environment=environment), *rest)
    )
    monkeypatch.chdir(tmp_path)
    (tmp_path / "hosts.toml").write_text(HOSTS)
    return api.open_inventory("hosts.toml")


def test_api_report_returns_the_report_dataclass_of_the_command(cluster: api.Cluster) -> None:
    report = cluster.report("cluster.status")

    assert isinstance(report, StatusReport)
    assert [node.name for node in report.nodes] == list(cluster.nodes) == ["pve01", "pve02", "pve03"]


def test_api_plan_returns_the_steps_without_starting_a_run(cluster: api.Cluster) -> None:
    plan = cluster.plan("cluster.restart-corosync", nodes=["pve02"])

    assert (bool(plan.steps), plan.refusals, plan.next_command) == (True, (), "")
    assert cluster.report("run.list").runs == ()


@pytest.mark.slow
def test_api_apply_runs_the_change_and_prints_nothing(cluster: api.Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    report = cluster.apply("cluster.restart-corosync", nodes="pve02")

    assert isinstance(report, api.RunReport)
    assert report.state is RunState.DONE
    assert [run.id for run in cluster.report("run.list").runs] == [report.id]
    assert capsys.readouterr() == ("", "")


def test_api_apply_raises_refused_if_the_plan_is_refused(
    cluster: api.Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    plan = cluster.plan("cluster.expected", votes=1)

    with pytest.raises(api.Refused, match=re.escape(plan.reasons[0])):
        cluster.apply("cluster.expected", votes=1)
    assert capsys.readouterr() == ("", "")


@pytest.mark.parametrize(
    ("method", "command", "options", "message"),
    [
        ("report", "node.reboot", {}, "node.reboot changes the cluster"),
        ("report", "node.power", {}, "node.power is not available from Python"),
        ("report", "cluster.statsu", {}, "unknown command"),
        ("report", "cluster.status", {"jsno": True}, "has no option 'jsno'"),
        ("report", "cluster.logs", {"follow": True}, "only available on the command line"),
        ("plan", "cluster.status", {}, "is a report, not a change"),
        ("apply", "node.reboot", {}, "requires at least one node"),
        ("apply", "cluster.restart-corosync", {"nodes": []}, "requires at least one node"),
        ("apply", "cluster.restart-corosync", {"disarm_ha": "no"}, "must be True or False"),
        ("apply", "cluster.restart-corosync", {"nodes": ["other01"]}, "belong to cluster other, not lab"),
        ("apply", "snapshot.create", {"guests": 100}, "snapshot.create requires name"),
        ("plan", "snapshot.prune", {"guests": "@all", "keep_last": 1, "match": ""}, "--match is empty"),
        ("apply", "snapshot.prune", {"guests": "@all", "keep_last": 1, "older_than": []}, "--older-than is empty"),
    ],
)
def test_api_call_with_an_invalid_command_or_option_raises_a_usage_error(
    cluster: api.Cluster, method: str, command: str, options: dict[str, object], message: str
) -> None:
    with pytest.raises(api.UsageError, match=message):
        getattr(cluster, method)(command, **options)


def test_open_inventory_selects_a_cluster_by_name(cluster: api.Cluster) -> None:
    assert api.open_inventory("hosts.toml", cluster="other").nodes == ("other01",)
    with pytest.raises(api.UsageError, match="no cluster named prod"):
        api.open_inventory("hosts.toml", cluster="prod")


def test_every_report_that_the_api_lists_is_a_read_only_task() -> None:
    tasks = api.mount()
    reports = [name for name in tasks.task_names if tasks[name].read_only]

    assert "run.list" in reports
    assert [name for name in reports if tasks[name].changes or tasks[name].follows] == []


def test_first_python_api_example_in_the_manual_prints_a_plan(
    cluster: api.Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    example = re.findall(r"```python\n(.*?)```", (ROOT / "docs/python.md").read_text(), re.DOTALL)[0]
    names: dict[str, Any] = {}

    exec(example, names)

    assert names["plan"].procedure == "node.drain"
    assert capsys.readouterr().out


def test_api_refuses_a_placeholder_as_the_reason_for_a_risk(cluster: api.Cluster) -> None:
    with pytest.raises(api.UsageError, match="'REASON' in --accept is a placeholder"):
        cluster.apply("cluster.restart-corosync", accept=["RST-W-0001=REASON"])
