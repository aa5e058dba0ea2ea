"""Sequences of guest commands whose outcome must be the same on the lab and on the in-memory cluster.

The table is `guest_sequences.txt`. A sequence starts with `## name`, on three nodes with the stopped VM 103 on pve01.
A failed `NODE$ command` is followed by its last error line and by its exit code as `[N]`. The in-memory programs print
no progress, so only `qm status` is followed by its output.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

VMID = 103
TABLE = Path(__file__).with_suffix(".txt")
_SECTIONS = (section.partition("\n") for section in re.split(r"(?m)^## ", TABLE.read_text())[1:])
SEQUENCES = {name: transcript.strip() for name, _, transcript in _SECTIONS}
"""The expected transcript of each sequence, by name."""


def play(transcript: str, run: Callable[[str, str], tuple[int, str, str]]) -> str:
    """Return the transcript that the commands give. *run* takes a node and a command, as ``Shell.run`` does."""
    lines = []
    for node, command in re.findall(r"(?m)^(\w+)\$ (.*)", transcript):
        code, output, errors = run(node, command)
        lines.append(f"{node}$ {command}")
        if code:
            lines += [*errors.splitlines()[-1:], f"[{code}]"]
        elif command.startswith("qm status"):
            lines += output.splitlines()
    return "\n".join(lines)
