"""The impact lines that HA procedures show next to the prompt."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine import planning
from pvefleet.features.ha import rules_command
from pvefleet.features.ha.disarm import DisarmHa
from pvefleet.features.ha.manage_resources import AddGuests, DisableGuests, RemoveGuests, SetGuests
from pvefleet.features.ha.recover import RecoverGuest
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for

CONF = "memory: 512\n"
FORCED_STOP = "HA stops a VM by force after 60 s"
UNPROTECTED = "no downtime; HA does not restart or recover vm:102"


def cluster() -> World:
    """Return a cluster model with five guests.

    100 (running) and 101 (stopped) are non-HA guests. 102 and 103 are running HA resources, and 104 runs in HA error
    state.
    """
    world = World(3)
    world.vm(100, "pve01", CONF, status="running")
    world.vm(101, "pve01", CONF, status="stopped")
    world.vm(102, "pve01", CONF, status="running")
    world.ct(103, "pve01", CONF, status="running")
    world.vm(104, "pve02", CONF, status="running")
    world.add("vm:102", "pve01")
    world.add("ct:103", "pve01")
    world.add("vm:104", "pve02", state="error", running=False, exists=False)
    return world


@pytest.mark.parametrize(
    ("procedure", "impact"),
    [
        (AddGuests("100,101"), ()),
        (AddGuests("100,101", state="started"), ("HA starts vm:101",)),
        (SetGuests("102", options=(("max_restart", "2"),)), ()),
        (SetGuests("102", state="stopped"), ("HA shuts down vm:102; downtime lasts until the next start", FORCED_STOP)),
        (DisableGuests("102"), (UNPROTECTED,)),
        (RemoveGuests("102"), (UNPROTECTED,)),
        (DisarmHa(), ("no downtime; HA does not restart or recover any guest until it is armed again",)),
        (RecoverGuest("104", "keep"), ("no downtime; vm:104 has no HA protection for about 30 s",)),
        (RecoverGuest("104", "restart"), ("HA restarts vm:104; expect a minute or more of downtime", FORCED_STOP)),
        (
            rules_command.add_rule("web", rules_command.parse_rule_options(guests="102,103", prefer="pve03")),
            ("HA live-migrates vm:102 without downtime", "HA restarts ct:103 on another node, with a short downtime"),
        ),
    ],
)
def test_the_impact_of_an_ha_plan_names_the_guests_that_are_started_stopped_or_moved(
    tmp_path: Path, procedure: Any, impact: tuple[str, ...]
) -> None:
    facts = facts_for(procedure, Stage(tmp_path, cluster()).process("plan").run_context())

    plan = planning.plan(procedure, facts, ()).report

    assert plan.steps
    assert (plan.refusals, plan.impact) == ((), impact)
