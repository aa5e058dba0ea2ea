"""Run a script or read a file on a node, each with a single command.

This module never opens a path in pvefleet's own process, not even on the local node. Access to /etc/pve can hang
forever, and only a separate process under ``timeout`` can be abandoned.
"""

from __future__ import annotations

import os

from pvefleet.core.node import CommandResult, Node

SINGLE_READ = "dd bs=16M count=1 iflag=direct status=none"
"""The shell command that prints the current content of a file in /etc/pve. Append ``if=PATH``.

Other readers, such as cat and tar, rely on the file size that the kernel caches for one second, and so truncate a file
that another node has extended. Most also detect the end with a second read, which may return part of the next version.
"""


def run_script(node: Node, text: str, *args: str, timeout: float) -> CommandResult:
    """Run the shell script *text* on *node* with *args* as ``$1``…. The text does not appear in the process list."""
    return node.run(("/bin/sh", "-s", "--", *args), timeout=timeout, stdin=text.encode())


def run_command_line(node: Node, line: str, *, timeout: float) -> CommandResult:
    """Run an operator's shell command on *node*, with empty input. It is not an argument, which sudo would log."""
    return node.run(("/bin/sh", "-c", 'exec /bin/sh -c "$(cat)"'), timeout=timeout, stdin=os.fsencode(line))
