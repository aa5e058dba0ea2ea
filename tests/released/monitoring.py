"""List the monitoring interface, one line per item: metrics, the webhook body and the alert command."""

from __future__ import annotations

import json
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from pvefleet.core.findings.links import LINK_DOWN
from pvefleet.core.findings.node import NODE_DOWN
from pvefleet.features.agent.alerts.event import AlertEvent, EventState, event_document
from pvefleet.features.agent.alerts.senders import run_hook
from pvefleet.features.agent.alerts.settings import Hook
from pvefleet.features.status.check import check_report, checked_sections
from pvefleet.features.status.check_report import Waiver
from pvefleet.features.status.metrics import METRICS, metrics_text
from tests.support.backup_scenarios import (
    make_backed_up_world,
)
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World, make_storage_world
from tests.support.waiting import HANG_TIMEOUT_SECONDS

_PROSE = ("title", "message", "text", "content", "fix")


def metrics() -> Iterator[str]:
    """Yield each metric with its type and its exact label names."""
    cluster = make_storage_world(3)
    cluster.add("vm:100", "pve01")
    cluster.vm(100, "pve01", "scsi0: local-zfs:vm-100-disk-0\n", status="running")
    cluster.job("100-0", "pve02", synced=60)
    cluster.kill("pve03")
    two_nodes = World(2)
    two_nodes.device = QDeviceModel()
    waivers = (Waiver("NOD-E-0001", "pve03", "ops", "repair", "2099-01-01"),)
    polls = (world.facts(*checked_sections()) for world in (cluster, make_backed_up_world(2), two_nodes))
    text = "".join(metrics_text(facts, check_report(facts, waivers=waivers)) for facts in polls)
    types = dict(re.findall(r"^# TYPE (\w+) (\w+)$", text, re.MULTILINE))
    assert set(types) == {f"pvefleet_{name}" for name in METRICS}, "these clusters must export every metric"
    for name, labels in re.findall(r"^(\w+)\{(.*)\}", text, re.MULTILINE):
        yield f"{types[name]} {name}: " + ", ".join(sorted(re.findall(r'(\w+)="', labels)))


def alert_fields() -> Iterator[str]:
    """Yield the values of the webhook body and of the command's environment. For prose, yield only the type."""
    finding = NODE_DOWN.finding("pve02", "pve02 is down", ("no route to host",))
    related = (LINK_DOWN.finding("pve02", "link 0 is down"),)
    for state in EventState:
        document = event_document(AlertEvent(state, "prod", "pve01", NOW, finding, NOW - 60, related))
        yield from _values(document, f"{state} body")
        with tempfile.TemporaryDirectory() as directory:
            hook = Hook(("/bin/sh", "-c", 'env -0 >"$0/env" && cat >"$0/stdin"', directory), HANG_TIMEOUT_SECONDS)
            assert not run_hook(hook, document).error
            assert json.loads(Path(directory, "stdin").read_text()) == document
            variables = re.findall(r"(PVEFLEET_\w+)=([^\0]*)", Path(directory, "env").read_text())
        yield from _values(dict(variables), f"{state} environment")


def _values(value: Any, path: str) -> Iterator[str]:
    if isinstance(value, dict | list) and value:
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _values(item, f"{path}.{key}")
    elif path.lower().endswith(_PROSE):
        yield f"{path}: {type(value).__name__}"
    else:
        yield f"{path} = {json.dumps(value)}"
