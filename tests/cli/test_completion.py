"""Tests for shell completion of tasks, options and names.

The names come from hosts.toml and from earlier reports. Completion never contacts a node.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from invoke.config import Config

from fabfile import ns
from pvefleet.cli.completion import completions
from pvefleet.cli.context import FleetContext
from pvefleet.cli.name_cache import KnownNames, cache_report_names, load_known_names
from pvefleet.cli.ssh_program import SshProgram
from pvefleet.engine.reports.run_list import RunListReport, RunRow
from pvefleet.engine.reports.runs import RunState
from pvefleet.transport.environment import Environment
from tests.support.in_memory.stage import Stage
from tests.support.package import ROOT
from tests.support.scenarios.apply_snapshots import world_with_daily_snapshots
from tests.support.staged_fleet import fleet_for_stage

CORE = list(SshProgram(lambda: ns).initial_context.args.values())
HOSTS = """\
[clusters.lab.nodes]
pve01.address = "192.0.2.1"
pve02.address = "192.0.2.2"
[groups]
rack = ["pve02"]
"""
FAB = Path(sys.executable).with_name("fab")


@pytest.fixture
def environment(tmp_path: Path) -> Environment:
    (tmp_path / "hosts.toml").write_text(HOSTS)
    variables = {"PVEFLEET_HOSTS": str(tmp_path / "hosts.toml"), "PVEFLEET_STATE": str(tmp_path / "state")}
    return Environment(variables, interactive=False)


@pytest.mark.parametrize(
    ("line", "proposed"),
    [
        ("fab cluster.jo", "cluster.join"),
        ("pvefleet clu", "cluster"),
        ("pvefleet st", "status"),
        ("pvefleet node re", "reboot record repair-db restore"),
        ("pvefleet -H pve01 node re", "reboot record repair-db restore"),
        ("pvefleet help node re", "reboot record repair-db restore"),
        ("pvefleet node reboot pv", "pve01 pve02"),
        ("pvefleet node reboot --dry", "--dry-run"),
        ("pvefleet status --js", "--json"),
        ("pvefleet --write", ""),
        (".venv/bin/fab cluster.status ha.st", "ha.status"),
        ("fab cluster.join --redo", "--redo-qdevice"),
        ("fab --conn", "--connect-timeout"),
        ("fab -H ", "@lab @rack pve01 pve02"),
        ("fab -H pve01,", "pve01,@lab pve01,@rack pve01,pve02"),
        ("fab cluster.join ", "@lab @rack pve01 pve02"),
        ("fab cluster.join pve01 ", "@lab @rack pve02"),
        ("fab cluster.join pve01 cluster.stat", "cluster.status"),
        ("fab guest.failover ", "pve01 pve02"),
        ("fab guest.failover pve01 --to=", "--to=pve02"),
        ("fab guest.failover --off ", "pve01= pve02="),
        ("fab guest.failover 'pve0", "pve01 pve02"),
        ("fab node.power pve02 ", "cycle off on status"),
        ("fab guest.list -o ", "json name wide"),
        ("fab guest.list @node-", "@node-pve01 @node-pve02"),
        ("fab cluster.create ", "lab"),
        ("fab cluster.backup --to ", ""),
        ("fab cluster.exec pve01 -- cluster.st", ""),
        ("fab cluster.check --waivers ", ""),
    ],
)
def test_completion_offers_the_tasks_options_and_names_valid_at_the_cursor(
    environment: Environment, line: str, proposed: str
) -> None:
    assert " ".join(completions(line, ns, CORE, environment)) == proposed


def test_completion_offers_guest_and_snapshot_names_cached_by_earlier_reports(
    tmp_path: Path, environment: Environment
) -> None:
    fleet = fleet_for_stage(Stage(tmp_path / "stage", world_with_daily_snapshots()), tmp_path / "state")
    assert completions("fab snapshot.unlock ", ns, CORE, environment) == []

    for task, guests in (("guest.list", "@all"), ("snapshot.list", "@all"), ("snapshot.list", "102")):
        ns[task](FleetContext(Config(), fleet), guests=guests)
    cache_report_names(environment, "another", RunListReport("another", (), (), (), all_unread=False))

    def proposed(line: str) -> str:
        return " ".join(completions(line, ns, CORE, environment))

    assert proposed("fab snapshot.unlock ") == "100 101 102 vm100 vm101 vm102"
    assert proposed("fab snapshot.create 100,vm101,vm") == "100,vm101,vm100 100,vm101,vm102"
    newest = "auto-daily-20261117-030000 auto-daily-20261118-030000 auto-daily-20261119-030000"
    assert proposed("fab snapshot.rollback 100 ") == proposed("fab snapshot.rollback vm101 ") == newest
    assert proposed("fab snapshot.rollback 102 ") == ""


def test_completion_offers_run_ids_from_run_list_and_from_the_local_state_directory(
    environment: Environment, tmp_path: Path
) -> None:
    (tmp_path / "state/runs/20261125-1").mkdir(parents=True)
    row = RunRow("20261124-1", "cluster.join", RunState.DONE, "root@here", "", (1, 1), 0)
    cache_report_names(environment, "lab", RunListReport("lab", (row,), (), (), all_unread=False))
    cache_report_names(environment, "lab", RunListReport("lab", (), (), (), all_unread=True))

    assert completions("fab run.show ", ns, CORE, environment) == ["20261124-1", "20261125-1"]


@pytest.mark.parametrize("content", ["", "{", "[]", '{"guests": 5}', '{"what": {}}', "\udcff"])
def test_corrupt_completion_cache_is_ignored_and_then_replaced(
    environment: Environment, tmp_path: Path, content: str
) -> None:
    file = tmp_path / "state/names/lab.json"
    file.parent.mkdir(parents=True)
    file.write_text(content, errors="surrogateescape")
    assert load_known_names(environment, ["lab"]) == KnownNames()

    row = RunRow("20261124-1", "cluster.join", RunState.DONE, "root@here", "", (1, 1), 0)
    cache_report_names(environment, "lab", RunListReport("lab", (row,), (), (), all_unread=False))
    assert load_known_names(environment, ["lab"]).runs == ["20261124-1"]
    assert [path.name for path in file.parent.iterdir()] == ["lab.json"]


def test_completion_cache_is_skipped_if_its_directory_cannot_be_created(tmp_path: Path) -> None:
    (tmp_path / "state").write_text("no folder can be made here")
    environment = Environment({"PVEFLEET_STATE": str(tmp_path / "state")}, interactive=False)
    row = RunRow("20261124-1", "cluster.join", RunState.DONE, "root@here", "", (1, 1), 0)

    cache_report_names(environment, "lab", RunListReport("lab", (row,), (), (), all_unread=False))

    assert load_known_names(environment, ["lab"]) == KnownNames()


LINES = (
    "fab guest.failover ",
    "fab guest.failover pve01 --to=pve02",
    "fab guest.failover --off pve01",
    "fab cluster.check --waivers ho",
)
BASH = """
source <(fab completion bash)
compopt() { echo "$@"; }
COMP_LINE=$1 COMP_POINT=${#1}
piece=${1##*[ =@]}
_complete_pvefleet fab "$piece"
printf '%s\\n' "${COMPREPLY[@]}"
"""
ZSH = """
compdef() { }
compadd() { print -l -- ${(P)@[-1]} }
_files() { print files }
source <(fab completion zsh)
words=("${(@s: :)1}") CURRENT=$#words PREFIX=$words[-1]
_complete_pvefleet
"""
FISH = 'fab completion fish | source; complete -C "$argv[1]"'


@pytest.mark.parametrize(
    ("shell", "script", "answers"),
    [
        ("bash", BASH, ["pve01\npve02\n", "pve02\n", "-o nospace\npve01=\n", "\n"]),
        ("zsh", ZSH, ["pve01\npve02\n", "--to=pve02\n", "pve01=\n", "files\n"]),
        ("fish", FISH, ["pve01\npve02\n", "--to=pve02\n", "pve01=\n", "hosts.toml\n"]),
    ],
)
@pytest.mark.clocked
def test_completion_script_gets_its_candidates_from_fab_in_bash_zsh_and_fish(
    environment: Environment, shell: str, script: str, answers: list[str]
) -> None:
    shell_path = shutil.which(shell)
    if shell_path is None:
        pytest.skip(f"{shell} is not installed")
    home = Path(environment.variables["PVEFLEET_HOSTS"]).parent
    for line, answer in zip(LINES, answers, strict=True):
        argv = [shell_path, "-c", script, *(["x"] if shell != "fish" else []), line]
        variables = {"PATH": f"{FAB.parent}:{os.environ['PATH']}", "HOME": str(home), **environment.variables}
        process = subprocess.run(argv, cwd=ROOT, env=variables, capture_output=True, text=True, timeout=60, check=False)

        assert (process.stdout, process.stderr) == (answer, "")


@pytest.mark.slow
def test_completion_imports_neither_the_model_nor_a_feature_nor_a_large_library(environment: Environment) -> None:
    argv = [sys.executable, "-X", "importtime", FAB, "--complete", "--", "fab cluster.join "]
    process = subprocess.run(
        argv, cwd=ROOT, env=dict(environment.variables), capture_output=True, text=True, check=True
    )

    imported = {line.rpartition("|")[2].strip() for line in process.stderr.splitlines()}
    assert "pve01" in process.stdout.split()
    assert "pvefleet.cli.completion" in imported
    layers = {f"pvefleet.{layer}" for layer in ("facts", "model", "engine", "features")}
    assert imported.isdisjoint({*layers, "parsers", "rich", "jinja2", "jc", "markdown_it"})
