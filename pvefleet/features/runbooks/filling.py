"""Fill in a runbook: select the steps that apply to the cluster, and render their texts and commands."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import groupby
from typing import Any

from jinja2 import Undefined

from pvefleet.core.program import with_program_name
from pvefleet.features.runbooks.checks import CHECK, parse_check, shell_test
from pvefleet.features.runbooks.command_blocks import with_plain_prompt
from pvefleet.features.runbooks.conditions import CONDITION_NAMES, Conditions, ConditionSet
from pvefleet.features.runbooks.filled import PROGRAMS, Condition, FilledRunbook, FilledStep, NativeCommand
from pvefleet.features.runbooks.parameters import ResolvedParameters
from pvefleet.features.runbooks.premise import ENDS, NONE, with_default_premise
from pvefleet.features.runbooks.questions import for_step_selection
from pvefleet.features.runbooks.rescue_values import RescueValue
from pvefleet.features.runbooks.runbook import Piece, Runbook, RunbookError, WrittenStep
from pvefleet.features.runbooks.templates import Templates

_STEPS_BACK = {"previous": 1, "previous(2)": 2}
"""The conditions that an earlier step was done, each with the distance to that step."""
NATIVE_LINE = re.compile(r"([^\s#]+)# +(.+)")
_EACH = re.compile(r"([a-z_]+) in (.+)")


def templates_for(runbook: Runbook, values: Mapping[str, Any], translate: Callable[[str], str]) -> Templates:
    """Return the template renderer for a runbook, with the cluster's *values* and the condition functions."""
    conditions = Conditions(translate)
    functions = {name: ConditionSet.returned_by(getattr(conditions, name)) for name in CONDITION_NAMES}
    return Templates(
        runbook.file, {"on_paper": False, "lab_directory": "", "rescue_of": RescueValue, **values, **functions}
    )


def applies_to_cluster(runbook: Runbook, templates: Templates) -> bool:
    """Check whether the runbook applies to this cluster, according to its ``for`` expression."""
    with templates.errors_at(runbook.clusters):
        return not runbook.clusters or bool(templates.value(runbook.clusters))


def fill_runbook(runbook: Runbook, resolved: ResolvedParameters, *, all_steps: bool = False) -> FilledRunbook:
    """Fill in the runbook for the cluster and the parameters. With *all_steps*, include steps that do not apply."""
    templates = resolved.templates
    steps = _fill_steps(runbook, templates, all_steps=all_steps)
    declares_premise = any(step.premise for step in runbook.steps)
    return FilledRunbook(
        name=runbook.name,
        language=runbook.language,
        title=templates.text(runbook.title),
        when=with_program_name(runbook.when),
        touches=runbook.touches,
        takes=runbook.takes,
        intro=_prose(runbook.intro, templates),
        settings=resolved.settings,
        steps=steps if declares_premise else with_default_premise(steps),
        then=templates.text(_with_program(runbook.then), "pvefleet").strip(),
        prerequisites=_prose(runbook.prerequisites, templates),
    )


def _fill_steps(runbook: Runbook, templates: Templates, *, all_steps: bool) -> tuple[FilledStep, ...]:
    """Return the steps that apply, each with the premise that is in force for it."""
    steps: list[FilledStep] = []
    premise: tuple[Condition, ...] = ()
    earlier = [""] * max(_STEPS_BACK.values())
    for written, step_templates in _expand_each(runbook, templates):
        keywords = {piece.text for piece in written.premise}
        if NONE in keywords:
            premise = ()
        if step_templates is None:
            continue
        step = _fill_step(written, step_templates, str(len(steps) + 1), earlier, all_steps=all_steps)
        earlier.append(step.id if step else "")
        if step is None:
            continue
        if declared := tuple(piece for piece in written.premise if piece.text not in (NONE, ENDS)):
            premise = tuple(_conditions(declared, step_templates))
        step = replace(step, premise=premise, ends_premise=bool(premise) and ENDS in keywords)
        if not steps:
            # A run does not start without its premise.
            entry = tuple(sorted((*written.before, *declared), key=lambda piece: piece.line))
            step = replace(step, before=tuple(_conditions(entry, step_templates)))
        steps.append(step)
        if ENDS in keywords:
            premise = ()
    return tuple(steps)


def _expand_each(runbook: Runbook, templates: Templates) -> Iterator[tuple[WrittenStep, Templates | None]]:
    """Yield each step with its renderer, or with None if the list of its ``each`` is empty.

    Consecutive steps with the same ``each`` are repeated as a group.
    """
    for _, group in groupby(runbook.steps, key=lambda step: step.each.text):
        steps = list(group)
        each = steps[0].each
        if not each:
            yield from ((step, templates) for step in steps)
            continue
        if (match := _EACH.fullmatch(each.text)) is None:
            raise RunbookError(runbook.file, each.line, "each: expected NAME in LIST, for example: node in nodes")
        with templates.errors_at(each):
            items = list(templates.value(Piece(match[2], each.line)))
        if not items:
            yield from ((step, None) for step in steps)
        yield from ((step, templates.with_values({match[1]: item})) for item in items for step in steps)


