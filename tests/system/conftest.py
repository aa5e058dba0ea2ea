"""A lab of three nodes for the commands that run as an operator runs them: ``fab`` and ``inv`` as processes."""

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
from tests.support.corosync_lab import as_made
from tests.support.labs import at_rest, everywhere, is_sick, look_rarely, replace_later, seen_whole, shared, undisturbed
from tests.support.waiting import last_of

ROOT = Path(__file__).resolve().parents[2]
FIRST_BLOCK = 147
SETTLE_SECONDS = 60.0
COMMAND_SECONDS = 60.0
CHANGE_SECONDS = 200.0


@dataclass(frozen=True)
class Ran:
    """What a command left behind."""

    exit: int
    out: str
    err: str
    seconds: float

    @property
    def document(self) -> dict[str, Any]:
        """Standard output as one JSON document."""
        return dict(json.loads(self.out))

    @property
    def findings(self) -> list[tuple[str, str]]:
        """Code and subject of each finding of a JSON report."""
        return [(one["code"], one["subject"]) for one in self.document["findings"]]

    def node(self, name: str) -> dict[str, Any]:
        """One node's row of a JSON report."""
        return dict(next(row for row in self.document["nodes"] if name in (row.get("name"), row.get("node"))))


@dataclass(frozen=True)
class Operator:
    """Somebody at a shell with one inventory.

    Attributes:
        hosts: the hosts.toml in use.
        timed: does a test ask how long ``fab`` takes? Only then is it loaded anew each time.
    """

    hosts: Path
    timed: bool = False

    def _environment(self, variables: Mapping[str, str]) -> dict[str, str]:
        environment = {key: value for key, value in os.environ.items() if key not in ("COLUMNS", "NO_COLOR")}
        # A machine of its own: on this one, interrupted tests may have left runs.
        state = str(self.hosts.with_name("operator"))
        return environment | {"PVEFLEET_HOSTS": str(self.hosts), "PVEFLEET_STATE": state, **variables}

    def run(self, *argv: str, stdin: str | None = None, cwd: Path = ROOT, **variables: str) -> Ran:
        """Run ``fab`` or ``inv`` from the tool's environment."""
        tool = Path(sys.executable).with_name(argv[0])
        began = time.monotonic()
        done = subprocess.run(
            [tool, *argv[1:]],
            cwd=cwd,
            env=self._environment(variables),
            input=stdin,
            capture_output=True,
            text=True,
            timeout=COMMAND_SECONDS,
            check=False,
        )
        assert "Traceback" not in done.stderr, done.stderr
        return Ran(done.returncode, done.stdout, done.stderr, time.monotonic() - began)

    def fab(self, *argv: str, seconds: float = COMMAND_SECONDS, **variables: str) -> Ran:
        """Run ``fab``."""
        if self.timed:
            return self.run("fab", *argv, **variables)
        done = forked.run("fab", *argv, env=self._environment(variables), seconds=seconds)
        assert "Traceback" not in done.err, done.err
        return Ran(done.exit, done.out, done.err, inf)

    def change(self, machine: Path, *argv: str) -> dict[str, Any]:
        """Make a change to its end, from the machine that has this folder, and return its report. It has to succeed."""
        ran = self.fab(*argv, "--yes", "--json", seconds=CHANGE_SECONDS, PVEFLEET_STATE=str(machine))
        last = ran.out.splitlines()[-1:]
        assert ran.exit == 0, f"{last}\n{ran.err}"
        return dict(json.loads(*last))

    def status(self) -> Ran:
        """Run ``fab cluster.status --json``."""
        return self.fab("cluster.status", "--json")

    def runs(self, **variables: str) -> list[dict[str, Any]]:
        """Run ``fab run.list --json``: the runs that are known, the newest first."""
        ran = self.fab("run.list", "--json", **variables)
        assert ran.exit == 0, ran.err
        return list(json.loads(ran.out))

    def until(
        self,
        *findings: tuple[str, str],
        seconds: float = SETTLE_SECONDS,
        others: bool = False,
        states: Mapping[str, str] = MappingProxyType({}),
    ) -> Ran:
        """Ask for the status until it has these findings (code, subject); return the last answer either way.

        A fault takes its time to be noticed, and is noticed by one node before the other.

        Args:
            findings: those that are waited for.
            seconds: how long.
            others: may there be others as well?
            states: what has to be said of nodes besides.
        """

        def settled(ran: Ran) -> bool:
            found = set(findings) <= set(ran.findings) if others else ran.findings == list(findings)
            return found and all(ran.node(name)["state"] == state for name, state in states.items())

        return last_of(self.status, settled, seconds)


