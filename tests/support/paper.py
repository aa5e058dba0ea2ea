"""Somebody with a printed runbook and a root shell on each node, and without the tool: it knows the page alone."""

from __future__ import annotations

import re
import shlex
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress

from lab.client import Lab
from lab.driver import PASSWORD, obey
from lab.errors import LabError

SECONDS = 240.0
_PART = re.compile(r"^\*\*(Only if|Before|Type|After)[^*]*:\*\*(.*)\n\n(?:```console\n((?:.+\n)+?)```)?", re.MULTILINE)


def steps(page: str) -> Iterator[tuple[str, list[tuple[str, str, list[str]]]]]:
    """Yield each step's number, and its parts: label, words, and the lines that are typed."""
    _, *pieces = re.split(r"^## (\d+)\. .*$", page, flags=re.MULTILINE)
    for number, text in zip(pieces[::2], pieces[1::2], strict=True):
        yield number, [(label, words, lines.splitlines()) for label, words, lines in _PART.findall(text)]


def follow(lab: Lab, page: str, people: Mapping[str, Sequence[str]]) -> list[str]:
    """Do as the page says, answer yes, and return the steps that were done. *people* is what hands do at each."""
    done: list[str] = []
    for number, parts in steps(page):
        lines = {label: [line for its, _, some in parts if its == label for line in some] for label, _, _ in parts}
        earlier = [found[1] for _, words, _ in parts if (found := re.fullmatch(r" step (\d+) was done", words))]
        if not (set(earlier) <= set(done) and all(says_yes(lab, line) for line in lines.get("Only if", ()))):
            continue
        wait_for(lab, lines.get("Before", ()), 15)
        answers = "".join(f"{line[5:]}\n" for line in people[number] if line.startswith("type "))
        for line in (one for one in people[number] if not one.startswith("type ")):
            if line.startswith("lab."):
                obey(lab, shlex.split(line.removeprefix("lab.")))
            else:
                type_in(lab, line)
        for line in lines.get("Type", ()):
            type_in(lab, line, answers.replace(PASSWORD, lab.state.root_password.read_text().strip()))
        wait_for(lab, lines.get("After", ()), SECONDS)
        done.append(number)
    return done


def type_in(lab: Lab, line: str, answers: str = "") -> str:
    """Type a line, which has to succeed, and return what it has printed."""
    node, _, text = line.partition("# ")
    print(time.strftime("%X"), line)
    if text.removesuffix(" || echo STOP").split()[-1] in ("reboot", "poweroff"):
        # The shell may go down first.
        with suppress(LabError):
            assert b"STOP" not in lab.exec(node, ["bash", "-c", text])[1], line
        return ""
    code, out, err = lab.exec(node, ["bash", "-c", text], stdin=answers.encode(), timeout=SECONDS)
    assert (code, out.endswith(b"STOP\n")) == (0, False), f"{line}\n{out.decode()}{err.decode()}"
    return out.decode()


def says_yes(lab: Lab, line: str) -> bool:
    return {"yes": True, "no": False}[type_in(lab, line).splitlines()[-1]]


def wait_for(lab: Lab, tests: Sequence[str], seconds: float) -> None:
    """Repeat tests until they say yes. A node that boots has no shell yet."""
    end = time.monotonic() + seconds
    for line in tests:
        while not _yes_by_now(lab, line):
            assert time.monotonic() < end, f"still no: {line}"
            time.sleep(2)


def _yes_by_now(lab: Lab, line: str) -> bool:
    try:
        return says_yes(lab, line)
    except LabError:
        return False
