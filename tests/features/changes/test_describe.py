"""The command for a change or a difference never prints content that the report has withheld."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.core.node_runtime.allow_list.lines import SHOWN_PLACEHOLDER
from pvefleet.facts.changes.items import ItemKind, Key, Transition, Value
from pvefleet.features.changes.describe import describe
from pvefleet.features.changes.differences import Change, Difference


def commands(key: Key, old: Value, new: Value) -> set[str]:
    """Return the commands for an item that was changed, created or only written, or that differs between nodes."""
    transitions = ((old, "agent"), (None, "agent"), (None, ""))
    changes = [Change("pve01", Transition(key, before, new, 1.0, 2.0, origin)) for before, origin in transitions]
    return {describe(suspect).command for suspect in (*changes, Difference("pve01", key, new, old, ("pve02",)))} - {""}


@pytest.mark.parametrize("lines", [None, (f"password {SHOWN_PLACEHOLDER}",)], ids=["unknown format", "withheld value"])
def test_command_for_a_withheld_file_shows_its_size_but_not_its_content(
    lines: tuple[str, ...] | None, tmp_path: Path
) -> None:
    file = tmp_path / "pve ssl.key"
    file.write_text("password kiwi\n" * 100)
    (command,) = commands(Key(ItemKind.FILE, str(file)), Value("a", lines and (), size=1), Value("b", lines, size=1400))

    shown = subprocess.run(["sh", "-c", command], capture_output=True, text=True, check=True).stdout

    assert "1400" in shown
    assert "kiwi" not in shown


def test_withheld_settings_of_a_guest_or_of_the_kernel_are_not_printed() -> None:
    old, new = Value("a", ()), Value("b", (f"cipassword: {SHOWN_PLACEHOLDER}",))

    assert commands(Key(ItemKind.GUEST, "100"), old, new) == {"stat /etc/pve/nodes/*/*/100.conf"}
    assert commands(Key(ItemKind.KERNEL, "command line"), old, new) == set()
