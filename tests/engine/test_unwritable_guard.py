"""The guarded scripts on a real tmpfs that is full or read-only, in a mount namespace of the test."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.engine import guard
from pvefleet.engine.commands import Command
from pvefleet.engine.guard import GuardStatus, StepCommands
from pvefleet.facts.runs.held_run import SOURCES as HELD_RUN
from pvefleet.facts.runs.held_run import VOID_LEASE
from pvefleet.facts.runs.storage import RUN_STORAGE
from tests.support.waiting import HANG_TIMEOUT_SECONDS

SET_UP = """\
run() { out=$(sh "$@" 2>/dev/null); echo $? $out; }
mkdir state && mount -t tmpfs -o size=256k test state || exit"""
FILL = "cat /dev/zero >state/fill 2>/dev/null"
# By default, a remount repeats the option uid=, whose ID is invalid inside the namespace of an unprivileged user.
READ_ONLY = "mount --options-mode ignore -o remount,ro state || exit"
WRITABLE = "rm -f state/fill 2>/dev/null; mount --options-mode ignore -o remount,rw state || exit"
FAULTS = pytest.mark.parametrize(
    ("fault", "cause"), [(FILL, "No space left on device"), (READ_ONLY, "Read-only file system")], ids=["full", "ro"]
)


def run_on_tmpfs(directory: Path, *lines: str) -> list[str]:
    """Run shell *lines*, in which ``run SCRIPT ARGUMENTS`` prints a script's exit status and output as a line."""
    if subprocess.run(["unshare", "-rm", "true"], capture_output=True, check=False).returncode:
        pytest.skip("user and mount namespaces are not available")
    act = StepCommands((Command("pve01", ("echo", "acted"), 5.0),), "begin", "end")
    scripts = {
        "take": guard.take_lease_script(cluster_lock=False),
        "act": guard.commands_script([act], nonce="7"),
        "release": guard.RELEASE,
        "held": HELD_RUN[0].shell,
        "storage": RUN_STORAGE.sources[0].shell,
    }
    paths = {guard.BASE: "state", VOID_LEASE: "void", guard.CLUSTER_LOCK: "cluster-lock"}
    for name, text in scripts.items():
        local = text
        for path, replacement in paths.items():
            local = local.replace(path, str(directory / replacement))
        (directory / name).write_text(local)
    result = subprocess.run(
        ["unshare", "-rm", "sh", "-c", "\n".join((SET_UP, *lines, "true"))],
        cwd=directory,
        capture_output=True,
        text=True,
        timeout=HANG_TIMEOUT_SECONDS,
        check=True,
    )
    return result.stdout.splitlines()


@FAULTS
def test_a_first_lease_is_refused_with_the_cause(fault: str, cause: str, tmp_path: Path) -> None:
    storage, take = run_on_tmpfs(tmp_path, fault, "run storage", "run take one 1 1 me")

    assert storage == "0 read-only" if fault == READ_ONLY else storage.split()[3:5] == ["0", "0"]
    assert take == f"{GuardStatus.DISK} cannot write to {tmp_path}/state: {cause}"


@FAULTS
def test_an_unwritable_node_blocks_other_runs_and_locks_out_an_old_epoch(
    fault: str, cause: str, tmp_path: Path
) -> None:
    _, acts, other, takeover, old_acts = run_on_tmpfs(
        tmp_path,
        "run take one 1 1 me",
        "run act one 1 1",
        fault,
        "run take two 1 1 me",
        "run take one 2 1 me",
        WRITABLE,
        "run act one 1 1",
    )

    assert acts.startswith("0 acted")
    assert other.startswith(f"{GuardStatus.HELD} one")
    assert takeover.startswith(f"{GuardStatus.DISK} ")
    assert takeover.endswith(cause)
    assert old_acts.startswith(f"{GuardStatus.STALE} ")


def test_the_lease_of_a_read_only_node_is_released_and_can_be_restored(tmp_path: Path) -> None:
    _, released, free, other, _, held = run_on_tmpfs(
        tmp_path,
        "run take one 1 1 me",
        READ_ONLY,
        "run release one 1 1",
        "run held",
        "run take two 1 1 me",
        WRITABLE,
        "run take one 1 1 me",
        "run held",
    )

    assert (released, free) == ("0", "0")
    assert other.startswith(f"{GuardStatus.DISK} ")
    assert held.startswith("0 lease one 1 me")
