"""Runs on a node, by its own python3: begins tasks of which a node has many, and sees each of them to its end.

There may be hundreds. One process goes on with them when we and our connection have gone: it waits for their turns,
runs their native commands, and leaves nothing behind where one has ended well. A process for each would cost the node
more than all the rest of this.
"""

from __future__ import annotations

import fcntl
import os
import select
import sys
import time

# Whatever else is loaded costs every node time, each time.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Sequence

BASE = "/var/lib/pvefleet"
FOLDER = f"{BASE}/tasks"
"""One folder per task; the turns, files that whoever has one holds locked; and a bell, rung when one is over."""
RUNNING = ".running"
"""Held locked there by every process that still has tasks to see to: who waits for their end locks it for itself."""
FAILED, REFUSED, LATE, MISSING = 1, 75, 124, 127
"""Exit statuses: something went wrong; nothing was done, and that is certain; stopped at its limit; no such program."""
_QUESTION_SECONDS = 10
_QUESTIONS = 30
_UNTOLD = 1.0
"""Seconds between two looks at what nobody tells: a turn is free, too, whose process was killed."""
_IGNORED_BY_PYTHON = (13, 25)
"""SIGPIPE and SIGXFSZ."""
_TERM, _KILL, _MERCY = 15, 9, 5.0
"""The signals by which a command is stopped, and the seconds between them."""
_LOCK = 9
"""Whoever acts on the node holds this file locked: we do until all have begun, they must not while they run."""


class Task:
    """One native command. What its options mean is told by ``Queued`` in engine/procedure.py."""

    def __init__(
        self,
        name: str,
        argv: Sequence[str],
        seconds: float,
        most: int,
        unless: str,
        stays: bool,
        revocable: bool,
        mend: Sequence[str],
    ) -> None:
        self.name, self.argv, self.seconds, self.most = name, argv, seconds, most
        self.unless, self.stays, self.revocable, self.mend = unless, stays, revocable, mend
        self.folder = f"{FOLDER}/{name}"


class Step:
    """What one step begins here: all of its tasks or none. Its *result* is printed once they have begun."""

    def __init__(self, number: int, result: str, *tasks: Task) -> None:
        self.number, self.result, self.tasks = number, result, tasks


def main(*steps: Step) -> None:
    """Begin those whose number is on the command line, behind a file and a nonce: there it says what became of each."""
    told, nonce, *numbers = sys.argv[1:]
    if os.path.exists(f"/proc/self/fd/{_LOCK}"):
        os.set_inheritable(_LOCK, False)
    wanted = [step for step in steps if str(step.number) in numbers]
    # This can hang with /etc/pve. Answered late it would take for old what is new, such as that a node is back: it has
    # a time limit, and so has all of this; nothing is begun before.
    before = {text: answer(text) for text in dict.fromkeys(task.unless for step in wanted for task in step.tasks)}
    os.makedirs(FOLDER, 0o700, exist_ok=True)
    if not os.path.exists(f"{FOLDER}/.bell"):
        os.mkfifo(f"{FOLDER}/.bell")
    why = {step: next(filter(None, (_why_not(task, before) for task in step.tasks)), "") for step in wanted}
    failed = _begin([task for step in wanted if not why[step] for task in step.tasks], before, os.path.dirname(told))
    with open(told, "a") as out:
        for step in wanted:
            if why[step]:
                out.write(f"{why[step]}\nexit {REFUSED}\n@{nonce} {step.number} yes\n")
                continue
            for task in step.tasks:
                reason = failed.get(task.name, "the process exited immediately")
                out.write(f"{task.name} could not be started: {reason}\nexit {FAILED}\n" if reason else "exit 0\n")
            out.write(f"@{nonce} {step.number} \n")
            os.write(1, f"{step.result}\n".encode())


def answer(text: str) -> str | None:
    """Return what a shell text says; None where it fails, or does not end in time."""
    if not text:
        return ""
    read, write = os.pipe()
    argv = ("timeout", "-k", "1", str(_QUESTION_SECONDS), "/bin/sh", "-c", text)
    pid = os.posix_spawnp(argv[0], argv, os.environ, file_actions=[(os.POSIX_SPAWN_DUP2, write, 1)])
    os.close(write)
    with os.fdopen(read) as pipe:
        said = pipe.read().strip()
    return None if os.waitpid(pid, 0)[1] else said


def _why_not(task: Task, before: dict[str, str | None]) -> str:
    if before[task.unless] is None:
        return f"{task.name}: the pre-check command did not respond"
    return f"{task.name} is still running" if _runs(task.folder) else ""


