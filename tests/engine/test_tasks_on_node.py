"""Tests queued commands with the real queue program of a node, which runs in a temporary directory."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

import pytest

from pvefleet.engine import queued_tasks, tasks_on_node
from pvefleet.engine.commands import REFUSED, UNLIMITED, Command, Queued
from pvefleet.engine.detached import watch_queue
from pvefleet.engine.guard import BASE, split_step_output
from pvefleet.facts.runs import detached as facts
from pvefleet.facts.runs.detached import FOLDER, DetachedTask
from pvefleet.facts.sources import Answer, Answers
from tests.support.waiting import wait_until

pytestmark = pytest.mark.clocked

NONCE = "0a7c"
INTERRUPTED = "the task was interrupted"


@dataclass
class FakeNode:
    """A node whose task records are in a temporary directory."""

    root: Path

    def run(self, text: str) -> subprocess.CompletedProcess[str]:
        """Run a script as the guard script would, with the temporary directory in place of the node's."""
        text = text.replace(BASE, str(self.root))
        environment = {"PATH": "/usr/bin:/bin", "TZ": "Asia/Tokyo"}
        return subprocess.run(
            ["/bin/sh"], input=text, capture_output=True, env=environment, text=True, timeout=40, check=False
        )

    def submit(self, *steps: Sequence[Command], program: str = "python3") -> dict[int, tuple[str, bool]]:
        """Submit the queued commands of *steps*. Return the output of each step, and whether it was refused."""
        submissions = [
            queued_tasks.Submission(number, f"result {number}", commands) for number, commands in enumerate(steps)
        ]
        numbers = " ".join(map(str, range(len(steps))))
        script = queued_tasks.submit_script(submissions, nonce=NONCE).replace("python3", program)
        result = self.run(f'dir={self.root} results=\n: >"$dir/out"\nset -- {numbers}\n{script}\necho "$results"')
        assert (result.returncode, result.stderr) == (0, "")
        self.results = result.stdout.split("\n")[1:-1]
        return split_step_output((self.root / "out").read_text(), NONCE)

    def start(self, *argv: str, task: str = "take-100", **options: object) -> str:
        """Submit one command, and return the output of the submission."""
        return self.submit([queued(task, *argv, **options)])[0][0]

    def tasks(self) -> tuple[DetachedTask, ...]:
        """Return the tasks that the fact source reports for this node."""
        result = self.run(facts.SOURCES[0].shell)
        answer = Answer(result.returncode, result.stdout.encode(), result.stderr.encode())
        parsed = facts.TASKS.parse(Answers({facts.SOURCES[0].name: answer}, 0.0, 0.0))
        assert parsed.or_none is not None, (parsed.problem, result)
        return parsed.value

    def failures(self) -> list[str]:
        """Return the failure reason of each task, which is empty if the task has not failed."""
        return [task.failure for task in self.tasks()]


@pytest.fixture
def node(tmp_path: Path) -> FakeNode:
    (tmp_path / "lease").write_text("20261121-032104-0001\t1\troot@desk\n")
    return FakeNode(tmp_path)


def queued(task: str, *argv: str, seconds: float = 60, max_parallel: int = 1, **options: object) -> Command:
    """Return a command that waits in the node's queue for a free slot."""
    return Command("pve04", argv, 20.0, queued=Queued(task, seconds, max_parallel, **options))  # type: ignore[arg-type]


def test_the_queue_program_and_the_engine_agree_on_task_directory_and_refusal_status() -> None:
    assert (tasks_on_node.FOLDER, tasks_on_node.REFUSED) == (FOLDER, REFUSED)


def test_a_successful_queued_task_leaves_no_record_on_the_node(node: FakeNode) -> None:
    assert node.start("true") == "exit 0\n"
    assert node.results == ["result 0"]
    wait_until(lambda: node.tasks() == ())


def test_a_successful_queued_task_with_keep_record_leaves_its_record(node: FakeNode) -> None:
    node.start("sh", "-c", "echo done", keep_record=True)

    wait_until(lambda: [(task.exit, task.last_line) for task in node.tasks()] == [(0, "done")])


