"""The test records of the ``replication`` commands."""

from __future__ import annotations

from pvefleet.features.guests.replicas.jobs import JobSettings
from pvefleet.features.replication.apply import ApplyJobs
from pvefleet.features.replication.create import CreateJob
from pvefleet.features.replication.declared_jobs import Declaration
from pvefleet.features.replication.delete import DeleteJob
from pvefleet.features.replication.run import RunJob
from pvefleet.features.replication.update import DisableJob, EnableJob, UpdateJob
from tests.commands.record import ALONE, Change, Command, Coverage, in_clusters
from tests.released import clusters

_JOBS = (Declaration("@all", ("pve01", "pve02"), JobSettings("*/5"), comments=False),)
NO_JOB = ALONE | dict.fromkeys(("nfs", "ceph"), "replication job '100-0' does not exist")

COMMANDS = (
    Command(
        "replication.apply",
        bare_exit=1,
        profiles={
            "replication.apply FOLDER/jobs.toml": ALONE | dict.fromkeys(("nfs", "ceph"), "no volume on local ZFS")
        },
        changes=(Change(ApplyJobs(_JOBS), clusters.replicated, "update/", guests="replicas only"),),
    ),
    Command(
        "replication.create",
        bare_exit=1,
        profiles={
            "replication.create 100 LAST": ALONE
            | in_clusters("no volume on local ZFS")
            | {"two nodes": "already replicates"}
        },
        changes=(
            Change(
                CreateJob(100, "pve03", JobSettings("*/15", 10.0, "second copy")),
                clusters.replicated,
                "create/",
                guests="replicas only",
            ),
        ),
    ),
    Command(
        "replication.delete",
        bare_exit=1,
        profiles={"replication.delete 100-0": NO_JOB},
        changes=(Change(DeleteJob("100-0"), clusters.replicated, "delete/", guests="replicas only"),),
    ),
    Command(
        "replication.disable",
        bare_exit=1,
        profiles={"replication.disable 100-0": NO_JOB},
        changes=(Change(DisableJob("100-0"), clusters.replicated, "disable/", guests="replicas only"),),
    ),
    Command(
        "replication.enable",
        bare_exit=1,
        profiles={"replication.enable 100-0": NO_JOB},
        changes=(Change(EnableJob("101-0"), clusters.replicated, "enable/", guests="replicas only"),),
    ),
    Command("replication.explain-schedule", bare_exit=1, profiles=Coverage.NOT_PLANNED),
    Command("replication.list", bare_exit=11, profiles=Coverage.REPORT),
    Command("replication.log", bare_exit=11, profiles={"replication.log": {}}, needs_lab=True),
    Command(
        "replication.run",
        bare_exit=1,
        profiles={"replication.run 100-0": NO_JOB},
        changes=(
            Change(
                RunJob("100-0"),
                clusters.replicated,
                "run/",
                guests="replicas only",
                native_calls=("pvesr schedule-now 100-0",),
            ),
        ),
    ),
    Command("replication.schedule", bare_exit=1, profiles={"replication.schedule 100-0 */5": NO_JOB}),
    Command("replication.status", bare_exit=11, profiles=Coverage.REPORT),
    Command(
        "replication.update",
        bare_exit=1,
        profiles={"replication.update 100-0 --rate 10": NO_JOB},
        changes=(Change(UpdateJob("100-0", rate=50.0), clusters.replicated, "update/", guests="replicas only"),),
    ),
)
