"""Compute shell completions for a partial command line. No node is contacted."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from invoke import Collection
from invoke.parser.argument import Argument

from pvefleet.cli.command_line import HELP, HOSTS, SHORT_NAMES, TaskTokens, is_documented, split_by_task
from pvefleet.cli.name_cache import load_known_names
from pvefleet.core.errors import PvefleetError
from pvefleet.transport.environment import Environment, current_environment

_NODE_OPTIONS = (HOSTS, "node", "lost", "to", "target", "off")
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


def print_completions(line: str, tasks: Collection, core: Sequence[Argument]) -> None:
    """Print the completions of *line* for the shell, one per line."""
    from pvefleet.cli.registry import view_of
    from pvefleet.cli.views.output import Output
    from pvefleet.cli.views.present import present

    present(Candidates(tuple(completions(line, tasks, core, current_environment()))), view_of, output=Output.NAME)


def completions(line: str, tasks: Collection, core: Sequence[Argument], environment: Environment) -> list[str]:
    """Return the completions of the last word of *line*. Return none if the word is a file name or free text."""
    _, *before, word = _split_line(line)
    if "--" in before:
        return []
    before = before[1:] if before[:1] == [HELP] else before
    last = split_by_task(before, tasks, core)[-1]
    flag, equals, value = word.partition("=")
    choices: Iterable[str]
    if last.pending_option:
        choices = _argument_values(last, last.pending_option, word, environment)
    elif equals and flag in last.options:
        choices = (
            f"{flag}={candidate}" for candidate in _argument_values(last, last.options[flag], value, environment)
        )
    elif word.startswith("-"):
        hidden = [option for option in core if not is_documented(option)]
        choices = (name for name, option in last.options.items() if option not in hidden)
    elif last.accepts_value:
        choices = ()
    elif not last.name:
        choices = _command_words(before, word, tasks)
    else:
        argument = last.next_argument
        choices = _argument_values(last, argument, word, environment) if argument else ()
        choices = [candidate for candidate in choices if candidate.startswith(word)]
        if not choices and not last.needs_argument:
            choices = tasks.task_names
    return sorted(candidate for candidate in choices if candidate.startswith(word))


def _command_words(before: Sequence[str], word: str, tasks: Collection) -> Iterable[str]:
    """Return the verbs after a noun, the full task names once *word* has a dot, and otherwise the first words."""
    if noun := next((token for token in reversed(before) if token in tasks.collections), ""):
        return list(tasks.collections[noun].task_names)
    return tasks.task_names if "." in word else [*tasks.collections, *tasks.tasks, *SHORT_NAMES, HELP]


def _split_line(line: str) -> list[str]:
    """Split *line* into words. The last word may be empty or have an unclosed quote."""
    for quote in ("", "'", '"'):
        with suppress(ValueError):
            words = shlex.split(line + quote)
            return [*words, ""] if len(words) < 2 or (line[-1:].isspace() and not quote) else words
    return ["", ""]


def _argument_values(typed: TaskTokens, argument: Argument, text: str, environment: Environment) -> list[str]:
    """Return the values of *argument* for the prefix *text*, which may be a comma-separated list of names."""
    name = str(argument.name)
    if name in _CHOICES:
        return list(_CHOICES[name])
    if name == "output" and typed.task:
        return list(typed.task.outputs)
    head, comma, _ = text.rpartition(",")
    known: list[str] = []
    with suppress(PvefleetError):
        known = _known_names_for(typed, name, environment)
    used = (*head.split(","), *typed.positionals)
    return [f"{head}{comma}{value}" for value in known if value not in used]


def _known_names_for(typed: TaskTokens, name: str, environment: Environment) -> list[str]:
    from pvefleet.transport.environment import with_node_state
    from pvefleet.transport.inventory import load_inventory
    from pvefleet.transport.node_selection import select_nodes
    from pvefleet.transport.paths import hosts_toml_in_use, require_hosts_toml

    is_directory = name == "to" and typed.task and typed.task.traits.to_names == "directory"
    if name not in (*_NODE_OPTIONS, "guest", "guests", "name", "run") or is_directory:
        return []
    if environment.has_program("pvecm") and not hosts_toml_in_use(environment):
        from pvefleet.cli.node_inventory import inventory_from_corosync

        environment = with_node_state(environment)
        inventory = inventory_from_corosync(environment)
    else:
        inventory = load_inventory(require_hosts_toml(environment))
    nodes = [node.name for node in inventory.nodes]
    if name == "off":
        return [f"{node}=" for node in nodes]
    if name in _NODE_OPTIONS:
        accepts_groups = name == HOSTS or (typed.task and typed.task.takes_node_argument)
        return nodes + [f"@{group}" for group, _ in inventory.groups if accepts_groups]
    all_clusters = {cluster.name for cluster in inventory.clusters}
    if typed.name == "cluster.create":
        return list(all_clusters)
    hosts = typed.option_values.get(HOSTS)
    selected = {node.cluster for node in select_nodes(inventory, hosts.split(","))} if hosts else set()
    known = load_known_names(
        environment, selected or {cluster.name for cluster in inventory.clusters if cluster.default} or all_clusters
    )
    if name == "run":
        return known.runs
    if name == "name":
        guest = typed.positionals[0] if typed.positionals else ""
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
