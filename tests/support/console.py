"""Somebody at the console of a lab's node."""

from __future__ import annotations

import time

from lab.client import Lab
from tests.system.conftest import Ran


def typed(lab: Lab, node: str, *argv: str, stdin: bytes = b"") -> Ran:
    """Type a command there."""
    began = time.monotonic()
    code, out, err = lab.exec(node, argv, stdin=stdin, timeout=200)
    assert b"Traceback" not in err, err.decode()
    return Ran(code, out.decode(), err.decode(), time.monotonic() - began)
