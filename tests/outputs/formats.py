"""Compare the format of an emulated answer with that of the answers from real programs."""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from tests.outputs.case import FAILING, ROWS, all_cases, run_case

_JSON_START = re.compile(r"^[^\n]*?(?=[{\[]\s*[\"{\]])", re.MULTILINE)
_JOURNAL_MESSAGE = re.compile(r"^(\d+\.\d+ \S+ )\S+: .*", re.MULTILINE)


def _json_formats(value: object, path: str) -> Iterator[str]:
    if isinstance(value, dict):
        for key, member in value.items():
            yield from _json_formats(member, f"{path}.{key}")
    elif isinstance(value, list):
        for item in value:
            yield from _json_formats(item, f"{path}[]")
    elif value is not None:
        yield f"{path}: {'number' if type(value) in (int, float) else type(value).__name__}"


def formats_of(answer: str) -> set[str]:
    """Return the layout of each line, and the path and type of each JSON value.

    A layout has an x for each value or comma-separated list. It keeps tabs, and whether the line is indented or padded.
    """
    formats = set()
    while start := _JSON_START.search(answer):
        try:
            document, end = json.JSONDecoder().raw_decode(answer, start.end())
        except ValueError:
            break
        formats.update(_json_formats(document, ""))
        answer = f"{answer[: start.end()].rstrip(' ')}{answer[end:]}"
    for line in _JOURNAL_MESSAGE.sub(r"\1message", answer).splitlines():
        formats.add(re.sub(r" +", " ", re.sub(r"\S+", "x", re.sub(r",[^\t]*", "", line))))
    return formats - {""}


def real_formats(directory: Path) -> dict[str, set[str]]:
    """Return the formats of each source that has a case with rows. Failing cases are left out."""
    formats, with_rows = defaultdict(set), set()
    for number, (reader, case) in enumerate(all_cases()):
        if case.kind != FAILING:
            (directory / str(number)).mkdir()
            for source, answer in run_case(reader, case, directory / str(number))[1].answered.items():
                formats[source] |= formats_of(answer.stdout.decode())
                with_rows |= {source} if case.kind == ROWS else set()
    # The test server's certificate has shorter names than that of a node.
    formats["certificate-served"] |= formats["certificates"]
    return {source: formats[source] for source in with_rows}
