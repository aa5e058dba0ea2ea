"""A feature reads no section of the kernel. It asks the model instead."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

import pytest

from pvefleet.facts.section import Section

FEATURES = Path(__file__).parents[2] / "pvefleet/features"


def foreign_reads(source: str) -> Iterator[int]:
    """Yield the lines that read a section of ``pvefleet.facts``."""
    nodes = list(ast.walk(ast.parse(source)))
    foreign = {
        alias.asname or alias.name
        for node in nodes
        if isinstance(node, ast.ImportFrom) and node.module and node.module.startswith("pvefleet.facts.")
        for alias in node.names
        if alias.name.isupper() and isinstance(getattr(import_module(node.module), alias.name), Section)
    }
    for node in nodes:
        if (key := key_of(node)) and ast.unparse(key) in foreign:
            yield key.lineno


def key_of(node: ast.AST) -> ast.expr | None:
    """Return the X of ``a[X]``, ``a.get(X)``, ``a.has(X)`` or ``X in a.sections``."""
    if isinstance(node, ast.Subscript):
        return node.slice
    if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr in ("get", "has"):
        return node.args[0] if node.args else None
    if isinstance(node, ast.Compare) and ast.unparse(node.comparators[0]).endswith(".sections"):
        return node.left
    return None


@pytest.mark.parametrize(
    ("expression", "is_found"),
    [
        ("node[HA]", True),
        ("node.get(HA)", True),
        ("node.has(HA)", True),
        ("HA in node.sections", True),
        ("fleet.facts(HA)", False),
    ],
)
def test_the_search_finds_each_form_of_a_read(expression: str, is_found: bool) -> None:
    assert bool(list(foreign_reads(f"from pvefleet.facts.pve.ha import HA\n{expression}"))) is is_found


@pytest.mark.slow
def test_no_feature_reads_a_shared_section() -> None:
    paths = (path.relative_to(FEATURES) for path in FEATURES.glob("*/**/*.py"))
    found = [f"{path}:{line}" for path in paths for line in foreign_reads((FEATURES / path).read_text())]

    assert found == [], "ask the model"
