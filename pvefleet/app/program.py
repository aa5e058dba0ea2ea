"""The command ``pvefleet`` with our tasks built in: no fabfile and no settings of anybody else have a say."""

from __future__ import annotations

import re
from collections.abc import Callable
from difflib import get_close_matches
from typing import Any

import invoke
from invoke import Collection
from invoke.exceptions import ParseError
from invoke.parser.argument import Argument

from pvefleet.app.command_line import HOSTS, prepare
from pvefleet.app.task_list import lists, show_list
from pvefleet.core.program import NAME, PROGRAM
from pvefleet.core.release import VERSION

EXECUTOR = "pvefleet.app.executor.FleetExecutor"
"""What fabric.yaml says in a checkout."""

LOCAL = "pvefleet_local"
"""Key of the settings by which tasks act on the node they are started on: tasks.py sets it for ``inv``."""

_UNKNOWN = re.compile(r"No idea what '(.+)' is!")


class Program(invoke.Program):
    """What ``pvefleet`` is everywhere. *tasks* is called once it is needed."""

    def __init__(self, tasks: Callable[[], Collection], versions: str, settings: type[invoke.Config]) -> None:
        super().__init__(versions, name=NAME, binary=NAME, binary_names=[NAME], config_class=settings)
        self._tasks = tasks

    def task_args(self) -> list[Argument]:
        """Return no options for finding tasks."""
        return []

    def parse_core_args(self) -> None:
        """Read our own options. Our completion knows more than Invoke's: its option is our task."""
        super().parse_core_args()
        asked = self.args["print-completion-script"]
        if asked.value:
            self.core.unparsed[:] = ["completion", asked.value]
            asked.set_value(None, cast=False)

    def load_collection(self) -> None:
        """Take our tasks, also where a command without any is given: our executor refuses that."""
        self.collection = self._tasks()
        prepare(self, self.collection)

    def parse_tasks(self) -> None:
        """Read what is to be run. A group alone lists its tasks; what does not exist is answered with what does."""
        try:
            super().parse_tasks()
        except ParseError as error:
            unknown = _UNKNOWN.fullmatch(str(error))
            if unknown is None:
                raise
            groups = lists(self.collection)
            if unknown[1] in groups:
                show_list(self.collection, unknown[1], PROGRAM)
            context = error.context or self.initial_context
            known = [*context.flags, *self.core[0].flags, *self.collection.task_names, *groups]
            near = get_close_matches(unknown[1], known, 1)
            raise ParseError(f"{error}{f' Did you mean {near[0]}?' if near else ''}", error.context) from None

    def parse_cleanup(self) -> None:
        """Show the lists that are asked for; those of another format or depth are Invoke's."""
        asked = self.args.list.value
        if asked and self.args["list-format"].value == "flat" and not self.args["list-depth"].value:
            show_list(self.collection, "" if asked is True else asked, PROGRAM)
        super().parse_cleanup()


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
            Argument(names=(HOSTS, "hosts"), help="The nodes that a task is about."),
            Argument(names=("i", "identity"), kind=list, help="The private key; default: root's own."),
            Argument(names=("t", "connect-timeout"), kind=int, help="Seconds that reaching a node may take."),
            Argument(names=("alone",), kind=bool, default=False, help="Ask no other node: this one's own view."),
        ]
