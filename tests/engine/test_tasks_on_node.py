"""Queued commands: the program that begins them on a node runs for real, below a folder of ours."""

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
from pvefleet.engine.detached import watch_queue
from pvefleet.engine.guard import BASE, split_step_output
from pvefleet.engine.procedure import REFUSED, Command, Queued
from pvefleet.facts import detached as facts
from pvefleet.facts.detached import FOLDER, DetachedTask
from pvefleet.facts.sources import Answer, Answers
from tests.support.waiting import wait_until

pytestmark = pytest.mark.clocked

NONCE = "0a7c"
MIDDLE = "the task was interrupted"


@dataclass
class Machine:
    """A node's tasks in a folder of ours."""

    root: Path

    def run(self, text: str) -> subprocess.CompletedProcess[str]:
        """Run a script as the guarded one would, with our folder in the place of the node's."""
        text = text.replace(BASE, str(self.root))
        environment = {"PATH": "/usr/bin:/bin", "TZ": "Asia/Tokyo"}
        return subprocess.run(
            ["/bin/sh"], input=text, capture_output=True, env=environment, text=True, timeout=40, check=False
        )

    def begin(self, *steps: Sequence[Command], program: str = "python3") -> dict[int, tuple[str, bool]]:
        """Begin what these steps queue, and return what is said of each."""
        begun = [queued_tasks.Submission(number, f"result {number}", commands) for number, commands in enumerate(steps)]
        numbers = " ".join(map(str, range(len(steps))))
        begin = queued_tasks.submit_script(begun, nonce=NONCE).replace("python3", program)
        done = self.run(f'dir={self.root} results=\n: >"$dir/out"\nset -- {numbers}\n{begin}\necho "$results"')
        assert (done.returncode, done.stderr) == (0, "")
        self.results = done.stdout.split("\n")[1:-1]
        return split_step_output((self.root / "out").read_text(), NONCE)

    def start(self, *argv: str, task: str = "take-100", **options: object) -> str:
        """Begin one command; what is said of it."""
        return self.begin([queued(task, *argv, **options)])[0][0]

    def tasks(self) -> tuple[DetachedTask, ...]:
        """What the facts script tells of this machine."""
        done = self.run(facts.SOURCES[0].shell)
        answer = Answer(done.returncode, done.stdout.encode(), done.stderr.encode())
        seen = facts.parse_detached_tasks(Answers({facts.SOURCES[0].name: answer}, 0.0, 0.0))
        assert seen.value is not None, (seen.problem, done)
        return seen.value

    def failures(self) -> list[str]:
        """Why each task has failed, or empty."""
        return [task.failure for task in self.tasks()]


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    (tmp_path / "lease").write_text("20261121-032104-0001\t1\troot@desk\n")
    return Machine(tmp_path)


def queued(task: str, *argv: str, seconds: float = 60, most: int = 1, **options: object) -> Command:
    """A command that waits for its turn."""
    return Command("pve04", argv, 20.0, queued=Queued(task, seconds, most, **options))  # type: ignore[arg-type]


def test_it_knows_the_same_folder_and_the_same_word_for_refusing() -> None:
    assert (tasks_on_node.FOLDER, tasks_on_node.REFUSED) == (FOLDER, REFUSED)


def test_one_that_ends_well_leaves_nothing(machine: Machine) -> None:
    assert machine.start("true") == "exit 0\n"
    assert machine.results == ["result 0"]
    wait_until(lambda: machine.tasks() == ())


def test_one_whose_end_is_to_be_seen_stays(machine: Machine) -> None:
    machine.start("sh", "-c", "echo done", keep_record=True)

    wait_until(lambda: [(task.exit, task.last_line) for task in machine.tasks()] == [(0, "done")])


def test_one_that_fails_is_judged_by_its_exit_status_and_its_last_words(machine: Machine) -> None:
    machine.start("sh", "-c", "echo first; echo 'VM is locked (backup)' >&2; exit 255")

    wait_until(lambda: machine.failures() == ["VM is locked (backup) (exit status 255)"])
    assert machine.start("true") == "exit 0\n"
    wait_until(lambda: machine.tasks() == ())


