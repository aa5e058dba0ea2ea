"""The ``pvefleet`` command: installed on a workstation, or as a single file on a node."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import TYPE_CHECKING

from pvefleet.cli.process import set_up_process
from pvefleet.core.errors import ExitCode
from pvefleet.transport.paths import project_root

if TYPE_CHECKING:
    from invoke import Collection

    from pvefleet.cli.program import Program


def main() -> None:
    """Run the command line. Our ``parsers``, ``fabfile`` and ``lab`` take precedence over modules of the same name."""
    sys.path.insert(0, str(project_root()))
    _run(_ssh_program)


def main_on_node() -> None:
    """Run the command line from the single file, whose entry point has already set ``sys.path``."""
    _run(_node_program)


def _run(program: Callable[[], Program]) -> None:
    set_up_process()
    try:
        program().run()
    except KeyboardInterrupt:
        sys.exit(ExitCode.INTERRUPTED)


def _ssh_program() -> Program:
    from pvefleet.cli.ssh_program import SshProgram

    return SshProgram(_all_tasks)


def _node_program() -> Program:
    from pvefleet.cli.program import NodeProgram

    return NodeProgram(_operator_tasks)


def _all_tasks() -> Collection:
    """Return the operator's tasks. Add the lab's tasks, which load slowly, unless only operator tasks are named."""
    from pvefleet.cli.command_line import SHORT_NAMES

    tasks, tokens = _operator_tasks(), sys.argv[1:]
    nouns = {*tasks.collections, *tasks.tasks, *SHORT_NAMES}
    names_task = any(token.partition(".")[0] in nouns for token in tokens)
    if not names_task or any(token.startswith("lab") for token in tokens):
        from lab.cli import ns

        tasks.add_collection(ns)
    if not names_task:
        from lab.cli import demo_task
        from pvefleet.transport.environment import current_environment

        launch_command = sys.orig_argv[: len(sys.orig_argv) - len(sys.argv) + 1]
        tasks.add_task(demo_task(launch_command, current_environment().state_directory))
    return tasks


def _operator_tasks() -> Collection:
    import fabfile

    return fabfile.ns


if __name__ == "__main__":
    main()
