"""Fixtures for the system tests: a three-node lab, and an operator that runs ``fab`` and ``inv`` as processes."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from math import inf
from pathlib import Path
from types import MappingProxyType
from typing import Any

import pytest

from lab.client import Lab
from lab.launch import free_block
from lab.spec import MIXED
from tests.support import forked
from tests.support.advice_rules.recorder import check_last_line
from tests.support.corosync_lab import restore_original_conf
from tests.support.labs import (
    clean_if_healthy,
    is_undisturbed,
    mark_healthy,
    mark_lab_for_replacement,
    run_on_all_nodes,
    shared_lab,
    slow_down_polling,
    will_be_replaced,
)
from tests.support.waiting import poll_until

ROOT = Path(__file__).resolve().parents[2]
FIRST_BLOCK = 147
SETTLE_SECONDS = 60.0
COMMAND_SECONDS = 60.0
CHANGE_SECONDS = 200.0


@dataclass(frozen=True)
class CommandResult:
    """The exit code, output and duration of a finished command."""

    exit: int
    out: str
    err: str
    seconds: float

    def __post_init__(self) -> None:
        screen = self.err if "error: " in self.err else self.out
        last_line = screen.rstrip().rpartition("\n")[2]
        if last_line.startswith('{"kind": ') and last_line.endswith("}"):
            # A run prints its whole report as one line of JSON.
            screen = json.loads(last_line).get("next_command") or ""
        check_last_line("a command on the lab", screen)

    @property
    def document(self) -> dict[str, Any]:
        """Standard output, parsed as one JSON document."""
        return dict(json.loads(self.out))

    @property
    def findings(self) -> list[tuple[str, str]]:
        """The code and subject of each finding in the JSON report."""
        return [(finding["code"], finding["subject"]) for finding in self.document["findings"]]

    def node(self, name: str) -> dict[str, Any]:
        """Return the row of node *name* in the JSON report."""
        return dict(next(row for row in self.document["nodes"] if name in (row.get("name"), row.get("node"))))


@dataclass(frozen=True)
class Operator:
    """Runs commands against one inventory, as an operator does in a shell.

    Attributes:
        hosts: the hosts.toml in use.
        timed: whether the test measures how long ``fab`` takes. Only then does each call start a new interpreter.
    """

    hosts: Path
    timed: bool = False

    def _environment(self, variables: Mapping[str, str]) -> dict[str, str]:
        environment = {key: value for key, value in os.environ.items() if key not in ("COLUMNS", "NO_COLOR")}
        # Use a separate state directory, because interrupted tests may have left runs in the default one.
        state = str(self.hosts.with_name("operator"))
        return environment | {"PVEFLEET_HOSTS": str(self.hosts), "PVEFLEET_STATE": state, **variables}

    def run(self, *argv: str, stdin: str | None = None, cwd: Path = ROOT, **variables: str) -> CommandResult:
        """Run ``fab`` or ``inv`` from the Python environment that runs the tests."""
        tool = Path(sys.executable).with_name(argv[0])
        started_at = time.monotonic()
        process = subprocess.run(
            [tool, *argv[1:]],
            cwd=cwd,
            env=self._environment(variables),
            input=stdin,
            capture_output=True,
            text=True,
            timeout=COMMAND_SECONDS,
            check=False,
        )
        assert "Traceback" not in process.stderr, process.stderr
        return CommandResult(process.returncode, process.stdout, process.stderr, time.monotonic() - started_at)

    def fab(self, *argv: str, seconds: float = COMMAND_SECONDS, **variables: str) -> CommandResult:
        """Run ``fab``."""
        if self.timed:
            return self.run("fab", *argv, **variables)
        process = forked.run("fab", *argv, env=self._environment(variables), seconds=seconds)
        assert "Traceback" not in process.err, process.err
        return CommandResult(process.exit, process.out, process.err, inf)

    def change(self, state_directory: Path, *argv: str) -> dict[str, Any]:
        """Run a change with the given workstation state directory, assert that it succeeds, and return its report."""
        result = self.fab(*argv, "--yes", "--json", seconds=CHANGE_SECONDS, PVEFLEET_STATE=str(state_directory))
        last = result.out.splitlines()[-1:]
        assert result.exit == 0, f"{last}\n{result.err}"
        return dict(json.loads(*last))

    def status(self) -> CommandResult:
        """Run ``fab cluster.status --json``."""
        return self.fab("cluster.status", "--json")

    def runs(self, **variables: str) -> list[dict[str, Any]]:
        """Return the known runs from ``fab run.list --json``, newest first."""
        result = self.fab("run.list", "--json", **variables)
        assert result.exit == 0, result.err
        return list(json.loads(result.out))

    def until(
        self,
        *findings: tuple[str, str],
        seconds: float = SETTLE_SECONDS,
        others: bool = False,
        states: Mapping[str, str] = MappingProxyType({}),
    ) -> CommandResult:
        """Poll the status until it has the given findings, and return the last result even after a timeout.

        The nodes need time to detect a fault, and they do not all detect it at once.

        Args:
            findings: the expected findings, each as code and subject.
            seconds: the timeout.
            others: whether additional findings are allowed.
            states: the state that the status must also report for each named node.
        """

        def is_settled(result: CommandResult) -> bool:
            found = set(findings) <= set(result.findings) if others else result.findings == list(findings)
            return found and all(result.node(name)["state"] == state for name, state in states.items())

        return poll_until(self.status, is_settled, seconds)


def wait_until_healthy(operator: Operator, lab: Lab, *, but_for_run: str = "") -> bool:
    """Wait until the cluster is healthy, and return whether it is. The run *but_for_run* may still be open.

    A replication job that failed while a node was offline is retried only after five minutes. This function runs such
    jobs at once, as an operator would after repairing the node.
    """

    def is_unhealthy(result: CommandResult) -> bool:
        problems = {(code, subject) for code, subject in result.findings if "-I-" not in code}
        mixed = lab.spec.pve == MIXED and {code for code, _ in problems} == {"VER-W-0001"}
        return result.exit != 0 and not mixed and problems != {("RUN-W-0001", but_for_run)}

    deadline = time.monotonic() + SETTLE_SECONDS
    while is_unhealthy(result := operator.status()) and time.monotonic() < deadline:
        for code, job in result.findings:
            if code in ("REP-E-0001", "REP-W-0002"):
                for node in lab.names:
                    lab.exec(node, ["pvesr", "run", "--id", job])
    if is_unhealthy(result):
        # pytest shows this output if the calling test fails.
        print(result.out, result.err)
        return False
    mark_healthy(lab)
    return True


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    """Poll less often in the main lab scenarios to save CPU time. Other lab tests keep the default poll interval."""
    if item.get_closest_marker("story"):
        slow_down_polling()


def speedup_for(request: pytest.FixtureRequest) -> float:
    """Return the factor by which the lab speeds up its HA rounds and its replication scheduler.

    The main lab scenarios run for every change to the project and spend their time waiting for these timers.
    """
    return 2.5 if request.node.get_closest_marker("story") else 1.0


@pytest.fixture
def lab_cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """A cluster of three nodes with six guests. No guest is an HA resource, because HA fences a node without quorum."""
    haste = speedup_for(request)

    def start() -> Lab:
        return Lab.up(tmp_path_factory.mktemp("lab"), block=free_block(FIRST_BLOCK), ha=False, haste=haste, tied=True)

    return shared_lab(f"system-{haste}", start)


@pytest.fixture
def operator(lab_cluster: Lab, request: pytest.FixtureRequest) -> Operator:
    """An operator whose cluster is healthy."""
    lab_operator = Operator(lab_cluster.hosts_toml, timed=request.node.get_closest_marker("clocked") is not None)
    assert is_undisturbed(lab_cluster) or wait_until_healthy(lab_operator, lab_cluster)
    return lab_operator


@pytest.fixture
def lab(lab_cluster: Lab, request: pytest.FixtureRequest) -> Iterator[Lab]:
    """The cluster for a test that injects faults. The faults are repaired after the test.

    If the test moves or removes a guest, the lab is replaced, so that every test starts from the same state.
    """
    is_chained = request.node.get_closest_marker("chained") is not None
    before = "" if is_chained else list_guest_configs(lab_cluster)
    yield lab_cluster
    if not will_be_replaced(lab_cluster) and not clean_if_healthy(lab_cluster):
        repair_lab(lab_cluster)
    if is_chained or will_be_replaced(lab_cluster):
        return
    if list_guest_configs(lab_cluster) != before:
        mark_lab_for_replacement()
    else:
        run_on_all_nodes(
            lab_cluster, "sh", "-c", _STOP_GUESTS + ("" if lab_cluster.spec.has_ha_guests else _RELEASE_WATCHDOG)
        )


_STOP_GUESTS = "for id in 101 104; do [ ! -e /run/qemu-server/$id.pid ] || qm stop $id; done\n"
"""Stops the guests that are not running in a new lab."""
_RELEASE_WATCHDOG = "[ ! -d /run/watchdog-mux.active ] || systemctl restart pve-ha-lrm pve-ha-crm"
"""Releases the watchdog. HA keeps it armed for minutes after the last resource is removed, which could fence a node in
the next test.
"""


def list_guest_configs(lab: Lab) -> str:
    """Return the paths of all guest configuration files, or an empty string if no node can list them."""
    argv = ["timeout", "5", "sh", "-c", "ls -d /etc/pve/nodes/*/*/*.conf"]
    return next((out.decode() for code, out, _ in run_on_all_nodes(lab, *argv) if code == 0), "")


def repair_lab(lab: Lab) -> None:
    """Undo injected faults, start the units that a test stopped, and remove the leases of open runs."""
    for node in lab.status()["nodes"]:
        if node["state"] == "running":
            lab.exec(node["name"], ["systemctl", "start", "pve-cluster", "corosync", "ssh"])
    lab.restore()
    # Remove the locks only after restore(), because rm would block on a hung pmxcfs. A replication scheduler whose node
    # went down during a pass leaves its lock for two minutes.
    locks = (f"/etc/pve/priv/lock/{name}" for name in ("pvefleet", "file-replication_cfg"))
    run_on_all_nodes(lab, "rm", "-rf", "/var/lib/pvefleet", *locks)
    run_on_all_nodes(lab, "sh", "-c", _START_GUESTS)


_START_GUESTS = """\
cd /etc/pve/local || exit
for id in 100 103; do [ ! -e qemu-server/$id.conf ] || qm start $id; done
for id in 102 105; do [ ! -e lxc/$id.conf ] || pct start $id; done
"""
"""Starts the guests that are running in a new lab. They do not have onboot set."""


def reset_lab(lab: Lab) -> None:
    """Undo all faults, and restore the original corosync.conf, because a healthy lab needs all of its links."""
    if will_be_replaced(lab):
        return
    if all(node["state"] == "running" for node in lab.status()["nodes"]):
        restore_original_conf(lab)
    if not clean_if_healthy(lab):
        repair_lab(lab)


@pytest.fixture
def inventory(lab_cluster: Lab, tmp_path: Path) -> Path:
    """A copy of the lab's hosts.toml, with its SSH key and known_hosts, that a test may modify."""
    directory = tmp_path / "inventory"
    directory.mkdir()
    secrets = (lab_cluster.identity, lab_cluster.state.bmc_password)
    for source in (lab_cluster.hosts_toml, lab_cluster.known_hosts, *secrets):
        shutil.copy2(source, directory / source.name)
    pub = lab_cluster.identity.with_name(lab_cluster.identity.name + ".pub")
    shutil.copy2(pub, directory / pub.name)
    return directory / lab_cluster.hosts_toml.name
