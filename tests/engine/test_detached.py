"""Detached native commands: the start script and the facts about it run for real, systemd is a few lines of shell."""

from __future__ import annotations

import re
import subprocess
import time
from pathlib import Path

import pytest

from pvefleet.cluster.detached_tasks import is_not_running, not_failed
from pvefleet.engine import detached
from pvefleet.engine.procedure import REFUSED, Command
from pvefleet.facts import detached as facts
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.detached import FOLDER, TASKS, DetachedTask
from pvefleet.facts.sources import Answer, Answers
from tests.support.world import World

pytestmark = pytest.mark.clocked

UPID = "UPID:pve04:000001D2:0009FD5B:6B01211B:clusterjoin::root@pam:"

_SHIMS = {
    # Runs what a unit would run, and waits for it: the tests need no second process to look at.
    "systemd-run": """\
while :; do case $1 in --unit=*) unit=${1#--unit=}; shift ;; --*) shift ;; *) break ;; esac; done
printf '%s\\n' "$*" >>"$STATE/argv"
[ ! -e "$STATE/hangs" ] || { : >"$STATE/$unit"; exit 0; }
case $* in *fifo*) "$@" & ;; *) "$@" ;; esac
""",
    "systemctl": """\
for unit in "$@"; do :; done
if [ -e "$STATE/$unit" ]; then word=active; else word=inactive; fi
case $* in *--quiet*) ;; *) echo $word ;; esac
[ $word = active ]
""",
    "journalctl": """\
[ ! -e "$STATE/journal" ] || cat "$STATE/journal"
""",
}


class Machine:
    """A node's folders below one of ours."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.state = root / "state"
        (root / "shims").mkdir(parents=True)
        self.state.mkdir()
        for name, text in _SHIMS.items():
            (root / "shims" / name).write_text(f"#!/bin/sh\n{text}")
            (root / "shims" / name).chmod(0o755)

    def run(self, *argv: str, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        """Run an argv with our paths in the place of the node's."""
        here = [word.replace(FOLDER, str(self.root / "tasks")).replace("/var/log/pve", str(self.root)) for word in argv]
        environment = {"PATH": f"{self.root / 'shims'}:/usr/bin:/bin", "STATE": str(self.state), "TZ": "Asia/Tokyo"}
        return subprocess.run(here, input=stdin, capture_output=True, env=environment, timeout=20, check=False)

    def start(self, command: Command, *, typed: bytes = b"") -> int:
        """Run the command that starts a detached one."""
        return self.run(*command.argv, stdin=typed).returncode

    def tasks(self) -> tuple[DetachedTask, ...]:
        """What the facts script tells of this machine."""
        done = self.run("/bin/sh", "-c", facts.SOURCES[0].shell)
        name = facts.SOURCES[0].name
        seen = facts.parse_detached_tasks(Answers({name: Answer(done.returncode, done.stdout, done.stderr)}, 0.0, 0.0))
        assert seen.value is not None, (seen.problem, done)
        return seen.value


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    return Machine(tmp_path)


def test_a_command_that_ends_well(machine: Machine) -> None:
    assert machine.tasks() == ()

    assert machine.start(detached.start("pve04", "hello", ("echo", "it's  me"), seconds=60)) == 0

    assert machine.tasks() == (
        DetachedTask("hello", running=False, exit=0, upid="", status=None, last_line="it's  me"),
    )
    assert machine.tasks()[0].failure == ""


def test_one_that_fails_without_a_task_of_proxmox_ve_is_judged_by_its_exit_status(machine: Machine) -> None:
    machine.start(detached.start("pve04", "broken", ("sh", "-c", "echo no quorum >&2; exit 17"), seconds=60))

    assert machine.tasks()[0].failure == "no quorum (exit status 17)"


def test_a_damaged_exit_status_hides_no_other_task(machine: Machine) -> None:
    for name in ("first", "second"):
        machine.start(detached.start("pve04", name, ("true",), seconds=60))
    (machine.root / "tasks" / "first" / "exit").write_bytes(b"\xff\n")

    assert [(one.name, one.failure) for one in machine.tasks()] == [
        ("first", "the task was interrupted"),
        ("second", ""),
    ]