def test_a_migration_that_fails_is_told_by_its_own_error(machine: Machine) -> None:
    """It cleans up behind that, and ends with words that say nothing."""
    log = Path(__file__).parents[1] / "fixtures" / "pve-9.2" / "task_log--migration-problems.out"
    machine.start("sh", "-c", f"cat {log}; echo 'migration problems'; exit 255")

    why = "online migrate failure - drive-scsi0: throttle node without file child node name! (exit status 255)"
    wait_until(lambda: machine.failures() == [why])


def test_what_mends_decides_how_it_has_ended_and_knows_how_it_did(machine: Machine) -> None:
    mend = ("sh", "-c", 'echo "$1 after $said"; exit $((said - 1))', "mend", "better")
    for task, exits in (("fails", 3), ("comes-right", 1), ("well", 0)):
        machine.start("sh", "-c", f"exit {exits}", task=task, on_failure=mend)

    wait_until(
        lambda: [(task.name, task.failure) for task in machine.tasks()] == [("fails", "better after 3 (exit status 2)")]
    )


def test_a_program_that_is_not_there_fails_with_these_words(machine: Machine) -> None:
    machine.start("no-such-program")

    wait_until(lambda: machine.failures() == ["no-such-program: No such file or directory (exit status 127)"])


def test_it_finds_the_signals_and_the_time_zone_of_a_service_and_no_open_files(machine: Machine) -> None:
    """A guest that is started takes them over, for as long as it runs."""
    tell = "echo ${TZ-none} $LC_ALL $HOME $(umask) $(ls /proc/self/fd | wc -w); yes | head -n 1 >/dev/null; exit 7"
    machine.start("bash", "-c", f"trap - PIPE; {tell.replace('exit 7', 'exit $((PIPESTATUS[0] - 134))')}")

    # ls itself opens the folder that it lists.
    wait_until(lambda: machine.failures() == ["none C.UTF-8 /root 0022 4 (exit status 7)"])


def test_a_second_start_is_refused_while_the_first_runs(machine: Machine) -> None:
    gate = machine.root / "gate"
    wait = ("sh", "-c", f"until [ -e {gate} ]; do sleep 0.05; done")

    assert machine.start(*wait) == "exit 0\n"
    assert machine.begin([queued("take-100", *wait)]) == {0: (f"take-100 is still running\nexit {REFUSED}\n", True)}
    assert machine.results == []

    gate.touch()
    wait_until(lambda: machine.tasks() == ())


def test_a_step_of_which_one_task_still_runs_begins_none_and_keeps_no_other(machine: Machine) -> None:
    gate = machine.root / "gate"
    machine.start("sh", "-c", f"until [ -e {gate} ]; do sleep 0.05; done")

    told = machine.begin(
        [queued("new", "true", keep_record=True), queued("take-100", "true")], [queued("other", "true")]
    )

    assert [refused for _, refused in told.values()] == [True, False]
    assert machine.results == ["result 1"]
    gate.touch()
    wait_until(lambda: machine.tasks() == ())


def test_one_that_takes_too_long_is_stopped_with_all_that_it_has_begun(machine: Machine) -> None:
    gate = machine.root / "gate"
    beside = queued("beside", "sh", "-c", f"until [ -e {gate} ]; do sleep 0.05; done", most=2)
    long = queued("long", "sh", "-c", f"sh -c 'echo $$ >{machine.root}/pid; sleep 60'; true", seconds=0.6, most=2)
    machine.begin([beside], [long])

    wait_until(lambda: machine.failures() == ["", "no output (exit status 124)"])
    gate.touch()
    begun = Path(f"/proc/{(machine.root / 'pid').read_text().strip()}/stat")
    wait_until(lambda: not begun.exists() or begun.read_text().rpartition(") ")[2].startswith("Z"))


