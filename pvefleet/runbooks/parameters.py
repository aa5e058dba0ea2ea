"""The values of a runbook's parameters: what is set, else what the findings are about, else their defaults."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import listed
from pvefleet.core.node_name import hint_at, same_host
from pvefleet.core.program import PROGRAM
from pvefleet.runbooks.filled import Setting
from pvefleet.runbooks.runbook import Parameter, ParameterKind, Runbook
from pvefleet.runbooks.templates import Templates
from pvefleet.runbooks.values import GuestValue, JobValue, NodeValue

_AMONG = {ParameterKind.NODE: "nodes", ParameterKind.GUEST: "guests", ParameterKind.JOB: "jobs"}


@dataclass(frozen=True, slots=True)
class Resolved:
    """The templates with the parameters among their values; *choices* are subjects of which nobody has named one."""

    templates: Templates
    settings: tuple[Setting, ...]
    choices: Mapping[str, tuple[str, ...]]


def read_settings(typed: Sequence[str]) -> dict[str, str]:
    """Return what the values of ``--set`` say."""
    pairs = [text.partition("=") for text in typed]
    for name, _, value in pairs:
        if not (name and value):
            raise UsageError(f"--set expects NAME=VALUE, not {name or value!r}", hint="for example: --set node=pve02")
    return {name: value for name, _, value in pairs}


def resolve(
    runbook: Runbook,
    templates: Templates,
    given: Mapping[str, str],
    findings: Sequence[Finding] = (),
    *,
    rehearsing: bool = False,
) -> Resolved:
    """Return every parameter's value; where there is none, its name in capitals stands in."""
    names = [one.name for one in runbook.parameters]
    for name in sorted(given.keys() - set(names)):
        hint = f"its parameters are: {', '.join(names)}" if names else "this runbook has no parameters"
        raise UsageError(f"runbook {runbook.name} has no parameter {name}", hint=hint)
    settings, choices = [], {}
    for one in runbook.parameters:
        text = given.get(one.name) or (templates.text(one.rehearse, "plain").strip() if rehearsing else "")
        subjects = () if text else _subjects(one, templates.values, findings)
        if len(subjects) > 1:
            choices[one.name] = subjects
        elif not text:
            text = subjects[0] if subjects else templates.text(one.default, "plain").strip()
        value = _value(one, text, templates.values) if text else None
        if text and value is None and one.name in given:
            raise _unknown(one, text, templates.values)
        settings.append(Setting(one.name, one.about, "" if value is None else str(value)))
        templates = templates.plus({one.name: stand_in(one, templates.values) if value is None else value})
    return Resolved(templates, tuple(settings), choices)


def require_all(runbook: Runbook, resolved: Resolved) -> None:
    """Raise UsageError where a parameter has no value."""
    for one in resolved.settings:
        if not one.value:
            choices = resolved.choices.get(one.name, ())
            raise UsageError(
                f"runbook {runbook.name} requires the parameter {one.name} ({one.about})"
                + (f": one of {listed(choices)}" if choices else ""),
                hint=f"add --set {one.name}={choices[0] if choices else one.name.upper()}",
            )


def _subjects(parameter: Parameter, values: Mapping[str, Any], findings: Sequence[Finding]) -> tuple[str, ...]:
    """Return what the findings are about that have the first of its codes which occurs."""
    for code in parameter.codes:
        found = [one.subject for one in findings if one.code.startswith(code)]
        if parameter.kind is ParameterKind.GUEST:
            # That of a snapshot is 100/NAME.
            found = [one.partition("/")[0] for one in found]
        if fit := tuple(dict.fromkeys(one for one in found if _value(parameter, one, values) is not None)):
            return fit
    return ()


def _value(parameter: Parameter, text: str, values: Mapping[str, Any]) -> Any:
    """Return what a text stands for; None where it is no such thing."""
    if parameter.kind is ParameterKind.TEXT:
        return text
    if parameter.kind is ParameterKind.NETWORK_STORAGE:
        return None if text in values["other_storages"] else text
    if parameter.kind is ParameterKind.NUMBER:
        return int(text) if text.isascii() and text.isdecimal() else None
    among = values[_AMONG[parameter.kind]]
    nearly = (one for one in among if isinstance(one, NodeValue) and same_host(text, one.pve))
    return next((one for one in among if str(one) == text), next(nearly, None))


def _unknown(parameter: Parameter, text: str, values: Mapping[str, Any]) -> UsageError:
    if parameter.kind is ParameterKind.NETWORK_STORAGE:
        message = f"--set {parameter.name}={text}: {text} is not a network share, so this runbook does not apply"
        return UsageError(message, hint=f"check the storages: {PROGRAM} cluster.check --only STO")
    there = [str(one) for one in values.get(_AMONG.get(parameter.kind, ""), ())]
    hint = hint_at(text, there) if parameter.kind is ParameterKind.NODE else there and f"valid values: {listed(there)}"
    problem = "not a number" if parameter.kind is ParameterKind.NUMBER else f"no such {parameter.kind} was found"
    return UsageError(f"--set {parameter.name}={text}: {problem}", hint=hint or "")


def stand_in(parameter: Parameter, values: Mapping[str, Any]) -> Any:
    """Return what is in the place of a value that nobody knows yet."""
    name = parameter.name.upper()

    def node(called: str) -> NodeValue:
        links = {link: f"{called}_ADDRESS_{link}" for link in values["links"]}
        return NodeValue(called, called, links=links, others=list(values["nodes"]))

    def guest(called: str) -> GuestValue:
        return GuestValue(called, node("NODE"), storage="STORAGE", datasets=("DATASET",))

    match parameter.kind:
        case ParameterKind.NODE:
            return node(name)
        case ParameterKind.GUEST:
            return guest(name)
        case ParameterKind.JOB:
            return JobValue(name, guest("GUEST"), node("TARGET"))
    return name
