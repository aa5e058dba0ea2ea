"""What can be told of a runbook without a network: do its commands, options, nodes, guests and codes exist?"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Any

from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import NodeEntry
from pvefleet.core.program import PROGRAM
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.catalogue import CATALOGUE
from pvefleet.runbooks.filled import Filled, FilledStep, NativeCommand
from pvefleet.runbooks.filling import PROGRAMS, fill, is_for, templates_for
from pvefleet.runbooks.parameters import resolve
from pvefleet.runbooks.runbook import Piece, Runbook, RunbookError, WrittenStep
from pvefleet.runbooks.templates import lines_with_quoted_values
from pvefleet.runbooks.values import GuestValue, JobValue, cluster_values

Read = Callable[[Sequence[str]], Mapping[str, Any]]
"""Returns the options of a command line of ours, or raises UsageError."""

_NODES = ("node", "lost", "to", "target")
_FOLDERS = frozenset({"cluster.backup", "cluster.preflight"})
"""Their ``--to`` is no node."""
_NATIVE_GUEST = re.compile(r"\b(?:qm|pct) (?!create|restore)[a-z]+ (\d+)\b")
_NUMBER = re.compile(r"(?<![\w-])\d{3,}(?![\w-])")
_CODE = re.compile(r"\b[A-Z]{3}-[EWI]-\d{4}\b")
_TEST = re.compile(r": `([^`]+)`$")
_QUOTED_VALUE = "a template value is inside quotes, but pvefleet quotes values itself: write 'text '{{ value }}' text'"


def sample_values(cluster: str, entries: Sequence[NodeEntry]) -> dict[str, Any]:
    """Return the cluster of hosts.toml with guests in capitals on each node: what goes through guests has some."""
    values: dict[str, Any] = cluster_values(ClusterFacts(cluster, "", ()), entries)
    for node in values["nodes"]:
        machine = GuestValue("VMID", node, running=True, onboot=True, datasets=("DATASET",), half_snapshots=("NAME",))
        node.guests += [machine, GuestValue("CTID", node, container=True, running=True, ha=True)]
        machine.jobs.append(JobValue("JOB", machine, node.peer))
        node.peer.jobs += machine.jobs
        values["guests"] += node.guests
        values["jobs"] += machine.jobs
    return values


def mistakes(runbook: Runbook, values: Mapping[str, Any], read: Read, guests: Collection[str] | None) -> Iterator[str]:
    """Yield what is wrong with one file; *guests* are the numbers that there are, or None where nobody knows."""
    of_parameters = (code for one in runbook.parameters for code in one.codes)
    for code in (*runbook.fits, *runbook.unless, *runbook.causes, *of_parameters):
        if not any(kind.startswith(code) for kind in CATALOGUE):
            yield f"{runbook.file}: unknown finding code {code}"
    for line in sorted({line for piece in _commands(runbook) for line in lines_with_quoted_values(piece)}):
        yield f"{runbook.file}: line {line}: {_QUOTED_VALUE}"
    try:
        templates = templates_for(runbook, values, str)
        is_for(runbook, templates)
        for one in (one for one in runbook.parameters if one.name in templates.values):
            yield f"{runbook.file}: parameter {one.name} hides the built-in template value with the same name"
        resolved = resolve(runbook, templates, {})
        filled = fill(runbook, resolved, every=True)
        resolve(runbook, templates, {}, rehearsing=True).templates.text(runbook.lab, "native")
    except RunbookError as error:
        yield error.message
        return
    nodes = [node.name for node in values["nodes"]]
    found = [*command_mistakes(filled, read, nodes, guests)]
    found += [f"unknown finding code {code}" for code in _CODE.findall(repr(filled)) if code not in CATALOGUE]
    for one, setting in zip(runbook.parameters, resolved.settings, strict=True):
        literal = one.default and "{" not in one.default.text
        if (
            literal
            and not setting.value
            and (one.kind != "guest" or one.default.text not in (guests or [one.default.text]))
        ):
            found.append(f"invalid default for parameter {one.name}: unknown {one.kind} {one.default.text}")
    yield from (f"{runbook.file}: {text}" for text in dict.fromkeys(found))


def _commands(runbook: Runbook) -> Iterator[Piece]:
    """Yield every template that renders to command lines."""
    yield from (runbook.then, runbook.lab)
    for step in runbook.steps:
        yield from (step.ours, step.native, step.lab)
        for condition in (*step.when, *step.before, *step.after):
            if test := _TEST.search(condition.text):
                yield Piece(test[1], condition.line)


def command_mistakes(
    filled: Filled, read: Read, nodes: Collection[str], guests: Collection[str] | None = None
) -> Iterator[str]:
    """Yield what the steps name and there is not. A word in capitals stands for what nobody knows yet."""
    program = next((name for name in (PROGRAM, *PROGRAMS) if filled.then.startswith(f"{name} ")), "")
    then = tuple(shlex.split(filled.then.removeprefix(program)))
    last = FilledStep("", "next", ours=(then,) if program else ())
    for step in (*filled.steps, last):
        named_nodes = [command.node for command in _native(step)]
        named_guests = [number for command in _native(step) for number in _NATIVE_GUEST.findall(command.line)]
        for words in step.ours:
            try:
                options = read(words)
            except UsageError as error:
                yield f"{step.title}: {error.message}"
                continue
            keys = [key for key in _NODES if key != "to" or words[0] not in _FOLDERS]
            named_nodes += [name for key in keys for name in (options.get(key) or "").split(",") if name]
            named_guests += _NUMBER.findall(f"{options.get('guest')} {options.get('guests')}")
        for name in named_nodes:
            if name not in nodes and not (name.isupper() or name.startswith("@")):
                yield f"{step.title}: hosts.toml has no node {name} in this cluster"
        made = {one.value for one in filled.settings}
        for number in named_guests if guests is not None else ():
            if number not in {*(guests or ()), *made}:
                yield f"{step.title}: guest {number} does not exist"


def _native(step: FilledStep) -> tuple[NativeCommand, ...]:
    return (*step.native, *(one.test for one in (*step.when, *step.before, *step.after)))


def differences(one: Runbook, other: Runbook) -> Iterator[str]:
    """Yield where a translation would do something else than the runbook."""
    if _front(one) != _front(other):
        yield f"{other.file}: parameters, fits, unless, causes, for or next differ from {one.name}.md"
    if len(one.steps) != len(other.steps):
        yield f"{other.file}: the translation has {len(other.steps)} steps, but {one.name}.md has {len(one.steps)}"
        return
    for ours, theirs in zip(one.steps, other.steps, strict=True):
        if _deeds(ours) != _deeds(theirs):
            yield f"{other.file}: line {theirs.title.line}: the commands or conditions differ from {one.name}.md"


def _front(runbook: Runbook) -> object:
    parameters = [(one.name, one.kind, one.codes, one.default.text) for one in runbook.parameters]
    return parameters, runbook.fits, runbook.unless, runbook.causes, runbook.clusters.text, runbook.then.text


def _deeds(step: WrittenStep) -> object:
    """Return a step without its words."""
    tests = [[one.text.rpartition(": `")[2] for one in some] for some in (step.when, step.before, step.after)]
    return tests, step.each.text, step.ours.text, step.native.text, step.within, bool(step.ask), bool(step.human)