def test_those_beyond_the_limit_wait_for_their_turn(machine: Machine) -> None:
    gate = machine.root / "gate"
    wait = ("sh", "-c", f"echo works; until [ -e {gate} ]; do sleep 0.05; done")
    machine.begin(*([queued(f"take-{number}", *wait, most=2)] for number in range(3)))

    def words() -> list[str]:
        return sorted(task.last_line for task in machine.tasks() if task.running)

    wait_until(lambda: words() == ["", "works", "works"])
    gate.touch()
    wait_until(lambda: machine.tasks() == ())


def test_hundreds_go_through_two_turns_and_never_three_at_once(machine: Machine) -> None:
    count = f"cd {machine.root}; mkdir now-$$; ls -d now-* | wc -l >>seen; rmdir now-$$"
    for half in ("a", "b"):
        machine.begin(*([queued(f"{half}-{number}", "sh", "-c", count, most=2)] for number in range(100)))

    wait_until(lambda: not any(path.is_dir() for path in (machine.root / "tasks").iterdir()))
    seen = (machine.root / "seen").read_text().split()
    assert len(seen) == 200
    assert set(seen) <= {"1", "2"}


def test_who_waits_for_their_end_is_told_at_once_and_however_that_comes(machine: Machine) -> None:
    wait = " ".join(watch_queue("pve04").argv)
    release = machine.root / "release"
    until_released = ("timeout", "60", "sh", "-c", 'until [ -e "$0" ]; do sleep 0.05; done; sleep 0.4', str(release))
    machine.begin([queued(f"take-{number}", *until_released, most=2) for number in range(4)])
    assert len(machine.tasks()) == 4
    release.touch()
    assert machine.run(wait).returncode == 0
    assert machine.tasks() == ()

    machine.start("sleep", "60")
    os.kill(int((machine.root / "tasks" / "take-100" / "stat").read_text().split()[0]), signal.SIGKILL)
    assert machine.run(wait).returncode == 0
    wait_until(lambda: machine.failures() == [MIDDLE])


@pytest.mark.parametrize(
    "may_act_no_more",
    [
        lambda root: (root / "pause").touch(),
        lambda root: (root / "lease").write_text("20261121-032104-0001\t2\troot@laptop\n"),
        lambda root: (root / "lease").unlink(),
    ],
    ids=["paused", "taken over", "over"],
)
def test_what_waits_for_its_turn_is_as_if_never_begun_where_its_run_may_not_act_any_more(
    machine: Machine, may_act_no_more: Callable[[Path], object]
) -> None:
    gate, seen = machine.root / "gate", machine.root / "seen"
    first = queued("first", "sh", "-c", f"until [ -e {gate} ]; do sleep 0.05; done; echo first >>{seen}")
    waiting = [queued(str(one), "sh", "-c", f"echo {one} >>{seen}", revocable=one < 50) for one in range(51)]
    machine.begin([first, *waiting])
    assert len(machine.tasks()) == 52

    may_act_no_more(machine.root)
    gate.touch()
    wait_until(lambda: machine.tasks() == ())

    assert seen.read_text().split() == ["first", "50"]


def test_one_that_is_not_to_be_done_any_more_when_its_turn_comes_is_not_done(machine: Machine) -> None:
    gate, news = machine.root / "gate", machine.root / "news"
    news.write_text("as before")
    wait = ("sh", "-c", f"until [ -e {gate} ]; do sleep 0.05; done")
    for task, unless in (("first", f"cat {news}"), ("second", f"cat {news}"), ("third", "")):
        assert machine.start(*wait, task=task, unless=unless) == "exit 0\n"

    news.write_text("the node is a member again")
    gate.touch()

    wait_until(lambda: [(task.name, task.exit) for task in machine.tasks()] == [("second", REFUSED)])
    assert machine.tasks()[0].last_line == "the node is a member again"


def test_while_it_cannot_be_known_whether_it_is_still_to_be_done_it_waits(machine: Machine) -> None:
    dark, done = machine.root / "dark", machine.root / "done"
    gate = machine.root / "gate"
    machine.start("sh", "-c", f"until [ -e {gate} ]; do sleep 0.05; done", task="first")
    machine.start("touch", str(done), task="second", unless=f"[ ! -e {dark} ] || {{ touch {dark}er; exit 1; }}")
    dark.touch()
    gate.touch()

    wait_until((machine.root / "darker").exists)
    assert not done.exists()
    dark.unlink()
    wait_until(done.exists)


