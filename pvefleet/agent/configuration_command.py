"""Copy the alert settings, the waivers and the objectives to a node, as a part of ``node.install``.

A workstation without alerts.toml removes nothing: a node keeps each item that this workstation does not have.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping
from dataclasses import dataclass, field

from pvefleet.agent.alerts.settings import AlertSettings, serialize_settings
from pvefleet.agent.alerts.settings_file import FILE_NAME, read_settings_file
from pvefleet.core.formatting import count
from pvefleet.core.node import CommandResult, Node
from pvefleet.core.remote_files import run_script
from pvefleet.facts.agent.alerts import (
    ALERTS_DIRECTORY,
    CHANNELS_FILE,
    METRICS_LINK,
    OBJECTIVES_FILE,
    REMOVE_METRICS,
    SETTINGS_FILE,
    WAIVERS_FILE,
    Channel,
)
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.objectives import objectives_of
from pvefleet.fleet.toml_file import toml_text
from pvefleet.status.waivers_command import load_waivers

INSPECT = f"""\
[ ! -s {CHANNELS_FILE} ] || echo "alerts $(cat {CHANNELS_FILE})"
"""
"""Prints the node's alert channels, in the format of :data:`installation.INSPECT`."""

# printf is built into the shell, so the content is never an argument of a process.
_PUT = """\
set -eu
umask 077
put() {
  printf %s "$2" | cat >"$1.new" && sync "$1.new" && mv -T "$1.new" "$1" || { rm -f "$1.new"; exit 1; }
}
"""


@dataclass(frozen=True, slots=True)
class AgentConfiguration:
    """What ``node.install`` copies. The nodes keep their own version of an item that is None."""

    alerts: AlertSettings | None = None
    waivers: str | None = field(default=None, repr=False)
    waiver_count: int = 0
    objectives: Mapping[str, float | str] | None = None


def read_configuration(fleet: Fleet, *, plan: bool) -> AgentConfiguration:
    """Read the files next to hosts.toml and fetch the secrets. Raise UsageError if a file is invalid."""
    if fleet.inventory is None:
        return AgentConfiguration()
    directory, clusters = fleet.inventory.path.parent, tuple(cluster.name for cluster in fleet.inventory.clusters)
    alerts = read_settings_file(directory / FILE_NAME, fleet.cluster, clusters, fleet.environment, plan=plan)
    waivers_file = directory / "waivers.toml"
    waivers = load_waivers(waivers_file, required=False)
    text = toml_text(waivers_file) if waivers_file.exists() else "" if alerts else None
    objectives = objectives_of(fleet.policy)
    return AgentConfiguration(alerts, text, len(waivers), objectives if objectives or alerts else None)


def describe_configuration(configuration: AgentConfiguration, installed: str, *, others_alert: bool) -> str:
    """Describe the state after the copy, for a node that now has the *installed* channels. The text may be empty."""
    alerts, parts = configuration.alerts, []
    if alerts and alerts.channels:
        parts.append(f"alerts: {', '.join(alerts.channels)}")
        parts += [f"switched off: {name}" for name in installed.split() if name not in alerts.channels]
    elif alerts:
        parts.append("alerts: switched off")
    elif installed:
        parts.append(f"alerts: unchanged ({', '.join(installed.split())})")
    elif others_alert:
        parts.append(f"alerts: none, unlike other nodes, because {FILE_NAME} is not on this host")
    if configuration.waiver_count:
        parts.append(count(configuration.waiver_count, "waiver"))
    if configuration.objectives:
        parts.append(f"objectives: {', '.join(configuration.objectives)}")
    return "; ".join(parts)


def copy_configuration(node: Node, configuration: AgentConfiguration, *, timeout: float) -> CommandResult:
    """Write the configuration on *node*. The secrets travel on standard input."""
    lines = [_PUT]
    if configuration.waivers is not None:
        lines.append(_put(WAIVERS_FILE, configuration.waivers))
    if configuration.objectives is not None:
        lines.append(_put(OBJECTIVES_FILE, json.dumps(configuration.objectives) + "\n"))
    if (alerts := configuration.alerts) and alerts.channels:
        settings = serialize_settings(alerts).decode()
        history = " ".join(f"{ALERTS_DIRECTORY}/{name}.{suffix}" for name in Channel for suffix in ("status", "retry"))
        lines += [
            f"mkdir -p {ALERTS_DIRECTORY}",
            # Earlier deliveries prove nothing about new settings.
            f"printf %s {shlex.quote(settings)} | cmp -s - {SETTINGS_FILE} || rm -f {history}",
            f'[ "$(readlink {METRICS_LINK})" = {shlex.quote(alerts.prometheus_file)} ] || {REMOVE_METRICS}',
            *(f"rm -rf {ALERTS_DIRECTORY}/{name}" for name in Channel if name not in alerts.channels),
            _put(SETTINGS_FILE, settings),
            _put(CHANNELS_FILE, " ".join(alerts.channels) + "\n"),
        ]
        if alerts.prometheus_file:
            lines.append(f"ln -sfT {shlex.quote(alerts.prometheus_file)} {METRICS_LINK}")
    elif alerts:
        lines += [REMOVE_METRICS, f"rm -rf {ALERTS_DIRECTORY}"]
    return run_script(node, "\n".join(lines) + "\n", timeout=timeout)


def _put(path: str, text: str) -> str:
    return f"put {path} {shlex.quote(text)}"
