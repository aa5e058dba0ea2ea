"""The channels of the agent's alerts, and where a node keeps their files."""

from __future__ import annotations

from enum import StrEnum

from pvefleet.facts.agent.black_box import FOLDER

ALERTS_DIRECTORY = "/var/lib/pvefleet/alerts"
"""Exists only on a node where alerts are configured."""
SETTINGS_FILE = f"{ALERTS_DIRECTORY}/settings.json"
"""Contains URLs and tokens. No source may print it."""
CHANNELS_FILE = f"{ALERTS_DIRECTORY}/channels"
"""The names of the configured channels, on one line."""
METRICS_LINK = f"{ALERTS_DIRECTORY}/prometheus.link"
REMOVE_METRICS = f'{{ [ ! -L {METRICS_LINK} ] || rm -f "$(readlink {METRICS_LINK})" {METRICS_LINK} || true; }}'
"""Shell text that deletes the agent's Prometheus file, which node exporter would otherwise serve forever."""
WAIVERS_FILE = f"{FOLDER}/waivers.toml"
OBJECTIVES_FILE = f"{FOLDER}/objectives.json"
STANDBYS_FILE = f"{FOLDER}/standbys"
"""The names of the cluster's standbys, on one line."""


class Channel(StrEnum):
    """An output of the agent. The value is also its table in alerts.toml."""

    HEARTBEAT = "heartbeat"
    WEBHOOK = "webhook"
    COMMAND = "command"
    PROMETHEUS = "prometheus"
    MAIL = "mail"
