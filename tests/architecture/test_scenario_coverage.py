"""Every task that changes a cluster has its own main lab scenario, which has the ``story`` marker."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

from invoke import Collection

import fabfile

SYSTEM = Path(__file__).parents[1] / "system"

INTERACTIVE_TASKS = ("ha.recover", "runbook.run")
"""Tasks that change the cluster but return no procedure until they have asked the operator how to proceed."""


def changing_tasks(tasks: Collection, prefix: str = "") -> Iterator[str]:
    for name, task in tasks.tasks.items():
        if getattr(task, "changes", False):
            yield prefix + name
    for name, inner in tasks.collections.items():
        yield from changing_tasks(inner, f"{prefix}{name}.")


def tasks_with_a_scenario() -> Iterator[str]:
    for path in SYSTEM.glob("test_*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Call) and ast.unparse(node.func) == "pytest.mark.story":
                yield from (ast.literal_eval(argument) for argument in node.args)


def test_every_task_that_changes_a_cluster_has_exactly_one_main_lab_scenario() -> None:
    tasks = list(changing_tasks(fabfile.ns))

    assert len(tasks) > 35
    assert sorted(tasks_with_a_scenario()) == sorted((*tasks, *INTERACTIVE_TASKS))
