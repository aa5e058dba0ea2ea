"""Setup and helpers that tests/ha/test_manage_groups.py shares with other tests."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from pvefleet.ha import rules_command
from pvefleet.ha.manage_groups import SetGroup
from tests.support.scenarios.ha_manage_rules import cluster, ha
from tests.support.stage import Stage


def change(group: str, **words: Any) -> SetGroup:
    return rules_command.set_group(group, rules_command.parse_rule_options(**words))


def old_cluster(folder: Path) -> Stage:
    """100 is in the group old; 101 and 102 are in none."""
    stage = cluster(folder, version="8.4.14")
    ha(stage).group("old", "pve01")
    ha(stage).ha.resources = ha(stage).ha.resources.replace("vm: 100\n", "vm: 100\n\tgroup old\n")
    return stage
