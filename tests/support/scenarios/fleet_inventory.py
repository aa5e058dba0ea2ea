"""Minimal hosts.toml texts, and helpers that write and load them."""

from __future__ import annotations

from pathlib import Path

from pvefleet.core.inventory import Inventory
from pvefleet.transport.inventory import load_inventory

ONE_NODE_TOML = '[clusters.prod.nodes.pve01]\naddress = "10.0.1.11"\n'
TWO_NODES_TOML = ONE_NODE_TOML + '[clusters.prod.nodes.pve02]\naddress = "10.0.1.12"\n'


def write_hosts_toml(directory: Path, text: str) -> Path:
    path = directory / "hosts.toml"
    path.write_text(text)
    return path


def load_hosts_toml(directory: Path, text: str) -> Inventory:
    return load_inventory(write_hosts_toml(directory, text))
