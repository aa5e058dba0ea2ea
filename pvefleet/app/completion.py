"""What may stand where a command line ends, for a shell that completes it. No node is asked."""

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
"""The one option of these names that is no node."""
_CHOICES = {
    "action": ("cycle", "off", "on", "status"),
    "shell": ("bash", "fish", "zsh"),
    "start": ("all", "none", "onboot"),
    "switch": ("off", "on"),
}


@dataclass(frozen=True, slots=True)
class Candidates:
    """What a command line may go on with."""

    names: tuple[str, ...]


def answer(line: str, tasks: Collection, core: Sequence[Argument]) -> None:
    """Print what a shell has asked for, a candidate a line."""
    from pvefleet.app.registry import view_of
    from pvefleet.views.output import Output
    from pvefleet.views.present import present

    present(Candidates(tuple(candidates(line, tasks, core, current()))), view_of, output=Output.NAME)


def candidates(line: str, tasks: Collection, core: Sequence[Argument], environment: Environment) -> list[str]:
    """Return the words that the last one of *line* may become; none where it may be a file, or anything."""
    _, *before, word = _words(line)
    if "--" in before:
        return []
    before = before[1:] if before[:1] == [HELP] else before
    last = typed_tasks(before, tasks, core)[-1]
    flag, equals, value = word.partition("=")
    found: Iterable[str]
    if last.waits:
        found = _values(last, last.waits, word, environment)
    elif equals and flag in last.options:
        found = (f"{flag}={one}" for one in _values(last, last.options[flag], value, environment))
    elif word.startswith("-"):
        hidden = [option for option in core if not is_documented(option)]
        found = (name for name, option in last.options.items() if option not in hidden)
    elif not last.name:
        found = _command_words(before, word, tasks)
    else:
        place = last.next_place
        found = _values(last, place, word, environment) if place else ()
        found = [one for one in found if one.startswith(word)]
        if not found and not last.needs_word:
            found = tasks.task_names
    return sorted(one for one in found if one.startswith(word))


def _command_words(before: Sequence[str], word: str, tasks: Collection) -> Iterable[str]:
    """Return the verbs after a noun, the full task names once *word* has a dot, and otherwise the first words."""
    if noun := next((token for token in reversed(before) if token in tasks.collections), ""):
        return list(tasks.collections[noun].task_names)
    return tasks.task_names if "." in word else [*tasks.collections, *tasks.tasks, *SHORT_NAMES, HELP]


def _words(line: str) -> list[str]:
    """Return the program and its words; the last one may be empty, and stand in quotes that are still open."""
    for quote in ("", "'", '"'):
        with suppress(ValueError):
            words = shlex.split(line + quote)
            return [*words, ""] if len(words) < 2 or (line[-1:].isspace() and not quote) else words
    return ["", ""]


def _values(typed: TypedTask, argument: Argument, text: str, environment: Environment) -> list[str]:
    """Return what *argument* can be, where *text* is how it begins: names with commas between them, too."""
    name = str(argument.name)
    if name in _CHOICES:
        return list(_CHOICES[name])
    if name == "output" and typed.task:
        return list(typed.task.outputs)
    begun, comma, _ = text.rpartition(",")
    known: list[str] = []
    with suppress(PvefleetError):
        known = _names(typed, name, environment)
    there = (*begun.split(","), *typed.words)
    return [f"{begun}{comma}{one}" for one in known if one not in there]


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
        several = name == HOSTS or (typed.task and typed.task.names_node)
        return nodes + [f"@{group}" for group, _ in inventory.groups if several]
    every = {cluster.name for cluster in inventory.clusters}
    if typed.name == "cluster.create":
        return list(every)
    hosts = typed.given.get(HOSTS)
    meant = {node.cluster for node in select(inventory, hosts.split(","))} if hosts else set()
    known = known_names(environment, meant or {one.name for one in inventory.clusters if one.default} or every)
    if name == "run":
        return known.runs
    if name == "name":
        guest = typed.words[0] if typed.words else ""
        number = next((vmid for vmid, called in known.guests.items() if called == guest), guest)
        some = known.snapshots
        return some[number] if number in some else sorted({one for names in some.values() for one in names})
    guests = [*known.guests, *filter(None, known.guests.values())]
    groups = ["@all", "@running", "@stopped", *(f"@node-{node}" for node in nodes), *known.groups]
    return guests + (groups if name == "guests" else [])
