"""Tests for the cleanup by the node scripts that create and delete a snapshot when a native command fails."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO

import pytest

from pvefleet.engine.commands import REFUSED, Command
from pvefleet.facts.guests.replication import LOGS
from pvefleet.features.guests.locks.kinds import TASK_LOCKS
from pvefleet.features.guests.locks.removal import unlock_command
from pvefleet.features.guests.steps.guest_lanes import PlacedGuest
from pvefleet.features.snapshots.node_tasks import queue_deletion, queue_snapshot
from tests.support.script_kills import write_kill_trap
from tests.support.sweep_sampling import sample_kill_points
from tests.support.waiting import HANG_TIMEOUT_SECONDS

NO_QUORUM_ERROR = "unable to open file '/etc/pve/nodes/pve01/qemu-server/100.conf.tmp.1' - Permission denied"
CONFIG_DIRECTORIES = {"qm": "qemu-server", "pct": "lxc"}


@dataclass
class FakeNode:
    """A node with guest 100 whose native commands are shell scripts that the test supplies."""

    root: Path
    program: str = "qm"
    running_tasks: list[str] = field(default_factory=list)
    """The running tasks, each as ``type:VMID``."""
    scripts: dict[str, str] = field(default_factory=dict)
    trap_directory: Path | None = None
    """The directory with the trap that kills the script between two of its commands."""

    @property
    def conf(self) -> Path:
        return self.root / "pve01" / CONFIG_DIRECTORIES[self.program] / "100.conf"

    def run(self, command: Command, conf: str | None = None) -> tuple[int, str]:
        """Run a command and, if it fails, its failure handler. Return the exit status and the output.

        Args:
            command: the command to run.
            conf: the guest's configuration. None keeps the configuration that an earlier script has left.
        """
        if conf is not None:
            self._begin(conf)
        with (self.root / "log").open("wb") as out:
            status = self._run(command.argv, out)
            if status and command.queued:
                status = self._run(command.queued.on_failure, out, said=str(status))
        return status, (self.root / "log").read_text()

    def _run(self, argv: Sequence[str], out: BinaryIO, **variables: str) -> int:
        replacements = {
            "/etc/pve/local": str(self.root / "local"),
            f"{LOGS}/": f"{self.root}/log-of-",
            "path=/var/log\nfor name in pve tasks": f"path={self.root}\nfor name in tasks",
        }
        for original, path in replacements.items():
            argv = [argument.replace(original, path) for argument in argv]
        env = {"PATH": f"{self.root / 'shims'}:{os.environ['PATH']}"} | variables
        if self.trap_directory is not None and argv[0] == "/bin/sh":
            argv = ["bash", *argv[1:]]
            env |= {"DEPTH": "inner", "BASH_ENV": str(self.trap_directory / "trap")}
        return subprocess.run(
            argv, stdout=out, stderr=out, env=env, timeout=HANG_TIMEOUT_SECONDS, check=False
        ).returncode

    def _begin(self, conf: str) -> None:
        self.conf.parent.mkdir(parents=True, exist_ok=True)
        self.conf.write_text(conf)
        (self.root / "local").symlink_to("pve01")
        (self.root / "tasks").mkdir()
        stat = Path(f"/proc/{os.getpid()}/stat").read_text().rpartition(") ")[2].split()
        rows = [
            f"UPID:pve01:{os.getpid():08X}:{int(stat[19]):08X}:6B000000:{task}:root@pam: 0\n"
            for task in self.running_tasks
        ]
        (self.root / "tasks" / "active").write_text("".join(rows))
        native = f'echo "$*" >>{self.root}/asked\nconf={self.conf}\ncase $1 in\n'
        own = {name: text for name, text in self.scripts.items() if name in ("mountpoint", "pgrep", "pvesr")}
        native += "".join(f"{name}) {text} ;;\n" for name, text in self.scripts.items() if name not in own)
        native += "unlock) sed -i '/^lock: /d' \"$conf\" ;;\nesac\n"
        shims = {self.program: native, "sleep": "", "mountpoint": "exit 1\n", "pgrep": "exit 1\n"} | own
        (self.root / "shims").mkdir()
        for name, text in shims.items():
            path = self.root / "shims" / name
            path.write_text(f"#!/bin/sh\n{text}")
            path.chmod(0o755)

    @property
    def commands_run(self) -> list[str]:
        return (self.root / "asked").read_text().splitlines() if (self.root / "asked").exists() else []


LOCKED = "lock: snapshot-delete\nmemory: 64\n\n[before]\nsnapstate: delete\nsnaptime: 1\n"
FAILS = 'echo "dataset is busy"; exit 255'


def place(program: str = "qm") -> PlacedGuest:
    return PlacedGuest(100, "qemu" if program == "qm" else "lxc", "pve01")


@pytest.mark.parametrize("program", ["qm", "pct"])
def test_a_failed_snapshot_deletion_removes_its_lock_despite_a_backup_of_other_guests(
    tmp_path: Path, program: str
) -> None:
    node = FakeNode(tmp_path, program, ["vzdump:"], {"delsnapshot": FAILS})

    code, output = node.run(queue_deletion(place(program), "before", force=False, max_parallel=1), LOCKED)

    assert (code, output) == (255, "dataset is busy\ndataset is busy\n")
    assert node.commands_run == ["delsnapshot 100 before", "unlock 100"]
    assert "lock" not in node.conf.read_text()


def test_a_failed_snapshot_deletion_keeps_a_preexisting_backup_lock(tmp_path: Path) -> None:
    node = FakeNode(tmp_path, scripts={"delsnapshot": 'echo "VM is locked (backup)"; exit 255'})

    assert node.run(queue_deletion(place(), "before", force=False, max_parallel=1), "lock: backup\n")[0] == 255
    assert node.commands_run == ["delsnapshot 100 before"]


INCOMPLETE_SNAPSHOT = "lock: snapshot\nmemory: 64\n\n[before]\nsnapstate: prepare\nsnaptime: 1\n"
REMOVE_SNAPSHOT = "sed -i '/^.before]/,$d' \"$conf\""


def test_a_snapshot_left_incomplete_by_quorum_loss_is_unlocked_and_deleted(tmp_path: Path) -> None:
    node = FakeNode(
        tmp_path, scripts={"snapshot": f'echo "{NO_QUORUM_ERROR}"; exit 13', "delsnapshot": REMOVE_SNAPSHOT}
    )

    code, output = node.run(queue_snapshot(place(), "before", (), max_parallel=1), INCOMPLETE_SNAPSHOT)

    assert (code, output.splitlines()[-1]) == (13, NO_QUORUM_ERROR)
    assert node.commands_run == ["snapshot 100 before", "unlock 100", "delsnapshot 100 before"]


MISSING = "zfs error: could not find any snapshots to destroy; check snapshot names."
DELETE, FORCED = "delsnapshot 100 before", "delsnapshot 100 before --force 1"


@pytest.mark.parametrize(
    ("conf", "errors", "code", "deletions"),
    [
        pytest.param(LOCKED, [NO_QUORUM_ERROR], 0, [DELETE, DELETE], id="interrupted before a disk"),
        pytest.param(LOCKED, [NO_QUORUM_ERROR, MISSING], 0, [DELETE, DELETE, FORCED], id="interrupted after a disk"),
        pytest.param(
            LOCKED, [NO_QUORUM_ERROR, MISSING, NO_QUORUM_ERROR], 255, [DELETE, DELETE, FORCED], id="interrupted twice"
        ),
        pytest.param(LOCKED, [NO_QUORUM_ERROR, "dataset is busy"], 255, [DELETE, DELETE], id="another error"),
        pytest.param(LOCKED, [MISSING], 255, [DELETE], id="missing from the start"),
        pytest.param("memory: 64\n\n[before]\nsnaptime: 1\n", [NO_QUORUM_ERROR], 255, [DELETE], id="not started"),
    ],
)
def test_a_deletion_is_forced_only_for_a_snapshot_that_the_same_task_destroyed(
    tmp_path: Path, conf: str, errors: list[str], code: int, deletions: list[str]
) -> None:
    queue = tmp_path / "errors"
    queue.write_text("".join(f"{error}\n" for error in errors))
    lock = 'grep -q ^lock: "$conf" || sed -i \'1i lock: snapshot-delete\' "$conf"'
    native = f"if [ -s {queue} ]; then {lock}; head -n 1 {queue}; sed -i 1d {queue}; exit 255; fi; {REMOVE_SNAPSHOT}"
    node = FakeNode(tmp_path, scripts={"delsnapshot": native})

    status, _ = node.run(queue_deletion(place(), "before", force=False, max_parallel=1), conf)

    assert (status, [line for line in node.commands_run if line != "unlock 100"]) == (code, deletions)
    assert "lock" not in node.conf.read_text()


def test_a_failed_cleanup_of_an_incomplete_snapshot_leaves_no_lock(tmp_path: Path) -> None:
    fails = "sed -i '1i lock: snapshot-delete' \"$conf\"; exit 255"
    node = FakeNode(tmp_path, scripts={"snapshot": f'echo "{NO_QUORUM_ERROR}"; exit 13', "delsnapshot": fails})

    assert node.run(queue_snapshot(place(), "before", (), max_parallel=1), INCOMPLETE_SNAPSHOT)[0] == 13
    assert node.commands_run.count("delsnapshot 100 before") == 5
    assert "lock" not in node.conf.read_text()


@pytest.mark.parametrize(
    ("program", "lock", "task", "rest", "why"),
    [
        ("qm", "backup", "vzdump:", "", "a task is still using guest 100"),
        ("qm", "snapshot-delete", "vzdump:", "", ""),
        ("qm", "rollback", "vzdump:", "", ""),
        ("qm", "migrate", "vzdump:", "", ""),
        ("pct", "snapshot", "vzdump:", "", ""),
        ("pct", "snapshot", "vzdump:", "[vzdump]\nsnapstate: prepare\n", "a task is still using guest 100"),
        ("qm", "clone", "qmclone:101", "", "a task is still using guest 100"),
        ("pct", "create", "vzclone:101", "", "a task is still using guest 100"),
        ("qm", "create", "qmrestore:101", "", ""),
        ("qm", "snapshot", "qmsnapshot:100", "", "a task is still using guest 100"),
        ("qm", "snapshot", "qmsnapshot:101", "", ""),
        ("qm", "snapshot", "vncproxy:100", "", ""),
    ],
)
def test_the_unlock_script_removes_a_lock_only_if_no_running_task_can_hold_it(
    tmp_path: Path, program: str, lock: str, task: str, rest: str, why: str
) -> None:
    node = FakeNode(tmp_path, program, [task])

    code, output = node.run(unlock_command(place(program), (lock,)), f"lock: {lock}\n\n{rest}")

    assert (code, output) == ((REFUSED, f"{why}\n") if why else (0, ""))
    assert node.commands_run == ([] if why else ["unlock 100"])


@pytest.mark.parametrize(
    ("lock", "holder", "why"),
    [
        ("mounted", "mountpoint", "CT 100 is mounted; unmount it first: pct unmount 100"),
        ("fstrim", "pgrep", "pct fstrim is still running for CT 100"),
        ("create", "pgrep", "qm importovf is still running for VM 100"),
    ],
)
def test_the_unlock_script_keeps_a_lock_held_by_a_mount_fstrim_or_ovf_import(
    tmp_path: Path, lock: str, holder: str, why: str
) -> None:
    for at, status in enumerate((0, 1)):
        (tmp_path / str(at)).mkdir()
        node = FakeNode(tmp_path / str(at), "pct", scripts={holder: f"exit {status}"})
        code, output = node.run(unlock_command(place("pct"), (lock,)), f"lock: {lock}\n")
        assert (code, output) == ((0, "") if status else (REFUSED, f"{why}\n"))


REPLICATION_NEEDED_ERROR = "snapshot 'before' needed by replication job '100-0' - run replication first"
"""The error from Proxmox VE after a rollback, when the replication job has lost its own snapshot."""


def require_replication(node: FakeNode, *, runs: str) -> None:
    """Make snapshot deletion fail until the replication job has run. *runs* is the script that emulates pvesr."""
    log = node.root / "log-of-100-0"
    node.scripts["delsnapshot"] = (
        f'[ -e {node.root}/has-run ] && {REMOVE_SNAPSHOT} || {{ echo "{REPLICATION_NEEDED_ERROR}"; exit 255; }}'
    )
    node.scripts["pvesr"] = (
        f'echo "pvesr $*" >>{node.root}/asked\n{runs.format(log=log, ran=f"touch {node.root}/has-run")}\n'
    )


@pytest.mark.parametrize("program", ["qm", "pct"])
def test_a_deletion_blocked_by_a_replication_job_runs_the_job_and_retries_once(tmp_path: Path, program: str) -> None:
    node = FakeNode(tmp_path, program)
    require_replication(node, runs="echo begun >{log}; {ran}")

    code, _ = node.run(
        queue_deletion(place(program), "before", force=False, jobs=("100-0",), max_parallel=1), INCOMPLETE_SNAPSHOT
    )

    assert code == 0
    assert node.commands_run == ["delsnapshot 100 before", "pvesr schedule-now 100-0", "delsnapshot 100 before"]


def test_a_snapshot_deletion_runs_a_failing_replication_job_once_and_reports_its_error(tmp_path: Path) -> None:
    node = FakeNode(tmp_path)
    require_replication(
        node, runs="echo '2026-11-21 03:00:00 100-0: end replication job with error: no space left' >{log}"
    )

    code, output = node.run(
        queue_deletion(place(), "before", force=False, jobs=("100-0",), max_parallel=1), "memory: 64\n"
    )

    assert (code, output.splitlines()[-1]) == (255, f"{REPLICATION_NEEDED_ERROR}: no space left")
    assert node.commands_run == ["delsnapshot 100 before", "pvesr schedule-now 100-0", "delsnapshot 100 before"]


def test_a_snapshot_deletion_does_not_run_a_replication_job_that_was_not_passed_to_it(tmp_path: Path) -> None:
    node = FakeNode(tmp_path)
    require_replication(node, runs="exit")

    code, output = node.run(
        queue_deletion(place(), "before", force=False, jobs=("100-1",), max_parallel=1), "memory: 64\n"
    )

    assert (code, output.splitlines()[-1]) == (255, REPLICATION_NEEDED_ERROR)
    assert node.commands_run == ["delsnapshot 100 before"]


@pytest.mark.sweep
@pytest.mark.parametrize(
    ("command", "conf", "does"),
    [
        (
            queue_snapshot(place(), "before", (), max_parallel=1),
            INCOMPLETE_SNAPSHOT,
            {"snapshot": f'echo "{NO_QUORUM_ERROR}"; exit 13', "delsnapshot": REMOVE_SNAPSHOT},
        ),
        (queue_deletion(place(), "before", force=False, max_parallel=1), LOCKED, {"delsnapshot": FAILS}),
    ],
    ids=["take", "delete"],
)
def test_a_killed_snapshot_script_leaves_a_removable_lock_and_no_unmarked_partial_snapshot(
    tmp_path: Path, command: Command, conf: str, does: dict[str, str]
) -> None:
    """The native command fails and leaves its lock and a partial snapshot for the script to clean up."""

    def cut(at: int) -> tuple[FakeNode, int]:
        directory = tmp_path / str(at)
        directory.mkdir()
        node = FakeNode(directory, scripts=does, trap_directory=directory / "cut")
        count = write_kill_trap(directory / "cut", at=at)
        node.run(command, conf)
        return node, len(count.read_text())

    _, commands = cut(0)
    assert commands > 10
    for at in sample_kill_points(commands):
        node, _ = cut(at + 1)
        node.trap_directory = None
        left = node.conf.read_text()
        assert "[before]" not in left or "snapstate: " in left, at
        assert node.run(unlock_command(place(), tuple(TASK_LOCKS)))[0] == 0, at
        assert "lock: " not in node.conf.read_text(), at
