"""No code turns an unread source into an empty value without naming the fallback."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

PRODUCT = Path(__file__).parents[2] / "pvefleet"
EMPTY = {"()", "[]", "{}", "set()", "frozenset()"}


def unnamed_fallbacks(source: str) -> Iterator[int]:
    """Yield the lines on which ``or`` replaces a missing value, directly or through a variable that nothing tests."""
    for function in (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.FunctionDef)):
        nodes = list(ast.walk(function))
        assignments = (node for node in nodes if isinstance(node, ast.Assign) and is_optional(node.value))
        variables = {ast.unparse(node.targets[0]) for node in assignments}
        variables -= {ast.unparse(node.left) for node in nodes if isinstance(node, ast.Compare)}
        for node in nodes:
            if isinstance(node, ast.BoolOp) and isinstance(node.op, ast.Or) and ast.unparse(node.values[-1]) in EMPTY:
                value = node.values[-2]
                if is_optional(value) or ast.unparse(value) in variables:
                    yield node.lineno


def is_optional(value: ast.expr) -> bool:
    """Return whether *value* is ``or_none``, possibly behind a condition."""
    if isinstance(value, ast.IfExp):
        return is_optional(value.body)
    if isinstance(value, ast.BoolOp):
        return is_optional(value.values[-1])
    return isinstance(value, ast.Attribute) and value.attr == "or_none"


@pytest.mark.parametrize(
    ("body", "is_found"),
    [
        ("return seen.or_none or ()", True),
        ("return (node and node[HA].files.or_none) or {}", True),
        ("jobs = seen.or_none if seen else None; return jobs or ()", True),
        ("jobs = seen.or_none; return jobs is None, jobs or ()", False),
        ("return seen.or_else(())", False),
    ],
)
def test_the_search_finds_only_unnamed_fallbacks(body: str, is_found: bool) -> None:
    assert bool(list(unnamed_fallbacks(f"def f(): {body}"))) is is_found


@pytest.mark.slow
def test_the_product_names_every_fallback_for_an_unread_source() -> None:
    sources = {path.relative_to(PRODUCT): path.read_text() for path in PRODUCT.rglob("*.py")}
    found = [
        f"{path}:{line}" for path, text in sources.items() if "or_none" in text for line in unnamed_fallbacks(text)
    ]

    assert found == [], "use .value, which raises, or name the fallback with .or_else()"
