"""The detached tasks of the in-memory nodes: those in pvefleet's queue, and those in transient units.

A native command runs on the simulated clock, so a poll sees it in progress. A shell script cannot be suspended. It
runs in one piece, and the clock advances within it.
"""

from __future__ import annotations

import os
import shutil
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING
from unittest.mock import patch

from lab.pve.cfs import CommandError
from pvefleet.engine import tasks_on_node
from pvefleet.facts.runs.detached import STAT
from tests.support.in_memory.call import Call, Interrupted, Work

if TYPE_CHECKING:
    from tests.support.in_memory.stage import Stage

_DEAD_PROCESS = "0 (pvefleet-tasks) Z" + " 0" * 49


@dataclass(eq=False)
class Task:
    """A command with a record in the node's task directory.

    Attributes:
        max_parallel: the limit of the node's queue; 0 for a task in a unit of its own.
        refusal: returns why the task must no longer start; None if the run has revoked it.
    """

    node: str
    folder: Path
    argv: list[str]
    max_parallel: int = 0
    keep_record: bool = True
    on_failure: Sequence[str] = ()
    refusal: Callable[[], str | None] = str
    read_stdin: Callable[[], str] = str
    has_started: bool = False
    on_change: Callable[[], object] = field(default=str, repr=False)

    @property
    def log_file(self) -> Path:
        return self.folder / "log"

    def log(self, line: str) -> None:
        with self.log_file.open("a") as log:
            log.write(f"{line}\n")
        self.on_change()

    def set_upid(self, kind: str) -> None:
        """Let the command start a Proxmox VE task, whose status then decides about success."""
        (self.folder / "upid").write_text(f"UPID:{self.node}:000001D2:0009FD5B:6B01211B:{kind}::root@pam:")


class Tasks:
    """The tasks that have not ended. *peak* is the highest number of queued tasks that each node has run at once."""

    def __init__(self, stage: Stage) -> None:
        self.stage = stage
        self.live: list[Task] = []
        self.peak: Counter[str] = Counter()

    def directory(self, name: str) -> Path:
        return self.stage.node(name) / "pvefleet" / "tasks"

    def find(self, name: str, task: str) -> Task | None:
        return next((live for live in self.live if (live.node, live.folder.name) == (name, task)), None)

    def submit(self, name: str, program: str, argv: Sequence[str]) -> str:
        """Run the entry point of the product's task queue with this queue behind it, and return its output."""
        shell, printed = self.stage.shell, list[bytes]()
        system = SimpleNamespace(**vars(os) | {"write": lambda _, data: printed.append(data), "mkfifo": lambda _: None})
        replaced = {"FOLDER": str(self.directory(name)), "_LOCK": -1, "os": system}
        replaced |= {"shell_output": partial(self._output, name), "_submit": partial(self._enqueue, name)}
        arguments = SimpleNamespace(argv=["-", shell.localize(name, argv[0]), *argv[1:]])
        calls = program.rpartition("    os.rmdir(folder)\n")[2]
        with patch.multiple(tasks_on_node, sys=arguments, **replaced):
            exec(calls, dict(vars(tasks_on_node)))
        return b"".join(printed).decode()

    def _output(self, name: str, script: str) -> str | None:
        if not script:
            return ""
        result = self.stage.shell.run(name, ("/bin/sh", "-c", script))
        return None if result.exit else result.text.strip()

    def _enqueue(
        self, name: str, tasks: Sequence[tasks_on_node.Task], before: dict[str, str | None], run: str
    ) -> dict[str, str]:
        lease = self._lease(name)
        for task in tasks:
            shutil.rmtree(folder := Path(task.folder), ignore_errors=True)
            folder.mkdir()
            # The product takes a task for running while the process in its record exists.
            (folder / STAT).write_text(Path("/proc/self/stat").read_text())
            refusal = partial(self._refusal, name, task, before[task.unless], Path(run), lease)
            self.start(
                Task(name, folder, list(task.argv), task.max_parallel, task.keep_record, task.on_failure, refusal)
            )
        return {task.name: "" for task in tasks}

    def _lease(self, name: str) -> str:
        file = self.directory(name).with_name("lease")
        return file.read_text() if file.exists() else ""

    def _refusal(self, name: str, task: tasks_on_node.Task, before: str | None, run: Path, lease: str) -> str | None:
        if task.revocable and ((run / "pause").exists() or self._lease(name) != lease):
            return None
        if (current := self._output(name, task.unless)) is None:
            return "the pre-check command did not respond"
        return "" if current == before else current or "the state has changed since the command was queued"

    def start(self, task: Task) -> None:
        """Start a task after the calling script has ended, as soon as its node has a free slot."""
        task.on_change = partial(self.publish, task.node)
        self.live.append(task)
        self.stage.call_later(0, partial(self._start_next, task.node))

    def _start_next(self, name: str) -> None:
        while True:
            own = [task for task in self.live if task.node == name]
            running = sum(task.has_started for task in own if task.max_parallel)
            waiting = (task for task in own if not task.has_started)
            if not (task := next((task for task in waiting if not 0 < task.max_parallel <= running), None)):
                break
            task.has_started = True
            self.peak[name] = max(self.peak[name], running + bool(task.max_parallel))
            self.stage.spawn(name, self._run(task), until=partial(self._was_killed, task))
        self.publish(name)

    def _was_killed(self, task: Task) -> bool:
        return task not in self.live

    def _run(self, task: Task) -> Work:
        try:
            status = yield from self._act(task)
        except Interrupted as interrupted:
            yield interrupted.seconds
            self.kill(task)
            return ""
        if task in self.live:
            self.live.remove(task)
            if status or task.keep_record:
                (task.folder / "exit").write_text(f"{status}\n")
            else:
                shutil.rmtree(task.folder, ignore_errors=True)
        self.stage.call_later(0, partial(self._start_next, task.node))
        return ""

    def _act(self, task: Task) -> Work:
        if (refusal := task.refusal()) is None:
            return 0
        if refusal:
            task.log(refusal)
            return tasks_on_node.REFUSED
        try:
            if output := (yield from self.stage.execute(Call(self.stage, task.node, task.argv, task.read_stdin, task))):
                task.log(output)
            return 0
        except CommandError as error:
            if str(error):
                task.log(self.stage.shell.localize(task.node, str(error)))
            status = error.code
        if task.on_failure:
            return self.stage.shell.run(task.node, task.on_failure, task=task, said=str(status)).exit
        return status

    def kill(self, task: Task) -> None:
        """End a task without a result."""
        if task in self.live:
            self.live.remove(task)
            if (task.folder / STAT).exists():
                (task.folder / STAT).write_text(_DEAD_PROCESS)
            self.stage.call_later(0, partial(self._start_next, task.node))

    def publish(self, name: str) -> None:
        """Answer the source ``detached-tasks`` from the node's records."""
        if not (directory := self.directory(name)).exists():
            return
        text = ""
        for folder in sorted(directory.glob("[!.]*")):
            files = {file.name: file.read_text() for file in folder.glob("*") if file.is_file()}
            if files.keys() & {STAT, "began"}:
                text += f"task {folder.name}\nunit {'active' if self.find(name, folder.name) else 'inactive'}\n"
                text += "".join(f"{key} {files[key].strip()}\n" for key in ("exit", "upid") if files.get(key))
                count = 1 if STAT in files and files.get("exit", "").strip() in ("", "0") else 40
                text += "".join(f"said {line}\n" for line in files.get("log", "").splitlines()[-count:])
        self.stage.world[name].outputs["detached-tasks"] = (0, self.stage.shell.restore_paths(name, text), "")
