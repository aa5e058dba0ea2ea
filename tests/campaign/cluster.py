"""The lab as the campaign uses it: guests that write, node failures, dead connections, and the records on disks."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from lab.client import Lab
from lab.launch import free_block
from lab.pve import guest_writer
from lab.pve.replication import pvesr
from lab.scenes import shell
from lab.spec import SHORT_TOKEN_MS
from tests.campaign.history import HOME, Guest
from tests.campaign.ledger import VOLUME, Record
from tests.support.labs import stop_shared_labs
from tests.support.waiting import wait_for_script, wait_until

_TEMPLATE = "local:vztmpl/debian-13-standard_13.1-2_amd64.tar.zst"
_ADD_THICK = "pvesm add zfspool thick --pool rpool/thick --content images,rootdir"
# Reading must not update the access time, which would count as a write.
_READ = f"""\
case $1 in
  *subvol-*) zfs mount "$1" 2>/dev/null; file=/$1/{guest_writer.RECORD_FILE} ;;
  *) file=/dev/zvol/$1 ;;
esac
[ ! -e "$file" ] || dd if="$file" iflag=noatime,fullblock bs={guest_writer.CAPACITY} count=1 status=none
"""
_EXPIRE = """\
children=$(for pid; do pgrep -P "$pid"; done)
kill -KILL "$@"
for pid in $children; do tail --pid "$pid" -s .1 -f /dev/null; done
"""
RECEIVERS = "pgrep -ax zfs | grep ' recv '"


def log(text: str) -> None:
    print(time.strftime("%X"), text, flush=True)


@contextmanager
def new_cluster(directory: Path, *, zfs: bool, ha: bool, real_timers: bool = False) -> Iterator[Cluster]:
    """Start a lab without guests. Without HA, Proxmox VE's timeouts can be shorter."""
    stop_shared_labs()
    # A new membership must form before the shortened watchdog expires. Storage VMs starve corosync for too long.
    token, scale = SHORT_TOKEN_MS if ha and not zfs else None, 0.125 if ha else 0.08
    lab = Lab.up(
        directory, guests=0, block=free_block(201), token=token, scale=1 if real_timers else scale, zfs=zfs, tied=True
    )
    try:
        lab.hosts_toml.write_text(lab.hosts_toml.read_text().replace("connect_seconds = 4", "connect_seconds = 2"))
        if zfs:
            # Each poll runs several `zfs list` in each VM, and takes processor time from the transfers.
            lab.hosts_toml.write_text(lab.hosts_toml.read_text().replace("policy.", "policy.poll_seconds = 2\npolicy."))
        for node in lab.names:
            shell(lab, node, "zfs create rpool/thick")
        shell(lab, HOME, _ADD_THICK)
        yield Cluster(lab)
    finally:
        lab.down()


