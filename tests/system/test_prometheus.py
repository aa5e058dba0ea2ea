"""The metrics and alert rules, checked by Debian's promtool."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.features.status.check import check_report, checked_sections
from pvefleet.features.status.metrics import metrics_text
from pvefleet.features.status.metrics_command import alert_rules
from tests.support.in_memory.world import make_storage_world
from tests.system.conftest import Operator

# Only the last test starts a lab. The mark keeps the others, which need promtool, out of `make test` as well.
pytestmark = pytest.mark.lab


@pytest.fixture(scope="module")
def promtool(tmp_path_factory: pytest.TempPathFactory) -> str:
    """The installed promtool, or else Debian's. Its package is only unpacked: installing it would start a server."""
    if installed := shutil.which("promtool"):
        return installed
    directory = tmp_path_factory.mktemp("promtool")
    # promtool has its own package since Debian 13.
    script = "{ apt-get download promtool || apt-get download prometheus; } && dpkg-deb --extract ./*.deb ."
    done = subprocess.run(["sh", "-c", script], cwd=directory, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"cannot download promtool; install it or run apt-get update:\n{done.stderr}"
    return str(directory / "usr/bin/promtool")


def assert_passes(*argv: str | Path, stdin: str = "") -> None:
    done = subprocess.run(argv, input=stdin, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("dead", [(), ("pve01",), ("pve01", "pve02"), ("pve01", "pve02", "pve03")])
def test_promtool_accepts_the_metrics_with_any_number_of_dead_nodes(promtool: str, dead: tuple[str, ...]) -> None:
    world = make_storage_world(3)
    world.add("vm:100", "pve01")
    world.job("100-0", "pve02")
    for name in dead:
        world.kill(name)
    facts = world.facts(*checked_sections())
    report = replace(check_report(facts), cluster='odd "name"\\\n\x1bé')

    assert_passes(promtool, "check", "metrics", stdin=metrics_text(facts, report))


FRESH, FROZEN = "0+60x2000", "0x2000"
"""Values of a check's timestamp, one per minute: a file that is rewritten, and one that was last written at time 0."""


def exporter(
    instance: str, *findings: str, cluster: str = "lab", checked: str = FRESH, success: int = 1, minutes: int = 2000
) -> dict[str, str]:
    """Return the series of one node exporter. Each of *findings* is a code and a severity."""
    labels = f'cluster="{cluster}",instance="{instance}",job="node"'
    series = {
        f"pvefleet_check_timestamp_seconds{{{labels}}}": checked.replace("x2000", f"x{minutes}"),
        f"pvefleet_check_success{{{labels}}}": f"{success}x{minutes}",
    }
    for code, severity in map(str.split, findings):
        series[f'pvefleet_findings{{{labels},code="{code}",severity="{severity}"}}'] = f"1x{minutes}"
    return {name: f"{values} stale" for name, values in series.items()}


def on_every_node(*findings: str, **options: object) -> dict[str, str]:
    exporters = (exporter(node, *findings, **options) for node in ("pve01", "pve02", "pve03"))
    return {name: values for series in exporters for name, values in series.items()}


@dataclass(frozen=True)
class Case:
    """Input series, and all alerts that fire at each of some minutes."""

    series: Mapping[str, str]
    firing: Mapping[int, list[str]]


def alert(name: str, severity: str = "critical", **labels: str) -> str:
    labels = {"alertname": f"Pvefleet{name}", "alertstate": "firing", "severity": severity, "cluster": "lab", **labels}
    return "ALERTS{" + ",".join(f'{label}="{value}"' for label, value in labels.items() if value) + "}"


CASES = {
    "healthy-with-a-note": Case(on_every_node("PRE-I-0001 info"), {0: [], 30: []}),
    "quorum-lost": Case(on_every_node("QUO-E-0001 critical"), {0: [], 10: [alert("QuorumLost", code="QUO-E-0001")]}),
    "node-down": Case(on_every_node("NOD-E-0001 critical"), {4: [], 20: [alert("NodeDown", code="NOD-E-0001")]}),
    "link-down": Case(
        on_every_node("LNK-W-0001 warning"), {4: [], 20: [alert("LinkDown", "warning", code="LNK-W-0001")]}
    ),
    "other-findings": Case(
        on_every_node("QUO-E-0002 critical", "ARC-W-0001 warning"),
        {
            4: [],
            10: [alert("CriticalFinding", code="QUO-E-0002")],
            20: [alert("CriticalFinding", code="QUO-E-0002"), alert("WarningFinding", "warning", code="ARC-W-0001")],
        },
    ),
    "one-side-of-a-partition": Case(
        exporter("pve01") | exporter("pve03", "QUO-E-0001 critical"), {5: [alert("QuorumLost", code="QUO-E-0001")]}
    ),
    "one-stale-file": Case(exporter("pve01") | exporter("pve02", "NOD-E-0001 critical", checked=FROZEN), {20: []}),
    "all-files-stale": Case(on_every_node(checked=FROZEN), {14: [], 17: [alert("MetricsStale")]}),
    "unreachable": Case(on_every_node("NOD-E-0001 critical", success=0), {4: [], 10: [alert("ClusterUnreachable")]}),
    "unreachable-from-one-host": Case(exporter("pve01") | exporter("workstation", success=0), {10: []}),
    "unreachable-beside-a-stale-success": Case(
        exporter("pve01", checked=FROZEN) | exporter("workstation", success=0), {25: [alert("ClusterUnreachable")]}
    ),
    "one-exporter-absent": Case(exporter("pve01") | exporter("pve02", minutes=5), {30: []}),
    "one-cluster-absent": Case(
        on_every_node(minutes=5) | exporter("other01", cluster="other"), {8: [], 15: [alert("MetricsAbsent")]}
    ),
    "absent-for-days": Case(
        on_every_node(minutes=5), {15: [alert("MetricsAbsent")], 1500: [alert("MetricsAbsent", cluster="")]}
    ),
    "never-exported": Case({}, {10: [alert("MetricsAbsent", cluster="")]}),
}


@pytest.mark.parametrize("name", CASES)
def test_prometheus_rules_raise_one_alert_for_each_cause(promtool: str, tmp_path: Path, name: str) -> None:
    case = CASES[name]
    test = {
        "interval": "1m",
        "input_series": [{"series": series, "values": values} for series, values in case.series.items()],
        "promql_expr_test": [
            {
                "expr": 'ALERTS{alertstate="firing"}',
                "eval_time": f"{minute}m",
                "exp_samples": [{"labels": labels, "value": 1} for labels in alerts],
            }
            for minute, alerts in case.firing.items()
        ],
    }
    (tmp_path / "rules.yml").write_text("\n".join(alert_rules().lines))
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": [test]}))

    assert_passes(promtool, "test", "rules", tmp_path / "test.yml")


def test_promtool_accepts_the_metrics_and_rules_that_the_tasks_write_on_a_lab(
    promtool: str, operator: Operator, tmp_path: Path
) -> None:
    metrics, rules = tmp_path / "pve.prom", tmp_path / "rules.yml"

    written = operator.fab("cluster.check", "--prometheus", str(metrics), "--record", str(tmp_path / "recording"))
    replayed = operator.fab("cluster.check", "--prometheus", "--replay", str(tmp_path / "recording"))
    rules.write_text(operator.fab("alert-rules").out)

    assert (written.out, written.err) == ("", "")
    assert (replayed.exit, replayed.out) == (written.exit, metrics.read_text())
    assert 'pvefleet_quorate{cluster="lab"} 1\n' in replayed.out
    assert_passes(promtool, "check", "metrics", stdin=replayed.out)
    assert_passes(promtool, "check", "rules", rules)
