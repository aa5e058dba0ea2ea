"""An operator without a hosts.toml, for running ``cluster.discover`` on a lab."""

from __future__ import annotations

import os
import shutil
import tomllib
from pathlib import Path

import pytest

from lab.client import Lab
from tests.system.conftest import Operator

NODES = ("pve01", "pve02", "pve03")


class OperatorWithoutInventory(Operator):
    """An operator without a hosts.toml, whose SSH configuration lists the nodes."""

    def discover(self, address: str, *options: str) -> dict[str, object]:
        """Run ``cluster.discover``, and return its JSON document with the exit code."""
        path = f"{self.hosts.parents[1]}/bin:{os.environ['PATH']}"
        ran = self.fab("cluster.discover", address, "--json", *options, PATH=path)
        assert ran.out, ran.err
        return ran.document | {"exit": ran.exit}


@pytest.fixture
def operator_without_inventory(lab: Lab, operator: Operator, tmp_path: Path) -> OperatorWithoutInventory:
    """Return the operator with an ``ssh`` wrapper that reads a test configuration instead of the real user's."""
    listed = tomllib.loads(lab.hosts_toml.read_text())["clusters"]["lab"]["nodes"]
    settings = []
    for name in listed:
        host, _, port = listed[name]["address"].partition(":")
        settings.append(f"Host {name}\n  HostName {host}\n  Port {port}\n  IdentityFile {lab.identity}\n")
    (tmp_path / "config").write_text("".join(settings))
    program = tmp_path / "bin/ssh"
    program.parent.mkdir()
    program.write_text(f'#!/bin/sh\nexec {shutil.which("ssh")} -F {tmp_path}/config "$@"\n')
    program.chmod(0o755)
    return OperatorWithoutInventory(tmp_path / "new/hosts.toml")
