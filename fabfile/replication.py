"""Manage storage replication jobs and their replicas."""

from pvefleet.cli.scope import Targets
from pvefleet.cli.task import fleet


@fleet(
    positional=("guests",),
    reads=True,
    local=True,
    help={
        "guests": "Select guests: 100,200-220,web*,@node-X,@tag-X,@pool-X,@running,@stopped; a leading - excludes.",
        "problems": "Show only jobs that are not OK.",
    },
)
def status(c, guests="@all", problems=False):
    """Show the status of all replication jobs.

    Shows the age of each replica, the next run, and failures with their causes.
    Reads the state file on each source node, so it needs neither quorum nor the
    API. It never runs pvesr status, which takes locks and writes. Ages use the
    source node's clock; times are in your time zone. If a source node could not
    be read, its jobs are "unknown", never "ok". -H selects the jobs of the guests
    on the given nodes.
    Exit codes: 0 healthy, 2 invalid selector or no match, 4 warnings, 5 critical,
    11 no node reachable, 13 unparsable output.

      pvefleet replication.status
      pvefleet replication.status --problems --watch 10
      pvefleet replication.status 100,web*
      pvefleet -H pve01 replication.status
    """
    from pvefleet.features.replication.report_command import replication_status

    return replication_status(c.fleet, guests, problems=problems)


@fleet(lists=True, reads=True, local=True, name="list")
def list_(c):
    """List the configured replication jobs.

    Shows source, target, schedule and its meaning, rate limit and comment.
    Exit codes: as replication.status, but only the configuration is checked.
    """
    from pvefleet.facts.guests.replication import REPLICATION
    from pvefleet.features.replication.job_list import replication_list

    return replication_list(c.fleet.facts(REPLICATION))


@fleet(reads=True, local=True, positional=("job",), help={"job": "Show the full log of this job, such as 100-0."})
def log(c, job=""):
    """Show the log of each job's last run.

    Shows the last lines for every job, or the full log for one job, read from the
    source node. Proxmox VE keeps only the log of the last run. Its timestamps are
    in the node's time zone.
    Exit codes: 0 shown, 2 no such job, 11 the source node could not be read.

      pvefleet replication.log 100-0
    """
    from pvefleet.features.replication.report_command import read_log

    return read_log(c.fleet, job)


@fleet(
    read_only=True,
    positional=("schedule",),
    targets=Targets.NONE,
    help={
        "schedule": "The calendar event, in quotes: '*/15', 'mon..fri 22:00'.",
        "zone": "The node's time zone, such as Europe/Paris. Default: this workstation's.",
        "count": "Number of runs to show.",
    },
)
def explain_schedule(c, schedule, zone="", count="5"):
    """Explain a schedule and show its next runs.

    Also warns about common mistakes and shows the effect of daylight saving time.
    No node is contacted. The syntax resembles that of systemd but differs from
    it, so do not rely on systemd-analyze calendar. A schedule that Proxmox VE
    would reject is rejected with a suggested correction.
    Exit codes: 0 valid, 2 invalid, 4 valid but probably not what was intended.

      pvefleet replication.explain-schedule 'mon..fri 22' --zone Europe/Paris
    """
    from pvefleet.features.replication.report_command import explain

    return explain(c.fleet.environment, schedule, zone, count)


@fleet(
    procedure="replication.create:CreateJob",
    needs="named nodes",
    positional=("guest", "target"),
    needs_cluster=True,
    help={
        "guest": "The guest's VMID.",
        "target": "The node to replicate to.",
        "schedule": "The calendar event, in quotes. Default: '*/15' (every 15 minutes).",
        "rate": "Rate limit in MB/s.",
        "comment": "A comment for the job.",
    },
)
def create(c, guest, target, schedule="", rate="", comment=""):
    """Create a replication job for a guest.

    Chooses the job ID and shows the next runs. First checks that every local
    volume can be replicated, that the target has the storage and enough space,
    and that no data on the target would be overwritten. Proxmox VE itself checks
    only the volumes.
    Exit codes: 0 done, 2 unknown guest or node, or invalid schedule, 3 refused,
    20 stopped midway.

      pvefleet replication.create 100 pve02 --plan
      pvefleet replication.create 100 pve02 --schedule 'mon..fri 8:0/5' --rate 50
    """
    from pvefleet.features.replication import jobs_command as replication_jobs

    return replication_jobs.create(c.fleet, guest, target, schedule=schedule, rate=rate, comment=comment)


