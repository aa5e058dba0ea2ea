"""``node.test-alert``: have each node's agent use every alert channel once, and report the results."""

from __future__ import annotations

import json
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.node_inventory import read_local_cluster
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import Refused, Unreachable
from pvefleet.core.finding import Finding, Severity
from pvefleet.core.node import Node
from pvefleet.core.program import PROGRAM
from pvefleet.core.remote_files import run_script
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.agent.alerts import SETTINGS_FILE, Channel
from pvefleet.features.agent import installation
from pvefleet.features.agent.alerts.event import AlertEvent, EventState, event_document
from pvefleet.features.agent.alerts.outbox import Outbox
from pvefleet.features.agent.alerts.senders import Attempt, send_http
from pvefleet.features.agent.alerts.settings import AlertSettings, load_settings
from pvefleet.features.agent.record_command import failure_reason
from pvefleet.features.agent.report import AlertTestReport, AlertTestRow, AlertTestState

_SECONDS = 75.0
"""The longest timeout of a channel, and time for the program to start on a busy node."""
_SCRIPT = f"""\
[ "$(id -u)" = 0 ] || {{ echo "the SSH user does not have root privileges" >&2; exit 1; }}
[ -e {SETTINGS_FILE} ] || {{ echo off; exit; }}
exec {installation.PROGRAM} --alone node.test-alert --json </dev/null
"""


def send_test_alerts(fleet: Fleet) -> AlertTestReport:
    """Send a test from each target. Raise Refused if no target has alert settings."""
    if fleet.here:
        cluster = read_local_cluster(fleet.nodes[0]).name
        rows = _test_local_node(fleet, cluster)
    else:
        cluster, rows = fleet.cluster, tuple(_test_targets(fleet))
    if all(row.state is AlertTestState.OFF for row in rows):
        hint = pvefleet_step("write alerts.toml next to hosts.toml, then run", TaskCall("node.install"))
        raise Refused(f"alerts are not configured on {', '.join(row.node for row in rows)}", hint=hint)
    return AlertTestReport(cluster, rows)


def _test_targets(fleet: Fleet) -> Iterator[AlertTestRow]:
    outcomes = fleet.fan_out(_test_node, nodes=fleet.target_nodes(), seconds=_SECONDS)
    if all(isinstance(outcome.error, Unreachable) for outcome in outcomes) and (error := outcomes[0].error):
        raise error
    for outcome in outcomes:
        yield from outcome.value or (AlertTestRow(outcome.node, "", AlertTestState.UNKNOWN, str(outcome.error)),)


def _test_node(node: Node) -> tuple[AlertTestRow, ...]:
    result = run_script(node, _SCRIPT, timeout=_SECONDS)
    if result.text.strip() == "off":
        return (_not_configured(node.name),)
    try:
        rows = json.loads(result.text)["results"]
        return tuple(AlertTestRow(node.name, row["channel"], AlertTestState(row["state"]), row["note"]) for row in rows)
    except (ValueError, KeyError, TypeError):
        reason = result.error_text.strip().partition("\n")[0].removeprefix("error: ") or failure_reason(result)
        return (AlertTestRow(node.name, "", AlertTestState.FAILED, f"the agent could not run the test: {reason}"),)


def _not_configured(node: str) -> AlertTestRow:
    return AlertTestRow(node, "", AlertTestState.OFF, f"no alert settings; run: {PROGRAM} node.install {node}")


def _test_local_node(fleet: Fleet, cluster: str) -> tuple[AlertTestRow, ...]:
    if (settings := load_settings()) is None:
        return (_not_configured(fleet.here),)
    finding = Finding("", Severity.INFO, fleet.here, f"test alert from {fleet.here}")
    event = AlertEvent(EventState.TEST, cluster, fleet.here, fleet.environment.clock(), finding)
    return try_channels(settings, Outbox(settings, fleet.environment.clock), event)


def try_channels(settings: AlertSettings, outbox: Outbox, event: AlertEvent) -> tuple[AlertTestRow, ...]:
    """Use every channel once, in parallel, and record the results for ``cluster.check``. Nothing is queued."""

    def try_channel(channel: Channel) -> AlertTestRow:
        if channel is Channel.PROMETHEUS:
            attempt = _try_writing(Path(settings.prometheus_file))
        elif channel is Channel.HEARTBEAT and settings.heartbeat:
            attempt = send_http(settings.heartbeat, None)
        else:
            attempt = outbox.send(channel, event_document(event))
        disk_error = outbox.record_test(channel, attempt.error)
        if attempt.error:
            note = ": ".join(filter(None, (attempt.error, attempt.output[:200])))
            return AlertTestRow(event.node, channel.value, AlertTestState.FAILED, note)
        if disk_error:
            return AlertTestRow(event.node, channel.value, AlertTestState.FAILED, f"sent, but {disk_error}")
        note = f"can write {settings.prometheus_file}" if channel is Channel.PROMETHEUS else attempt.caveat
        return AlertTestRow(event.node, channel.value, AlertTestState.DELIVERED, note)

    with ThreadPoolExecutor(len(Channel)) as pool:
        return tuple(pool.map(try_channel, settings.channels))


def _try_writing(file: Path) -> Attempt:
    """Check that *file* can be replaced, without touching its metrics."""
    try:
        if file.is_symlink() or (file.exists() and not file.is_file()):
            return Attempt(f"cannot write {file}: not a regular file")
        with tempfile.TemporaryFile(dir=file.parent, buffering=0) as probe:
            probe.write(b"\n")
    except OSError as error:
        return Attempt(f"cannot write {file}: {error.strerror}")
    return Attempt()