def test_what_is_typed_goes_through_a_pipe_and_leaves_no_file(machine: Machine) -> None:
    command = detached.start(
        "pve04", "fifo", ("sh", "-c", 'read -r typed; expr length "$typed"'), seconds=60, stdin_prompt="a password"
    )

    assert machine.start(command, typed=b"secret\n") == 0

    assert "secret" not in " ".join(command.argv)
    assert "secret" not in (machine.state / "argv").read_text()
    assert {path.name for path in (machine.root / "tasks" / "fifo").iterdir()} <= {"began", "log", "exit"}


@pytest.mark.parametrize(
    ("log", "failure"),
    [
        ("copy corosync auth key\nTASK OK\n", ""),
        ("\nTASK ERROR: 401 authentication failure\n", "401 authentication failure"),
        ("waiting for quorum...\n", "the task was interrupted"),
    ],
)
def test_the_status_of_proxmox_ves_task_decides_and_not_the_exit_status(
    machine: Machine, log: str, failure: str
) -> None:
    machine.start(detached.start("pve04", "join", ("true",), seconds=60))
    (machine.state / "journal").write_text(f"Started it.\n<root@pam> starting task {UPID}\n")
    (machine.root / "tasks" / "B").mkdir()
    (machine.root / "tasks" / "B" / UPID).write_text(log)

    task = next(one for one in machine.tasks() if one.name == "join")

    assert (task.upid, task.exit, task.failure) == (UPID, 0, failure)


def test_a_second_start_is_refused_while_the_first_runs(machine: Machine) -> None:
    (machine.state / "hangs").touch()
    command = detached.start("pve04", "join", ("true",), seconds=60)
    machine.start(command)

    assert machine.tasks()[0].running
    assert machine.start(command) == REFUSED


def test_its_end_is_waited_for_and_nothing_where_there_is_none(machine: Machine) -> None:
    (machine.state / "hangs").touch()
    machine.start(detached.start("pve04", "join", ("true",), seconds=60))
    wait = detached.watch_task("pve04", "join").argv
    began = time.monotonic()

    machine.run(*wait[:-2], "6", "")
    assert time.monotonic() - began >= 0.3

    (machine.root / "tasks" / "join" / "exit").write_text("0\n")
    machine.run(*wait)
    machine.run(*detached.watch_task("pve04", "nothing").argv)
    assert time.monotonic() - began < 4.0


def test_systemd_finds_no_variable_of_its_own_in_what_a_unit_runs() -> None:
    run = detached.start("pve04", "join", ("true",), seconds=60).argv[7]
    assert "exit" in run
    assert not re.search(r"\$[${]", run)


def told(text: str) -> ClusterFacts:
    """A cluster whose pve02 says this of its tasks."""
    world = World(2)
    world["pve02"].overrides["detached-tasks"] = (0, text, "")
    return world.facts(TASKS)


def test_a_failure_is_final_and_a_running_task_is_waited_for() -> None:
    runs = told("task join\nunit active\nsaid stopping pve-cluster service\n")
    failed = told(f"task join\nunit inactive\nexit 0\nupid {UPID}\nsaid TASK ERROR: 401 authentication failure\n")
    ended = told(f"task join\nunit inactive\nexit 0\nupid {UPID}\nsaid TASK OK\n")

    assert [not_failed(one, node="pve02", task="join").met for one in (runs, failed, ended)] == [False, False, True]
    assert [not_failed(one, node="pve02", task="join").final for one in (runs, failed)] == [False, True]
    assert not_failed(runs, node="pve02", task="join").why == "pve02: stopping pve-cluster service"
    assert [is_not_running(one, node="pve02", task="join").met for one in (runs, failed, ended)] == [False, True, True]


def test_what_was_not_seen_is_not_idle() -> None:
    world = World(2)
    world.kill("pve02")

    assert not is_not_running(world.facts(TASKS), node="pve02", task="join").met
