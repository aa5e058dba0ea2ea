"""Pages: a template of pages/ filled in. Each is one file that asks no server for anything; all text stays text."""

from __future__ import annotations

from importlib.resources import files
from typing import Any

from jinja2 import Environment, FunctionLoader, StrictUndefined

from pvefleet.core.words import duration, span


def page(template: str, **values: Any) -> str:
    """Return the page that a template makes of *values*."""
    pages = files("pvefleet.views") / "pages"
    environment = Environment(
        loader=FunctionLoader(lambda name: (pages / name).read_text(encoding="utf-8")),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
    )
    environment.filters |= {"span": span, "duration": duration}
    return environment.get_template(template).render(values)
