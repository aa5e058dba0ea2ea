"""Setup and helpers that tests/fleet/test_inventory.py shares with other tests."""

from __future__ import annotations

from pathlib import Path

from pvefleet.core.inventory import Inventory
from pvefleet.fleet.inventory import load_inventory

NODE = '[clusters.prod.nodes.pve01]\naddress = "10.0.1.11"\n'
TWO = NODE + '[clusters.prod.nodes.pve02]\naddress = "10.0.1.12"\n'


def written(folder: Path, text: str) -> Path:
    path = folder / "hosts.toml"
    path.write_text(text)
    return path


def loaded(folder: Path, text: str) -> Inventory:
    return load_inventory(written(folder, text))
