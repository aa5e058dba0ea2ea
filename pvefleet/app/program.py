"""The command ``pvefleet`` with our tasks built in: no fabfile and no settings of anybody else have a say."""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import Any

import invoke
from invoke import Collection
from invoke.exceptions import Exit, ParseError
from invoke.parser.argument import Argument

from pvefleet.app.command_line import HOSTS
from pvefleet.app.error_output import report_error
from pvefleet.app.parser_hooks import prepare, show_overview, take_over_debug
from pvefleet.app.scope import LOCAL
from pvefleet.app.task_list import show_list
from pvefleet.core.errors import ExitCode
from pvefleet.core.program import NAME, PROGRAM
from pvefleet.core.release import VERSION

EXECUTOR = "pvefleet.app.executor.FleetExecutor"
"""What fabric.yaml says in a checkout."""


class Program(invoke.Program):
    """What ``pvefleet`` is everywhere. *tasks* is called once it is needed."""

    def __init__(self, tasks: Callable[[], Collection], versions: str, settings: type[invoke.Config]) -> None:
        super().__init__(versions, name=NAME, binary=NAME, binary_names=[NAME], config_class=settings)
        self._tasks = cache(tasks)

    def task_args(self) -> list[Argument]:
        """Return no options for finding tasks."""
        return []

    def parse_core_args(self) -> None:
        """Read our own options. Our completion knows more than Invoke's: its option is our task."""
        try:
            super().parse_core_args()
        except (ParseError, ValueError) as error:
            from pvefleet.app.parse_errors import explain

            report_error(explain(error, self.argv[1:], Collection(), self.initial_context))
            raise Exit(code=int(ExitCode.BUG)) from error
        take_over_debug(self)
        if self.core.unparsed == ["version"]:
            self.args.version.value = True
        asked = self.args["print-completion-script"]
        if asked.value:
            self.core.unparsed[:] = ["completion", asked.value]
            asked.set_value(None, cast=False)

    def load_collection(self) -> None:
        """Take our tasks, also where a command without any is given: our executor refuses that."""
        self.collection = self._tasks()
        prepare(self, self.collection)

    def print_help(self) -> None:
        """Print our main help page in place of Invoke's list of options."""
        show_overview(self, self._tasks())

    def parse_cleanup(self) -> None:
        """Show the lists that are asked for; those of another format or depth are Invoke's."""
        asked = self.args.list.value
        if asked and self.args["list-format"].value == "flat" and not self.args["list-depth"].value:
            show_list(self.collection, "" if asked is True else asked, PROGRAM)
        super().parse_cleanup()
        if not self.tasks and not self.core.remainder:
            self.print_help()


class NodeSettings(invoke.Config):
    """Tasks act on the node we stand on."""

    @staticmethod
    def global_defaults() -> dict[str, Any]:
        """Return the lowest layer of the settings."""
        defaults: dict[str, Any] = invoke.Config.global_defaults()
        defaults["tasks"]["executor_class"] = EXECUTOR
        defaults[LOCAL] = True
        return defaults

    def load_base_conf_files(self) -> None:
        """Leave /etc/invoke.yaml, ~/.invoke.yaml and their like to ``inv``."""


class NodeProgram(Program):
    """``pvefleet`` as a single file on a node: its python3 is all that there is, and no SSH library is loaded."""

    def __init__(self, tasks: Callable[[], Collection]) -> None:
        super().__init__(tasks, f"{VERSION}\nInvoke {invoke.__version__}", NodeSettings)

    def core_args(self) -> list[Argument]:
        """Return the options, with those of ``fab`` that say how nodes are reached."""
        return [
            *super().core_args(),
            Argument(names=(HOSTS, "hosts"), help="The nodes to act on."),
            Argument(names=("i", "identity"), kind=list, help="The SSH private key; default: root's key."),
            Argument(names=("t", "connect-timeout"), kind=int, help="The SSH connection timeout in seconds."),
            Argument(names=("alone",), kind=bool, default=False, help="Do not contact other nodes."),
        ]