def well(operator: Operator, lab: Lab, *, but_for_run: str = "") -> bool:
    """Wait until the cluster is well, and return whether it is; a run that is named may still be open.

    A replication job that ran while a node was away has failed, and is tried again five minutes later by itself. Who
    has mended the node runs the job at once.
    """

    def ill(ran: Ran) -> bool:
        told = {(code, subject) for code, subject in ran.findings if "-I-" not in code}
        mixed = lab.spec.pve == MIXED and {code for code, _ in told} == {"VER-W-0001"}
        return ran.exit != 0 and not mixed and told != {("RUN-W-0001", but_for_run)}

    end = time.monotonic() + SETTLE_SECONDS
    while ill(ran := operator.status()) and time.monotonic() < end:
        for code, job in ran.findings:
            if code in ("REP-E-0001", "REP-W-0002"):
                for node in lab.names:
                    lab.exec(node, ["pvesr", "run", "--id", job])
    if ill(ran):
        # A test that fails here shows it.
        print(ran.out, ran.err)
        return False
    seen_whole(lab)
    return True


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    """Spare the processor in stories. All other tests on labs look as often as an operator's changes do."""
    if item.get_closest_marker("story"):
        look_rarely()


def haste_of(request: pytest.FixtureRequest) -> float:
    """Every change waits for the stories, and they for HA's rounds and for the scheduler: those come sooner there."""
    return 2.5 if request.node.get_closest_marker("story") else 1.0


@pytest.fixture
def lab_cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """A cluster of three nodes with six guests, none of them under HA: that would reset a node without quorum."""
    haste = haste_of(request)

    def start() -> Lab:
        return Lab.up(tmp_path_factory.mktemp("lab"), block=free_block(FIRST_BLOCK), ha=False, haste=haste, tied=True)

    return shared(f"system-{haste}", start)


@pytest.fixture
def operator(lab_cluster: Lab, request: pytest.FixtureRequest) -> Operator:
    """An operator whose cluster is well."""
    somebody = Operator(lab_cluster.hosts_toml, timed=request.node.get_closest_marker("clocked") is not None)
    assert undisturbed(lab_cluster) or well(somebody, lab_cluster)
    return somebody


@pytest.fixture
def lab(lab_cluster: Lab, request: pytest.FixtureRequest) -> Iterator[Lab]:
    """The cluster for a test that breaks it; what it has broken is mended afterwards.

    Where guests are on other nodes then, or gone, it is replaced: the next test would begin with another cluster.
    """
    goes_on = request.node.get_closest_marker("chained") is not None
    before = "" if goes_on else guests(lab_cluster)
    yield lab_cluster
    if not is_sick(lab_cluster) and not at_rest(lab_cluster):
        mend(lab_cluster)
    if goes_on or is_sick(lab_cluster):
        return
    if guests(lab_cluster) != before:
        replace_later()
    else:
        everywhere(lab_cluster, "sh", "-c", _STOP_GUESTS + ("" if lab_cluster.spec.protects else _RELEASE_WATCHDOG))


_STOP_GUESTS = "for id in 101 104; do [ ! -e /run/qemu-server/$id.pid ] || qm stop $id; done\n"
"""Those that are off in a new lab."""
_RELEASE_WATCHDOG = "[ ! -d /run/watchdog-mux.active ] || systemctl restart pve-ha-lrm pve-ha-crm"
"""HA holds it for minutes after its last guest has gone, and the next test would find a cluster that resets nodes."""


def guests(lab: Lab) -> str:
    """Return the configuration files of all guests; nothing where nobody can read them."""
    argv = ["timeout", "5", "sh", "-c", "ls -d /etc/pve/nodes/*/*/*.conf"]
    return next((out.decode() for code, out, _ in everywhere(lab, *argv) if code == 0), "")


def mend(lab: Lab) -> None:
    """Undo every fault there is: those the lab made, units that a test stopped, leases of runs that it left open."""
    for node in lab.status()["nodes"]:
        if node["state"] == "running":
            lab.exec(node["name"], ["systemctl", "start", "pve-cluster", "corosync", "ssh"])
    lab.restore()
    # Not before: with pmxcfs hung this would hang as well.
    # A scheduler whose node went down in the middle of a pass has left its lock, for two minutes.
    locks = (f"/etc/pve/priv/lock/{name}" for name in ("pvefleet", "file-replication_cfg"))
    everywhere(lab, "rm", "-rf", "/var/lib/pvefleet", *locks)
    everywhere(lab, "sh", "-c", _START_GUESTS)


_START_GUESTS = """\
cd /etc/pve/local || exit
for id in 100 103; do [ ! -e qemu-server/$id.conf ] || qm start $id; done
for id in 102 105; do [ ! -e lxc/$id.conf ] || pct start $id; done
"""
"""Those that run in a new lab do not start with their node."""


def tidy(lab: Lab) -> None:
    """Undo every fault there is, and let all links be there: no lab is whole without them."""
    if is_sick(lab):
        return
    if all(node["state"] == "running" for node in lab.status()["nodes"]):
        as_made(lab)
    if not at_rest(lab):
        mend(lab)


@pytest.fixture
def inventory(lab_cluster: Lab, tmp_path: Path) -> Path:
    """A copy of the lab's hosts.toml, with its key and known_hosts, for a test that spoils it."""
    folder = tmp_path / "inventory"
    folder.mkdir()
    secrets = (lab_cluster.identity, lab_cluster.state.bmc_password)
    for source in (lab_cluster.hosts_toml, lab_cluster.known_hosts, *secrets):
        shutil.copy2(source, folder / source.name)
    pub = lab_cluster.identity.with_name(lab_cluster.identity.name + ".pub")
    shutil.copy2(pub, folder / pub.name)
    return folder / lab_cluster.hosts_toml.name
