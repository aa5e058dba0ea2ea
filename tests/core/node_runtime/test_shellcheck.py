"""ShellCheck checks the scripts that are assembled in Python. ``make lint`` checks the ``.sh`` files."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

from tests.core.node_runtime import assembled_scripts

pytestmark = pytest.mark.skipif(
    not (shutil.which("shellcheck") or os.environ.get("CI")), reason="ShellCheck is not installed"
)

ACCEPTED = Path(__file__).with_name("shellcheck_accepted.txt")
DISABLED = {
    1003: "a backslash before a quote, in an embedded Python program",
    1007: "empty assignments such as `run= epoch=`",
    2015: "`A && B || C` is meant to run C if either command fails",
    2016: "single quotes keep the program of awk, sed or a nested shell from expanding",
    2034: "shared fragments set variables that not every script uses",
    2317: "shared fragments define functions that not every script calls",
}
UNASSIGNED_VARIABLE = 2154
"""A part of a script uses the variables of the other parts."""
NOT_SHELL = (
    "If this does not print OK",
    "${db:Status-Abbrev}",
    "systemd would change",
    "[Service]",
    "@ARGV",
    "END {exit",
)
"""The marks of strings that only look like shell code: text, a format, a unit file, Perl and awk."""
BASH = "/dev/tcp/"


def shellcheck(scripts: Mapping[str, str], directory: Path) -> Iterator[tuple[int, str, str]]:
    """Yield the code, the line and the message of each warning about *scripts*, which are given by their origin."""
    files = {f"script-{number}": item for number, item in enumerate(scripts.items())}
    for name, (text, _) in files.items():
        (directory / name).write_text(f"#!/bin/{'bash' if BASH in text else 'dash'}\n{text}\n")
    argv = ("shellcheck", "--format=json1", f"--exclude={','.join(map(str, DISABLED))}", *files)
    output = subprocess.run(argv, cwd=directory, capture_output=True, text=True, check=False).stdout
    for comment in json.loads(output)["comments"]:
        text, origin = files[comment["file"]]
        if comment["code"] != UNASSIGNED_VARIABLE or not origin:
            line = f"{text}\n\n".splitlines()[comment["line"] - 2].strip()
            yield comment["code"], line, f"{origin or 'an assembled script'}: {comment['message']}"


def accepted_lines() -> set[tuple[int, str]]:
    rows = (line.split(" ", 1) for line in ACCEPTED.read_text().splitlines() if line.startswith("SC"))
    return {(int(code.removeprefix("SC")), text) for code, text in rows}


@pytest.mark.slow
def test_shellcheck_reports_only_accepted_warnings_about_the_assembled_scripts(tmp_path: Path) -> None:
    whole = {
        *assembled_scripts.source_scripts(),
        *assembled_scripts.step_scripts(tmp_path / "steps"),
        *assembled_scripts.engine_scripts(tmp_path / "engine"),
    }
    parts = {text: place for place, text in assembled_scripts.other_scripts(whole)}
    scripts = dict.fromkeys(whole, "") | {
        text: parts[text] for text in parts if not any(mark in text for mark in NOT_SHELL)
    }
    accepted, used, warnings = accepted_lines(), set(), set()

    for code, line, message in shellcheck(scripts, tmp_path):
        matching = {(number, text) for number, text in accepted if number == code and text in line}
        used |= matching
        if not matching:
            warnings.add(f"SC{code} {line[:200]}\n    {message}")

    assert len(whole) > 200
    assert not warnings, f"fix these lines, or add them to {ACCEPTED.name}:\n" + "\n".join(sorted(warnings))
    assert accepted - used == set()


@pytest.mark.slow
def test_shellcheck_finds_an_unquoted_variable_and_a_syntax_error(tmp_path: Path) -> None:
    found = shellcheck({"true\nzfs rollback -r $1": "", "if true; then": "example.py:1"}, tmp_path)

    assert {(2086, "zfs rollback -r $1"), (1073, "if true; then")} <= {(code, line) for code, line, _ in found}
