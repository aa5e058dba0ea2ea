"""``fab --list`` on a terminal of 80 columns: a line a task, so that whoever is in a hurry sees them all."""

from __future__ import annotations

import inspect

from fabfile import ns

WIDTH, MARGINS = 80, 6
"""Invoke sets the names two columns in, and three between them and the texts."""


def test_every_task_fits_on_a_line() -> None:
    room = WIDTH - MARGINS - max(map(len, ns.task_names))
    first = {name: (inspect.getdoc(ns[name]) or "").partition("\n")[0] for name in ns.task_names}

    assert {name: text for name, text in first.items() if not 0 < len(text) <= room} == {}


def test_no_line_of_a_task_is_wider_than_a_terminal() -> None:
    """The help page indents them by two columns."""
    texts = {name: (inspect.getdoc(ns[name]) or "") for name in ns.task_names}
    lines = {name: text.splitlines() for name, text in texts.items()}

    assert [(name, line) for name, some in lines.items() for line in some if len(line) > WIDTH - 2] == []
