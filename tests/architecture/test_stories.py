"""What changes a cluster is proven on one in every run of the tests, by its own story."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

from invoke import Collection

import fabfile

SYSTEM = Path(__file__).parents[1] / "system"

AFTER_A_QUESTION = ("ha.recover", "runbook.run")
"""Tasks that change something once they have asked how: they hand over no procedure before that."""


def changing(tasks: Collection, above: str = "") -> Iterator[str]:
    for name, task in tasks.tasks.items():
        if getattr(task, "changes", False):
            yield above + name
    for name, inner in tasks.collections.items():
        yield from changing(inner, f"{above}{name}.")


def told() -> Iterator[str]:
    for path in SYSTEM.glob("test_*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Call) and ast.unparse(node.func) == "pytest.mark.story":
                yield from (ast.literal_eval(argument) for argument in node.args)


def test_every_task_that_changes_something_has_one() -> None:
    tasks = list(changing(fabfile.ns))

    assert len(tasks) > 35
    assert sorted(told()) == sorted((*tasks, *AFTER_A_QUESTION))
