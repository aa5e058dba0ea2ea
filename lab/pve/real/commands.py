"""Run a storage program, and report its failure as Proxmox VE does."""

from __future__ import annotations

import subprocess
import sys

from lab.pve.cfs import CommandError


def output(*argv: str, context: str = "", timeout: float | None = None) -> str:
    """Run a program and return its standard output.

    Raises:
        CommandError: the program failed. With a *context*, the message ends in the program's last error line.
    """
    command = " ".join(argv)
    try:
        result = subprocess.run(argv, capture_output=True, text=True, timeout=timeout, check=False)
    except subprocess.TimeoutExpired:
        raise CommandError(f"command '{command}' failed: got timeout") from None
    errors = result.stderr.splitlines()
    message = f"command '{command}' failed: exit code {result.returncode}"
    if result.returncode and context and errors:
        message = f"{context}: {errors.pop()}"
    for line in errors:
        print(line, file=sys.stderr, flush=True)
    if result.returncode:
        raise CommandError(message)
    return result.stdout


def run(*argv: str, context: str = "") -> None:
    """Run a program like :func:`output`, and pass its standard output on to the task log."""
    print(output(*argv, context=context), end="", flush=True)