def test_a_failed_queued_task_reports_its_exit_status_and_last_output_line(node: FakeNode) -> None:
    node.start("sh", "-c", "echo first; echo 'VM is locked (backup)' >&2; exit 255")

    wait_until(lambda: node.failures() == ["VM is locked (backup) (exit status 255)"])
    assert node.start("true") == "exit 0\n"
    wait_until(lambda: node.tasks() == ())


def test_a_failed_queued_migration_reports_its_error_instead_of_its_last_line(node: FakeNode) -> None:
    """A migration cleans up after its error, and then ends with a generic message."""
    log = Path(__file__).parents[1] / "fixtures" / "pve-9.2" / "task_log--migration-problems.out"
    node.start("sh", "-c", f"cat {log}; echo 'migration problems'; exit 255")

    why = "online migrate failure - drive-scsi0: throttle node without file child node name! (exit status 255)"
    wait_until(lambda: node.failures() == [why])


def test_the_on_failure_command_gets_the_exit_status_and_decides_the_task_result(node: FakeNode) -> None:
    handler = ("sh", "-c", 'echo "$1 after $said"; exit $((said - 1))', "mend", "better")
    for task, status in (("fails", 3), ("comes-right", 1), ("well", 0)):
        node.start("sh", "-c", f"exit {status}", task=task, on_failure=handler)

    wait_until(
        lambda: [(task.name, task.failure) for task in node.tasks()] == [("fails", "better after 3 (exit status 2)")]
    )


def test_a_queued_task_with_a_missing_program_fails_with_exit_status_127(node: FakeNode) -> None:
    node.start("no-such-program")

    wait_until(lambda: node.failures() == ["no-such-program: No such file or directory (exit status 127)"])


def test_a_queued_task_gets_the_signals_and_environment_of_a_service_and_no_open_files(node: FakeNode) -> None:
    """A guest that the task starts inherits this state for as long as it runs."""
    report = "echo ${TZ-none} $LC_ALL $HOME $(umask) $(ls /proc/self/fd | wc -w); yes | head -n 1 >/dev/null; exit 7"
    node.start("bash", "-c", f"trap - PIPE; {report.replace('exit 7', 'exit $((PIPESTATUS[0] - 134))')}")

    # The fourth descriptor is the directory that ls opens to list it.
    wait_until(lambda: node.failures() == ["none C.UTF-8 /root 0022 4 (exit status 7)"])


def test_a_queued_task_cannot_be_submitted_again_while_it_is_running(node: FakeNode) -> None:
    gate = node.root / "gate"
    wait = ("sh", "-c", f"until [ -e {gate} ]; do sleep 0.05; done")

    assert node.start(*wait) == "exit 0\n"
    assert node.submit([queued("take-100", *wait)]) == {0: (f"take-100 is still running\nexit {REFUSED}\n", True)}
    assert node.results == []

    gate.touch()
    wait_until(lambda: node.tasks() == ())


def test_a_step_with_a_task_still_running_submits_nothing_and_blocks_no_other_step(node: FakeNode) -> None:
    gate = node.root / "gate"
    node.start("sh", "-c", f"until [ -e {gate} ]; do sleep 0.05; done")

    outputs = node.submit(
        [queued("new", "true", keep_record=True), queued("take-100", "true")], [queued("other", "true")]
    )

    assert [refused for _, refused in outputs.values()] == [True, False]
    assert node.results == ["result 1"]
    gate.touch()
    wait_until(lambda: node.tasks() == ())


def test_a_queued_task_that_times_out_is_killed_with_its_child_processes(node: FakeNode) -> None:
    gate = node.root / "gate"
    neighbor = queued("beside", "sh", "-c", f"until [ -e {gate} ]; do sleep 0.05; done", max_parallel=2)
    long = queued("long", "sh", "-c", f"sh -c 'echo $$ >{node.root}/pid; sleep 60'; true", seconds=0.6, max_parallel=2)
    node.submit([neighbor], [long])

    wait_until(lambda: node.failures() == ["", "no output (exit status 124)"])
    gate.touch()
    stat_file = Path(f"/proc/{(node.root / 'pid').read_text().strip()}/stat")
    wait_until(lambda: not stat_file.exists() or stat_file.read_text().rpartition(") ")[2].startswith("Z"))


def test_a_queued_task_without_a_timeout_runs_to_its_end(node: FakeNode) -> None:
    node.submit([queued("copy", "sh", "-c", "sleep 0.3; exit 7", seconds=UNLIMITED)])

    wait_until(lambda: node.failures() == ["no output (exit status 7)"])