def _runs(folder: str) -> bool:
    try:
        if _read(f"{folder}/exit"):
            return False
    except (OSError, ValueError):
        pass
    try:
        was = _read(f"{folder}/stat")
        return _since(was) == _since(_read(f"/proc/{was.split()[0]}/stat"))
    except (OSError, ValueError, IndexError):
        return False


def _since(stat: str) -> str:
    """Return when a process began, by what the kernel says of it: its number may be another one's by now."""
    return stat.rpartition(")")[2].split()[19]


def _begin(tasks: Sequence[Task], before: dict[str, str | None], run: str) -> dict[str, str]:
    """Begin tasks, and return for each of them why it could not be started, or an empty text."""
    lease = _read(f"{BASE}/lease")

    def may_act() -> bool:
        """Is the run neither paused nor over, and has no other process taken it over?"""
        try:
            return not os.path.exists(f"{run}/pause") and _read(f"{BASE}/lease") == lease
        except OSError:
            return False

    read, write = os.pipe()
    if tasks and not os.fork():
        try:
            os.setsid()
            os.umask(0o022)
            with open("/proc/self/comm", "w") as name:
                name.write("pvefleet-tasks")
            process = _read("/proc/self/stat")
            begun = [task for task in tasks if _noted(task, process, write)]
            running = os.open(f"{FOLDER}/{RUNNING}", os.O_RDWR | os.O_CREAT, 0o600)
            fcntl.flock(running, fcntl.LOCK_SH)
            nothing = os.open(os.devnull, os.O_RDWR)
            for number in range(3):
                os.dup2(nothing, number)
            os.dup2(running, 3, inheritable=False)
            os.closerange(4, 256)
            _see_to_their_end(begun, before, may_act)
        finally:
            os._exit(0)
    os.close(write)
    with os.fdopen(read) as pipe:
        return dict(line.rstrip("\n").split(" ", 1) for line in pipe)


def _noted(task: Task, process: str, write: int) -> bool:
    """Note where everybody looks that a task is begun, and is ours; tell so, and where that failed why."""
    why = ""
    try:
        try:
            os.mkdir(task.folder, 0o700)
        except FileExistsError:
            _remove(task.folder)
            os.mkdir(task.folder, 0o700)
        _write(f"{task.folder}/stat", process)
    except OSError as error:
        why = str(error.strerror)
    os.write(write, f"{task.name} {why}\n".encode())
    return not why


def _see_to_their_end(tasks: Sequence[Task], before: dict[str, str | None], may_act: Callable[[], bool]) -> None:
    """Run each when its turn has come. Who has waited longest, of this process and others, takes the next one."""
    runs: list[Run] = []
    with open(f"{FOLDER}/.next", "w") as queue:
        fcntl.flock(queue, fcntl.LOCK_EX)
        bell = os.open(f"{FOLDER}/.bell", os.O_RDWR | os.O_NONBLOCK)
        for at, task in enumerate(tasks):
            while (turn := _turn(task.most, at)) is None:
                _wait(runs, bell, _UNTOLD)
            if task.revocable and not may_act():
                _give_back(turn)
                _clear_up(task, 0)
                continue
            runs.append(Run(task, turn, bell, _why_not_now(task, before[task.unless], runs, bell)))
    while any(not run.over for run in runs):
        _wait(runs, bell)


