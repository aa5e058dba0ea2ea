"""What the tool offers to those who use it, a line for each promise: a version that lacks a line has broken it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from invoke.parser.argument import Argument

import parsers
import tasks as on_a_node
from fabfile import ns as from_a_workstation
from pvefleet.app.registry import PROCEDURES
from pvefleet.cluster.run import RunState
from pvefleet.core.errors import ExitCode
from pvefleet.engine.state_machine import Phase
from pvefleet.facts.section import all_sections
from pvefleet.findings.catalogue import CATALOGUE
from tests.parsers.cases import valid_cases
from tests.released.monitoring import alert_fields, metrics
from tests.released.python_api import python_names

Schema = dict[str, Any]


def schemas() -> dict[str, str]:
    """Return the schema of each JSON document, as docs/schemas has it."""
    # Runs are taken up with the oldest libraries too, and those that write the documents are not among them.
    from docs.generate import REPORTS, schema

    return {name: schema(name) for name in REPORTS}


def names() -> Iterator[str]:
    """Yield what scripts, waivers, recordings and journals hold."""
    yield from (f"exit code {one.value}: {one.name}" for one in ExitCode)
    yield from (f"finding {one.code}" for one in CATALOGUE)
    yield from (f"procedure {name}" for name in PROCEDURES)
    yield from (f"section {name}" for name in all_sections().values())
    yield from (f"state of a run {name}" for name in RunState)
    yield from (f"phase of a step {name}" for name in Phase)


def tasks() -> Iterator[str]:
    """Yield every task with the arguments that are given by their place, and each of its options with its type."""
    for program, collection in {"fab": from_a_workstation, "inv": on_a_node.ns}.items():
        for task, also in collection.task_names.items():
            arguments = collection[task].get_arguments()
            places = [one for one in arguments if one.positional]
            # A word that may be left out was perhaps none before.
            for some in (places, [one for one in places if one.value is None]):
                typed = "".join(f" {one.name.upper()}" for one in some)
                yield from (f"{program} {name}{typed}" for name in (task, *also))
            yield from (f"{task} --{name}: {one.kind.__name__}" for one in arguments for name in _names(one))


def _names(argument: Argument) -> tuple[str, ...]:
    # Invoke knows --no-NAME for what is on unless it is said.
    off = (f"no-{argument.name}",) if argument.kind is bool and argument.default is True else ()
    return (*argument.names, *off)


def parser_keys() -> Iterator[str]:
    """Yield every parser that can ``read`` and ``parse``, and the keys that the latter gives for all golden outputs."""
    yield from (name for name in parsers.names() if callable(parsers.get(name).read))
    for case in valid_cases():
        yield from _keys(case.module.parse(case.text, quiet=True), case.parser)


def _keys(value: Any, where: str) -> Iterator[str]:
    for item in value if isinstance(value, list) else ():
        yield from _keys(item, where)
    for key, item in value.items() if isinstance(value, dict) else ():
        yield f"{where}.{key}"
        yield from _keys(item, f"{where}.{key}")


def document_keys(document: Schema) -> Iterator[str]:
    """Yield what the schema of a document promises: its keys, which are always there, their types and values."""

    def look(part: Schema, where: str, inside: tuple[str, ...]) -> Iterator[str]:
        if name := part.get("$ref", ""):
            if name not in inside:
                yield from look(document["$defs"][name.rpartition("/")[2]], where, (*inside, name))
            return
        for one in part.get("anyOf", ()):
            yield from look(one, where, inside)
        if kind := part.get("type"):
            yield f"{where}: {kind}"
        if kind == "number":
            # Whoever expects a whole number can take it as before.
            yield f"{where}: integer"
        for value in (*part.get("enum", ()), *([part["const"]] if "const" in part else [])):
            yield f"{where} = {value}"
        yield from (f"{where}.{key} is always there" for key in part.get("required", ()))
        for key, one in part.get("properties", {}).items():
            yield from look(one, f"{where}.{key}", inside)
        for at, one in enumerate(part.get("prefixItems", ())):
            yield from look(one, f"{where}[{at}]", inside)
        for key in ("items", "additionalProperties"):
            if isinstance(part.get(key), dict):
                yield from look(part[key], f"{where}[]", inside)

    return look(document, "", ())


LINES = {
    "names": names,
    "tasks": tasks,
    "parsers": parser_keys,
    "python": python_names,
    "metrics": metrics,
    "webhook": alert_fields,
}
"""By the file that keeps them."""