def test_queued_tasks_beyond_max_parallel_wait_for_a_free_slot(node: FakeNode) -> None:
    gate = node.root / "gate"
    wait = ("sh", "-c", f"echo works; until [ -e {gate} ]; do sleep 0.05; done")
    node.submit(*([queued(f"take-{number}", *wait, max_parallel=2)] for number in range(3)))

    def last_lines() -> list[str]:
        return sorted(task.last_line for task in node.tasks() if task.running)

    wait_until(lambda: last_lines() == ["", "works", "works"])
    gate.touch()
    wait_until(lambda: node.tasks() == ())


def test_two_hundred_queued_tasks_never_exceed_a_limit_of_two_parallel_tasks(node: FakeNode) -> None:
    count = f"cd {node.root}; mkdir now-$$; ls -d now-* | wc -l >>seen; rmdir now-$$"
    for half in ("a", "b"):
        node.submit(*([queued(f"{half}-{number}", "sh", "-c", count, max_parallel=2)] for number in range(100)))

    wait_until(lambda: not any(path.is_dir() for path in (node.root / "tasks").iterdir()))
    counts = (node.root / "seen").read_text().split()
    assert len(counts) == 200
    assert set(counts) <= {"1", "2"}


def test_watching_the_queue_returns_when_its_tasks_finish_or_are_killed(node: FakeNode) -> None:
    wait = " ".join(watch_queue("pve04").argv)
    release = node.root / "release"
    until_released = ("timeout", "60", "sh", "-c", 'until [ -e "$0" ]; do sleep 0.05; done; sleep 0.4', str(release))
    node.submit([queued(f"take-{number}", *until_released, max_parallel=2) for number in range(4)])
    assert len(node.tasks()) == 4
    release.touch()
    assert node.run(wait).returncode == 0
    assert node.tasks() == ()

    node.start("sleep", "60")
    os.kill(int((node.root / "tasks" / "take-100" / "stat").read_text().split()[0]), signal.SIGKILL)
    assert node.run(wait).returncode == 0
    wait_until(lambda: node.failures() == [INTERRUPTED])


@pytest.mark.parametrize(
    "revoke",
    [
        lambda root: (root / "pause").touch(),
        lambda root: (root / "lease").write_text("20261121-032104-0001\t2\troot@laptop\n"),
        lambda root: (root / "lease").unlink(),
    ],
    ids=["paused", "taken over", "over"],
)
def test_waiting_revocable_tasks_are_dropped_when_the_run_is_paused_taken_over_or_closed(
    node: FakeNode, revoke: Callable[[Path], object]
) -> None:
    gate, log = node.root / "gate", node.root / "seen"
    first = queued("first", "sh", "-c", f"until [ -e {gate} ]; do sleep 0.05; done; echo first >>{log}")
    waiting = [queued(str(number), "sh", "-c", f"echo {number} >>{log}", revocable=number < 50) for number in range(51)]
    node.submit([first, *waiting])
    assert len(node.tasks()) == 52

    revoke(node.root)
    gate.touch()
    wait_until(lambda: node.tasks() == ())

    assert log.read_text().split() == ["first", "50"]


def test_a_queued_task_is_refused_if_its_pre_check_output_changed_while_it_waited(node: FakeNode) -> None:
    gate, news = node.root / "gate", node.root / "news"
    news.write_text("as before")
    wait = ("sh", "-c", f"until [ -e {gate} ]; do sleep 0.05; done")
    for task, unless in (("first", f"cat {news}"), ("second", f"cat {news}"), ("third", "")):
        assert node.start(*wait, task=task, unless=unless) == "exit 0\n"

    news.write_text("the node is a member again")
    gate.touch()

    wait_until(lambda: [(task.name, task.exit) for task in node.tasks()] == [("second", REFUSED)])
    assert node.tasks()[0].last_line == "the node is a member again"


def test_a_queued_task_keeps_waiting_while_its_pre_check_command_fails(node: FakeNode) -> None:
    unavailable, done = node.root / "dark", node.root / "done"
    gate = node.root / "gate"
    node.start("sh", "-c", f"until [ -e {gate} ]; do sleep 0.05; done", task="first")
    node.start(
        "touch", str(done), task="second", unless=f"[ ! -e {unavailable} ] || {{ touch {unavailable}er; exit 1; }}"
    )
    unavailable.touch()
    gate.touch()

    wait_until((node.root / "darker").exists)
    assert not done.exists()
    unavailable.unlink()
    wait_until(done.exists)


