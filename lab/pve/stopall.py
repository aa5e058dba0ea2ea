"""The `stopall` task that every clean shutdown leaves in a node's task list. The guests end with the node."""

from __future__ import annotations

from . import tasks


def main(_argv: list[str]) -> int:
    """Record the task."""
    return tasks.run("stopall", "", lambda _task: None, tag="pvesh")
