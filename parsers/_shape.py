"""The jc interface of a parser: results as plain lists and dictionaries, and the metadata that jc expects."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, fields, is_dataclass
from typing import Any


@dataclass(frozen=True)
class Info:
    """The metadata that jc expects of a parser module. The class has no slots, because jc reads it with ``vars()``.

    Attributes:
        description: one line that names the parsed command or file.
        tags: ``("command",)`` or ``("file",)``.
        magic_commands: the command lines whose output the parser reads.
    """

    description: str
    tags: tuple[str, ...] = ("command",)
    magic_commands: tuple[str, ...] = ()
    version: str = "1.0"
    author: str = "the pvefleet authors"
    author_email: str = ""
    compatible: tuple[str, ...] = ("linux",)


def jc_parser(read: Callable[[str], object]) -> Callable[..., Any]:
    """Return the ``parse`` function of a module whose records come from *read*."""

    def parse(data: str, raw: bool = False, quiet: bool = False) -> Any:  # noqa: ARG001
        """Return the records in *data* as lists and dictionaries, in jc's format."""
        return shape(read(data), raw)

    return parse


def shape(record: Any, raw: bool = False) -> Any:
    """Return *record* as lists, dictionaries and scalars.

    Args:
        record: a dataclass, a tuple, a list, a dictionary, or a scalar.
        raw: return numbers and booleans as strings, like jc's unprocessed output.
    """
    if is_dataclass(record) and not isinstance(record, type):
        return {field.name: shape(getattr(record, field.name), raw) for field in fields(record)}
    if isinstance(record, tuple | list):
        return [shape(item, raw) for item in record]
    if isinstance(record, dict):
        return {key: shape(value, raw) for key, value in record.items()}
    if not raw or record is None or isinstance(record, str):
        return record
    if isinstance(record, bool):
        return "true" if record else "false"
    return str(record)
