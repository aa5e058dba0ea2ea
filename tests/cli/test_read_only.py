"""Tests that read-only mode allows reports and plans, and refuses every other command before it starts."""

from __future__ import annotations

from dataclasses import replace
from functools import wraps
from inspect import Parameter
from pathlib import Path

import pytest

from fabfile import ns
from pvefleet import api
from pvefleet.cli import standalone
from pvefleet.cli.on_node import empty_fleet
from pvefleet.cli.read_only import require_allowed
from pvefleet.cli.ssh_program import SshProgram
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.inventory import Endpoint, NodeEntry
from pvefleet.transport.environment import current_environment
from tests.support.forked import pvefleet

HOSTS = """\
[clusters.prod]
default = true
read_only = true
[clusters.prod.nodes.pve01]
address = "127.0.0.1:1"
[clusters.test.nodes.test01]
address = "127.0.0.1:2"
"""

ALLOWED = {
    "": "alert-rules completion emergency explain parse",
    "cluster.": "acme-status certs changes check compare corosync discover links list logs nodes preflight "
    "qdevice-status status trust",
    "guest.": "backups list",
    "ha.": "groups rules status what-if",
    "node.": "check-boot check-db evidence why",
    "replication.": "explain-schedule list log status",
    "run.": "list report show",
    "runbook.": "drill lint list print show",
    "snapshot.": "config list orphans",
}
ALLOWED_TASKS = {noun + verb for noun, verbs in ALLOWED.items() for verb in verbs.split()}


@pytest.fixture
def hosts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (file := tmp_path / "hosts.toml").write_text(HOSTS)
    monkeypatch.setenv("PVEFLEET_HOSTS", str(file))
    monkeypatch.setenv("PVEFLEET_STATE", str(tmp_path / "state"))
    monkeypatch.delenv("PVEFLEET_READ_ONLY", raising=False)
    return file


@pytest.fixture
def starts(hosts: Path, monkeypatch: pytest.MonkeyPatch):
    """Return a function that runs a command line and tells whether its task was started or refused with status 3."""
    monkeypatch.setattr(standalone, "require_cluster", lambda *_args: None)
    monkeypatch.setattr("pvefleet.cli.executor.set_exit_code", lambda _code: None)

    def run(name: str, *arguments: str) -> bool:
        calls = []

        @wraps(ns[name].body)
        def body(*_args, **options):
            calls.append(options)
            raise UsageError("the task has started")

        monkeypatch.setattr(ns[name], "body", body)
        monkeypatch.setattr(ns[name], "preconnect", False)
        with pytest.raises(SystemExit) as ended:
            SshProgram(lambda: ns).run(["pvefleet", name, *arguments])
        assert ended.value.code == (2 if calls else 3)
        return bool(calls)

    return run


@pytest.mark.parametrize("name", sorted(ns.task_names))
def test_read_only_cluster_allows_only_reports_and_plans(starts, name: str) -> None:
    task = ns[name]
    parameters = task.argspec(task.body).parameters
    required = {key for key, parameter in parameters.items() if parameter.default is Parameter.empty}
    given = {*required, *task.positional_names, *({"command"} & set(parameters))} - set(task.iterable)
    flags = {argument.name for argument in task.get_arguments()}
    arguments = [f"--{key}=pve01" for key in given] + [f"--{flag}" for flag in flags & {"yes", "apply"}]

    assert starts(name, *arguments) == (name in ALLOWED_TASKS)
    assert "plan" not in flags or starts(name, *arguments, "--plan")


@pytest.mark.parametrize(
    ("line", "allowed"),
    [
        ("node.power pve01 status", True),
        ("node.power pve01 on", False),
        ("cluster.trust --qnetd 127.0.0.1", False),
        ("cluster.shutdown --emergency --yes", False),
        ("cluster.exec pve01 -- echo --plan", False),
        ("node.drain test01", True),
    ],
)
def test_read_only_mode_depends_on_the_arguments_and_the_selected_cluster(starts, line: str, allowed: bool) -> None:
    assert starts(*line.split()) == allowed


@pytest.mark.parametrize(("value", "allowed"), [("1", False), ("ture", False), ("0", True), ("", True)])
def test_variable_makes_every_cluster_read_only_but_never_overrides_the_file(
    starts, monkeypatch, value, allowed
) -> None:
    monkeypatch.setenv("PVEFLEET_READ_ONLY", value)

    assert (starts("node.drain", "test01"), starts("node.drain", "pve01")) == (allowed, False)


def test_python_api_refuses_changes_and_shell_commands(hosts: Path) -> None:
    cluster = api.open_inventory(hosts)

    with pytest.raises(Refused, match="read-only mode"):
        cluster.apply("guest.stop", guests="100")
    with pytest.raises(Refused, match="read-only mode"):
        cluster.run("true")
    assert cluster.plan("guest.stop", guests="100").refusals == ("no node returned the guest list",)


@pytest.mark.parametrize("cluster", ["", "prod"])
def test_command_for_the_local_node_alone_obeys_hosts_toml(hosts: Path, cluster: str) -> None:
    entry = NodeEntry("pve01", "pve01", cluster, Endpoint("localhost", 0))
    fleet = replace(empty_fleet(current_environment()), cluster=cluster, entries=(entry,))

    with pytest.raises(Refused):
        require_allowed(ns["snapshot.delete"], fleet, {}, plan=False)


def test_refusal_names_every_setting_that_makes_the_cluster_read_only(hosts: Path) -> None:
    result = pvefleet("node", "ssh", "pve01", PVEFLEET_HOSTS=str(hosts), PVEFLEET_READ_ONLY="1")

    assert (result.exit, result.out) == (3, "")
    assert f"unset PVEFLEET_READ_ONLY and remove read_only from [clusters.prod] in {hosts}" in result.err
