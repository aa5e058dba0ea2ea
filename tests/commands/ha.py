"""The test records of the ``ha`` commands."""

from __future__ import annotations

from pathlib import Path

from pvefleet.features.ha.disarm import ArmHa, DisarmHa
from pvefleet.features.ha.manage_groups import AddGroup, RemoveGroup, SetGroup
from pvefleet.features.ha.manage_resources import AddGuests, DisableGuests, EnableGuests, RemoveGuests, SetGuests
from pvefleet.features.ha.manage_rules import AddRule, RemoveRule, SetRule
from pvefleet.features.ha.recover import RecoverGuest
from pvefleet.features.ha.rule_request import RuleRequest
from pvefleet.features.migration.ha_migrate import MigrateGuest, RelocateGuest
from tests.commands.record import ALONE, CLONE, Change, Command, Coverage, Verifies, everywhere
from tests.released import clusters
from tests.support.in_memory.stage import Stage
from tests.support.scenarios.disarmed_ha import stage_with_armed_ha as with_ha
from tests.support.scenarios.disarmed_ha import stage_with_disarmed_ha
from tests.support.scenarios.drain_move_guest import make_ha_migration_stage as managed
from tests.support.scenarios.ha_recover import stage_with_ha_error

NO_HA = dict.fromkeys(("standalone", "two nodes"), "is not an HA resource")
NO_GROUPS = everywhere("has replaced HA groups with HA rules")
ON_PVE03 = RuleRequest("101", prefer=(("pve03",),), strict=True)
UNMANAGED = "HA stops acting on guests, which stay as they are"
UNCONSTRAINED = "HA keeps a guest where it is when a constraint is removed"


def without_rules(directory: Path) -> Stage:
    stage = clusters.under_ha(directory)
    stage.world.ha.rules = None
    return stage


COMMANDS = (
    Command(
        "ha.add",
        bare_exit=1,
        profiles={"ha.add 101,102": {}},
        changes=(
            Change(
                AddGuests("102", "started", (("max_restart", "3"),)),
                clusters.under_ha,
                "ha.add",
                guests=Verifies(102, stopped=True),
            ),
        ),
    ),
    Command(
        "ha.add-group",
        bare_exit=1,
        profiles={"ha.add-group web --guests 100 --prefer pve01": NO_GROUPS},
        changes=(
            Change(
                AddGroup("shop", RuleRequest("101", prefer=(("pve03",),), strict=True)),
                clusters.with_groups,
                "group/shop",
                guests=Verifies(101),
            ),
        ),
    ),
    Command(
        "ha.add-rule",
        bare_exit=1,
        profiles={"ha.add-rule near --guests 100 --prefer pve01": dict.fromkeys(NO_HA, "are not HA resources")},
        changes=(
            Change(
                AddRule("apart", RuleRequest("100,101", affinity="negative")),
                clusters.under_ha,
                "rule/apart",
                guests=Verifies(101, procedure=AddRule("shop", ON_PVE03), stage=without_rules),
            ),
        ),
    ),
    Command(
        "ha.arm",
        bare_exit=3,
        profiles={"ha.arm": {}},
        changes=(Change(ArmHa(), stage_with_disarmed_ha, "ha/arm", guests=Verifies(100, stopped=True)),),
    ),
    Command(
        "ha.disable",
        bare_exit=1,
        profiles={"ha.disable 100": NO_HA},
        changes=(Change(DisableGuests("101"), clusters.under_ha, "ha.disable", guests=UNMANAGED),),
    ),
    Command(
        "ha.disarm",
        bare_exit=3,
        profiles={"ha.disarm": {}},
        changes=(Change(DisarmHa(), with_ha, "ha/disarm", guests=UNMANAGED),),
    ),
    Command(
        "ha.enable",
        bare_exit=1,
        profiles={"ha.enable 100": NO_HA},
        changes=(Change(EnableGuests("100"), clusters.under_ha, "ha.enable", guests=Verifies(100)),),
    ),
    Command("ha.groups", bare_exit=11, profiles=Coverage.REPORT),
    Command("ha.maintenance", bare_exit=1, profiles={"ha.maintenance pve01 on": ALONE | CLONE}),
    Command(
        "ha.migrate",
        bare_exit=1,
        profiles={"ha.migrate 100 LAST": NO_HA},
        changes=(Change(MigrateGuest("100", "pve03"), managed, "migrate/", guests=Verifies(100)),),
    ),
    Command(
        "ha.recover",
        bare_exit=1,
        profiles={"ha.recover 100 --plan": NO_HA},
        changes=(
            Change(
                RecoverGuest("100", "keep"),
                stage_with_ha_error,
                "recover/back",
                guests=Verifies(100, procedure=RecoverGuest("100", "restart")),
            ),
        ),
    ),
    Command(
        "ha.relocate",
        bare_exit=1,
        profiles={"ha.relocate 100 LAST": NO_HA},
        changes=(Change(RelocateGuest("100", "pve03"), managed, "relocate/", guests=Verifies(100)),),
    ),
    Command(
        "ha.remove",
        bare_exit=1,
        profiles={"ha.remove 100": {}},
        changes=(Change(RemoveGuests("101"), clusters.under_ha, "ha.remove", guests=UNMANAGED),),
    ),
    Command(
        "ha.remove-group",
        bare_exit=1,
        profiles={"ha.remove-group web": NO_GROUPS},
        changes=(Change(RemoveGroup("web"), clusters.with_groups, "group/web", guests=UNCONSTRAINED),),
    ),
    Command(
        "ha.remove-rule",
        bare_exit=1,
        profiles=Coverage.OWN_TEST,
        changes=(Change(RemoveRule("web"), clusters.under_ha, "rule/web", guests=UNCONSTRAINED),),
    ),
    Command("ha.rules", bare_exit=11, profiles=Coverage.REPORT),
    Command(
        "ha.set",
        bare_exit=1,
        profiles={"ha.set 100 --failback no": NO_HA},
        changes=(
            Change(
                SetGuests("101", options=(("comment", "the shop"),)),
                clusters.under_ha,
                "ha.set",
                guests=Verifies(101, procedure=SetGuests("101", "stopped")),
            ),
        ),
    ),
    Command(
        "ha.set-group",
        bare_exit=1,
        profiles={"ha.set-group web --add-guests 100": NO_GROUPS},
        changes=(
            Change(
                SetGroup("web", RuleRequest(add_guests="101", failback=False)),
                clusters.with_groups,
                "group/web",
                guests=Verifies(101, procedure=SetGroup("web", RuleRequest(add_guests="101"))),
            ),
        ),
    ),
    Command(
        "ha.set-rule",
        bare_exit=1,
        profiles=Coverage.OWN_TEST,
        changes=(
            Change(
                SetRule("web", RuleRequest(prefer=(("pve02",), ("pve03", "pve01")))),
                clusters.under_ha,
                "rule/web",
                guests=Verifies(101, procedure=SetRule("web", RuleRequest(prefer=(("pve03",),)))),
            ),
        ),
    ),
    Command("ha.status", bare_exit=11, profiles=Coverage.REPORT),
    Command("ha.what-if", bare_exit=2, profiles={"ha.what-if --lost pve01": ALONE}),
    Command("ha.wizard", bare_exit=2, profiles={"ha.wizard --answers FOLDER/ha.toml --plan": {}}),
)