@fleet(
    procedure="replication.update:UpdateJob",
    positional=("job",),
    needs_cluster=True,
    help={
        "job": "The job ID, such as 100-0.",
        "schedule": "The new calendar event, in quotes.",
        "rate": "Rate limit in MB/s, or none to remove the limit.",
        "comment": "The new comment; '' removes the comment.",
    },
)
def update(c, job, schedule="", rate="", comment=None):
    """Change a job's schedule, rate or comment.

    Settings that you omit stay unchanged. To change the target, create a new job.
    Exit codes: 0 done, 2 no such job or invalid schedule, 3 refused, 20 stopped
    midway.

      pvefleet replication.update 100-0 --rate none
    """
    from pvefleet.features.replication import jobs_command as replication_jobs

    return replication_jobs.update(c.fleet, job, schedule=schedule, rate=rate, comment=comment)


@fleet(
    needs="quorum",
    positional=("job", "text"),
    changes=True,
    needs_cluster=True,
    help={"job": "The job ID, such as 100-0.", "text": "The new calendar event, in quotes."},
)
def schedule(c, job, text):
    """Change the schedule of a replication job.

    Shows the next three runs in the time zone of the source node.
    Exit codes: as replication.update.

      pvefleet replication.schedule 100-0 '*/5'
    """
    from pvefleet.features.replication import jobs_command as replication_jobs

    return replication_jobs.update(c.fleet, job, schedule=text, rate="", comment=None)


@fleet(
    procedure="replication.update:EnableJob",
    needs="quorum",
    positional=("job",),
    needs_cluster=True,
    help={"job": "The job ID, such as 100-0."},
)
def enable(_c, job):
    """Enable a replication job.

    Refuses if the next run would overwrite data that exists only on the target.
    After a failover, the target is the guest's old node, which may still hold
    unreplicated data. Salvage that data first, or discard it with --accept.
    Exit codes: as replication.update.

      pvefleet replication.enable 100-0 --plan
    """
    from pvefleet.features.replication.update import EnableJob

    return EnableJob(job)


@fleet(
    procedure="replication.update:DisableJob",
    needs="quorum",
    positional=("job",),
    needs_cluster=True,
    help={"job": "The job ID, or several IDs separated by commas: 100-0,101-0."},
)
def disable(_c, job):
    """Disable replication jobs.

    A run in progress continues. Each job is reported as a warning until it is
    enabled again.
    Exit codes: as replication.update.

      pvefleet replication.disable 100-0
      pvefleet replication.disable 100-0,101-0,102-1
    """
    from pvefleet.features.replication.update import DisableJob

    return DisableJob(job)


@fleet(
    procedure="replication.delete:DeleteJob",
    needs="quorum",
    positional=("job",),
    needs_cluster=True,
    help={
        "job": "The job ID, such as 100-0.",
        "keep": "Keep the replica. This also works while the target node is offline.",
        "forget": "Only remove the job from replication.cfg. Use this if the guest, its node or the target is lost.",
    },
)
def delete(_c, job, keep=False, forget=False):
    """Remove a replication job and its replica.

    The scheduler on the guest's node removes both within a few minutes, and this
    command waits for it. The plan shows what happens to the replica. Refuses if
    the scheduler cannot complete the removal.
    Exit codes: 0 removed, 2 no such job, 3 refused, 21 marked for removal but
    still present.

      pvefleet replication.delete 100-0 --plan
      pvefleet replication.delete 100-0 --keep
    """
    from pvefleet.features.replication import jobs_command as replication_jobs

    return replication_jobs.delete(job, keep=keep, forget=forget)


@fleet(
    procedure="replication.run:RunJob",
    needs="quorum",
    positional=("job",),
    needs_cluster=True,
    help={"job": "The job ID, such as 100-0."},
)
def run(_c, job):
    """Run a replication job now and wait for it.

    Afterwards, the target has all data that the guest wrote before the run began.
    The scheduler on the source node starts the run within a minute. Refuses, with
    the reason, if the scheduler would skip the job.
    Exit codes: 0 replicated, 2 no such job, 3 refused, 21 replication failed.

      pvefleet replication.run 100-0
    """
    from pvefleet.features.replication.run import RunJob

    return RunJob(job)


@fleet(
    procedure="replication.apply:ApplyJobs",
    positional=("file",),
    needs_cluster=True,
    help={
        "file": "A TOML file of [[copies]] tables.",
        "prune": "Delete the jobs that the file does not declare, and their replicas.",
    },
)
def apply(c, file, prune=False):
    """Apply replication jobs declared in a file.

    Creates, updates and, with --prune, removes jobs until they match the file.
    Each [[copies]] table has guests (a selector, as for --guests) and nodes (a
    list of the nodes that must have the disks). Optional keys are schedule, rate,
    comment and disabled. The file names no direction, so it stays valid after a
    migration.
    Exit codes: 0 done or nothing to do, 2 invalid file, 3 refused, 20 stopped
    midway.

      pvefleet replication.apply copies.toml --plan
    """
    from pvefleet.features.replication import jobs_command as replication_jobs

    return replication_jobs.apply(c.fleet, file, prune=prune)
