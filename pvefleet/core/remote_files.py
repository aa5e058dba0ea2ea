"""Run scripts and read or write files on a node, each with a single command.

This module never opens a path in pvefleet's own process, not even on the local node. Access to /etc/pve can hang
forever, and only a separate process under ``timeout`` can be abandoned.
"""

from __future__ import annotations

from pvefleet.core.errors import ExitCode, NodeError
from pvefleet.core.node import CommandResult, Node

SINGLE_READ = "dd bs=16M count=1 iflag=direct status=none"
"""The shell command that prints the current content of a file in /etc/pve. Append ``if=PATH``.

Other readers, such as cat and tar, rely on the file size that the kernel caches for one second, and so truncate a file
that another node has extended. Most also detect the end with a second read, which may return part of the next version.
"""

_WRITE = """\
set -eu
target=$1 mode=$2
tmp=$(dirname "$target")/.pvefleet.$$.$(basename "$target")
trap 'rm -f "$tmp"' EXIT
case $target in
/etc/pve/*) cat >"$tmp" ;;
*) (umask 077; cat >"$tmp"); chmod "$mode" "$tmp"; sync "$tmp" ;;
esac
mv -T "$tmp" "$target"
trap - EXIT
"""


class FileProblem(NodeError):
    """A file on a node could not be read or written."""

    exit_code = ExitCode.STOPPED_MIDWAY


def run_script(node: Node, text: str, *args: str, timeout: float) -> CommandResult:
    """Run the shell script *text* on *node* with *args* as ``$1``…. The text does not appear in the process list."""
    return node.run(("/bin/sh", "-s", "--", *args), timeout=timeout, stdin=text.encode())


def read(node: Node, path: str, *, timeout: float = 5.0) -> bytes:
    """Return the content of *path* on *node*."""
    result = node.run(("cat", "--", path), timeout=timeout)
    if result.exit != 0:
        raise FileProblem(node.name, f"cannot read {path} on {node.name}: {result.error_text.strip()}")
    return result.stdout


def write(node: Node, path: str, data: bytes, *, mode: str = "0600", timeout: float = 10.0) -> None:
    """Replace *path* on *node* atomically: write a temporary file in the same directory, sync it and rename it.

    In /etc/pve, *mode* is ignored because pmxcfs refuses to change it, and the rename is one cluster-wide transaction.
    """
    result = node.run(("/bin/sh", "-c", _WRITE, "pvefleet-write", path, mode), timeout=timeout, stdin=data)
    if result.exit != 0:
        raise FileProblem(node.name, f"cannot write {path} on {node.name}: {result.error_text.strip()}")