def test_nothing_is_begun_where_it_cannot_be_known_what_it_depends_on(machine: Machine) -> None:
    """Answered late, it would take for old what is new: that the node whose guest it starts is back."""
    told = machine.begin(
        [queued("start-100", "true", keep_record=True, unless="exit 1")], [queued("start-101", "true")]
    )

    assert told[0] == (f"start-100: the pre-check command did not respond\nexit {REFUSED}\n", True)
    assert told[1] == ("exit 0\n", False)


def test_one_whose_process_was_killed_was_stopped_in_the_middle_and_gives_its_turn_back(machine: Machine) -> None:
    machine.start("sleep", "60")
    wait_until(lambda: [task.running for task in machine.tasks()] == [True])
    machine.start("true", task="take-101")
    process = int((machine.root / "tasks" / "take-100" / "stat").read_text().split()[0])
    wait_until(lambda: Path(f"/proc/{process}/task/{process}/children").read_text() != "")
    children = Path(f"/proc/{process}/task/{process}/children").read_text().split()

    os.kill(process, signal.SIGKILL)
    for pid in children:
        os.kill(int(pid), signal.SIGTERM)

    wait_until(lambda: machine.failures() == [MIDDLE])


def test_the_death_of_the_process_is_seen_at_all_its_tasks_and_keeps_no_others(machine: Machine) -> None:
    gate = machine.root / "gate"
    wait = ("sh", "-c", f"until [ -e {gate} ]; do sleep 0.05; done")
    machine.begin([queued("runs", *wait)], [queued("waits", "true")])
    process = int((machine.root / "tasks" / "waits" / "stat").read_text().split()[0])
    wait_until(lambda: Path(f"/proc/{process}/task/{process}/children").read_text() != "")
    machine.start("true", task="of-another")

    os.kill(process, signal.SIGKILL)
    gate.touch()

    wait_until(
        lambda: {task.name: task.failure for task in machine.tasks()} == dict.fromkeys(("runs", "waits"), MIDDLE)
    )


def test_a_task_whose_folder_is_taken_away_keeps_no_other(machine: Machine) -> None:
    gate, done = machine.root / "gate", machine.root / "done"
    wait = ("sh", "-c", f"until [ -e {gate} ]; do sleep 0.05; done")
    machine.begin([queued("first", *wait)], [queued("second", "true")], [queued("third", "touch", str(done))])

    shutil.rmtree(machine.root / "tasks" / "second")
    gate.touch()

    wait_until(done.exists)
    wait_until(lambda: machine.tasks() == ())


def test_what_cannot_be_begun_says_why_and_keeps_no_other(machine: Machine) -> None:
    long = "x" * 300

    told = machine.begin([queued(long, "true")], [queued("other", "true")])

    assert told[0] == (f"{long} could not be started: File name too long\nexit 1\n", False)
    assert told[1] == ("exit 0\n", False)


def test_how_it_ended_is_known_although_the_next_one_cannot_be_told(machine: Machine) -> None:
    machine.start("sh", "-c", f"rm {machine.root}/tasks/.bell; mkdir {machine.root}/tasks/.bell; echo busy; exit 3")

    wait_until(lambda: [task.exit for task in machine.tasks()] == [3])


@pytest.mark.parametrize("name", ["stat", "exit"])
def test_what_is_damaged_of_an_earlier_attempt_keeps_nothing_from_beginning(machine: Machine, name: str) -> None:
    folder = Path(FOLDER.replace(BASE, str(machine.root))) / "take-100"
    folder.mkdir(parents=True)
    (folder / name).write_bytes(b"\xff")

    assert machine.start("true") == "exit 0\n"


def test_a_node_without_python_says_so_of_every_step(machine: Machine) -> None:
    told = machine.begin([queued("one", "true")], [queued("two", "true")], program="no-python")

    assert [refused for _, refused in told.values()] == [False, False]
    assert all("no-python" in text and text.endswith("\nexit 127\n") for text, _ in told.values())
