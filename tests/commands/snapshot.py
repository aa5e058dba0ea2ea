"""The test records of the ``snapshot`` commands."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.features.snapshots.apply import ApplySnapshots
from pvefleet.features.snapshots.create import CreateSnapshots
from pvefleet.features.snapshots.delete import DeleteSnapshots
from pvefleet.features.snapshots.delete_checks import Series
from pvefleet.features.snapshots.prune import PruneSnapshots
from pvefleet.features.snapshots.retention import Keep
from pvefleet.features.snapshots.rollback import RollbackGuest
from pvefleet.features.snapshots.unlock import UnlockGuest
from tests.commands.record import Change, Command, Coverage, Verifies
from tests.released import clusters
from tests.support.in_memory.node import NOW

_OLDEST, _NEXT = "auto-daily-20261118-030000", "auto-daily-20261121-032104"
_PRUNE = PruneSnapshots(guests="@all", series=Series("daily"), keep=Keep(last=2), now=int(NOW))
_APPLY = ApplySnapshots(CreateSnapshots("@all", _NEXT), replace(_PRUNE, coming=_NEXT))

COMMANDS = (
    Command(
        "snapshot.apply",
        bare_exit=1,
        profiles={"snapshot.apply daily": {}},
        changes=(
            Change(
                _APPLY,
                clusters.snapshots,
                "create/101",
                guests="snapshots only",
                native_calls=("qm snapshot 101", "qm delsnapshot 101"),
            ),
        ),
    ),
    Command("snapshot.config", bare_exit=1, profiles=Coverage.OWN_TEST),
    Command(
        "snapshot.create",
        bare_exit=1,
        profiles={"snapshot.create 101 before": {}},
        changes=(
            Change(
                CreateSnapshots("@all", "before"),
                clusters.snapshots,
                "create/101",
                guests="snapshots only",
                native_calls=("qm snapshot 101",),
            ),
        ),
    ),
    Command(
        "snapshot.delete",
        bare_exit=1,
        profiles=Coverage.OWN_TEST,
        changes=(
            Change(
                DeleteSnapshots(guests="@all", snapshot=_OLDEST),
                clusters.snapshots,
                "delete/101",
                guests="snapshots only",
                native_calls=("qm delsnapshot 101",),
            ),
        ),
    ),
    Command("snapshot.list", bare_exit=11, profiles=Coverage.REPORT),
    Command("snapshot.orphans", bare_exit=11, profiles=Coverage.REPORT),
    Command(
        "snapshot.prune",
        bare_exit=1,
        profiles={"snapshot.prune @all --keep-daily 7": {}},
        changes=(
            Change(
                _PRUNE, clusters.snapshots, "delete/101", guests="snapshots only", native_calls=("qm delsnapshot 101",)
            ),
        ),
    ),
    Command(
        "snapshot.rollback",
        bare_exit=1,
        profiles=Coverage.OWN_TEST,
        changes=(
            Change(
                RollbackGuest("100", _OLDEST, int(NOW)),
                clusters.snapshots,
                "rollback/",
                guests=Verifies(100),
                native_calls=("qm delsnapshot 100", "qm rollback 100"),
            ),
        ),
    ),
    Command(
        "snapshot.unlock",
        bare_exit=1,
        profiles={"snapshot.unlock 100": {}},
        changes=(Change(UnlockGuest("100"), clusters.locked, "unlock/", guests="locks only"),),
    ),
)
