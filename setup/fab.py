"""The checkout's ``fab``: Fabric's own, but that a command for nodes needs a task.

Without one Fabric reads neither fabfile/ nor fabric.yaml, and logs in without the host keys that hosts.toml pins.
"""

from __future__ import annotations

import shlex
import sys

from fabric.main import program
from invoke.exceptions import ParseError


def task_missing() -> str:
    """Return the command line that was meant where there is a command for nodes and no task; empty else."""
    program.normalize_argv(None)
    try:
        program.parse_core_args()
    except ParseError:
        return ""  # which Fabric will tell itself
    if not program._remainder_only:
        return ""
    hosts = program.args.hosts.value
    return f"fab {f'-H {hosts} ' if hosts else ''}cluster.exec -- {shlex.join(shlex.split(program.core.remainder))}"


def main() -> None:
    """Run Fabric, or refuse."""
    if meant := task_missing():
        sys.stderr.write(f"error: a command after -- requires cluster.exec\n  hint: {meant}\n")
        sys.exit(2)
    program.run()


if __name__ == "__main__":
    main()
