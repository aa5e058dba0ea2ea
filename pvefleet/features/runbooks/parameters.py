"""Resolve a runbook's parameters: from ``--set``, otherwise from the subjects of findings, otherwise from defaults."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import listed
from pvefleet.core.node_name import same_host, unknown_node_hint
from pvefleet.core.task_call import TaskCall
from pvefleet.features.runbooks.filled import Setting
from pvefleet.features.runbooks.runbook import Parameter, ParameterKind, Piece, Runbook
from pvefleet.features.runbooks.site_values import SiteValue
from pvefleet.features.runbooks.templates import Templates
from pvefleet.features.runbooks.values import GuestValue, JobValue, NodeValue, VolumeValue

_VALUE_LISTS = {
    ParameterKind.NODE: "nodes",
    ParameterKind.GUEST: "guests",
    ParameterKind.JOB: "jobs",
    ParameterKind.SITE: "other_sites",
}


@dataclass(frozen=True, slots=True)
class ResolvedParameters:
    """The resolved parameters, and a renderer whose values include them.

    *choices* has the candidates for each unset parameter for which the findings name more than one subject.
    """

    templates: Templates
    settings: tuple[Setting, ...]
    choices: Mapping[str, tuple[str, ...]]


def parse_settings(arguments: Sequence[str]) -> dict[str, str]:
    """Parse the ``NAME=VALUE`` arguments of ``--set``."""
    pairs = [text.partition("=") for text in arguments]
    for name, _, value in pairs:
        if not (name and value):
            raise UsageError(f"--set expects NAME=VALUE, not {name or value!r}", hint="for example: --set node=pve02")
    return {name: value for name, _, value in pairs}


def resolve_parameters(
    runbook: Runbook,
    templates: Templates,
    given: Mapping[str, str],
    findings: Sequence[Finding] = (),
    *,
    rehearsing: bool = False,
) -> ResolvedParameters:
    """Resolve every parameter. A parameter without a value gets its name in capitals as a placeholder."""
    names = [parameter.name for parameter in runbook.parameters]
    for name in sorted(given.keys() - set(names)):
        hint = f"its parameters are: {', '.join(names)}" if names else "this runbook has no parameters"
        raise UsageError(f"runbook {runbook.name} has no parameter {name}", hint=hint)
    settings, choices = [], {}
    for parameter in runbook.parameters:
        text = given.get(parameter.name) or (templates.text(parameter.rehearse, "plain").strip() if rehearsing else "")
        subjects = () if text else _subjects(parameter, templates.values, findings)
        if len(subjects) > 1:
            choices[parameter.name] = subjects
        elif not text:
            text = subjects[0] if subjects else templates.text(parameter.default, "plain").strip()
        value = _converter(parameter, templates.values)(text) if text else None
        if text and value is None and parameter.name in given:
            raise _invalid_value_error(parameter, text, templates.values)
        settings.append(Setting(parameter.name, parameter.about, "" if value is None else str(value)))
        templates = templates.with_values(
            {parameter.name: placeholder_for(parameter, templates.values) if value is None else value}
        )
    for name, expression in runbook.values:
        templates = templates.with_values({name: _named_value(expression, templates)})
    return ResolvedParameters(templates, tuple(settings), choices)


def _named_value(expression: Piece, templates: Templates) -> Any:
    """Evaluate a named value. Filters return iterators, which would be empty at their second use."""
    value = templates.value(expression)
    with templates.errors_at(expression):
        return list(value) if isinstance(value, Iterator) else value


def require_all_parameters(runbook: Runbook, resolved: ResolvedParameters) -> None:
    """Raise UsageError if a parameter has no value."""
    for setting in resolved.settings:
        # A pasted placeholder would select the guests of a page that is printed in advance.
        if not setting.value or (runbook.site_parameter and setting.value == setting.name.upper()):
            choices = resolved.choices.get(setting.name, ())
            raise UsageError(
                f"runbook {runbook.name} requires the parameter {setting.name} ({setting.about})"
                + (f": one of {listed(choices)}" if choices else ""),
                hint=f"add --set {setting.name}={choices[0] if choices else setting.name.upper()}",
            )


def _subjects(parameter: Parameter, values: Mapping[str, Any], findings: Sequence[Finding]) -> tuple[str, ...]:
    """Return the valid subjects of the findings for the first of the parameter's codes that has any."""
    convert = _converter(parameter, values)
    for code in parameter.codes:
        subjects = [finding.subject for finding in findings if finding.code.startswith(code)]
        if parameter.kind is ParameterKind.GUEST:
            # The subject of a snapshot finding is 100/NAME.
            subjects = [subject.partition("/")[0] for subject in subjects]
        if valid := tuple(dict.fromkeys(subject for subject in subjects if convert(subject) is not None)):
            return valid
    return ()


