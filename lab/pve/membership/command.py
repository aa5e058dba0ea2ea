"""Running external programs within a task, so that their output becomes the task's output."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence

from lab.pve.cfs import CommandError


def call(argv: Sequence[str], failure: str = "") -> None:
    """Run a program, wait for it, and print its output.

    Args:
        argv: the program and its arguments.
        failure: the error message to use if the program fails.

    Raises:
        CommandError: the program failed.
    """
    result = subprocess.run(
        argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    )
    print(result.stdout, end="")
    if result.returncode:
        raise CommandError(f"{failure or 'command ' + repr(' '.join(argv)) + ' failed'}: exit code {result.returncode}")
