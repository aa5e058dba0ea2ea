"""List the names and signatures that docs/python.md shows, one line per guarantee to callers."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterator
from dataclasses import fields
from operator import attrgetter
from types import SimpleNamespace
from typing import Any

from pvefleet import api, parsers
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World

_FUNCTIONS = (
    *("api.open_inventory", "api.task", "api.mount"),
    *("api.Cluster.run", "api.Cluster.report", "api.Cluster.plan", "api.Cluster.apply"),
    *("parsers.names", "parsers.corosync_quorumtool.read", "parsers.corosync_quorumtool.parse"),
)
_OTHER_NAMES = ("api.PvefleetError", "api.Refused", "parsers.errors.ParseError", "parsers.corosync_quorumtool.info")
_FIELDS = ("confirmation", "exit_code", "findings", "nodes", "reasons", "steps")
_PACKAGE = SimpleNamespace(api=api, parsers=parsers)


def python_names() -> Iterator[str]:
    """Yield the names and signatures."""
    for name in _FUNCTIONS:
        yield from signature_lines(name, attrgetter(name)(_PACKAGE))
    yield from (name for name in _OTHER_NAMES if attrgetter(name)(_PACKAGE))
    cluster = api.Cluster(fleet_of(World(1)))
    yield from (f"api.Cluster.{name}" for name in ("name", "nodes") if hasattr(cluster, name))
    for report in (api.ExecReport, api.PlanReport, api.RunReport):
        yield from (f"api.{report.__name__}.{field.name}" for field in fields(report) if field.name in _FIELDS)
    if issubclass(api.Refused, api.PvefleetError):
        yield "api.Refused is a PvefleetError"


def signature_lines(name: str, function: Callable[..., Any]) -> Iterator[str]:
    """Describe a signature so that a new optional parameter only adds lines, and a breaking change removes one."""
    required = []
    for position, parameter in enumerate(inspect.signature(function).parameters.values()):
        if parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD):
            yield f"{name} takes {parameter.kind.description} arguments"
            continue
        if parameter.kind is not parameter.KEYWORD_ONLY:
            yield f"{name} takes {parameter.name} at position {position}"
        if parameter.kind is not parameter.POSITIONAL_ONLY:
            yield f"{name} takes {parameter.name} as a keyword"
        if parameter.default is parameter.empty:
            required.append(parameter.name)
        else:
            yield f"{name} defaults to {parameter.name}={parameter.default!r}"
    yield f"{name} requires ({', '.join(required)})"
