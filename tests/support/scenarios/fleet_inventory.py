"""Minimal hosts.toml texts, and helpers that write and load them."""

from __future__ import annotations

from pathlib import Path

from pvefleet.core.inventory import Inventory
from pvefleet.fleet.inventory import load_inventory

NODE = '[clusters.prod.nodes.pve01]\naddress = "10.0.1.11"\n'
TWO = NODE + '[clusters.prod.nodes.pve02]\naddress = "10.0.1.12"\n'


def written(directory: Path, text: str) -> Path:
    path = directory / "hosts.toml"
    path.write_text(text)
    return path


def loaded(directory: Path, text: str) -> Inventory:
    return load_inventory(written(directory, text))
