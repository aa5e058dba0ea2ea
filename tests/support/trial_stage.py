"""An in-memory cluster for restore tests. The scripts around a test really run, but its program does not."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from pvefleet.features.recovery.guest_restore.trial import RunRestoreTests
from pvefleet.features.recovery.guest_restore.trial_decide import TrialRequest
from tests.support.drain_stage import make_empty_world
from tests.support.in_memory.call import Call, Work
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.backups import vm_config
from tests.support.in_memory.world import World
from tests.support.restore_stage import make_restore

TOKEN = "abc123"
TEST_SECONDS = 4.0


def restore_test_result(outcome: str = "passed", **fields: Any) -> dict[str, Any]:
    """Return the entry for one restore test in a guest's record."""
    place = {"archive": "nas:backup/a", "node": "pve01", "storage": "local-zfs", "identity": ["qemu=vm100"]}
    times = {"ended": 1795231264, "seconds": 42, "agent_seconds": None}
    reason = "" if outcome == "passed" else "the guest agent did not answer"
    return {"token": TOKEN, "outcome": outcome, "reason": reason, "leftover": ""} | place | times | fields


def set_restore_test_records(world: World, tests: dict[int, list[dict[str, Any]]], version: int = 1) -> None:
    """Give every node these records, by VMID."""
    text = "".join(json.dumps({"format": version, "vmid": vmid, "tests": tests[vmid]}) + "\n" for vmid in tests)
    for node in world.nodes.values():
        node.overrides["restore-tests"] = (0, text, "")


def backed_up_world() -> World:
    """Return a cluster with the running VMs 100 on pve01 and 101 on pve02, and a backup of each on shared storage."""
    world = make_empty_world()
    for vmid, node in ((100, "pve01"), (101, "pve02")):
        world.vm(vmid, node, vm_config(vmid), status="running")
        world.backup(vmid)
    return world


def make_restore_test(world: World, guests: str, **options: Any) -> RunRestoreTests:
    """Return the procedure for these options."""
    restore = make_restore(world, guests, **options)
    return RunRestoreTests(TrialRequest(restore.options, restore.choice, TOKEN, 300))


@dataclass
class TrialProgram:
    """Stands for the program of a restore test on all nodes. The tests of the guests in *failing* fail."""

    stage: Stage = field(repr=False)
    failing: set[int] = field(default_factory=set)
    tested: list[int] = field(default_factory=list)
    running: set[str] = field(default_factory=set)
    records: dict[int, list[dict[str, Any]]] = field(default_factory=dict)

    def state_file(self, node: str) -> Path:
        """Return the file that exists while the node's timer is armed."""
        return self.stage.node(node) / "pvefleet/restore-test/state.json"

    def publish(self, _node: str = "") -> None:
        """Show the state of the restore tests in the facts."""
        set_restore_test_records(self.stage.world, self.records)
        for name, node in self.stage.world.nodes.items():
            file = self.state_file(name)
            node.outputs["active-restore-test"] = (0, f"{file.read_text()}active\n" if file.exists() else "", "")

    def test(self, call: Call) -> Work:
        assert not self.running, "two tests run at the same time"
        state = json.loads(self.state_file(call.name).read_text())
        vmid = state["plan"]["vmid"]
        self.state_file(call.name).write_text(json.dumps(state | {"started": True}) + "\n")
        self.running.add(call.name)
        self.tested.append(vmid)
        self.publish()
        yield TEST_SECONDS
        return self.end_test(call.name, "failed" if vmid in self.failing else "passed")

    def remove(self, call: Call) -> str:
        return self.end_test(call.name, "aborted")

    def end_test(self, node: str, outcome: str) -> str:
        """Record the result of a test that has started, and disarm the timer."""
        if self.state_file(node).exists() and node in self.running:
            self.records[json.loads(self.state_file(node).read_text())["plan"]["vmid"]] = [restore_test_result(outcome)]
        self.state_file(node).unlink(missing_ok=True)
        for file in (self.stage.node(node) / "systemd").iterdir():
            file.unlink()
        self.stage.world[node].units.clear()
        self.running.discard(node)
        self.publish()
        return ""


def make_trial_stage(directory: Path) -> Stage:
    """Return an in-memory cluster with :func:`backed_up_world`. Its ``node_program`` is a :class:`TrialProgram`."""
    stage = Stage(directory, backed_up_world())
    stage.node_program = program = TrialProgram(stage)
    stage.on(r"^python3 .*/program.zip test ", program.test)
    stage.on(r"^python3 .*/program.zip remove$", program.remove)
    stage.after_script.append(program.publish)
    return stage
