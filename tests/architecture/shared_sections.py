"""A contract for import-linter: a feature reads no section of the kernel, and asks the model instead.

A feature may import such a section to name it for its first poll, so a ban on the import would be too wide.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

from importlinter import Contract, ContractCheck, output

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


class SharedSectionsContract(Contract):
    """Report each line of a feature that reads a shared section."""

    def check(self, graph, verbose):
        paths = sorted(FEATURES.glob("*/**/*.py"))
        found = [f"{path}:{line}" for path in paths for line in foreign_reads(path.read_text())]
        return ContractCheck(kept=not found, metadata={"lines": found})

    def render_broken_contract(self, check):
        for line in check.metadata["lines"]:
            output.print_error(f"{line} reads a shared section; ask the model instead")
