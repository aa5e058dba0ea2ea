"""The ``pvefleet`` program. Its tasks are built in, so no fabfile or Invoke configuration file affects it."""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import Any

import invoke
from invoke import Collection
from invoke.exceptions import ParseError
from invoke.parser.argument import Argument

from pvefleet.cli.command_line import HOSTS
from pvefleet.cli.error_output import exit_after_error
from pvefleet.cli.parser_hooks import install_parser_hooks, show_overview, take_over_debug
from pvefleet.cli.scope import LOCAL_SETTING
from pvefleet.cli.task_list import show_list
from pvefleet.core.errors import ExitCode
from pvefleet.core.program import NAME
from pvefleet.core.release import VERSION

EXECUTOR = "pvefleet.cli.executor.FleetExecutor"
"""The executor class that fabric.yaml names in a checkout."""


class Program(invoke.Program):
    """The part of ``pvefleet`` that is common to workstations and nodes. *tasks* is called on first use."""

    def __init__(self, tasks: Callable[[], Collection], versions: str, settings: type[invoke.Config]) -> None:
        super().__init__(versions, name=NAME, binary=NAME, binary_names=[NAME], config_class=settings)
        self._tasks = cache(tasks)

    def task_args(self) -> list[Argument]:
        """Return no options for locating tasks."""
        return []

    def parse_core_args(self) -> None:
        """Parse the core options. ``--print-completion-script`` runs our ``completion`` task, not Invoke's version."""
        try:
            super().parse_core_args()
        except (ParseError, ValueError) as error:
            from pvefleet.cli.parse_errors import explain_parse_error

            raise exit_after_error(
                explain_parse_error(error, self.argv[1:], Collection(), self.initial_context), ExitCode.BUG
            ) from error
        take_over_debug(self)
        if self.core.unparsed == ["version"]:
            self.args.version.value = True
        completion_option = self.args["print-completion-script"]
        if completion_option.value:
            self.core.unparsed[:] = ["completion", completion_option.value]
            completion_option.set_value(None, cast=False)

    def load_collection(self) -> None:
        """Load the built-in tasks, even for a remote command without a task, which the executor then refuses."""
        self.collection = self._tasks()
        install_parser_hooks(self, self.collection)

    def print_help(self) -> None:
        """Print our main help page in place of Invoke's list of options."""
        show_overview(self, self._tasks())

    def parse_cleanup(self) -> None:
        """Handle ``--list``. Invoke still prints lists of another format or depth."""
        requested = self.args.list.value
        if requested and self.args["list-format"].value == "flat" and not self.args["list-depth"].value:
            show_list(self.collection, "" if requested is True else requested)
        super().parse_cleanup()
        if not self.tasks and not self.core.remainder:
            self.print_help()


class NodeSettings(invoke.Config):
    """Settings that make tasks act on the local node."""

    @staticmethod
    def global_defaults() -> dict[str, Any]:
        defaults: dict[str, Any] = invoke.Config.global_defaults()
        defaults["tasks"]["executor_class"] = EXECUTOR
        defaults[LOCAL_SETTING] = True
        return defaults

    def load_base_conf_files(self) -> None:
        """Ignore /etc/invoke.yaml, ~/.invoke.yaml and similar files, which configure ``inv``."""


class NodeProgram(Program):
    """``pvefleet`` as a single file on a node. It needs only the node's python3 and loads no SSH library."""

    def __init__(self, tasks: Callable[[], Collection]) -> None:
        super().__init__(tasks, f"{VERSION}\nInvoke {invoke.__version__}", NodeSettings)

    def core_args(self) -> list[Argument]:
        """Return Invoke's core options plus the node selection and connection options."""
        return [
            *super().core_args(),
            Argument(names=(HOSTS, "hosts"), help="The nodes to act on."),
            Argument(names=("i", "identity"), kind=list, help="The SSH private key; default: root's key."),
            Argument(names=("t", "connect-timeout"), kind=int, help="The SSH connection timeout in seconds."),
            Argument(names=("alone",), kind=bool, default=False, help="Do not contact other nodes."),
        ]
