"""Parse YAML front matter. Every scalar stays text, so that ``no`` and ``10:30`` mean what they say."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any

import yaml

from pvefleet.features.runbooks.runbook import RunbookError

_ADVICE = "Quote a value that starts with {, * or &, or that contains a colon. TOML belongs between lines of +++"


class _Loader(yaml.BaseLoader):
    """PyYAML drops the first of two equal keys, and its aliases let a file of 100 kB stand for 800 MB of text."""

    def get_event(self) -> Any:
        event = super().get_event()  # type: ignore[no-untyped-call]
        if getattr(event, "anchor", None):
            raise yaml.MarkedYAMLError(problem="an anchor or alias is not supported", problem_mark=event.start_mark)
        return event

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> dict[Hashable, Any]:
        table = super().construct_mapping(node, deep)
        seen = set()
        for key, _ in node.value:
            if (name := self.construct_scalar(key)) in seen:
                problem, advice = f"the key {name} occurs twice", "Remove one of them"
                raise yaml.MarkedYAMLError(problem=problem, problem_mark=key.start_mark, note=advice)
            seen.add(name)
        return table

    def construct_scalar(self, node: Any) -> str:
        return super().construct_scalar(node).strip()


def parse_yaml(file: str, content: str) -> dict[str, Any]:
    """Return the table in *content*, whose lines are numbered as in *file*. Raise RunbookError if it is invalid."""
    try:
        table = yaml.load(content, _Loader)
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 1
        raise _invalid(file, line, f"{error.problem}. {error.note or _ADVICE}") from error
    except yaml.reader.ReaderError as error:
        raise _invalid(file, content.count("\n", 0, error.position) + 1, error.reason) from error
    except RecursionError as error:
        raise _invalid(file, 1, "it is nested too deeply") from error
    except (ValueError, OverflowError) as error:
        raise _invalid(file, 1, "an escape sequence is out of range") from error
    if not isinstance(table, dict):
        raise _invalid(file, 1, "expected lines of the form KEY: VALUE. TOML belongs between lines of +++")
    return table


def _invalid(file: str, line: int, problem: str) -> RunbookError:
    return RunbookError(file, line, f"the front matter is not valid YAML: {problem}")
