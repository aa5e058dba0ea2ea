"""Create sample snapshots, and replication jobs that have run once, as a cluster in production would have."""

from __future__ import annotations

import shlex
from dataclasses import dataclass

from lab import guests
from lab.errors import LabError
from lab.machine import Machine
from lab.site import Site
from lab.spec import MAX_SMALL_LAB_NODES, LabSpec

_TIMEOUT = 90
# A job needs the host keys of both nodes in /etc/pve. Each node writes its key there after it has booted.
_WAIT_FOR_KEYS = """\
timeout 60 sh -c 'until [ -s /etc/pve/nodes/{node}/ssh_known_hosts ]; do sleep 0.1; done' || {{
    echo "{node} has no ssh_known_hosts in /etc/pve; locks there: $(ls /etc/pve/priv/lock | tr '\\n' ' ')" >&2
    exit 1
}}"""
# A file that one node writes to /etc/pve appears on the other nodes after a short delay.
_WAIT_FOR_GUEST = "timeout 60 sh -c 'until ls /etc/pve/nodes/*/*/{guest}.conf >/dev/null 2>&1; do sleep 0.1; done'"
# A run fails while another task holds the guest's lock.
_RUN = """
for try in $(seq 30); do
    output=$(pvesr run --id {job} 2>&1) && exit 0
    sleep 0.5
done
echo "$output" >&2
exit 1
"""


@dataclass(frozen=True, slots=True)
class SampleJob:
    """A sample replication job.

    Attributes:
        guest: the guest's VMID.
        target: the offset of the target node from the guest's node, in the list of nodes.
        options: the options for ``pvesr create-local-job``.
    """

    guest: int
    target: int
    options: tuple[str, ...]

    @property
    def id(self) -> str:
        """The job's id."""
        return f"{self.guest}-0"


# HA guests are not replicated here: HA could move one to a node without a replica, which pvefleet reports as a finding.
_JOBS = (
    SampleJob(101, 1, ("--schedule", "*/15", "--comment", "shop")),
    SampleJob(105, 1, ("--schedule", "hourly", "--rate", "50")),
)
_SNAPSHOTS = {
    100: (("base", "--description", "as installed"), ("pre-upgrade", "--description", "before 13.2", "--vmstate", "1")),
    102: (("before-update",), ("after-update", "--description", "mail flows again")),
}


def node_index_by_vmid(spec: LabSpec) -> dict[int, int]:
    """Return the zero-based index of the node that owns each sample guest, by VMID."""
    return {guest.vmid: number % spec.nodes for number, guest in enumerate(guests.sample(spec.guests))}


def jobs(spec: LabSpec) -> list[list[str]]:
    """Return the commands that create the jobs. They can run on any node."""
    names, owner = [node.name for node in spec.members], node_index_by_vmid(spec)
    return [
        ["pvesr", "create-local-job", job.id, names[(owner[job.guest] + job.target) % spec.nodes], *job.options]
        for job in _JOBS
        if job.guest in owner
    ]


def on_node(spec: LabSpec, number: int) -> list[str]:
    """Return the shell commands with which node *number* creates its guests' snapshots and first runs its jobs."""
    owner, kinds = node_index_by_vmid(spec), {guest.vmid: guest.kind for guest in guests.sample(spec.guests)}
    lines = [
        shlex.join([kinds[vmid], "snapshot", str(vmid), *arguments])
        for vmid, snapshots in _SNAPSHOTS.items()
        if owner.get(vmid) == number
        for arguments in snapshots
    ]
    for job in _JOBS:
        if owner.get(job.guest) == number:
            target = spec.members[(number + job.target) % spec.nodes].name
            lines += [_WAIT_FOR_KEYS.format(node=name) for name in (spec.members[number].name, target)]
            lines.append(f"({_RUN.format(job=job.id)})")
    return lines


def make(site: Site) -> int:
    """Create the jobs and snapshots, run each job once, and return the number of jobs.

    Raises:
        LabError: a command failed.
    """
    spec, machines = site.spec, list(site.machines.values())
    job_commands = jobs(spec) if spec.nodes <= MAX_SMALL_LAB_NODES else []
    if not job_commands:
        return 0
    waits = [_WAIT_FOR_GUEST.format(guest=job.guest) for job in _JOBS if job.guest in node_index_by_vmid(spec)]
    _run(machines[0], [*waits, *(shlex.join(argv) for argv in job_commands)])
    numbers = {machine.spec.name: number for number, machine in enumerate(machines)}
    site.on_all(lambda machine: _run(machine, on_node(spec, numbers[machine.spec.name])))
    return len(job_commands)


def _run(machine: Machine, lines: list[str]) -> None:
    if not lines:
        return
    result = machine.run(["sh", "-ec", "\n".join(lines)], timeout=_TIMEOUT)
    if result.returncode != 0:
        stderr = result.stderr.decode(errors="replace").strip()
        raise LabError(f"cannot create the sample replication jobs on {machine.spec.name}: {stderr}")
