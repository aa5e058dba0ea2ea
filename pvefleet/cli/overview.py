"""The content of the main help page: commands by subject, common options and exit codes."""

from __future__ import annotations

from collections.abc import Collection as Names
from dataclasses import dataclass

from invoke import Collection
from invoke.util import helpline

from pvefleet.cli.command_line import HELP, SHORT_NAMES
from pvefleet.cli.guesses.topics import TOPICS
from pvefleet.cli.task_list import tasks_by_group
from pvefleet.core.errors import EXIT_CODE_MEANINGS

_FIRST_COMMANDS = ("cluster.discover", "status", "cluster.check", "emergency", "explain", "demo")
_SUBJECT_ORDER = ("cluster", "node", "guest", "ha", "replication", "snapshot", "runbook", "run", "lab")

_OPTIONS = (
    ("", "--plan, --dry-run", "Show the plan of a change without running it."),
    ("", "--yes", "Answer yes to a y/N question."),
    ("", "--confirm TEXT", "Give the confirmation text that the plan asks for."),
    ("", "--accept CODE=REASON", "Accept the risk that a finding reports."),
    ("", "--cluster NAME", "Select a cluster, like -H @NAME."),
    ("", "--json", "Print JSON instead of tables."),
    ("", "--wide", "Show all table columns and plan details."),
    ("hosts", "-H, --hosts NODES", "Act on these nodes or @groups (comma-separated)."),
    ("identity", "-i, --identity FILE", "Use this SSH private key."),
    ("connect-timeout", "-t, --connect-timeout N", "Wait at most N seconds for an SSH connection."),
    ("alone", "--alone", "Use only this node; do not contact other nodes."),
    ("", "-d, --debug", "Log connections and commands to standard error."),
    ("", "-V, --version", "Print the version."),
)
"""Each row starts with the name of the core option that it describes, unless every program has that option."""


@dataclass(frozen=True, slots=True)
class Subject:
    """A group of commands: its name, its description, and the second word of each command by purpose.

    The first purpose has no name and holds the everyday commands.
    """

    name: str
    description: str
    verbs: tuple[tuple[str, tuple[str, ...]], ...]


@dataclass(frozen=True, slots=True)
class OverviewReport:
    """The main help page.

    Attributes:
        first_commands: the commands that a new user needs first, each with its description.
        subjects: the groups of commands.
        other_commands: the remaining commands that belong to no group.
        topics: the subjects without a command of their own, each with the command line that shows it.
        options: the options that most commands accept.
        exit_codes: each exit code with its meaning.
    """

    first_commands: tuple[tuple[str, str], ...]
    subjects: tuple[Subject, ...]
    other_commands: tuple[tuple[str, str], ...]
    topics: tuple[tuple[str, str], ...]
    options: tuple[tuple[str, str], ...]
    exit_codes: tuple[tuple[str, str], ...]


def overview(tasks: Collection, core_options: Names[str]) -> OverviewReport:
    """Return the main help page of a program that has these *tasks* and *core_options*."""
    first = [(name, SHORT_NAMES.get(name, name)) for name in _FIRST_COMMANDS]
    other = [(name, helpline(task) or "") for name, task in sorted(tasks.tasks.items()) if name not in _FIRST_COMMANDS]
    groups = [(name, tasks.collections[name]) for name in _SUBJECT_ORDER if name in tasks.collections]
    return OverviewReport(
        tuple((name, helpline(tasks[task]) or "") for name, task in first if task in tasks.task_names),
        tuple(Subject(name, helpline(group) or "", _verbs_by_purpose(tasks, name)) for name, group in groups),
        (*other, (HELP, "Show the help of a command or a subject.")),
        tuple((topic.title, topic.command) for topic in TOPICS),
        tuple((flags, text) for name, flags, text in _OPTIONS if not name or name in core_options),
        tuple((str(int(code)), meaning) for code, meaning in EXIT_CODE_MEANINGS.items()),
    )


def _verbs_by_purpose(tasks: Collection, noun: str) -> tuple[tuple[str, tuple[str, ...]], ...]:
    if noun == "lab":  # Few operators need these commands, and `help lab` lists them.
        return ()
    return tuple(
        ("" if purpose == noun else purpose, verbs)
        for purpose, names in tasks_by_group(tasks).items()
        if (verbs := tuple(name.removeprefix(f"{noun}.") for name in names if name.startswith(f"{noun}.")))
    )
