"""HTML pages, rendered from the templates in pages/. Each page is one self-contained file, and all data is escaped."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from importlib.resources import files
from itertools import pairwise
from typing import Any

from jinja2 import Environment, FunctionLoader, StrictUndefined
from rich.text import Text

from pvefleet.cli.views.cluster_selection import with_selection_in
from pvefleet.cli.views.finding_groups import group_findings
from pvefleet.core.advice import fix_parts
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import duration
from pvefleet.core.release import VERSION


def page(template: str, **values: Any) -> str:
    """Render *template* with *values*."""
    pages = files("pvefleet.cli.views") / "pages"
    environment = Environment(
        loader=FunctionLoader(lambda name: (pages / name).read_text(encoding="utf-8")),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
    )
    environment.filters |= {
        "duration": duration,
        "fix_parts": lambda fix: fix_parts(with_selection_in(fix)),
        "grouped": _grouped,
        "styled_parts": _styled_parts,
    }
    return environment.get_template(template).render(values, version=VERSION)


def _grouped(findings: Sequence[Finding]) -> list[Finding]:
    """Merge similar findings, as the terminal does."""
    return [group.finding for group in group_findings(findings)]


def _styled_parts(text: Text) -> Iterator[tuple[str, str]]:
    """Yield the parts of a terminal text with their styles. The pages use the style names as CSS classes."""
    edges = sorted({0, len(text), *(edge for span in text.spans for edge in (span.start, span.end))})
    for start, end in pairwise(edges):
        styles = [text.style, *(span.style for span in text.spans if span.start <= start < span.end)]
        yield text.plain[start:end], str(styles[-1])
