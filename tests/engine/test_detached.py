"""Tests detached commands with the real start script and fact source, and with shell shims in place of systemd."""

from __future__ import annotations

import re
import subprocess
import time
from pathlib import Path

import pytest

from pvefleet.engine import detached
from pvefleet.engine.commands import REFUSED, Command
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.runs import detached as facts
from pvefleet.facts.runs.detached import FOLDER, TASKS, DetachedTask
from pvefleet.facts.sources import Answer, Answers
from pvefleet.model.runs.detached_tasks import is_not_running, not_failed
from tests.support.in_memory.world import World

pytestmark = pytest.mark.clocked

UPID = "UPID:pve04:000001D2:0009FD5B:6B01211B:clusterjoin::root@pam:"

_SHIMS = {
    # This shim runs the unit's command and waits for it, so that the tests need not poll a second process.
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


class FakeNode:
    """A node whose directories are below a temporary directory."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.state = root / "state"
        (root / "shims").mkdir(parents=True)
        self.state.mkdir()
        for name, text in _SHIMS.items():
            (root / "shims" / name).write_text(f"#!/bin/sh\n{text}")
            (root / "shims" / name).chmod(0o755)

    def run(self, *argv: str, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        """Run *argv* with the node's paths replaced by the temporary paths."""
        local_argv = [
            argument.replace(FOLDER, str(self.root / "tasks")).replace("/var/log/pve", str(self.root))
            for argument in argv
        ]
        environment = {"PATH": f"{self.root / 'shims'}:/usr/bin:/bin", "STATE": str(self.state), "TZ": "Asia/Tokyo"}
        return subprocess.run(local_argv, input=stdin, capture_output=True, env=environment, timeout=20, check=False)

    def start(self, command: Command, *, stdin: bytes = b"") -> int:
        """Run the command that starts a detached task, and return its exit status."""
        return self.run(*command.argv, stdin=stdin).returncode

    def tasks(self) -> tuple[DetachedTask, ...]:
        """Return the tasks that the fact source reports for this node."""
        result = self.run("/bin/sh", "-c", facts.SOURCES[0].shell)
        name = facts.SOURCES[0].name
        parsed = facts.TASKS.parse(Answers({name: Answer(result.returncode, result.stdout, result.stderr)}, 0.0, 0.0))
        assert parsed.or_none is not None, (parsed.problem, result)
        return parsed.value


@pytest.fixture
def node(tmp_path: Path) -> FakeNode:
    return FakeNode(tmp_path)


def test_a_successful_detached_command_reports_exit_status_0_and_its_last_line(node: FakeNode) -> None:
    assert node.tasks() == ()

    assert node.start(detached.start("pve04", "hello", ("echo", "it's  me"), seconds=60)) == 0

    assert node.tasks() == (DetachedTask("hello", running=False, exit=0, upid="", status=None, last_line="it's  me"),)
    assert node.tasks()[0].failure == ""


def test_a_detached_command_without_a_upid_is_judged_by_its_exit_status(node: FakeNode) -> None:
    node.start(detached.start("pve04", "broken", ("sh", "-c", "echo no quorum >&2; exit 17"), seconds=60))

    assert node.tasks()[0].failure == "no quorum (exit status 17)"


def test_a_damaged_exit_status_file_does_not_hide_other_detached_tasks(node: FakeNode) -> None:
    for name in ("first", "second"):
        node.start(detached.start("pve04", name, ("true",), seconds=60))
    (node.root / "tasks" / "first" / "exit").write_bytes(b"\xff\n")

    assert [(task.name, task.failure) for task in node.tasks()] == [
        ("first", "the task was interrupted"),
        ("second", ""),
    ]


def test_detached_command_input_appears_in_neither_its_arguments_nor_a_file(node: FakeNode) -> None:
    command = detached.start(
        "pve04", "fifo", ("sh", "-c", 'read -r typed; expr length "$typed"'), seconds=60, stdin_prompt="a password"
    )

    assert node.start(command, stdin=b"swordfish\n") == 0

    assert "swordfish" not in " ".join(command.argv)
    assert "swordfish" not in (node.state / "argv").read_text()
    assert {path.name for path in (node.root / "tasks" / "fifo").iterdir()} <= {"began", "log", "exit"}


def test_the_log_of_a_detached_command_does_not_contain_its_echoed_input(node: FakeNode) -> None:
    echo = ("sh", "-c", 'read -r typed; echo "Password: $typed"; echo "login failed"; exit 3')
    command = detached.start("pve04", "fifo", echo, seconds=60, stdin_prompt="a password")

    assert node.start(command, stdin=b"sword$fish\n") == 0
    node.run(*detached.watch_task("pve04", "fifo").argv)

    task = node.root / "tasks" / "fifo"
    assert (task / "log").read_text() == "Password: <redacted>\nlogin failed\n"
    assert (task / "exit").read_text() == "3\n"


@pytest.mark.parametrize(
    ("log", "failure"),
    [
        ("copy corosync auth key\nTASK OK\n", ""),
        ("\nTASK ERROR: 401 authentication failure\n", "401 authentication failure"),
        ("waiting for quorum...\n", "the task was interrupted"),
    ],
)
def test_the_proxmox_ve_task_log_overrides_the_exit_status_of_a_detached_command(
    node: FakeNode, log: str, failure: str
) -> None:
    node.start(detached.start("pve04", "join", ("true",), seconds=60))
    (node.state / "journal").write_text(f"Started it.\n<root@pam> starting task {UPID}\n")
    (node.root / "tasks" / "B").mkdir()
    (node.root / "tasks" / "B" / UPID).write_text(log)

    task = next(candidate for candidate in node.tasks() if candidate.name == "join")

    assert (task.upid, task.exit, task.failure) == (UPID, 0, failure)


def test_a_detached_task_cannot_be_started_again_while_it_is_running(node: FakeNode) -> None:
    (node.state / "hangs").touch()
    command = detached.start("pve04", "join", ("true",), seconds=60)
    node.start(command)

    assert node.tasks()[0].running
    assert node.start(command) == REFUSED


def test_watching_a_detached_task_waits_only_while_the_task_is_running(node: FakeNode) -> None:
    (node.state / "hangs").touch()
    node.start(detached.start("pve04", "join", ("true",), seconds=60))
    wait = detached.watch_task("pve04", "join").argv
    started = time.monotonic()

    node.run(*wait[:-2], "6", "")
    assert time.monotonic() - started >= 0.3

    (node.root / "tasks" / "join" / "exit").write_text("0\n")
    node.run(*wait)
    node.run(*detached.watch_task("pve04", "nothing").argv)
    assert time.monotonic() - started < 4.0


def test_the_unit_command_contains_no_variable_that_systemd_would_expand() -> None:
    run, *command = detached.start("pve04", "join", ("true",), seconds=60, stdin_prompt="a password").argv[7:]
    assert "exit" in run
    assert not re.search(r"\$[${]", " ".join((run, *command)))


def facts_with_tasks(text: str) -> ClusterFacts:
    """Return the facts of a cluster in which the detached-tasks source of pve02 prints *text*."""
    world = World(2)
    world["pve02"].overrides["detached-tasks"] = (0, text, "")
    return world.facts(TASKS)


def test_a_failed_detached_task_is_final_and_a_running_one_is_awaited() -> None:
    running = facts_with_tasks("task join\nunit active\nsaid stopping pve-cluster service\n")
    failed = facts_with_tasks(
        f"task join\nunit inactive\nexit 0\nupid {UPID}\nsaid TASK ERROR: 401 authentication failure\n"
    )
    ended = facts_with_tasks(f"task join\nunit inactive\nexit 0\nupid {UPID}\nsaid TASK OK\n")

    assert [not_failed(state, node="pve02", task="join").met for state in (running, failed, ended)] == [
        False,
        False,
        True,
    ]
    assert [not_failed(state, node="pve02", task="join").final for state in (running, failed)] == [False, True]
    assert not_failed(running, node="pve02", task="join").why == "pve02: stopping pve-cluster service"
    assert [is_not_running(state, node="pve02", task="join").met for state in (running, failed, ended)] == [
        False,
        True,
        True,
    ]


def test_a_detached_task_on_an_unreachable_node_does_not_count_as_stopped() -> None:
    world = World(2)
    world.kill("pve02")

    assert not is_not_running(world.facts(TASKS), node="pve02", task="join").met
