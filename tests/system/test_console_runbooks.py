"""Tests for a node that SSH cannot reach: the diagnosis on its console, and the runbook that is run there."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from lab.client import Lab
from tests.support.rehearsals import rehearsal
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

NODE = "pve03"


def on_console(lab: Lab, *arguments: str) -> dict[str, Any]:
    _, out, err = lab.exec(NODE, ["pvefleet", *arguments, "--json"], timeout=200)
    print(arguments, out.decode()[-3000:], err.decode()[-3000:])
    return json.loads(out)


def codes(document: dict[str, Any]) -> list[str]:
    return [finding["code"] for finding in document["findings"]]


def test_console_status_diagnoses_renamed_nics_and_offers_the_no_network_runbook(tmp_path: Path) -> None:
    with rehearsal("no-network", tmp_path) as broken:
        lab, operator = broken.lab, Operator(broken.lab.hosts_toml)
        assert codes(operator.fab("cluster.check", "--only", "NET", "--json").document) == []
        assert operator.fab("node.install", "--yes", seconds=200).exit == 0
        broken.inject_runbook_fault()

        status = on_console(lab, "cluster.status")
        offered = [row["name"] for row in on_console(lab, "runbook.list")["runbooks"] if row["fits"]]

        assert codes(status)[0] == "NET-E-0001"
        assert "/etc/network/interfaces names eth0, but eth0 does not exist" in status["findings"][0]["evidence"]
        assert "NOD-E-0001" not in codes(status)
        assert "cluster.expected" not in json.dumps(status)
        assert offered[0] == "no-network"
        # The run starts on the console, without quorum, and waits for the operator at its first step.
        assert lab.exec(NODE, ["pvefleet", "runbook.run", "no-network", "--yes"], timeout=200)[0] == 20
