"""An in-memory cluster for restore tests.

The scripts that arm and start a restore test really run. The test program is simulated.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from pvefleet.core.node import CommandResult
from pvefleet.recovery.guest_restore.trial import RunRestoreTests
from pvefleet.recovery.guest_restore.trial_decide import TrialRequest
from tests.support.in_memory.state.backups import vm_config
from tests.support.restore_stage import RestoreWorld
from tests.support.stage import Stage

TOKEN = "abc123"
TEST_SECONDS = 4.0
_SHIMS = {
    "systemctl": '[ "$1" != is-active ]',
    "systemd-run": 'echo start-test >>"$STAGE_ASKED"',
    "test-program": 'echo stop-test >>"$STAGE_ASKED"',
}


def restore_test_result(outcome: str = "passed", **fields: Any) -> dict[str, Any]:
    """Return the entry for one restore test in a guest's record."""
    place = {"archive": "nas:backup/a", "node": "pve01", "storage": "local-zfs", "identity": ["qemu=vm100"]}
    times = {"ended": 1795231264, "seconds": 42, "agent_seconds": None}
    reason = "" if outcome == "passed" else "the guest agent did not answer"
    return {"token": TOKEN, "outcome": outcome, "reason": reason, "leftover": ""} | place | times | fields


def set_restore_test_records(world: RestoreWorld, tests: dict[int, list[dict[str, Any]]], version: int = 1) -> None:
    """Give every node these records, by VMID."""
    text = "".join(json.dumps({"format": version, "vmid": vmid, "tests": tests[vmid]}) + "\n" for vmid in tests)
    for node in world.nodes.values():
        node.overrides["restore-tests"] = (0, text, "")


def backed_up_world() -> RestoreWorld:
    """Return a cluster with the running VMs 100 on pve01 and 101 on pve02, and a backup of each on shared storage."""
    world = RestoreWorld()
    for vmid, node in ((100, "pve01"), (101, "pve02")):
        world.vm(vmid, node, vm_config(vmid), status="running")
        world.backup(vmid)
    return world


def make_restore_test(world: RestoreWorld, guests: str, **options: Any) -> RunRestoreTests:
    """Return the procedure for these options."""
    restore = world.restore(guests, **options)
    return RunRestoreTests(TrialRequest(restore.options, restore.choice, TOKEN, 300))


@dataclass
class TrialStage(Stage):
    """The cluster of a :class:`RestoreWorld`. The tests of the guests in *failing* fail."""

    failing: set[int] = field(default_factory=set)
    tested: list[int] = field(default_factory=list)
    running: set[str] = field(default_factory=set)
    records: dict[int, list[dict[str, Any]]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        Stage.__post_init__(self)
        for name, text in _SHIMS.items():
            (self.root / "shims" / name).write_text(f"#!/bin/sh\n{text}\n")
            (self.root / "shims" / name).chmod(0o755)
        (self.root / "units").mkdir()

    def state_file(self, node: str) -> Path:
        """Return the file that exists while the node's timer is armed."""
        return self.root / "nodes" / node / "pvefleet/restore-test/state.json"

    def run_script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Run a script on a node, with the timer's unit files redirected to the test directory."""
        text = re.sub(r"/etc/systemd/system|/run(?=/pvefleet-restore-test)", str(self.root / "units"), text)
        ran = Stage.run_script(self, name, argv, text.replace("exec /usr/bin/python3", "exec test-program"))
        self.publish()
        return ran

    def publish(self) -> None:
        """Update the cluster model with the state of the restore tests."""
        assert isinstance(self.world, RestoreWorld)
        set_restore_test_records(self.world, self.records)
        for name, node in self.world.nodes.items():
            file = self.state_file(name)
            node.overrides["active-restore-test"] = (0, f"{file.read_text()}active\n" if file.exists() else "", "")
            node.overrides["detached-tasks"] = (0, "task restore-test\nunit active\n" * (name in self.running), "")

    def start_test(self, node: str) -> None:
        """Simulate the start of the test program, and schedule its end."""
        assert not self.running, "two tests run at the same time"
        state = json.loads(self.state_file(node).read_text())
        vmid = state["plan"]["vmid"]
        self.state_file(node).write_text(json.dumps(state | {"started": True}) + "\n")
        self.running.add(node)
        self.tested.append(vmid)
        self.call_later(TEST_SECONDS, lambda: self.end_test(node, "failed" if vmid in self.failing else "passed"))

    def end_test(self, node: str, outcome: str) -> None:
        """Record the result of a test that has started, and disarm the timer."""
        if self.state_file(node).exists() and node in self.running:
            self.records[json.loads(self.state_file(node).read_text())["plan"]["vmid"]] = [restore_test_result(outcome)]
        self.state_file(node).unlink(missing_ok=True)
        self.running.discard(node)
        self.publish()


def _effects(stage: Stage, node: str, argv: list[str]) -> None:
    assert isinstance(stage, TrialStage)
    if argv == ["start-test"]:
        stage.start_test(node)
    elif argv == ["stop-test"]:
        stage.end_test(node, "aborted")


def make_trial_stage(directory: Path) -> TrialStage:
    """Return an in-memory cluster with :func:`backed_up_world`."""
    return TrialStage(directory, backed_up_world(), _effects)
