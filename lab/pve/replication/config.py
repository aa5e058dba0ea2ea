"""The replication jobs in /etc/pve/replication.cfg, which is modified under a cluster-wide lock."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from dataclasses import dataclass, field

from lab.pve import cfs, cfs_lock
from lab.pve.guest_config import decoded, encoded
from lab.pve.layout import ETC_PVE

FILE = ETC_PVE / "replication.cfg"
DEFAULT_SCHEDULE = "*/15"
_LOCK = "file-replication_cfg"
_ID = re.compile(r"([1-9][0-9]{2,8})-(\d{1,9})")
_FLAGS = ("disable",)
_FIRST = ("comment", "disable", "target")


@dataclass(slots=True)
class Job:
    """A replication job. `options` contains the options that are set in the file."""

    id: str
    options: dict[str, str] = field(default_factory=dict)

    @property
    def guest(self) -> int:
        """The guest's VMID."""
        return int(self.id.partition("-")[0])

    @property
    def number(self) -> int:
        """The job number, which follows the VMID in the job ID."""
        return int(self.id.partition("-")[2])

    @property
    def target(self) -> str:
        """The node to which the job replicates."""
        return self.options["target"]

    @property
    def source(self) -> str:
        """The node on which the job last ran, as far as the configuration knows."""
        return self.options.get("source", "")

    @property
    def schedule(self) -> str:
        """The job's schedule, as a calendar event."""
        return self.options.get("schedule", DEFAULT_SCHEDULE)

    @property
    def is_disabled(self) -> bool:
        """Whether the job is disabled."""
        return "disable" in self.options

    @property
    def removal(self) -> str:
        """`local` or `full` if the job is marked for removal, otherwise ''."""
        return self.options.get("remove_job", "")


def job_id(text: str) -> str:
    """Normalize a job ID by removing leading zeros from the job number.

    Raises:
        ValueError: the text is not a job ID.
    """
    match = _ID.fullmatch(text)
    if match is None:
        raise ValueError(f"invalid replication job id '{text}'")
    return f"{match[1]}-{int(match[2])}"


def parse(text: str) -> dict[str, Job]:
    """Parse replication.cfg into jobs by ID."""
    jobs: dict[str, Job] = {}
    current: Job | None = None
    for line in text.splitlines():
        if not line.strip():
            current = None
        elif line.startswith("#"):
            continue
        elif not line[0].isspace():
            current = Job(line.partition(":")[2].strip())
            jobs[current.id] = current
        elif current is not None:
            key, _, value = line.strip().partition(" ")
            current.options[key] = decoded(value) if key == "comment" else value.strip() or "1"
    return jobs


def text(jobs: dict[str, Job]) -> str:
    """Format the jobs as replication.cfg."""
    return "".join(
        _section(jobs[name]) for name in sorted(jobs, key=lambda name: (jobs[name].guest, jobs[name].number))
    )


def _section(job: Job) -> str:
    keys = [key for key in _FIRST if key in job.options]
    keys += sorted(key for key in job.options if key not in (*_FIRST, "source"))
    keys += ["source"] if "source" in job.options else []
    lines = [f"local: {job.id}"]
    for key in keys:
        value = job.options[key]
        if key == "comment":
            value = encoded(value)
        lines.append(f"\t{key}" if key in _FLAGS else f"\t{key} {value}")
    return "\n".join([*lines, "", ""])


def read() -> dict[str, Job]:
    """Return all jobs of the cluster, by ID."""
    try:
        return parse(FILE.read_text())
    except FileNotFoundError:
        return {}


def of_guest(vmid: int) -> list[Job]:
    """Return the jobs of one guest."""
    return [job for job in read().values() if job.guest == vmid]


@contextlib.contextmanager
def edit() -> Iterator[dict[str, Job]]:
    """Yield the jobs under the cluster-wide lock, and write them afterwards if they were modified.

    Raises:
        CommandError: the lock is unavailable, because there is no quorum or another process holds it.
    """
    with cfs_lock.held(_LOCK):
        jobs = read()
        before = text(jobs)
        yield jobs
        after = text(jobs)
        if after != before:
            cfs.write(FILE, after)
