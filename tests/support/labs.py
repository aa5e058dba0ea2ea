"""Labs that tests share: one at a time in each process, mended only where a test has broken it, replaced if it is sick.

A machine of two cores carries one lab well. Several, even idle ones, make corosync miss its token now and then.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lab.client import Lab
from lab.errors import LabError

_running: dict[str, Lab] = {}
_sick: set[str] = set()
_whole: dict[Path, int] = {}
"""How often each lab had been disturbed by the time it was last seen to be whole."""

_AT_REST = """\
[ "$(systemctl is-active ssh pve-cluster corosync | sort -u)" = active ] || exit 1
corosync-quorumtool -s | grep -q "^Total votes: *$1$" || exit 1
rm -rf /var/lib/pvefleet /etc/pve/priv/lock/pvefleet
"""


def shared(name: str, start: Callable[[], Lab]) -> Lab:
    """Return the lab of that name, started if it does not run or is sick; every other shared one is ended first.

    Starting is tried twice: what these tests are about is not whether a lab comes up; tests/lab has tests for that.
    """
    end(but="" if name in _sick else name)
    if name not in _running:
        try:
            _running[name] = start()
        except LabError:
            _running[name] = start()
    return _running[name]


def end(*, but: str = "") -> None:
    """End every shared lab, but for one."""
    for name in [name for name in _running if name != but]:
        _sick.discard(name)
        _running.pop(name).down()


def replace_later() -> None:
    """Have the lab replaced before the next test: nobody knows what one that has failed leaves behind."""
    _sick.update(_running)


def is_sick(lab: Lab) -> bool:
    """Will it be replaced before the next test? Then nothing is worth mending."""
    return any(_running.get(name) is lab for name in _sick)


def seen_whole(lab: Lab) -> None:
    """Take note that this lab is whole."""
    _whole[lab.state.path] = lab.disturbed


def undisturbed(lab: Lab) -> bool:
    """Has nobody done anything to its machines and links since it was seen whole?"""
    return _whole.get(lab.state.path) == lab.disturbed


def at_rest(lab: Lab) -> bool:
    """Is it undisturbed, and does every node see all the others? Then what runs have left there is removed."""
    if not undisturbed(lab):
        return False
    argv = ("sh", "-c", _AT_REST, "at-rest", str(len(lab.names)))
    try:
        return all(code == 0 for code, _, _ in everywhere(lab, *argv))
    except (LabError, TimeoutError):
        # The tool itself has switched one off.
        return False


def everywhere(lab: Lab, *argv: str) -> list[tuple[int, bytes, bytes]]:
    """Run a command on every node at the same time; exit status, standard output and error of each."""
    with ThreadPoolExecutor(len(lab.names)) as pool:
        return list(pool.map(lambda name: lab.exec(name, argv), lab.names))


def look_rarely() -> None:
    """Have changes look less often at the labs that run: their nodes share two cores with all other tests."""
    for lab in _running.values():
        if "poll_seconds" not in (text := lab.hosts_toml.read_text()):
            lab.hosts_toml.write_text(text.replace("\npolicy.", "\npolicy.poll_seconds = 1.2\npolicy.", 1))
