"""Test that a lab leaves nothing behind when it is stopped or killed, or when the process that started it exits."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from lab import processes
from lab.client import Lab
from lab.errors import LabError
from lab.launch import free_block
from tests.support.waiting import wait_until

pytestmark = pytest.mark.lab

FIRST_BLOCK = 127
TREE = Path(__file__).parents[2]
STARTER = """
import sys, time
from pathlib import Path
from lab.client import Lab
Lab.up(Path(sys.argv[1]), blank=True, block=int(sys.argv[2]), tied=sys.argv[3] == "tied")
print("up", flush=True)
time.sleep(600)
"""


def start_lab_in_subprocess(state_dir: Path, block: int, how: str) -> subprocess.Popen[str]:
    """Start a subprocess that starts a lab and then sleeps."""
    return subprocess.Popen(
        [sys.executable, "-c", STARTER, str(state_dir), str(block), how], stdout=subprocess.PIPE, text=True, cwd=TREE
    )


def lab_processes(state_dir: Path) -> list[processes.Process]:
    """Return all processes of the lab in *state_dir*. That path is on the command line of the lab's outer process."""
    outer = [process for process in processes.all_processes() if f'"state": "{state_dir}"' in process.command]
    inner = [found for process in outer for found in processes.descendants(process.pid).values()]
    return [*outer, *inner]


def pids_with_lab_mount(state_dir: Path) -> list[int]:
    """Return the PIDs of the processes outside the nodes that have the tmpfs of the lab in *state_dir* mounted."""
    found = []
    for process in processes.all_processes():
        with contextlib.suppress(OSError):
            if str(state_dir) in Path(f"/proc/{process.pid}/mountinfo").read_text():
                found.append(process.pid)
    return found


def have_exited(pids: set[int]) -> bool:
    return all(process is None or process.state == "Z" for process in map(processes.read_process, pids))


def test_lab_down_returns_only_after_all_lab_processes_have_exited(state_dir: Path) -> None:
    lab = Lab.up(state_dir, blank=True, block=free_block(FIRST_BLOCK))
    pids = {process.pid for process in lab_processes(state_dir)}

    lab.down()

    assert len(pids) > 3 * 3
    assert have_exited(pids)
    assert not Lab.is_running_in(state_dir)
    assert not lab.state.control.exists()
    assert free_block(lab.spec.block) == lab.spec.block


def test_killing_the_labs_outer_process_leaves_no_process_and_no_namespace(state_dir: Path) -> None:
    lab = Lab.up(state_dir, blank=True, block=free_block(FIRST_BLOCK))
    started_processes = lab_processes(state_dir)
    assert len(pids_with_lab_mount(state_dir)) >= 2

    os.kill(lab.state.pid(), signal.SIGKILL)

    wait_until(lambda: have_exited({process.pid for process in started_processes}))
    assert pids_with_lab_mount(state_dir) == []
    lab.down()


def test_new_lab_starts_in_the_state_directory_of_a_killed_lab(state_dir: Path) -> None:
    block = free_block(FIRST_BLOCK)
    killed = Lab.up(state_dir, blank=True, block=block)
    old_key = killed.identity.read_bytes()
    os.kill(killed.state.pid(), signal.SIGKILL)
    assert killed.state.wait_until_stopped(10)
    assert killed.state.control.exists()
    killed.down()

    lab = Lab.up(state_dir, blank=True, block=block)

    assert lab.identity.read_bytes() != old_key
    assert lab.exec("pve01", ["true"])[0] == 0
    lab.down()


@pytest.mark.parametrize("how", ["tied", "free"])
def test_lab_exits_with_the_process_that_started_it_only_when_tied(state_dir: Path, how: str) -> None:
    with start_lab_in_subprocess(state_dir, free_block(FIRST_BLOCK), how) as starter:
        assert starter.stdout is not None
        assert starter.stdout.readline() == "up\n"
        pids = {process.pid for process in lab_processes(state_dir)}

        starter.kill()
        starter.wait()

        if how == "tied":
            wait_until(lambda: have_exited(pids))
        else:
            lab = Lab.attach(state_dir)
            assert lab.exec("pve02", ["true"])[0] == 0
            lab.down()
            assert have_exited(pids)


def test_killing_lab_up_during_startup_leaves_no_lab_processes(state_dir: Path) -> None:
    with start_lab_in_subprocess(state_dir, free_block(FIRST_BLOCK), "free") as starter:
        wait_until(lambda: len(lab_processes(state_dir)) > 3)
        pids = {process.pid for process in lab_processes(state_dir)}

        starter.kill()
        starter.wait()

        wait_until(lambda: have_exited(pids) and not Lab.is_running_in(state_dir))


def test_second_lab_in_the_same_directory_or_on_the_same_addresses_is_refused(state_dir: Path, tmp_path: Path) -> None:
    lab = Lab.up(state_dir, blank=True, block=free_block(FIRST_BLOCK), tied=True)

    with pytest.raises(LabError, match="a lab is already running in"):
        Lab.up(state_dir, blank=True, block=free_block(FIRST_BLOCK))
    with pytest.raises(LabError, match=f"cannot listen on 127.{lab.spec.block}.1.1:2222"):
        Lab.up(tmp_path / "other", blank=True, block=lab.spec.block)

    assert lab.exec("pve01", ["true"])[0] == 0
    lab.down()


def test_two_labs_run_concurrently_and_stop_independently(state_dir: Path, tmp_path: Path) -> None:
    first = Lab.up(state_dir, blank=True, block=free_block(FIRST_BLOCK), tied=True)
    second = Lab.up(tmp_path / "other", blank=True, block=free_block(FIRST_BLOCK), prefix="node", tied=True)

    assert first.exec("pve01", ["uname", "-n"])[1] == b"pve01\n"
    assert second.exec("node01", ["uname", "-n"])[1] == b"node01\n"
    first.down()
    assert second.exec("node01", ["true"])[0] == 0
    second.down()


def test_attaching_without_a_running_lab_explains_how_to_start_one(state_dir: Path) -> None:
    with pytest.raises(LabError, match=r"no lab is running here\. Start one: inv lab\.up"):
        Lab.attach(state_dir)
