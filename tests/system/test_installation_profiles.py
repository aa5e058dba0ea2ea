"""On a lab with the nodes and the QDevice of each profile, a command works or says why it does not apply."""

from __future__ import annotations

import os
import subprocess
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab import scenes
from lab.client import Lab
from lab.launch import free_block
from tests.commands.table import profile_lines
from tests.installations.profiles import PROFILES
from tests.support.scenarios.lab_discover import OperatorWithoutInventory, operator_without_inventory
from tests.system.conftest import FIRST_BLOCK, Operator

__all__ = ["operator_without_inventory"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

NEW_CERTIFICATE = "openssl req -x509 -newkey rsa:2048 -nodes -days 90 -subj /CN=pve01 -out pve01.pem -keyout pve01.key"


@pytest.fixture
def lab(profile: str, tmp_path: Path) -> Iterator[Lab]:
    nodes, block = PROFILES[profile].nodes, free_block(FIRST_BLOCK)
    lab = Lab.up(tmp_path / "lab", block=block, nodes=max(nodes, 2), blank=nodes == 1, guests=0, ha=False, tied=True)
    try:
        if nodes == 1:
            lab.kill("pve02")
            lab.hosts_toml.write_text(lab.hosts_toml.read_text().partition("[clusters.lab.nodes.pve02]")[0])
        if PROFILES[profile].has_qdevice:
            scenes.qdevice(lab)
        yield lab
    finally:
        lab.down()


@pytest.fixture
def operator(lab: Lab) -> Operator:
    return Operator(lab.hosts_toml)


@pytest.mark.parametrize("profile", PROFILES)
def test_commands_succeed_or_give_the_expected_refusal_on_a_lab_of_each_installation_type(
    profile: str, lab: Lab, operator: Operator, operator_without_inventory: OperatorWithoutInventory, tmp_path: Path
) -> None:
    names = list(tomllib.loads(lab.hosts_toml.read_text())["clusters"]["lab"]["nodes"])
    (tmp_path / "plugin.env").write_text("CF_Token=secret\n")
    (tmp_path / "cluster.toml").write_text(f'nodes = {names}\nfirst = "pve01"\n')
    subprocess.run(NEW_CERTIFICATE.split(), cwd=tmp_path, capture_output=True, check=True)
    for number, name in enumerate(names, 1):
        scenes.shell(lab, name, f"ip address add 10.79.0.{number}/24 dev eth1")
    addresses = " ".join(f"--address {name}=10.79.0.{number}" for number, name in enumerate(names, 1))
    values = {"ADDRESSES": addresses, "FOLDER": str(tmp_path), "LAST": names[-1], "QNETD": lab.qnetd()}
    unexpected = {}

    for template, reasons in profile_lines(on_lab=True).items():
        line = template
        for name, value in values.items():
            line = line.replace(name, value)
        ran, reason = operator.fab(*line.split()), reasons.get(profile, "")
        output = " ".join(f"{ran.out} {ran.err}".split())
        if bool(ran.exit) != bool(reason) or reason not in output:
            unexpected[template] = f"exit {ran.exit}: {output}"

    assert not unexpected, "\n".join(map(": ".join, unexpected.items()))
    path = f"{tmp_path}/bin:{os.environ['PATH']}"
    found = operator_without_inventory.fab("cluster.discover", "pve01", "--yes", "--plan", PATH=path)
    assert "is not in a cluster yet" in found.err if profile == "standalone" else found.exit == 0
