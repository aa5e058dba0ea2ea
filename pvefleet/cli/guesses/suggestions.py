"""Suggest the command that an unknown command was meant to be. A request for a report never gets a change."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from difflib import get_close_matches

from invoke import Collection

from pvefleet.cli.guesses.aliases import LOOKING_VERBS, NOUNS, REPORTS, is_report, report_for

_SYNONYMS = (
    ("create", "add", "new", "take", "make"),
    ("delete", "remove", "rm", "del", "destroy"),
    ("rollback", "undo", "revert", "restore"),
    ("reboot", "restart"),
    ("shutdown", "stop", "poweroff", "halt"),
    ("migrate", "move", "mv", "relocate"),
    ("update", "upgrade", "patch"),
    ("set", "update", "edit", "modify", "change"),
    ("drain", "cordon", "evacuate", "standby"),
    ("undrain", "uncordon", "unstandby"),
    ("run", "sync", "trigger", "start"),
    ("clean", "abort", "cancel"),
    ("resume", "continue", "retry"),
    ("console", "ssh", "shell", "terminal", "enter"),
    ("what-if", "simulate"),
)
"""Verbs with one meaning. A noun gets the first verb of the group that it has."""

ELSEWHERE = {
    "cluster.add": "cluster.join",
    "cluster.add-node": "cluster.join",
    "cluster.update": "node.update",
    "cluster.reboot": "node.reboot",
    "node.add": "cluster.join",
    "node.join": "cluster.join",
    "node.remove": "cluster.remove",
    "node.exec": "cluster.exec",
    "node.backup": "cluster.backup",
    "node.start": "node.power",
    "node.fence": "node.power",
    "node.maintenance": "ha.maintenance",
    "guest.snapshot": "snapshot.create",
    "guest.rollback": "snapshot.rollback",
    "guest.replicate": "replication.create",
    "backup.restore": "guest.restore",
    "cert.renew": "cluster.renew-certs",
}
"""Changes that have another noun or verb than an operator may expect."""

_TYPO = 0.75
"""The lowest similarity of a misspelled word; two swapped letters in four reach it."""


def similar_commands(words: Sequence[str], tasks: Collection) -> list[str]:
    """Return the most likely commands for *words*, which are the leading words of a command line."""
    nouns = {**{noun: noun for noun in (*REPORTS, *tasks.collections)}, **NOUNS}
    verbs = {name.rpartition(".")[2] for name in tasks.task_names}.union(*_SYNONYMS)
    first, second, third = (*words, "", "")[:3]
    if second in nouns and first not in nouns and not _closest(first, tasks.collections):
        first, second = second, first
    noun = nouns.get(first if first in verbs else _closest(first, nouns), "")
    if noun and not second:
        return [noun if noun in tasks.collections else REPORTS[noun]]
    verb = second if noun else first
    is_plural = verb not in verbs and verb.removesuffix("s") in verbs  # `node updates` asks for a list.
    if verb not in verbs:
        with_swapped_letters = (known for known in verbs if sorted(known) == sorted(verb))
        verb = _closest(verb, with_swapped_letters) or _closest(verb, LOOKING_VERBS) or verb
    only_looks = is_plural or not {*verb.split("-"), second, third}.isdisjoint(LOOKING_VERBS)
    for names in _with_noun(noun, verb, third, tasks) if noun else _without_noun(verb, tasks):
        if found := {name for name in names if (is_report(name, tasks) if only_looks else name in tasks.task_names)}:
            return sorted(found)
    return []


def _with_noun(noun: str, verb: str, following: str, tasks: Collection) -> Iterator[list[str]]:
    """Yield groups of possible task names, the most likely group first."""
    # Links, certificates and the QDevice belong to the cluster: `link add` is cluster.add-link.
    group, other = (noun, following.removesuffix("s")) if noun in tasks.collections else ("cluster", noun)
    yield [f"{group}.{verb}-{other}", f"{group}.{other}-{verb}"]
    for synonym in _synonyms(verb):
        yield [ELSEWHERE.get(f"{noun}.{synonym}", f"{noun}.{synonym}")]
    yield [report_for(noun, verb, tasks) or report_for(verb, "list", tasks)]
    own = [name.partition(".")[2] for name in tasks.task_names if name.startswith(f"{noun}.")]
    if len(_synonyms(verb)) == 1:  # A known verb is not a typo.
        yield [f"{noun}.{_closest(verb, own)}"]
    yield [f"{noun}.{known}" for known in own if verb in known.split("-")]
    yield [name for name in tasks.task_names if name.endswith(f".{verb}") and is_report(name, tasks)]


def _without_noun(verb: str, tasks: Collection) -> Iterator[list[str]]:
    names = [name for name in tasks.task_names if not name.startswith("lab.")]
    if verb == "status":
        yield ["cluster.status"]
    for known in (*_synonyms(verb), _closest(verb, (name.rpartition(".")[2] for name in names))):
        yield [name for name in names if name.rpartition(".")[2] == known]
    yield [verb.replace("-", ".", 1)]


def _synonyms(verb: str) -> list[str]:
    return [verb, *(synonym for group in _SYNONYMS if verb in group for synonym in group)]


def _closest(word: str, known: Iterable[str]) -> str:
    return "".join(get_close_matches(word, list(known), 1, _TYPO))
