"""Kill a process at many kill points in a single run, by forking a child that dies at each kill point.

``fork`` copies the in-memory state. The child also gets a copy of the current files, which it mounts over the originals
in its own mount namespace. The parent therefore continues unaffected.
"""

from __future__ import annotations

import ctypes
import os
import pickle
import shutil
import traceback
import warnings
from collections.abc import Callable, Collection
from functools import cache
from pathlib import Path
from typing import NoReturn, TypeVar

import pytest

from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.kill_points import KillPoints
from tests.support.sweep_sampling import SAMPLE, SWEPT

S = TypeVar("S", bound=Stage)

_CLONE_NEWNS, _CLONE_NEWUSER = 0x20000, 0x10000000
_MS_BIND, _MS_REC, _MS_PRIVATE = 0x1000, 0x4000, 0x40000


def sweep(
    directory: Path,
    make_stage: Callable[[Path], S],
    start_run: Callable[[Process], object],
    check: Callable[[S, int], object],
    *,
    sample: int = SAMPLE,
) -> int:
    """Kill *start_run* at the kill points of an uninterrupted run, and call *check* after each kill.

    Args:
        directory: the directory for all files of the sweep.
        make_stage: creates an in-memory cluster in a directory.
        start_run: runs the procedure in the given process.
        check: receives the in-memory cluster after the kill, and the kill point.
        sample: how many kill points to test, unless ``--every-moment`` is given.

    Returns:
        The total number of kill points.
    """
    points = KillPoints(make_stage(directory / "undisturbed"))
    start_run(points.process)

    def check_takeover(stage: S, kill_point: int) -> None:
        with points.expect_takeover(kill_point):
            check(stage, kill_point)

    kill_at_each(directory, make_stage, start_run, check_takeover, points.select(sample))
    return points.process.kill_points_passed


def kill_at_each(
    directory: Path,
    make_stage: Callable[[Path], S],
    start_run: Callable[[Process], object],
    check: Callable[[S, int], object],
    kill_points: Collection[int],
) -> None:
    """Kill *start_run* at each of the *kill_points*, and call *check* on the resulting in-memory cluster."""
    if _can_unshare_mounts():
        _kill_in_forks(make_stage(directory / "killed"), start_run, check, frozenset(kill_points))
        return
    for kill_point in kill_points:
        stage = make_stage(directory / f"killed-{kill_point}")
        with pytest.raises(Killed):
            start_run(stage.process("one", kill_at=kill_point))
        check(stage, kill_point)


def _kill_in_forks(
    stage: S, start_run: Callable[[Process], object], check: Callable[[S, int], object], kill_points: Collection[int]
) -> None:
    failures: list[str] = []
    child_context: list[tuple[int, int]] = []
    """Empty in the parent. In a child, this holds the kill point and the pipe for the result."""

    def at_moment(kill_point: int) -> None:
        if kill_point not in kill_points or failures:
            return
        read_fd, write_fd = os.pipe()
        with warnings.catch_warnings():
            # The test process may have threads, but the child needs none of them.
            warnings.simplefilter("ignore", DeprecationWarning)
            pid = os.fork()
        if pid == 0:
            os.close(read_fd)
            child_context.append((kill_point, write_fd))
            try:
                _mount_private_copy(stage.root)
            except OSError:
                _exit_child(write_fd, traceback.format_exc())
            process.die()
        os.close(write_fd)
        with os.fdopen(read_fd, "rb") as pipe:
            payload = pipe.read()
        os.waitpid(pid, 0)
        shutil.rmtree(_copy_path(stage.root), ignore_errors=True)
        counts, failure = pickle.loads(payload) if payload else ({}, "the child exited without a result")
        SWEPT.update(counts)
        if failure:
            failures.append(f"killed at kill point {kill_point}:\n{failure}")

    process = stage.process("one", on_kill_point=at_moment)
    try:
        start_run(process)
    except BaseException:
        if not child_context:
            raise
    if child_context:
        _check_in_child(stage, check, *child_context[0])
    if failures:
        pytest.fail(failures[0])


def _check_in_child(stage: S, check: Callable[[S, int], object], kill_point: int, write_fd: int) -> None:
    """Run *check* in the child, report the result to the parent, and exit."""
    SWEPT.clear()
    try:
        check(stage, kill_point)
    except BaseException:
        _exit_child(write_fd, traceback.format_exc())
    _exit_child(write_fd, "")


def _exit_child(write_fd: int, failure: str) -> NoReturn:
    """Report to the parent and exit immediately, so that pytest does not continue in the child."""
    with os.fdopen(write_fd, "wb") as pipe:
        pipe.write(pickle.dumps((dict(SWEPT), failure)))
    os._exit(0)


def _copy_path(root: Path) -> Path:
    return root.with_name(f"{root.name}-copy")


@cache
def _can_unshare_mounts() -> bool:
    """Check whether a child may create a mount namespace. Some systems allow only root to do so."""
    if (pid := os.fork()) == 0:
        try:
            _unshare_mounts(ctypes.CDLL(None, use_errno=True))
        except OSError:
            os._exit(1)
        os._exit(0)
    return os.waitpid(pid, 0)[1] == 0


def _unshare_mounts(libc: ctypes.CDLL) -> None:
    user, group = os.geteuid(), os.getegid()
    if libc.unshare(_CLONE_NEWNS | (_CLONE_NEWUSER if user else 0)) != 0:
        raise OSError(ctypes.get_errno(), "cannot create a mount namespace")
    if user:
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"{user} {user} 1")
        Path("/proc/self/gid_map").write_text(f"{group} {group} 1")


def _mount_private_copy(root: Path) -> None:
    # A named pipe cannot be copied. It is created again when it is needed.
    shutil.copytree(root, _copy_path(root), symlinks=True, ignore=shutil.ignore_patterns(".bell"))
    libc = ctypes.CDLL(None, use_errno=True)
    _unshare_mounts(libc)
    mount_point = os.fsencode(root)
    for mount in (
        lambda: libc.mount(b"none", b"/", None, _MS_REC | _MS_PRIVATE, None),
        lambda: libc.mount(os.fsencode(_copy_path(root)), mount_point, None, _MS_BIND, None),
    ):
        if mount() != 0:
            raise OSError(ctypes.get_errno(), "cannot mount the copy of the files")
