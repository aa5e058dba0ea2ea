"""A runbook's Markdown, for where there is no markup: terminals, journals, pages."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache

from markdown_it import MarkdownIt


@cache
def markdown() -> MarkdownIt:
    """Return the parser of what was filled in. HTML in it stays text, and no picture is fetched."""
    return MarkdownIt("commonmark", {"html": False}).enable("table").disable("image")


def spans(text: str) -> Iterator[tuple[str, bool]]:
    """Yield the parts of a line, and of each whether it is code. A link has its address behind it."""
    address = ""
    for token in (part for line in markdown().parseInline(text) for part in line.children or ()):
        if token.type == "link_open":
            address = "" if token.markup == "autolink" else f" ({token.attrs['href']})"
        yield address if token.type == "link_close" else token.content, token.type == "code_inline"


def plain(text: str) -> str:
    """Return a line without its markup."""
    return "".join(part for part, _ in spans(text))
