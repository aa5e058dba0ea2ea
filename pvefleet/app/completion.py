"""Compute shell completions for a partial command line. No node is contacted."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from invoke import Collection
from invoke.parser.argument import Argument

from pvefleet.app.command_line import HELP, HOSTS, SHORT_NAMES, TypedTask, is_documented, typed_tasks
from pvefleet.app.known_names import known_names
from pvefleet.core.errors import PvefleetError
from pvefleet.fleet.environment import Environment, current

_NODES = (HOSTS, "node", "lost", "to", "target", "off")
_FOLDER = ("cluster.backup", "to")
"""The only option with one of those names whose value is a directory, not a node."""
_CHOICES = {
    "action": ("cycle", "off", "on", "status"),
    "shell": ("bash", "fish", "zsh"),
    "start": ("all", "none", "onboot"),
    "switch": ("off", "on"),
}


@dataclass(frozen=True, slots=True)
class Candidates:
    """The possible completions of the last word."""

    names: tuple[str, ...]


def answer(line: str, tasks: Collection, core: Sequence[Argument]) -> None:
    """Print the completions of *line* for the shell, one per line."""
    from pvefleet.app.registry import view_of
    from pvefleet.views.output import Output
    from pvefleet.views.present import present

    present(Candidates(tuple(candidates(line, tasks, core, current()))), view_of, output=Output.NAME)


def candidates(line: str, tasks: Collection, core: Sequence[Argument], environment: Environment) -> list[str]:
    """Return the completions of the last word of *line*. Return none if the word is a file name or free text."""
    _, *before, word = _words(line)
    if "--" in before:
        return []
    before = before[1:] if before[:1] == [HELP] else before
    last = typed_tasks(before, tasks, core)[-1]
    flag, equals, value = word.partition("=")
    choices: Iterable[str]
    if last.waits:
        choices = _values(last, last.waits, word, environment)
    elif equals and flag in last.options:
        choices = (f"{flag}={candidate}" for candidate in _values(last, last.options[flag], value, environment))
    elif word.startswith("-"):
        hidden = [option for option in core if not is_documented(option)]
        choices = (name for name, option in last.options.items() if option not in hidden)
    elif not last.name:
        choices = _command_words(before, word, tasks)
    else:
        argument = last.next_place
        choices = _values(last, argument, word, environment) if argument else ()
        choices = [candidate for candidate in choices if candidate.startswith(word)]
        if not choices and not last.needs_word:
            choices = tasks.task_names
    return sorted(candidate for candidate in choices if candidate.startswith(word))


def _command_words(before: Sequence[str], word: str, tasks: Collection) -> Iterable[str]:
    """Return the verbs after a noun, the full task names once *word* has a dot, and otherwise the first words."""
    if noun := next((token for token in reversed(before) if token in tasks.collections), ""):
        return list(tasks.collections[noun].task_names)
    return tasks.task_names if "." in word else [*tasks.collections, *tasks.tasks, *SHORT_NAMES, HELP]


def _words(line: str) -> list[str]:
    """Split *line* into words. The last word may be empty or have an unclosed quote."""
    for quote in ("", "'", '"'):
        with suppress(ValueError):
            words = shlex.split(line + quote)
            return [*words, ""] if len(words) < 2 or (line[-1:].isspace() and not quote) else words
    return ["", ""]


def _values(typed: TypedTask, argument: Argument, text: str, environment: Environment) -> list[str]:
    """Return the values of *argument* for the prefix *text*, which may be a comma-separated list of names."""
    name = str(argument.name)
    if name in _CHOICES:
        return list(_CHOICES[name])
    if name == "output" and typed.task:
        return list(typed.task.outputs)
    head, comma, _ = text.rpartition(",")
    known: list[str] = []
    with suppress(PvefleetError):
        known = _names(typed, name, environment)
    used = (*head.split(","), *typed.words)
    return [f"{head}{comma}{value}" for value in known if value not in used]


def _names(typed: TypedTask, name: str, environment: Environment) -> list[str]:
    from pvefleet.fleet.environment import with_node_state
    from pvefleet.fleet.inventory import load, select
    from pvefleet.fleet.places import hosts_toml, hosts_toml_in_use

    if name not in (*_NODES, "guest", "guests", "name", "run") or (typed.name, name) == _FOLDER:
        return []
    if environment.executable("pvecm") and not hosts_toml_in_use(environment):
        from pvefleet.app.node_inventory import by_corosync

        environment = with_node_state(environment)
        inventory = by_corosync(environment)
    else:
        inventory = load(hosts_toml(environment))
    nodes = [node.name for node in inventory.nodes]
    if name == "off":
        return [f"{node}=" for node in nodes]
    if name in _NODES:
        accepts_groups = name == HOSTS or (typed.task and typed.task.names_node)
        return nodes + [f"@{group}" for group, _ in inventory.groups if accepts_groups]
    all_clusters = {cluster.name for cluster in inventory.clusters}
    if typed.name == "cluster.create":
        return list(all_clusters)
    hosts = typed.given.get(HOSTS)
    selected = {node.cluster for node in select(inventory, hosts.split(","))} if hosts else set()
    known = known_names(
        environment, selected or {cluster.name for cluster in inventory.clusters if cluster.default} or all_clusters
    )
    if name == "run":
        return known.runs
    if name == "name":
        guest = typed.words[0] if typed.words else ""
        guest_id = next((vmid for vmid, guest_name in known.guests.items() if guest_name == guest), guest)
        snapshots = known.snapshots
        return (
            snapshots[guest_id]
            if guest_id in snapshots
            else sorted({snapshot for names in snapshots.values() for snapshot in names})
        )
    guests = [*known.guests, *filter(None, known.guests.values())]
    groups = ["@all", "@running", "@stopped", *(f"@node-{node}" for node in nodes), *known.groups]
    return guests + (groups if name == "guests" else [])
