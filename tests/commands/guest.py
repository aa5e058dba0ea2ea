"""The test records of the ``guest`` commands."""

from __future__ import annotations

from pvefleet.features.failover.decide import FailoverOptions
from pvefleet.features.failover.procedure import Failover
from pvefleet.features.failover.salvage import Salvage
from pvefleet.features.guest_power.discard import DiscardOwed
from pvefleet.features.guest_power.procedures import RebootGuests, ResumeGuests, ShutDownGuests, StartGuests, StopGuests
from pvefleet.features.guests.unlock import RemoveLock
from pvefleet.features.migration.discard_failback import DiscardFailback
from pvefleet.features.migration.migrate_and_failback import Failback, Migrate, Switchover
from tests.commands.record import ALONE, CLONE, Change, Command, Coverage, Verifies, in_clusters
from tests.released import clusters
from tests.support import owed_stage, power_stage, rescue_stage, restore_stage, trial_stage
from tests.support.failover_stage import make_failback_stage
from tests.support.restore_stage import make_restore

COMMANDS = (
    Command("guest.backups", bare_exit=11, profiles=Coverage.REPORT),
    Command("guest.console", bare_exit=1, profiles=Coverage.NOT_PLANNED),
    Command(
        "guest.failback",
        bare_exit=2,
        profiles={"guest.failback pve01": {}, "guest.failback pve01 --discard": {}},
        changes=(
            Change(
                Failback("pve02", "101"),
                make_failback_stage,
                "move/",
                guests=Verifies(101),
                native_calls=("pvesr schedule-now 101-0", "qm migrate 101"),
            ),
            Change(
                DiscardFailback("pve02", "@all"),
                rescue_stage.stage_after_failover,
                "forget",
                guests="it moves no guest",
            ),
        ),
    ),
    Command(
        "guest.failover",
        bare_exit=2,
        profiles={"guest.failover pve01": ALONE | in_clusters("pve01 is still running")},
        changes=(
            Change(
                Failover(FailoverOptions("pve02"), (("pve02", "its cord is pulled"),)),
                clusters.dead,
                "take",
                guests=Verifies(101),
                native_calls=("qm start 101",),
            ),
        ),
    ),
    Command("guest.list", bare_exit=11, profiles=Coverage.REPORT),
    Command(
        "guest.migrate",
        bare_exit=2,
        profiles={"guest.migrate 100,102": ALONE, "guest.migrate 101": ALONE | CLONE},
        changes=(
            Change(
                Migrate("pve01", "101"),
                make_failback_stage,
                "move/",
                guests=Verifies(101),
                native_calls=("qm migrate 101",),
            ),
        ),
    ),
    Command(
        "guest.reboot",
        bare_exit=1,
        profiles={"guest.reboot 100-102": {}},
        changes=(
            Change(
                RebootGuests("100,102"),
                power_stage.make_power_stage,
                "reboot/",
                guests=Verifies(100),
                native_calls=("qm reboot 100", "pct reboot 102"),
            ),
        ),
    ),
    Command(
        "guest.restore",
        bare_exit=1,
        profiles={
            "guest.restore 100 --as 200": {},
            "guest.restore 101 --as 200": {},
            "guest.restore 102 --as 200": {},
            "guest.restore 900": {},
            "guest.restore 100-102 --test": {},
        },
        changes=(
            Change(
                make_restore(restore_stage.damaged_world(), "100,101"),
                restore_stage.make_restore_stage,
                "aside/",
                guests=Verifies(101),
                native_calls=("qmrestore 100", "qmrestore 101", "qm start 101"),
            ),
            Change(
                trial_stage.make_restore_test(trial_stage.backed_up_world(), "100"),
                trial_stage.make_trial_stage,
                "test/",
                guests="only a test guest, which its node verifies and removes",
            ),
        ),
    ),
    Command(
        "guest.resume",
        bare_exit=1,
        profiles={"guest.resume 100": {}},
        changes=(Change(ResumeGuests("100"), power_stage.stage_with_paused_vm, "resume/", guests=Verifies(100)),),
    ),
    Command(
        "guest.salvage",
        bare_exit=2,
        profiles={"guest.salvage pve01": ALONE},
        changes=(Change(Salvage("pve02"), make_failback_stage, "aside/", guests="replicas only"),),
    ),
    Command(
        "guest.shutdown",
        bare_exit=1,
        profiles={"guest.shutdown 100-102": {}},
        changes=(
            Change(
                ShutDownGuests("100,102"),
                power_stage.make_power_stage,
                "shutdown/",
                guests=Verifies(102),
                native_calls=("qm shutdown 100", "pct shutdown 102"),
            ),
        ),
    ),
    Command(
        "guest.start",
        bare_exit=2,
        profiles={"guest.start 100-102": {}, "guest.start 100-102 --discard": {}},
        changes=(
            Change(
                StartGuests("100,102"),
                power_stage.stage_with_stopped_guests,
                "start/",
                guests=Verifies(102),
                native_calls=("qm start 100", "pct start 102"),
            ),
            Change(DiscardOwed("102,103"), owed_stage.stage_with_owed_guests, "holds", guests="it starts no guest"),
        ),
    ),
    Command(
        "guest.stop",
        bare_exit=1,
        profiles={"guest.stop 100-102": {}},
        changes=(
            Change(
                StopGuests("100,102"),
                power_stage.make_power_stage,
                "stop/",
                guests=Verifies(102),
                native_calls=("qm stop 100", "pct stop 102"),
            ),
        ),
    ),
    Command(
        "guest.switchover",
        bare_exit=2,
        profiles={"guest.switchover 102 LAST": {}},
        changes=(
            Change(
                Switchover("pve02", "101"),
                make_failback_stage,
                "move/",
                guests=Verifies(101),
                native_calls=("pvesr schedule-now 101-0", "qm migrate 101"),
            ),
        ),
    ),
    Command(
        "guest.unlock",
        bare_exit=1,
        profiles={"guest.unlock 100": {}},
        changes=(Change(RemoveLock("100"), clusters.locked, "unlock/", guests="locks only"),),
    ),
)