def test_a_queued_task_is_refused_if_its_pre_check_command_fails_at_submission(node: FakeNode) -> None:
    """A late first answer would become the baseline, and hide that the failed owner of the guest has returned."""
    outputs = node.submit(
        [queued("start-100", "true", keep_record=True, unless="exit 1")], [queued("start-101", "true")]
    )

    assert outputs[0] == (f"start-100: the pre-check command did not respond\nexit {REFUSED}\n", True)
    assert outputs[1] == ("exit 0\n", False)


def test_a_killed_queued_task_is_reported_as_interrupted_and_frees_its_slot(node: FakeNode) -> None:
    node.start("sleep", "60")
    wait_until(lambda: [task.running for task in node.tasks()] == [True])
    node.start("true", task="take-101")
    process = int((node.root / "tasks" / "take-100" / "stat").read_text().split()[0])
    wait_until(lambda: Path(f"/proc/{process}/task/{process}/children").read_text() != "")
    children = Path(f"/proc/{process}/task/{process}/children").read_text().split()

    os.kill(process, signal.SIGKILL)
    for pid in children:
        os.kill(int(pid), signal.SIGTERM)

    wait_until(lambda: node.failures() == [INTERRUPTED])


def test_killing_a_queue_process_interrupts_all_its_tasks_and_blocks_no_others(node: FakeNode) -> None:
    gate = node.root / "gate"
    wait = ("sh", "-c", f"until [ -e {gate} ]; do sleep 0.05; done")
    node.submit([queued("runs", *wait)], [queued("waits", "true")])
    process = int((node.root / "tasks" / "waits" / "stat").read_text().split()[0])
    wait_until(lambda: Path(f"/proc/{process}/task/{process}/children").read_text() != "")
    node.start("true", task="of-another")

    os.kill(process, signal.SIGKILL)
    gate.touch()

    wait_until(
        lambda: {task.name: task.failure for task in node.tasks()} == dict.fromkeys(("runs", "waits"), INTERRUPTED)
    )


def test_deleting_the_directory_of_a_queued_task_does_not_block_later_tasks(node: FakeNode) -> None:
    gate, done = node.root / "gate", node.root / "done"
    wait = ("sh", "-c", f"until [ -e {gate} ]; do sleep 0.05; done")
    node.submit([queued("first", *wait)], [queued("second", "true")], [queued("third", "touch", str(done))])

    shutil.rmtree(node.root / "tasks" / "second")
    gate.touch()

    wait_until(done.exists)
    wait_until(lambda: node.tasks() == ())


def test_a_task_that_cannot_be_submitted_reports_why_and_blocks_no_other_step(node: FakeNode) -> None:
    long = "x" * 300

    outputs = node.submit([queued(long, "true")], [queued("other", "true")])

    assert outputs[0] == (f"{long} could not be started: File name too long\nexit 1\n", False)
    assert outputs[1] == ("exit 0\n", False)


def test_a_queued_task_records_its_exit_status_even_if_waking_the_next_task_fails(node: FakeNode) -> None:
    node.start("sh", "-c", f"rm {node.root}/tasks/.bell; mkdir {node.root}/tasks/.bell; echo busy; exit 3")

    wait_until(lambda: [task.exit for task in node.tasks()] == [3])


@pytest.mark.parametrize("name", ["stat", "exit"])
def test_a_damaged_record_of_an_earlier_attempt_does_not_block_a_queued_task(node: FakeNode, name: str) -> None:
    directory = Path(FOLDER.replace(BASE, str(node.root))) / "take-100"
    directory.mkdir(parents=True)
    (directory / name).write_bytes(b"\xff")

    assert node.start("true") == "exit 0\n"


def test_submitting_tasks_on_a_node_without_python_reports_an_error_for_every_step(node: FakeNode) -> None:
    outputs = node.submit([queued("one", "true")], [queued("two", "true")], program="no-python")

    assert [refused for _, refused in outputs.values()] == [False, False]
    assert all("no-python" in text and text.endswith("\nexit 127\n") for text, _ in outputs.values())
