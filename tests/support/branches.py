"""One process, killed at each of many moments, for the price of a single run: at each of them a copy of it dies.

``fork`` copies what is in memory. The copy gets the files as they are by then, in a mount namespace of its own, where
they stand in the place of the others: the process that goes on sees nothing of what becomes of it.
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

from tests.support.kill_points import KillPoints
from tests.support.stage import Killed, Process, Stage
from tests.support.swept import SAMPLE, SWEPT

S = TypeVar("S", bound=Stage)

_CLONE_NEWNS, _CLONE_NEWUSER = 0x20000, 0x10000000
_MS_BIND, _MS_REC, _MS_PRIVATE = 0x1000, 0x4000, 0x40000


def sweep(
    folder: Path,
    fresh: Callable[[Path], S],
    begin: Callable[[Process], object],
    check: Callable[[S, int], object],
    *,
    sample: int = SAMPLE,
) -> int:
    """Kill what *begin* does at the moments of an undisturbed run, and let *check* go on from there, at each of them.

    Args:
        folder: for the files of all of it.
        fresh: makes a stage in a folder.
        begin: does with a process what is to be killed.
        check: is handed the stage and the moment.
        sample: of how many moments, unless every one is wanted.

    Returns:
        How many moments there are.
    """
    points = KillPoints(fresh(folder / "undisturbed"))
    begin(points.process)

    def check_takeover(stage: S, moment: int) -> None:
        with points.expect_takeover(moment):
            check(stage, moment)

    kill_at_each(folder, fresh, begin, check_takeover, points.select(sample))
    return points.process.moments


def kill_at_each(
    folder: Path,
    fresh: Callable[[Path], S],
    begin: Callable[[Process], object],
    check: Callable[[S, int], object],
    wanted: Collection[int],
) -> None:
    """Kill *begin* at each of the *wanted* moments, and call *check* on the stage that the kill leaves."""
    if _can_branch():
        _branching(fresh(folder / "killed"), begin, check, frozenset(wanted))
        return
    for moment in wanted:
        stage = fresh(folder / f"killed-{moment}")
        with pytest.raises(Killed):
            begin(stage.process("one", kill_at=moment))
        check(stage, moment)


def _branching(
    stage: S, begin: Callable[[Process], object], check: Callable[[S, int], object], wanted: Collection[int]
) -> None:
    failures: list[str] = []
    copies: list[tuple[int, int]] = []
    """In a copy: its moment, and where it tells what became of it."""

    def at_moment(moment: int) -> None:
        if moment not in wanted or failures:
            return
        reading, writing = os.pipe()
        with warnings.catch_warnings():
            # A test run may have threads. None of them is needed in the copy.
            warnings.simplefilter("ignore", DeprecationWarning)
            pid = os.fork()
        if pid == 0:
            os.close(reading)
            copies.append((moment, writing))
            try:
                _have_files_of_its_own(stage.root)
            except OSError:
                _end(writing, traceback.format_exc())
            process.die()
        os.close(writing)
        with os.fdopen(reading, "rb") as said:
            told = said.read()
        os.waitpid(pid, 0)
        shutil.rmtree(_beside(stage.root), ignore_errors=True)
        counts, failure = pickle.loads(told) if told else ({}, "it died without a word")
        SWEPT.update(counts)
        if failure:
            failures.append(f"killed at moment {moment}:\n{failure}")

    process = stage.process("one", at_moment=at_moment)
    try:
        begin(process)
    except BaseException:
        if not copies:
            raise
    if copies:
        _tell(stage, check, *copies[0])
    if failures:
        pytest.fail(failures[0])


def _tell(stage: S, check: Callable[[S, int], object], moment: int, writing: int) -> None:
    """Go on in the copy, tell what became of it, and end."""
    SWEPT.clear()
    try:
        check(stage, moment)
    except BaseException:
        _end(writing, traceback.format_exc())
    _end(writing, "")


def _end(writing: int, failure: str) -> NoReturn:
    """End a copy: nothing of the test run may go on in it."""
    with os.fdopen(writing, "wb") as said:
        said.write(pickle.dumps((dict(SWEPT), failure)))
    os._exit(0)


def _beside(root: Path) -> Path:
    return root.with_name(f"{root.name}-copy")


@cache
def _can_branch() -> bool:
    """May a copy have mounts of its own? Some systems keep that to root."""
    if (pid := os.fork()) == 0:
        try:
            _have_mounts_of_its_own(ctypes.CDLL(None, use_errno=True))
        except OSError:
            os._exit(1)
        os._exit(0)
    return os.waitpid(pid, 0)[1] == 0


def _have_mounts_of_its_own(libc: ctypes.CDLL) -> None:
    user, group = os.geteuid(), os.getegid()
    if libc.unshare(_CLONE_NEWNS | (_CLONE_NEWUSER if user else 0)) != 0:
        raise OSError(ctypes.get_errno(), "no mounts of its own")
    if user:
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"{user} {user} 1")
        Path("/proc/self/gid_map").write_text(f"{group} {group} 1")


def _have_files_of_its_own(root: Path) -> None:
    # A named pipe cannot be copied, and is made anew.
    shutil.copytree(root, _beside(root), symlinks=True, ignore=shutil.ignore_patterns(".bell"))
    libc = ctypes.CDLL(None, use_errno=True)
    _have_mounts_of_its_own(libc)
    here = os.fsencode(root)
    for done in (
        lambda: libc.mount(b"none", b"/", None, _MS_REC | _MS_PRIVATE, None),
        lambda: libc.mount(os.fsencode(_beside(root)), here, None, _MS_BIND, None),
    ):
        if done() != 0:
            raise OSError(ctypes.get_errno(), "no files of its own")
