"""Test the layout of text that is printed after a label."""

from __future__ import annotations

import io

import pytest
from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import print_labeled


@pytest.mark.parametrize("length", [65, 120])
def test_long_label_is_printed_unwrapped_on_its_own_line_above_its_text(length: int) -> None:
    output, label = io.StringIO(), f"backup = /{'a' * length}:"

    print_labeled(f"{label} ", "bold", Text("the file from cluster.backup"), Console(file=output, width=80))

    assert output.getvalue().splitlines() == [label, "  the file from cluster.backup"]
