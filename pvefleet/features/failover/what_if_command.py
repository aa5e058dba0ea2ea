"""``ha.what-if``: validate the options, read the cluster, and run the simulation."""

from __future__ import annotations

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import UsageError
from pvefleet.facts.agent.black_box import BLACK_BOX
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.last_samples import LAST_SAMPLES
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION, REPLICATION_CONFIG
from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.host.neighbors import NEIGHBORS
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.pve.node_logins import TRANSFER_NETWORKS
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.features.failover.forecast import forecast_failover
from pvefleet.features.ha.rule_request import RuleRequest
from pvefleet.features.ha.rules_command import add_rule
from pvefleet.features.ha.what_if import Scenario, simulate_scenario
from pvefleet.features.ha.what_if_report import WhatIfReport


def run_what_if(fleet: Fleet, *, lost: str, drain: str, rule: str, request: RuleRequest) -> WhatIfReport:
    """Return the report of ``ha.what-if``. Raise UsageError if no scenario is specified."""
    if not (lost or drain or rule):
        hint = "pass --lost NODE, --drain NODE, or --add-rule NAME with the rule's options"
        raise UsageError("no scenario to simulate was specified", hint=hint)
    if rule:
        add_rule(rule, request)
    elif request != RuleRequest():
        raise UsageError("rule options require --add-rule", hint="pass --add-rule NAME, or omit the rule options")
    scenario = Scenario(_split_names(lost), _split_names(drain), rule, request)
    more = (REPLICATION, ZFS, BLACK_BOX, LAST_SAMPLES) if lost else (REPLICATION_CONFIG,)
    cluster = fleet.facts(HA, GUESTS, GUEST_CONFIGS, ROOM, TRANSFER_NETWORKS, NEIGHBORS, *more)
    return simulate_scenario(cluster, scenario, forecast_failover)


def _split_names(text: str) -> tuple[str, ...]:
    return tuple(name.strip() for name in text.split(",")) if text else ()
