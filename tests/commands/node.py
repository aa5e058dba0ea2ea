"""The test records of the ``node`` commands."""

from __future__ import annotations

from pvefleet.features.maintenance.drain_node import Drain
from pvefleet.features.maintenance.reboot_nodes import Reboot
from pvefleet.features.maintenance.shutdown_node import Shutdown
from pvefleet.features.maintenance.undrain_node import Undrain
from pvefleet.features.maintenance.update_nodes import Update
from pvefleet.features.recovery.database.repair import RepairDatabase
from pvefleet.features.recovery.node_restore.procedure import RestoreNode
from tests.commands.record import ALONE, CLONE, Change, Command, Coverage, Verifies, everywhere
from tests.support.database_stage import REPAIR_ID
from tests.support.database_stage import make_database_stage as with_damaged_database
from tests.support.drain_stage import make_drain_stage as inhabited
from tests.support.node_restore_stage import stage_with_held_guest
from tests.support.update_stage import make_update_stage as with_upgrades

MIGRATIONS = ("qm migrate 100", "pct migrate 102")

COMMANDS = (
    Command("node.check-boot", bare_exit=11, profiles=Coverage.REPORT),
    Command("node.check-db", bare_exit=11, profiles=Coverage.REPORT),
    Command(
        "node.drain",
        bare_exit=2,
        profiles={"node.drain pve01": ALONE | CLONE},
        changes=(Change(Drain("pve02"), inhabited, "move/", guests=Verifies(103), native_calls=MIGRATIONS),),
    ),
    Command(
        "node.evidence",
        bare_exit=2,
        profiles={"node.evidence pve01": everywhere("it shows signs of life")},
    ),
    Command("node.install", bare_exit=3, profiles={"node.install --plan": {}}, needs_lab=True),
    Command(
        "node.power",
        bare_exit=1,
        profiles={"node.power pve01 off --plan": everywhere("no BMC is configured")},
    ),
    Command("node.prepare", bare_exit=2, profiles={"node.prepare pve01 --plan": {}}, needs_lab=True),
    Command(
        "node.reboot",
        bare_exit=2,
        profiles={"node.reboot pve01 --update --stop-rest": ALONE},
        changes=(Change(Reboot(("pve02",)), inhabited, "reboot/", guests=Verifies(103), native_calls=MIGRATIONS),),
    ),
    Command("node.record", bare_exit=11, profiles=Coverage.NOT_PLANNED),
    Command(
        "node.repair-db",
        bare_exit=2,
        profiles={"node.repair-db pve01": {}},
        changes=(
            Change(
                RepairDatabase("pve02", REPAIR_ID),
                with_damaged_database,
                "replace/",
                guests="the pmxcfs database only; no guest is moved or stopped",
            ),
        ),
    ),
    Command(
        "node.restore",
        bare_exit=1,
        profiles={"node.restore pve01": {}},
        changes=(
            Change(
                RestoreNode("pve02"),
                stage_with_held_guest,
                "release/",
                guests="holds are released; no guest is moved or stopped",
            ),
        ),
    ),
    Command(
        "node.shutdown",
        bare_exit=2,
        profiles={"node.shutdown pve01 --stop-rest": ALONE},
        changes=(Change(Shutdown("pve02"), inhabited, "off/", guests=Verifies(103), native_calls=MIGRATIONS),),
    ),
    Command("node.ssh", bare_exit=2, profiles=Coverage.NOT_PLANNED),
    Command("node.test-alert", bare_exit=11, profiles=Coverage.NOT_PLANNED),
    Command(
        "node.undrain",
        bare_exit=2,
        profiles={"node.undrain pve01": ALONE},
        changes=(
            Change(
                Undrain("pve02", ((110, "pve01"),)),
                inhabited,
                "move/",
                guests=Verifies(110),
                native_calls=("qm migrate 110",),
            ),
        ),
    ),
    Command("node.uninstall", bare_exit=3, profiles={"node.uninstall pve01 --plan": {}}, needs_lab=True),
    Command(
        "node.update",
        bare_exit=2,
        profiles={"node.update pve01": {}},
        changes=(
            Change(Update(("pve02",)), with_upgrades, "upgrade/", guests="packages only; no guest is moved or stopped"),
        ),
    ),
    Command("node.why", bare_exit=2, profiles={"node.why pve01": {}}, needs_lab=True),
)
