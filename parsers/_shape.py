"""The jc interface of a parser: results as plain lists and dictionaries, and the metadata that jc expects."""

from __future__ import annotations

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


def as_object(record: Any, raw: bool) -> dict[str, Any]:
    """Return one record as the result of a parser's ``parse``."""
    return dict(shape(record, raw))


def as_rows(records: Any, raw: bool) -> list[dict[str, Any]]:
    """Return a sequence of records as the result of a parser's ``parse``."""
    return list(shape(records, raw))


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
