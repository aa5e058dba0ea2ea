"""Emulate `ping` with a fixed round-trip time while node.json sets `ping_ms`. Replies and packet loss are real."""

from __future__ import annotations

import re
import subprocess
import sys

from .layout import NodeSettings

REAL = "/usr/bin/ping.real"


def rewrite(line: str, milliseconds: float) -> str:
    """Replace the round-trip times in a line of ping's output."""
    line = re.sub(r"time[=<][\d.]+ ms", f"time={milliseconds:.3f} ms".replace(".000", ".0"), line)
    return re.sub(r"(rtt \S+ = )[\d./]+", rf"\g<1>{milliseconds:.3f}/{milliseconds:.3f}/{milliseconds:.3f}/0.000", line)


def main(argv: list[str]) -> int:
    """Run the real ping and rewrite its round-trip times."""
    milliseconds = NodeSettings.load().ping_ms or 0.0
    with subprocess.Popen([REAL, *argv], stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        for line in process.stdout:
            sys.stdout.write(rewrite(line, milliseconds))
            sys.stdout.flush()
    return process.returncode
