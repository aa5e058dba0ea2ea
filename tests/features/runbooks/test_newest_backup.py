"""The printed runbooks choose the newest backup that is complete. An unfinished backup has the size 1."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.support.runbook_shell import Shell

RUNBOOKS = Path(__file__).parents[3] / "runbooks"
FILTERS = sorted(
    {
        found
        for page in RUNBOOKS.glob("*.md")
        for found in re.findall(r"\$\(pvesm list [^|]*(\|.*?tail -n 1)", page.read_text())
    }
)


def listing(sizes: list[int], vmid: int) -> str:
    """Return a backup for each size, oldest first, in the columns of ``pvesm list``."""
    width = len(str(max(sizes)))
    volumes = [f"vault:backup/vm/{vmid}/2026-11-2{day}T01:00:00Z" for day in range(len(sizes))]
    rows = [("Volid", "Format", "Type", "Size", "VMID")]
    rows += [(volume, "pbs-vm", "backup", str(size), str(vmid)) for volume, size in zip(volumes, sizes, strict=True)]
    return "".join(f"{row[0]:<{len(volumes[0])}} {row[1]:<7} {row[2]:<9} {row[3]:>{width}} {row[4]}\n" for row in rows)


@pytest.mark.parametrize(
    ("sizes", "day"), [([4294967296, 4294967296, 1], 1), ([1, 1073741824], 1), ([160, 11, 1], 1), ([1], None)]
)
def test_every_printed_selection_skips_an_unfinished_backup(sizes: list[int], day: int | None, tmp_path: Path) -> None:
    shell = Shell(tmp_path)
    shell.program("pvesm", f"cat {shell.file('listing', listing(sizes, 100))}")
    expected = "" if day is None else f"vault:backup/vm/100/2026-11-2{day}T01:00:00Z\n"

    assert {shell.run(f"pvesm list vault {pipeline}").stdout for pipeline in FILTERS} == {expected}