def _turn(most: int, first: int) -> int | None:
    """Return a file that is locked while the turn lasts, or None where so many are taken; that one is tried *first*."""
    for number in range(most):
        turn = os.open(f"{FOLDER}/.turn{(first + number) % most}", os.O_WRONLY | os.O_CREAT, 0o600)
        try:
            fcntl.flock(turn, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return turn
        except BlockingIOError:
            os.close(turn)
    return None


def _give_back(turn: int) -> None:
    """Let somebody else have a turn.

    To close the file would not do: a command that is just being started has it open as well, for a moment.
    """
    fcntl.flock(turn, fcntl.LOCK_UN)
    os.close(turn)


def _why_not_now(task: Task, before: str | None, runs: Sequence[Run], bell: int) -> str:
    """Return why a task is not to be run any more, or an empty text; while that cannot be known it waits."""
    if not task.unless:
        return ""
    for _ in range(_QUESTIONS):
        now = answer(task.unless)
        if now is not None:
            return "" if now == before else now or "the state has changed since the command was queued"
        _wait(runs, bell, _UNTOLD)
    return "the pre-check command did not respond"


def _wait(runs: Sequence[Run], bell: int, most: float | None = None) -> None:
    """Wait until one of the runs can go on, and have it do so.

    With *most* that is for so many seconds at most, and only until the *bell* rings: some process has given up a turn.
    """
    running = [run for run in runs if not run.over]
    ends = [run.end for run in running if run.end]
    left = [max(0.0, min(ends) - time.monotonic())] if ends else []
    turns = [] if most is None else [bell]
    limits = left if most is None else [*left, most]
    ready = select.select([*turns, *(run.process for run in running)], [], [], min(limits, default=None))[0]
    if bell in ready:
        os.read(bell, 4096)
    now = time.monotonic()
    for run in running:
        if run.process in ready or 0 < run.end <= now:
            run.go_on(run.process in ready)


class Run:
    """A task whose turn has come: that is given up, and the *bell* rung, as soon as its native command has ended.

    Attributes:
        over: has it come to its end?
        process: until then, what can be read once its command has ended.
        end: when that is stopped, in seconds of the monotonic clock; 0 where nothing more can be done.
    """

    def __init__(self, task: Task, turn: int, bell: int, why_not: str) -> None:
        self.over, self.process, self.end = False, -1, 0.0
        self._task, self._turn, self._bell = task, turn, bell
        self._course = self._play(why_not)
        self.go_on(None)

    def go_on(self, ended: bool | None) -> None:
        """Go on, at first or because its command has *ended*, or has not in time."""
        try:
            self._course.send(ended)
        except StopIteration:
            self.over = True

    def _play(self, why_not: str) -> Generator[None, bool | None, None]:
        try:
            status = yield from self._act(why_not)
        except OSError:
            # What it would say has its place in the folder that cannot be written.
            status = FAILED
        # The next one begins before this one has cleared up.
        _give_back(self._turn)
        self._ring()
        _clear_up(self._task, status)

    def _act(self, why_not: str) -> Generator[None, bool | None, int]:
        task, log = self._task, os.open(f"{self._task.folder}/log", os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
        if why_not:
            os.write(log, f"{why_not}\n".encode())
            status = REFUSED
        else:
            status = yield from self._run(task.argv, log)
            if status and task.mend:
                status = yield from self._run(task.mend, log, said=str(status))
        os.close(log)
        return status

    def _run(self, argv: Sequence[str], log: int, **variables: str) -> Generator[None, bool | None, int]:
        """Run a native command and return its exit status, as a shell would tell it."""
        # A guest would get the time zone of our login, by which Windows sets its clock.
        environment = {name: value for name, value in os.environ.items() if name != "TZ"}
        # Proxmox VE decodes arguments by the locale, and would corrupt a snapshot's description under plain C.
        environment.update(variables, HOME="/root", LC_ALL="C.UTF-8")
        said = [(os.POSIX_SPAWN_DUP2, log, number) for number in (1, 2)]
        try:
            pid = os.posix_spawnp(
                argv[0], tuple(argv), environment, file_actions=said, setpgroup=0, setsigdef=_IGNORED_BY_PYTHON
            )
        except OSError as error:
            os.write(log, f"{argv[0]}: {error.strerror}\n".encode())
            return MISSING
        self.process, late = os.pidfd_open(pid), False
        for signal, seconds in ((_TERM, self._task.seconds), (_KILL, _MERCY), (0, 0.0)):
            self.end = time.monotonic() + seconds if seconds else 0.0
            if (yield):
                break
            os.killpg(pid, signal)
            late = True
        os.close(self.process)
        status = os.waitpid(pid, 0)[1]
        return LATE if late else os.WEXITSTATUS(status) if os.WIFEXITED(status) else 128 + os.WTERMSIG(status)

    def _ring(self) -> None:
        """Tell whoever waits for a turn. Where nobody has heard it for so long that it is full, nobody does."""
        try:
            os.write(self._bell, b".")
        except BlockingIOError:
            return


def _clear_up(task: Task, status: int) -> None:
    """Leave how it has ended. Where that cannot be written, it is without an end once this process is over."""
    try:
        if status or task.stays:
            _write(f"{task.folder}/exit", f"{status}\n")
        else:
            _remove(task.folder)
    except OSError:
        return


def _read(path: str) -> str:
    with open(path) as file:
        return file.read()


def _write(path: str, text: str) -> None:
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o644)
    try:
        os.write(file, text.encode())
    finally:
        os.close(file)


def _remove(folder: str) -> None:
    try:
        names = os.listdir(folder)
    except FileNotFoundError:
        return
    for name in names:
        os.unlink(f"{folder}/{name}")
    os.rmdir(folder)