def _fill_step(
    written: WrittenStep, templates: Templates, id: str, earlier: Sequence[str], *, all_steps: bool
) -> FilledStep | None:
    """Return the filled-in step, or None if it is already known that the step would be skipped.

    *earlier* has the ID of each preceding step, or an empty string for a step that was left out.
    """
    when: list[Condition] = []
    follows = next((earlier[-_STEPS_BACK[item.text]] for item in written.when if item.text in _STEPS_BACK), None)
    for piece in (item for item in written.when if item.text not in _STEPS_BACK):
        value = _evaluate(piece, templates)
        when += value.conditions if isinstance(value, ConditionSet) else ()
        with templates.errors_at(piece):
            if not value and not all_steps:
                return None
    if follows == "" and not all_steps:
        return None
    step = FilledStep(
        id=id,
        title=templates.text(written.title),
        prose=_prose(written.prose, templates),
        follows=follows or "",
        when=tuple(map(for_step_selection, when)),
        before=tuple(_conditions(written.before, templates)),
        ask=templates.text(_with_program(written.ask)),
        human=templates.text(_with_program(written.human)),
        pvefleet=tuple(
            _pvefleet_command(written.pvefleet, line, templates)
            for line in templates.lines(written.pvefleet, "pvefleet")
        ),
        native=tuple(
            _native_command(written.native, line, templates) for line in templates.lines(written.native, "native")
        ),
        after=tuple(_conditions(written.after, templates)),
        within=written.within,
        lab=tuple(templates.lines(written.lab, "native")),
        expect=templates.text(_with_program(written.expect)).strip(),
        otherwise=templates.text(_with_program(written.otherwise)).strip(),
    )
    # If the step's pvefleet commands render to nothing, the native commands that they replace must not run instead.
    return replace(step, native=()) if written.pvefleet and not step.pvefleet else step


def _with_program(piece: Piece) -> Piece:
    """Return a template whose ``pvefleet`` commands start with the name that the program was started with."""
    return replace(piece, text=with_program_name(piece.text))


def _prose(pieces: tuple[Piece, ...], templates: Templates) -> tuple[str, ...]:
    return tuple(text for piece in pieces if (text := templates.text(_with_program(piece)).rstrip()).strip("-> "))


def _evaluate(piece: Piece, templates: Templates) -> Any:
    """Return the conditions that an item names, or otherwise the value of its expression."""
    if (match := CHECK.fullmatch(piece.text)) is None:
        return templates.value(piece)
    line = Piece(with_plain_prompt(templates.file, match["command"], piece.line), piece.line)
    test = _native_command(piece, templates.text(line, "native").strip(), templates)
    words = templates.text(piece.description or Piece(match["words"], piece.line))
    if not match["result"]:
        return ConditionSet((Condition(words, test),))
    with templates.errors_at(piece):
        check = parse_check(match, test.line, lambda text: templates.text(Piece(text, piece.line), "output"))
    return ConditionSet((Condition(words, replace(test, line=shell_test(check)), (check,)),))


def _conditions(pieces: tuple[Piece, ...], templates: Templates) -> Iterator[Condition]:
    for piece in pieces:
        value = _evaluate(piece, templates)
        if isinstance(value, ConditionSet):
            yield from value.conditions
        elif type(value) is not Undefined:  # `quorum(node) if ceph` is Undefined on a cluster without Ceph.
            with templates.errors_at(piece):
                raise ValueError(
                    f"{value!s:.40} is not a condition: use one of {', '.join(CONDITION_NAMES)}, or write a test"
                )


def _pvefleet_command(piece: Piece, line: str, templates: Templates) -> tuple[str, ...]:
    with templates.errors_at(piece):
        program, *arguments = shlex.split(line, comments=True)
        if program not in PROGRAMS or not arguments:
            raise ValueError(f"an sh block contains only pvefleet commands; use a console block for: {line}")
    return tuple(arguments)


def _native_command(piece: Piece, line: str, templates: Templates) -> NativeCommand:
    match = NATIVE_LINE.fullmatch(line)
    if match is None:
        message = f"a native command must start with its node, as in 'pve01# uptime': {line}"
        raise RunbookError(templates.file, piece.line, message)
    keys: dict[str, str] = {node.pve: node.name for node in templates.values["nodes"]}
    return NativeCommand(keys.get(match[1], match[1]), match[1], match[2])
