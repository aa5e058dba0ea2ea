"""A ``python3`` shim that runs the task queue of an in-memory node: one task at a time, all before the next poll."""

from __future__ import annotations

import sys

_SHIM = """\
#!{python} -ISB
import os
import shlex
import sys

program, begins, tasks = sys.stdin.read().rpartition("\\nmain(")
fork = os.fork


def one_after_another():
    pid = fork()
    if pid:
        os.waitpid(pid, 0)
    return pid


# Any other input is the backup program, which this shim skips.
if begins:
    # Remove the interpreter options, as python3 itself does.
    del sys.argv[1:3]
    space = {{}}
    exec(program, space)
    os.fork = one_after_another
    turn = space["_acquire_slot"]
    space["_acquire_slot"] = lambda _most, _first: turn(1, 0)
{instead}
    exec("main(" + tasks, space)
elif {full}:
    sys.exit("No space left on device")
"""

_RECORD_TASKS = """\

    def note(tasks, _before, _attempt):
        for task in tasks:
            with open(os.environ["STAGE_ASKED"], "a") as asked:
                asked.write(f"task {task.name} {task.max_parallel} {shlex.join(task.argv)}\\n")
            space["_remove"](task.folder)

    space["_run_queue"] = note
"""


def python3_shim(*, record_only: bool = False, full: bool = False) -> str:
    """Return the script that replaces a node's ``python3``.

    Args:
        record_only: record each task as ``task NAME MAX_PARALLEL ARGV`` instead of running its commands.
        full: fail every backup as if the disk were full.
    """
    return _SHIM.format(python=sys.executable, instead=_RECORD_TASKS if record_only else "", full=full)
