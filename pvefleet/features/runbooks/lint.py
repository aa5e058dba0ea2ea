"""Check a runbook offline: its commands, options, nodes, guests and finding codes must exist."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from pvefleet.core.errors import UsageError
from pvefleet.core.findings.catalogue import CATALOGUE
from pvefleet.core.inventory import NodeEntry
from pvefleet.core.task_call import TaskCall
from pvefleet.core.task_traits import traits_of
from pvefleet.features.runbooks.checks import CHECK
from pvefleet.features.runbooks.filled import FilledRunbook, FilledStep, NativeCommand, split_cluster_option
from pvefleet.features.runbooks.filling import applies_to_cluster, fill_runbook, templates_for
from pvefleet.features.runbooks.parameters import resolve_parameters
from pvefleet.features.runbooks.runbook import Parameter, ParameterKind, Piece, Runbook, RunbookError, WrittenStep
from pvefleet.features.runbooks.templates import lines_with_quoted_values
from pvefleet.features.runbooks.values import GuestValue, JobValue, cluster_values
from pvefleet.model.cluster import Cluster

OptionParser = Callable[[Sequence[str]], Mapping[str, Any]]
"""Parses a pvefleet command line and returns its options, or raises UsageError."""

_NODE_OPTIONS = ("node", "lost", "to", "target")
_NATIVE_GUEST = re.compile(r"\b(?:qm|pct) (?!create|restore)[a-z]+ (\d+)\b")
_NUMBER = re.compile(r"(?<![\w-])\d{3,}(?![\w-])")
_CODE = re.compile(r"\b[A-Z]{3}-[EWI]-\d{4}\b")
_QUOTED_VALUE = "a template value is inside quotes, but pvefleet quotes values itself: write 'text '{{ value }}' text'"
_DISABLED = re.compile(r"^\s*# shellcheck disable=(\S+)", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class ShellWarning:
    """A warning of ShellCheck about the command *line*."""

    line: str
    code: str
    message: str


ShellChecker = Callable[[Collection[str]], Iterable[ShellWarning]]


def sample_values(cluster: str, entries: Sequence[NodeEntry]) -> dict[str, Any]:
    """Return template values from hosts.toml, with placeholder guests on each node so that guest loops are rendered."""
    values: dict[str, Any] = cluster_values(Cluster(cluster, "", ()), entries)
    for node in values["nodes"]:
        vm = GuestValue("VMID", node, running=True, onboot=True, datasets=("DATASET",), half_snapshots=("NAME",))
        node.guests += [vm, GuestValue("CTID", node, container=True, running=True, ha=True)]
        vm.jobs.append(JobValue("JOB", vm, node.peer))
        node.peer.jobs += vm.jobs
        values["guests"] += node.guests
        values["jobs"] += vm.jobs
    return values


def lint_errors(
    runbook: Runbook,
    values: Mapping[str, Any],
    parse_options: OptionParser,
    guests: Collection[str] | None,
    check_shell: ShellChecker = lambda _: (),
) -> Iterator[str]:
    """Yield the errors in one runbook file. *guests* are the existing VMIDs, or None if they are unknown."""
    yield from (*runbook.ignored, *runbook.translation_gaps)
    parameter_codes = (code for parameter in runbook.parameters for code in parameter.codes)
    for code in (*runbook.fits, *runbook.unless, *runbook.causes, *parameter_codes):
        if not any(kind.startswith(code) for kind in CATALOGUE):
            yield f"{runbook.file}: unknown finding code {code}"
    for line in sorted({line for piece in _commands(runbook) for line in lines_with_quoted_values(piece)}):
        yield f"{runbook.file}: line {line}: {_QUOTED_VALUE}"
    try:
        templates = templates_for(runbook, values, str)
        applies_to_cluster(runbook, templates)
        for parameter in (parameter for parameter in runbook.parameters if parameter.name in templates.values):
            yield f"{runbook.file}: parameter {parameter.name} hides the built-in template value with the same name"
        taken = {*templates.values, *(parameter.name for parameter in runbook.parameters)}
        for name in (name for name, _ in runbook.values if name in taken):
            yield f"{runbook.file}: value {name} hides the parameter or built-in template value with the same name"
        resolved = resolve_parameters(runbook, templates, {})
        filled = fill_runbook(runbook, resolved, all_steps=True)
        resolve_parameters(runbook, templates, {}, rehearsing=True).templates.text(runbook.lab, "native")
    except RunbookError as error:
        yield error.message
        return
    nodes = [node.name for node in values["nodes"]]
    errors = [*command_errors(filled, parse_options, nodes, guests), *shell_errors(runbook, filled, check_shell)]
    errors += [f"unknown finding code {code}" for code in _CODE.findall(repr(filled)) if code not in CATALOGUE]
    for parameter, setting in zip(runbook.parameters, resolved.settings, strict=True):
        literal = parameter.default and "{" not in parameter.default.text
        if literal and not setting.value and not _default_may_exist(parameter, guests):
            errors.append(
                f"invalid default for parameter {parameter.name}: unknown {parameter.kind} {parameter.default.text}"
            )
    yield from (f"{runbook.file}: {text}" for text in dict.fromkeys(errors))


def _default_may_exist(parameter: Parameter, guests: Collection[str] | None) -> bool:
    """Check a default that the offline values lack. Jobs and the backups of deleted guests are never known offline."""
    text = parameter.default.text
    if parameter.kind is ParameterKind.RESTORABLE_GUEST:
        return text.isdecimal()
    if parameter.kind is ParameterKind.JOB:
        job = re.fullmatch(r"([0-9]+)-[0-9]+", text)
        return job is not None and (not guests or job[1] in guests)
    return parameter.kind is ParameterKind.GUEST and (not guests or text in guests)


def _commands(runbook: Runbook) -> Iterator[Piece]:
    """Yield every template that renders to command lines."""
    yield from (runbook.then, runbook.lab)
    for step in runbook.steps:
        yield from (step.pvefleet, step.native, step.lab)
        for condition in step.conditions:
            if test := CHECK.fullmatch(condition.text):
                yield Piece(test["command"], condition.line)


def command_errors(
    filled: FilledRunbook, parse_options: OptionParser, nodes: Collection[str], guests: Collection[str] | None = None
) -> Iterator[str]:
    """Yield an error for each unknown task, option, node or guest in the steps. Words in capitals are placeholders."""
    then = filled.next_command
    last = FilledStep("", "next", pvefleet=(then.arguments,) if isinstance(then, TaskCall) else ())
    for step in (*filled.steps, last):
        named_nodes = [command.node for command in _native_commands(step)]
        named_guests = [number for command in _native_commands(step) for number in _NATIVE_GUEST.findall(command.line)]
        for other_cluster, arguments in map(split_cluster_option, step.pvefleet):
            try:
                options = parse_options(arguments)
            except UsageError as error:
                yield f"{step.title}: {error.message}"
                continue
            if other_cluster:
                continue
            keys = [key for key in _NODE_OPTIONS if key != "to" or traits_of(arguments[0]).to_names == "node"]
            named_nodes += [name for key in keys for name in (options.get(key) or "").split(",") if name]
            named_guests += _NUMBER.findall(f"{options.get('guest')} {options.get('guests')}")
        for name in named_nodes:
            if name not in nodes and not (name.isupper() or name.startswith("@")):
                yield f"{step.title}: hosts.toml has no node {name} in this cluster"
        parameter_values = {setting.value for setting in filled.settings}
        for number in named_guests if guests is not None else ():
            if number not in {*(guests or ()), *parameter_values}:
                yield f"{step.title}: guest {number} does not exist"


def shell_errors(runbook: Runbook, filled: FilledRunbook, check_shell: ShellChecker) -> Iterator[str]:
    """Yield each kind of ShellCheck warning once per step, unless a comment in the runbook disables it."""
    comments = (codes for piece in _commands(runbook) for codes in _DISABLED.findall(piece.text))
    disabled = {f"SC{code.removeprefix('SC')}" for codes in comments for code in codes.split(",")}
    titles: dict[str, str] = {}
    for step in filled.steps:
        checks = (check.command for condition in step.conditions for check in condition.checks)
        tests = (condition.test.line for condition in step.conditions if not condition.checks)
        for line in (*(command.line for command in step.native), *checks, *tests):
            titles.setdefault(line, step.title)
    reported = set()
    for warning in check_shell(titles):
        title = titles[warning.line]
        if warning.code not in disabled and (title, warning.code) not in reported:
            reported.add((title, warning.code))
            yield f"{title}: ShellCheck {warning.code}: {warning.message} Command: {warning.line}"


def _native_commands(step: FilledStep) -> tuple[NativeCommand, ...]:
    return (*step.native, *(condition.test for condition in step.conditions))


def translation_errors(base: Runbook, other: Runbook) -> Iterator[str]:
    """Yield an error wherever *other*, a translation with its own commands, behaves differently from *base*."""
    if other.translation_file:
        return
    if _front_matter(base) != _front_matter(other):
        yield f"{other.file}: the parameters, values, prerequisites or selection differ from {base.name}.md"
    if len(base.steps) != len(other.steps):
        yield f"{other.file}: the translation has {len(other.steps)} steps, but {base.name}.md has {len(base.steps)}"
        return
    for step, translated in zip(base.steps, other.steps, strict=True):
        if _behavior(step) != _behavior(translated):
            yield f"{other.file}: line {translated.title.line}: the commands or conditions differ from {base.name}.md"


def _front_matter(runbook: Runbook) -> object:
    parameters = [
        (parameter.name, parameter.kind, parameter.codes, parameter.default.text) for parameter in runbook.parameters
    ]
    values = [(name, expression.text) for name, expression in runbook.values]
    return (
        parameters,
        values,
        len(runbook.prerequisites),
        runbook.fits,
        runbook.unless,
        runbook.causes,
        runbook.rebuilds,
        runbook.clusters.text,
        runbook.then.text,
    )


def _behavior(step: WrittenStep) -> object:
    """Return the parts of a step that determine its behavior, without the translatable text."""
    items = (step.when, step.premise, step.before, step.after)
    tests = [[piece.text.rpartition(": `")[2] for piece in pieces] for pieces in items]
    texts = [bool(text) for text in (step.ask, step.human, step.expect, step.otherwise)]
    return tests, step.each.text, step.pvefleet.text, step.native.text, step.within, texts