class Cluster:
    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.failed_at: dict[str, float] = {}
        self._dead_sessions: list[tuple[str, int, set[str]]] = []
        """The node, its boot count and the PIDs of the sshd processes whose peer has lost power."""

    @property
    def running(self) -> dict[str, int]:
        """The boot count of each node that has power."""
        return {row["name"]: row["boots"] for row in self.lab.status()["nodes"] if row["state"] == "running"}

    def on_any_node(self, script: str, seconds: float = 120) -> str:
        """Repeat *script* on a running node until it succeeds."""
        return wait_for_script(self.lab, next(iter(self.running)), script, seconds)

    def owner(self, guest: Guest) -> str:
        return json.loads(self.on_any_node("cat /etc/pve/.vmlist"))["ids"][str(guest.vmid)]["node"]

    def has_replica(self, guest: Guest) -> bool:
        """Return whether a running node owns the guest, or has a snapshot that all of its disks share."""
        if self.owner(guest) in self.running:
            return True
        for node in self.running:
            listing = shell(self.lab, node, "zfs list -H -o name -t snapshot")
            if set.intersection(
                *(set(re.findall(rf"{dataset}@(__replicate_\S+)", listing)) for dataset in guest.datasets)
            ):
                return True
        return False

    def create(self, guests: Sequence[Guest], *, postponed_job: str = "") -> None:
        """Create, start and replicate the guests. The job *postponed_job* is left to the caller."""
        for guest in guests:
            disk = "thick:1" if guest.thick else "local-zfs:1"
            disks = (f"--scsi0 {disk}", f"--scsi1 {disk}")
            if guest.container:
                disks = (f"{_TEMPLATE} --rootfs {disk}", f"--mp0 {disk},mp=/srv")
            options = f"{' '.join(disks[: guest.disks])} --memory 256 --onboot 1 --tags {guest_writer.TAG}"
            shell(self.lab, HOME, f"{guest.program} create {guest.vmid} {options} --start 1")
            replicas = {job: node for job, node in zip(guest.jobs, guest.replicas, strict=True) if job != postponed_job}
            for job, node in replicas.items():
                shell(self.lab, HOME, f"pvesr create-local-job {job} {node} --schedule yearly")
                wait_for_script(self.lab, HOME, f"pvesr run --id {job}")
            if guest.ha:
                rule = f"--resources {guest.sid} --nodes {','.join((HOME, *replicas.values()))} --strict 1"
                shell(self.lab, HOME, f"ha-manager add {guest.sid} --state started")
                shell(self.lab, HOME, f"ha-manager rules add node-affinity replicas-{guest.vmid} {rule}")
                self.on_any_node(f"ha-manager status | grep -F '{guest.sid} ({HOME}, started)'")

    def wait_for_tasks(self, guest: Guest) -> None:
        """Wait until no node runs a task or a migration of the guest."""
        for node in self.running:
            wait_for_script(self.lab, node, f"! pgrep -f '^task UPID.*:{guest.vmid}:|[m]igrate {guest.vmid}'", 180)

    def slow_down(self, seconds: float, tasks: Sequence[str] = ("zfs-send", "qmsnapshot", "vzsnapshot")) -> None:
        """Make *tasks* last, so that a kill can fall inside them. All other tasks are fast again."""
        durations = json.dumps(dict.fromkeys(tasks, seconds))
        for node in self.running:
            shell(self.lab, node, "cd /etc/pvelab && cat >new && mv new durations.json", stdin=durations)

    def stall_replication(self, guests: Sequence[Guest]) -> None:
        """Start the first job of each guest, and return when its target waits for the rest of the stream."""
        self.slow_down(3600)
        for guest in guests:
            # Without the scheduler's lock, the jobs run in parallel, as they do during migrations.
            shell(self.lab, self.owner(guest), f"rm -f {pvesr.LOCK}; systemd-run pvesr run --id {guest.jobs[0]}")
            wait_for_script(self.lab, guest.replicas[0], f"zfs list {guest.datasets[0]}/%recv")
        self.slow_down(0)

    def cut_power(self, node: str) -> None:
        self.lab.kill(node)
        self.note_power_loss(node)

    def isolate(self, node: str) -> None:
        """Separate *node* from the other nodes, and wait until it has lost quorum. SSH access remains."""
        self.lab.partition([node])
        wait_for_script(self.lab, node, "corosync-quorumtool -s | grep -q 'Quorate: *No'")
        log(f"{node} is isolated")

    def force_quorum(self, node: str) -> None:
        """Make an isolated node quorate, and wait until the other nodes are quorate without it."""
        wait_for_script(self.lab, node, "pvecm expected 1 && test -w /etc/pve/local/")
        for other in self.running.keys() - {node}:
            wait_for_script(self.lab, other, "corosync-quorumtool -s | grep -q 'Total votes: *2'")

    def wait_until_formed(self) -> None:
        """Wait until the running nodes form one quorate partition and accept changes."""
        nodes = list(self.running)
        self.lab.wait_quorate(nodes, seconds=300)
        for node in nodes:
            wait_for_script(self.lab, node, "systemctl -q is-active ssh && test -w /etc/pve/local/")

    def note_power_loss(self, node: str) -> None:
        """Note the connections that *node* has left open on the other nodes."""
        self.failed_at[node] = time.time()
        address = next(member.address(0) for member in self.lab.spec.members if member.name == node)
        pending = []
        for other, boots in self.running.items():
            sockets = shell(self.lab, other, f"ss -Htnp sport = :22 and dst {address}")
            if pids := set(re.findall(r"pid=(\d+)", sockets)):
                self._dead_sessions.append((other, boots, pids))
            pending += [
                f"{other}:{line.split()[-1]}" for line in shell(self.lab, other, f"{RECEIVERS} || :").splitlines()
            ]
        log(f"{node} lost power; pending receives: {pending}")

    def expire_dead_connections(self) -> None:
        """End the sshd processes of dead connections, as their TCP keepalive would, and wait for the error handlers."""
        log(f"dead connections expire on {[node for node, _, _ in self._dead_sessions]}")
        while self._dead_sessions:
            node, boots, pids = self._dead_sessions.pop()
            if self.running.get(node) == boots:
                shell(self.lab, node, _EXPIRE, *pids)

    def writes(self, *, acknowledged_only: bool = True) -> set[Record]:
        """Return the writes that guests have logged on the running nodes."""
        text = "".join(shell(self.lab, node, f"cat {guest_writer.LEDGERS}/* 2>/dev/null || :") for node in self.running)
        rows = (line.split(" ", 2) for line in text.splitlines())
        return {Record.parse(volume, line) for volume, result, line in rows if result == "ok" or not acknowledged_only}

    def wait_for_writes(self, guests: Sequence[Guest]) -> None:
        """Wait until each guest has acknowledged a new record on each of its disks."""
        since = time.time()
        for guest in guests:
            wait_until(
                lambda guest=guest: (
                    guest.disks
                    == len({write.volume for write in self.writes() if write.vmid == guest.vmid and write.time > since})
                ),
                120,
            )

    def live_records(self, guest: Guest) -> frozenset[Record]:
        return frozenset(self.records(self.owner(guest), rf"/(vm|subvol)-{guest.vmid}-disk-\d+$"))

    def salvaged_records(self) -> set[Record]:
        return {record for node in self.running for record in self.records(node, "/salvage-")}

    def records(self, node: str, pattern: str) -> Iterator[Record]:
        for dataset in shell(self.lab, node, "zfs list -H -o name").split():
            if re.search(pattern, dataset):
                lines = shell(self.lab, node, _READ, dataset).replace("\0", "").splitlines()
                yield from (Record.parse(VOLUME.search(dataset)[0], line) for line in lines)