def _converter(parameter: Parameter, values: Mapping[str, Any]) -> Callable[[str], Any]:
    """Return a function that converts a text to a value of the parameter's kind, or to None if the text is invalid."""

    @cache
    def by_text() -> dict[str, Any]:
        if parameter.kind is ParameterKind.RESTORABLE_GUEST:
            return {guest.id: guest for guest in reversed((*values["guests"], *values["deleted_guests"]))}
        return {str(candidate): candidate for candidate in reversed(list(values[_VALUE_LISTS[parameter.kind]]))}

    def convert(text: str) -> Any:
        if parameter.kind is ParameterKind.TEXT:
            return text
        if parameter.kind is ParameterKind.NETWORK_STORAGE:
            return None if text in values["other_storages"] else text
        if parameter.kind is ParameterKind.NUMBER:
            return int(text) if text.isascii() and text.isdecimal() else None
        if text in by_text():
            return by_text()[text]
        nodes = (candidate for candidate in reversed(by_text().values()) if isinstance(candidate, NodeValue))
        return next((node for node in nodes if same_host(text, node.pve)), None)

    return convert


def _invalid_value_error(parameter: Parameter, text: str, values: Mapping[str, Any]) -> UsageError:
    if parameter.kind is ParameterKind.NETWORK_STORAGE:
        message = f"--set {parameter.name}={text}: {text} is not a network share, so this runbook does not apply"
        return UsageError(message, hint=pvefleet_step("check the storages", TaskCall("cluster.check --only STO")))
    if parameter.kind is ParameterKind.RESTORABLE_GUEST:
        message = f"--set {parameter.name}={text}: found neither a guest with this VMID nor a backup of one"
        return UsageError(
            message,
            hint=pvefleet_step("check that the backup storage is online", TaskCall("cluster.check --only STO")),
        )
    if parameter.kind is ParameterKind.SITE and text == values["cluster"]:
        message = f"--set {parameter.name}={text}: the runbook must run on the standby, not on {text} itself"
        return UsageError(message, hint="select the standby with -H @STANDBY")
    valid = [str(value) for value in values.get(_VALUE_LISTS.get(parameter.kind, ""), ())]
    hint = (
        unknown_node_hint(text, valid)
        if parameter.kind is ParameterKind.NODE
        else valid and f"valid values: {listed(valid)}"
    )
    problem = "not a number" if parameter.kind is ParameterKind.NUMBER else f"no such {parameter.kind} was found"
    return UsageError(f"--set {parameter.name}={text}: {problem}", hint=hint or "")


def placeholder_for(parameter: Parameter, values: Mapping[str, Any]) -> Any:
    """Return the placeholder for a parameter whose value is not known yet."""
    name = parameter.name.upper()

    def node(called: str) -> NodeValue:
        links = {link: f"{called}_ADDRESS_{link}" for link in values["links"]}
        return NodeValue(called, called, links=links, others=list(values["nodes"]))

    def guest(called: str) -> GuestValue:
        return GuestValue(called, node("NODE"), storage="STORAGE", datasets=("DATASET",))

    match parameter.kind:
        case ParameterKind.NODE:
            return node(name)
        case ParameterKind.GUEST | ParameterKind.RESTORABLE_GUEST:
            return guest(name)
        case ParameterKind.JOB:
            job = JobValue(name, guest("GUEST"), node("TARGET"))
            job.guest.volumes.append(VolumeValue(job.target, "POOL", "VOLUME"))
            return job
        case ParameterKind.SITE:
            return SiteValue(name, addresses=(f"{name}_ADDRESS",))
    return name
