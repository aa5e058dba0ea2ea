"""An in-memory cluster on Proxmox VE 8 with an HA group, and a helper that builds a change of a group."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from pvefleet.features.ha import rules_command
from pvefleet.features.ha.manage_groups import SetGroup
from tests.support.in_memory.stage import Stage
from tests.support.scenarios.ha_manage_rules import ha_world_of, make_ha_rules_stage


def make_group_change(group: str, **options: Any) -> SetGroup:
    return rules_command.set_group(group, rules_command.parse_rule_options(**options))


def pve8_stage_with_group(directory: Path) -> Stage:
    """Return a Proxmox VE 8 cluster with VM 100 in the HA group ``old``, and VMs 101 and 102 in no group."""
    stage = make_ha_rules_stage(directory, version="8.4.14")
    ha_world_of(stage).group("old", "pve01")
    ha_world_of(stage).ha.resources = ha_world_of(stage).ha.resources.replace("vm: 100\n", "vm: 100\n\tgroup old\n")
    return stage
