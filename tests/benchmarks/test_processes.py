"""The process count includes what a script starts, but not what those programs start."""

from __future__ import annotations

from benchmarks.processes import count_processes

TRACE = """\
10 execve("/bin/sh", ["/bin/sh", "-s"], 0x1 /* 9 vars */) = 0
10 vfork( <unfinished ...>
11 execve("/usr/bin/timeout", ["timeout", "3", "zfs"], 0x1 /* 9 vars */ <unfinished ...>
10 <... vfork resumed>)              = 11
11 <... execve resumed>)             = 0
11 clone(child_stack=NULL, flags=SIGCHLD, child_tidptr=0x2) = 12
12 execve("/usr/local/sbin/zfs", ["zfs"], 0x1 /* 9 vars */) = -1 ENOENT (No such file or directory)
12 execve("/usr/sbin/zfs", ["zfs"], 0x1 /* 9 vars */) = 0
12 vfork()                           = 13
13 execve("/usr/bin/cat", ["cat"], 0x1 /* 9 vars */) = 0
10 clone(child_stack=NULL, flags=SIGCHLD, child_tidptr=0x2) = 14
10 wait4(-1, NULL, 0, NULL) = 14
"""


def test_process_count_includes_subshells_but_not_failed_execs_or_children_of_programs() -> None:
    count = count_processes(TRACE)

    assert (count.forks, count.execs) == (3, 2)
    assert count.programs == {"timeout": 1, "zfs": 1}
