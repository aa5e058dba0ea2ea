"""List the interface that the manual shows, and the names in stored files, one line per guarantee."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from invoke.parser.argument import Argument

import parsers
import tasks as on_a_node
from fabfile import ns as from_a_workstation
from pvefleet.core.errors import ExitCode
from pvefleet.core.findings.catalogue import CATALOGUE
from pvefleet.engine.reports.runs import RunState
from pvefleet.engine.state_machine import Phase
from pvefleet.facts.replay.older_outputs import POOLS_OF_PAUSED_VMS, UPGRADED_SERVICES
from pvefleet.facts.section import all_sections
from tests.parsers.cases import valid_cases
from tests.released.monitoring import alert_fields, metrics
from tests.released.python_api import python_names
from tests.support.procedures import PROCEDURES

Schema = dict[str, Any]
_FOR_DEVELOPERS = ("bench", "lab")


def schemas() -> dict[str, str]:
    """Return the schema of each JSON document, as docs/schemas has it."""
    # The resume tests also run with the oldest supported libraries, where the generator's dependencies are missing.
    from docs.generate import REPORTS, schema

    return {name: schema(name) for name in REPORTS}


def names() -> Iterator[str]:
    """Yield the exit codes and finding codes."""
    yield from (f"exit code {code.value}" for code in ExitCode)
    yield from (f"finding {kind.code}" for kind in CATALOGUE)


def stored_names() -> Iterator[str]:
    """Yield the names that recordings and journals can contain. The stored fixtures do not have all of them."""
    yield from (f"procedure {name}" for name in PROCEDURES)
    yield from (f"section {name}" for name in (*all_sections(), POOLS_OF_PAUSED_VMS, UPGRADED_SERVICES))
    yield from (f"state of a run {name}" for name in RunState)
    yield from (f"phase of a step {name}" for name in Phase)


def tasks() -> Iterator[str]:
    """Yield every task for operators with its positional arguments, and each of its options with its type."""
    for program, collection in {"fab": from_a_workstation, "inv": on_a_node.ns}.items():
        for task in collection.task_names:
            if task.partition(".")[0] in _FOR_DEVELOPERS:
                continue
            arguments = collection[task].get_arguments()
            positional = [argument for argument in arguments if argument.positional]
            required = [argument for argument in positional if argument.value is None]
            # The line without the optional arguments stays valid when a task gets another one.
            for variant in (positional, required):
                yield " ".join((program, task, *(argument.name.upper() for argument in variant)))
            for argument in arguments:
                if argument not in required or argument.name == "node":
                    yield from (f"{task} --{name}: {argument.kind.__name__}" for name in _option_names(argument))


def _option_names(argument: Argument) -> tuple[str, ...]:
    # Invoke adds --no-NAME for a flag that defaults to true.
    off = (f"no-{argument.name}",) if argument.kind is bool and argument.default is True else ()
    return (*argument.names, *off)


def parser_keys() -> Iterator[str]:
    """Yield the name of every parser, and the keys that its ``parse`` function returns for the golden outputs."""
    yield from (name for name in parsers.names() if callable(parsers.get(name).read))
    for case in valid_cases():
        yield from _keys(case.module.parse(case.text, quiet=True), case.parser)


def _keys(value: Any, path: str) -> Iterator[str]:
    for item in value if isinstance(value, list) else ():
        yield from _keys(item, path)
    for key, item in value.items() if isinstance(value, dict) else ():
        yield f"{path}.{key}"
        yield from _keys(item, f"{path}.{key}")


def document_keys(document: Schema) -> Iterator[str]:
    """Yield the guarantees of a JSON schema: its keys, their types and values, and which keys are required."""

    def walk(part: Schema, path: str, visited_refs: tuple[str, ...]) -> Iterator[str]:
        if name := part.get("$ref", ""):
            if name not in visited_refs:
                yield from walk(document["$defs"][name.rpartition("/")[2]], path, (*visited_refs, name))
            return
        for subschema in part.get("anyOf", ()):
            yield from walk(subschema, path, visited_refs)
        if kind := part.get("type"):
            yield f"{path}: {kind}"
        if kind == "number":
            # An integer is also a number, so widening the type to number is compatible.
            yield f"{path}: integer"
        for value in (*part.get("enum", ()), *([part["const"]] if "const" in part else [])):
            yield f"{path} = {value}"
        yield from (f"{path}.{key} is always there" for key in part.get("required", ()))
        for key, subschema in part.get("properties", {}).items():
            yield from walk(subschema, f"{path}.{key}", visited_refs)
        for index, subschema in enumerate(part.get("prefixItems", ())):
            yield from walk(subschema, f"{path}[{index}]", visited_refs)
        for key in ("items", "additionalProperties"):
            if isinstance(part.get(key), dict):
                yield from walk(part[key], f"{path}[]", visited_refs)

    return walk(document, "", ())


LINES = {
    "names": names,
    "stored-names": stored_names,
    "tasks": tasks,
    "parsers": parser_keys,
    "python": python_names,
    "metrics": metrics,
    "webhook": alert_fields,
}
"""The function that generates each list, keyed by the stem of the file that stores the list."""
