"""Convert a runbook's Markdown to plain text for terminals, journals and HTML pages."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache

from markdown_it import MarkdownIt


@cache
def markdown_parser() -> MarkdownIt:
    """Return the Markdown parser for filled-in runbooks. It treats HTML as text and does not load images."""
    return MarkdownIt("commonmark", {"html": False}).enable("table").disable("image")


def spans(text: str) -> Iterator[tuple[str, bool]]:
    """Yield the spans of a line as (text, is_code). A link is followed by its URL."""
    address = ""
    for token in (part for line in markdown_parser().parseInline(text) for part in line.children or ()):
        if token.type == "link_open":
            address = "" if token.markup == "autolink" else f" ({token.attrs['href']})"
        yield address if token.type == "link_close" else token.content, token.type == "code_inline"


def strip_markup(text: str) -> str:
    """Return a line without its markup."""
    return "".join(part for part, _ in spans(text))


def table_cells(text: str) -> list[list[str]]:
    """Return the rows of a table, headings first, or nothing if *text* is not exactly one table."""
    tokens = markdown_parser().parse(text) if "\n" in text else []
    if [token.type for token in tokens if token.level == 0] != ["table_open", "table_close"]:
        return []
    rows: list[list[str]] = []
    for token in tokens:
        if token.type == "tr_open":
            rows.append([])
        elif token.type == "inline":
            rows[-1].append(token.content)
    return rows
