"""Run commands on the console of a lab node."""

from __future__ import annotations

import time

from lab.client import Lab
from tests.system.conftest import CommandResult


def run_on_console(lab: Lab, node: str, *argv: str, stdin: bytes = b"") -> CommandResult:
    """Run a command on *node*, and check that it prints no traceback."""
    started_at = time.monotonic()
    code, out, err = lab.exec(node, argv, stdin=stdin, timeout=200)
    assert b"Traceback" not in err, err.decode()
    return CommandResult(code, out.decode(), err.decode(), time.monotonic() - started_at)
