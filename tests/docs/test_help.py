"""Check that the task list and the help pages fit an 80-column terminal, so that the list has one line per task."""

from __future__ import annotations

import inspect

from fabfile import ns

WIDTH, MARGINS = 80, 6
"""Invoke indents task names by two columns and leaves three columns between a name and its summary."""


def test_every_task_summary_fits_on_one_line_of_the_task_list() -> None:
    max_length = WIDTH - MARGINS - max(map(len, ns.task_names))
    summaries = {name: (inspect.getdoc(ns[name]) or "").partition("\n")[0] for name in ns.task_names}

    assert {name: text for name, text in summaries.items() if not 0 < len(text) <= max_length} == {}


def test_no_line_of_a_task_docstring_is_wider_than_an_80_column_terminal() -> None:
    """The help page indents the docstring by two columns."""
    texts = {name: (inspect.getdoc(ns[name]) or "") for name in ns.task_names}
    lines = {name: text.splitlines() for name, text in texts.items()}

    assert [(name, line) for name, task_lines in lines.items() for line in task_lines if len(line) > WIDTH - 2] == []
