"""The checkout's ``fab``: stock Fabric, except that a command after ``--`` requires a task.

Without a task, Fabric reads neither fabfile/ nor fabric.yaml, and logs in without the host keys pinned in hosts.toml.
"""

from __future__ import annotations

import shlex
import sys

from fabric.main import program
from invoke.exceptions import ParseError


def task_missing() -> str:
    """Return the corrected command line if there is a remote command but no task, otherwise an empty string."""
    program.normalize_argv(None)
    try:
        program.parse_core_args()
    except ParseError:
        return ""  # Fabric reports the error itself.
    if program.core.unparsed or not program.core.remainder or program.args.complete.value:
        return ""
    hosts = program.args.hosts.value
    return f"fab {f'-H {hosts} ' if hosts else ''}cluster.exec -- {shlex.join(shlex.split(program.core.remainder))}"


def main() -> None:
    """Run Fabric, unless the command line has a remote command without a task."""
    if corrected := task_missing():
        sys.stderr.write(f"error: a command after -- requires cluster.exec\n  hint: {corrected}\n")
        sys.exit(2)
    program.run()


if __name__ == "__main__":
    main()
