"""Text that follows a label."""

from __future__ import annotations

import io

import pytest
from rich.console import Console
from rich.text import Text

from pvefleet.views.console import print_labeled


@pytest.mark.parametrize("length", [65, 120])
def test_a_long_label_gets_its_own_unbroken_line(length: int) -> None:
    output, label = io.StringIO(), f"backup = /{'a' * length}:"

    print_labeled(f"{label} ", "bold", Text("the file from cluster.backup"), Console(file=output, width=80))

    assert output.getvalue().splitlines() == [label, "  the file from cluster.backup"]
