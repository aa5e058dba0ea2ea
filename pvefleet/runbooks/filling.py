"""Fill in a runbook: select the steps that apply to the cluster, and render their texts and commands."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from itertools import groupby
from typing import Any

from jinja2 import Undefined

from pvefleet.core.program import with_program_name
from pvefleet.runbooks.conditions import NAMES, Conditions, Observed
from pvefleet.runbooks.filled import Condition, Filled, FilledStep, NativeCommand
from pvefleet.runbooks.parameters import Resolved
from pvefleet.runbooks.runbook import Piece, Runbook, RunbookError, WrittenStep
from pvefleet.runbooks.templates import Templates

PROGRAMS = ("fab", "pvefleet")
PREVIOUS = "previous"
"""The condition that the previous step was done."""
NATIVE = re.compile(r"([^\s#]+)# +(.+)")
_TESTED = re.compile(r"(.+?) ?: `([^`]+)`")
_EACH = re.compile(r"([a-z_]+) in (.+)")


def templates_for(runbook: Runbook, values: Mapping[str, Any], say: Callable[[str], str]) -> Templates:
    """Return the template renderer for a runbook, with the cluster's *values* and the condition functions."""
    conditions = Conditions(say)
    return Templates(runbook.file, {**values, **{name: getattr(conditions, name) for name in NAMES}})


def is_for(runbook: Runbook, templates: Templates) -> bool:
    """Check whether the runbook applies to this cluster, according to its ``for`` expression."""
    with templates.at(runbook.clusters):
        return not runbook.clusters or bool(templates.value(runbook.clusters))


def fill(runbook: Runbook, resolved: Resolved, *, every: bool = False) -> Filled:
    """Fill in the runbook for the cluster and the parameters. With *every*, include steps that do not apply."""
    templates, steps = resolved.templates, list[FilledStep]()
    kept = False
    for written, step_templates in _repeated(runbook, templates):
        step = _step(written, step_templates, str(len(steps) + 1), steps[-1].id if kept else "", every=every)
        steps += [step] if step else []
        kept = step is not None
    return Filled(
        name=runbook.name,
        language=runbook.language,
        title=templates.text(runbook.title),
        when=with_program_name(runbook.when),
        touches=runbook.touches,
        takes=runbook.takes,
        intro=_prose(runbook.intro, templates),
        settings=resolved.settings,
        steps=tuple(steps),
        then=templates.text(_named(runbook.then), "ours").strip(),
    )


def _repeated(runbook: Runbook, templates: Templates) -> Iterator[tuple[WrittenStep, Templates]]:
    """Yield each step with its renderer. Consecutive steps with the same ``each`` are repeated as a group."""
    for _, group in groupby(runbook.steps, key=lambda step: step.each.text):
        steps = list(group)
        each = steps[0].each
        if not each:
            yield from ((step, templates) for step in steps)
            continue
        if (match := _EACH.fullmatch(each.text)) is None:
            raise RunbookError(runbook.file, each.line, "each: expected NAME in LIST, for example: node in nodes")
        with templates.at(each):
            items = list(templates.value(Piece(match[2], each.line)))
        yield from ((step, templates.plus({match[1]: item})) for item in items for step in steps)


def _step(written: WrittenStep, templates: Templates, id: str, previous: str, *, every: bool) -> FilledStep | None:
    """Return the filled-in step, or None if it is already known that the step would be skipped."""
    when: list[Condition] = []
    follows = any(piece.text == PREVIOUS for piece in written.when)
    for piece in (item for item in written.when if item.text != PREVIOUS):
        value = _observed(piece, templates)
        when += value.conditions if isinstance(value, Observed) else ()
        with templates.at(piece):
            if not value and not every:
                return None
    if follows and not previous and not every:
        return None
    step = FilledStep(
        id=id,
        title=templates.text(written.title),
        prose=_prose(written.prose, templates),
        follows=previous if follows else "",
        when=tuple(when),
        before=tuple(_conditions(written.before, templates)),
        ask=templates.text(_named(written.ask)),
        human=templates.text(_named(written.human)),
        ours=tuple(_ours(written.ours, line, templates) for line in templates.lines(written.ours, "ours")),
        native=tuple(_native(written.native, line, templates) for line in templates.lines(written.native, "native")),
        after=tuple(_conditions(written.after, templates)),
        within=written.within,
        lab=tuple(templates.lines(written.lab, "native")),
    )
    # If the step's pvefleet commands render to nothing, the native commands that they replace must not run instead.
    return replace(step, native=()) if written.ours and not step.ours else step


def _named(piece: Piece) -> Piece:
    """Return a template whose ``pvefleet`` commands start with the name that the program was started with."""
    return replace(piece, text=with_program_name(piece.text))


def _prose(pieces: tuple[Piece, ...], templates: Templates) -> tuple[str, ...]:
    return tuple(text for piece in pieces if (text := templates.text(_named(piece)).rstrip()).strip("-> "))


def _observed(piece: Piece, templates: Templates) -> Any:
    """Return the conditions that an item names, or otherwise the value of its expression."""
    if (tested := _TESTED.fullmatch(piece.text)) is None:
        return templates.value(piece)
    test = _native(piece, templates.text(Piece(tested[2], piece.line), "native").strip(), templates)
    return Observed((Condition(templates.text(Piece(tested[1], piece.line)), test),))


def _conditions(pieces: tuple[Piece, ...], templates: Templates) -> Iterator[Condition]:
    for piece in pieces:
        value = _observed(piece, templates)
        if isinstance(value, Observed):
            yield from value.conditions
        elif type(value) is not Undefined:  # `quorum(node) if ceph` is Undefined on a cluster without Ceph.
            with templates.at(piece):
                raise ValueError(f"{value!s:.40} is not a condition: use one of {', '.join(NAMES)}, or write a test")


def _ours(piece: Piece, line: str, templates: Templates) -> tuple[str, ...]:
    with templates.at(piece):
        program, *arguments = shlex.split(line, comments=True)
        if program not in PROGRAMS or not arguments:
            raise ValueError(f"an sh block contains only pvefleet commands; use a console block for: {line}")
    return tuple(arguments)


def _native(piece: Piece, line: str, templates: Templates) -> NativeCommand:
    match = NATIVE.fullmatch(line)
    if match is None:
        message = f"a native command must start with its node, as in 'pve01# uptime': {line}"
        raise RunbookError(templates.file, piece.line, message)
    keys: dict[str, str] = {node.pve: node.name for node in templates.values["nodes"]}
    return NativeCommand(keys.get(match[1], match[1]), match[1], match[2])
