"""A database repair that was killed while config.db was only a placeholder."""

from __future__ import annotations

import shutil
from contextlib import suppress
from pathlib import Path
from unittest.mock import patch

from pvefleet.features.recovery.database.swap_program import SwapOrder
from pvefleet.features.recovery.sources.database_check_program import DATABASE_FILE, PLACEHOLDER, check_node, read_files
from tests.support.database_stage import NODE, REPAIR_ID, Host
from tests.support.in_memory.process import Killed

SWAP = "database-swap"


def repair(host: Host) -> None:
    kinds = tuple(defect.kind for defect in check_node(host.root, read_files(host.database)).defects)
    host.execute_order(SwapOrder(REPAIR_ID, "copy", NODE, kinds, "", 0))


def write_swap(release: Path, root: Path) -> None:
    """Kill a repair below the scratch directory *root*, and store the node's files."""
    host = Host.install(root, "duplicate-file")

    def kill_at_placeholder(_descriptor: int) -> None:
        if host.database.read_bytes().startswith(PLACEHOLDER) and not (release / SWAP).exists():
            # Copy now: unlike a real kill, the exception runs the repair's cleanup code.
            shutil.copytree(root, release / SWAP)
            raise Killed

    with patch("os.fsync", kill_at_placeholder), suppress(Killed):
        repair(host)
    placeholder = release / SWAP / DATABASE_FILE
    placeholder.write_text(placeholder.read_text().replace(str(root), ""))


def load_swap(release: Path, root: Path) -> Host:
    shutil.copytree(release / SWAP, root)
    (root / "run").mkdir(exist_ok=True)
    placeholder = root / DATABASE_FILE
    placeholder.write_text(placeholder.read_text().replace(" /var/", f" {root}/var/"))
    return Host(root, active=set())
