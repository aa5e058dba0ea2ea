"""An in-memory cluster with packet filters for the corosync link test, and a fault for each gate of that test."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from pvefleet.cluster.run import RunReport
from pvefleet.core.node import CommandResult
from pvefleet.corosync.test_link import TestLink as LinkTest
from pvefleet.engine import planning, runs
from tests.support.conf_stage import ConfStage
from tests.support.in_memory.world import World
from tests.support.stage import Process
from tests.support.waiting import HANG_TIMEOUT_SECONDS

RUN = "20261121-032104-0001"
NODE, LINK = "pve02", 1
_NFT = """\
#!/bin/sh
table=$STAGE_NODE/table
case "$1 ${2:-}" in
"-f -") cat >/dev/null; : >"$table" ;;
"list table") [ -e "$table" ] ;;
"delete table") [ -e "$table" ] && rm "$table" ;;
*) exit 2 ;;
esac
"""
_SYSTEMD_RUN = """\
#!/bin/sh
units=$STAGE_NODE/units
mkdir -p "$units"
while :; do
  case $1 in
  --unit=*) unit=${1#--unit=} ;;
  --on-active=*) seconds=${1#--on-active=} ;;
  --*) ;;
  *) break ;;
  esac
  shift
done
printf '%s\\0' "$@" >"$STAGE_NODE/timer-command"
echo "$seconds" >"$units/$unit.timer"
"""


def ignore_command(_stage: object, _name: str, _argv: list[str]) -> None:
    """Ignore a native command. The shims have already applied its effect to the files."""


@dataclass
class LinkStage(ConfStage):
    """A cluster whose nodes have packet filters and timers. ``cuts`` counts how often the link was cut."""

    cuts: int = 0
    _timers: set[str] = field(default_factory=set)

    def __post_init__(self) -> None:
        """Create the shims for ``nft`` and ``systemd-run``."""
        ConfStage.__post_init__(self)
        for name, text in (("nft", _NFT), ("systemd-run", _SYSTEMD_RUN)):
            (self.root / "shims" / name).write_text(text)
            (self.root / "shims" / name).chmod(0o755)

    def run_script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Run a script on a node. The node's link is cut while its nftables table exists."""
        result = ConfStage.run_script(self, name, argv, text)
        timer = self._timer(name)
        if timer.exists() and name not in self._timers:
            self._timers.add(name)
            self.call_later(float(timer.read_text()), lambda: self._fire(name))
        elif not timer.exists():
            self._timers.discard(name)
        self._filter(name)
        return result

    def _timer(self, name: str) -> Path:
        return self.node(name) / "units" / "pvefleet-test-link.timer"

    def _fire(self, name: str) -> None:
        if name in self._timers:
            self._timers.discard(name)
            self._timer(name).unlink()
            argv = (self.node(name) / "timer-command").read_text().split("\0")[:-1]
            environment = self.environment(name) | {"PATH": "/usr/bin:/bin"}
            subprocess.run(argv, env=environment, timeout=HANG_TIMEOUT_SECONDS, check=False)
            self._filter(name)
            self.update_world((name,))

    def _filter(self, name: str) -> None:
        drops, node_link = (self.node(name) / "table").exists(), (name, LINK)
        self.cuts += drops and node_link not in self.world.cut
        self.world.cut.add(node_link) if drops else self.world.cut.discard(node_link)


def make_link_test_stage(directory: Path) -> LinkStage:
    return LinkStage(directory, World(3), ignore_command)


def plan_link_test(process: Process) -> planning.Planned:
    procedure = LinkTest(LINK, NODE)
    return planning.plan(procedure, process.run_context().observe(procedure.reads), ())


def run_link_test(process: Process) -> RunReport:
    plan = plan_link_test(process)
    assert plan.report.refusals == ()
    return runs.start(plan, process.run_context(), RUN)


FAULTS_BY_GATE: dict[str, Callable[[LinkStage], object]] = {
    "all_nodes_are_members": lambda stage: stage.world["pve03"].overrides.update({"quorum": (124, "", "")}),
    "all_links_connected": lambda stage: stage.world.cut.add(("pve03", 0)),
    "is_ha_settled": lambda stage: [
        node.overrides.update({"ha-files": (3, "", "cannot be read")}) for node in stage.world.nodes.values()
    ],
    "watchdogs_allow_change": lambda stage: stage.world[NODE].overrides.update(
        {"ha-watchdog": (0, "armed\nSoftware Watchdog\n", "")}
    ),
}
