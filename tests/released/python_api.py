"""List the names and signatures of ``pvefleet.api`` and ``pvefleet.parsers``, one line per guarantee to callers."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterator
from dataclasses import fields, is_dataclass
from enum import Enum
from typing import Any

from pvefleet import api, parsers
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World


def python_names() -> Iterator[str]:
    for name in api.__all__:
        yield from _describe(f"api.{name}", getattr(api, name))
    yield from (f"api.Cluster.{name}" for name in vars(api.Cluster(fleet_of(World(1)))) if not name.startswith("_"))
    yield from _describe("parsers.names", parsers.names)
    yield from _describe("parsers.errors.ParseError", parsers.errors.ParseError)
    for parser in parsers.names():
        module = getattr(parsers, parser)
        for name, value in vars(module).items():
            is_record = inspect.isclass(value) and value.__module__ == module.__name__ and not name.startswith("_")
            if is_record or name in ("read", "parse"):
                yield from _describe(f"parsers.{parser}.{name}", value)


def _describe(name: str, value: Any) -> Iterator[str]:
    if inspect.isfunction(value):
        yield from signature_lines(name, value)
        return
    yield f"{name} = {value.value!r}" if isinstance(value, Enum) else name
    if not inspect.isclass(value):
        return
    if issubclass(value, api.PvefleetError):
        yield f"{name} is a PvefleetError"
    if is_dataclass(value):
        yield from (f"{name}.{field.name}" for field in fields(value) if not field.name.startswith("_"))
    for attribute, member in (value.__members__ if issubclass(value, Enum) else vars(value)).items():
        if not attribute.startswith("_"):
            yield from _describe(f"{name}.{attribute}", member)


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
