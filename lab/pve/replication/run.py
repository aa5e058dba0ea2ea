"""One run of a replication job, including its log and the update of its state."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TextIO

from lab.pve import guest_config, guests, locking, pveversion, storage, tasks
from lab.pve.cfs import CommandError
from lab.pve.guests import LXC, QEMU
from lab.pve.layout import NodeSettings, node_name
from lab.pve.storage import Volume
from lab.pve.zfs_plugin import ZfsPlugin, send_argv

from . import config, state, volumes
from .remote import Remote
from .state import Due

LOGS = Path("/var/log/pve/replicate")
_GUEST_LOCK_SECONDS = 2.0


class Run:
    """A running replication job."""

    def __init__(self, due: Due, log: TextIO, *, verbose: Callable[[str], None] | None = None) -> None:
        self._due, self._job, self._log, self._verbose = due, due.job, log, verbose
        self._kind = QEMU if due.kind == "qemu" else LXC
        self._zfs = ZfsPlugin()

    def write_log(self, text: str) -> None:
        """Write text to the job log, with a timestamp on each line."""
        for line in text.split("\n"):
            stamp = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime())
            print(f"{stamp} {self._job.id}: {line}", file=self._log, flush=True)
            if self._verbose:
                self._verbose(line)

    def _remote_logger(self, label: str) -> Callable[[str], None]:
        return lambda line: self.write_log(f"({label}) {line}")

    def work(self, start: int) -> None:
        """Replicate the guest or remove the job. *start* is the Unix time in the names of the new snapshots.

        Raises:
            CommandError: the job failed.
        """
        vmid, job = self._job.guest, self._job.id
        guest_conf = guest_config.load(self._kind, vmid)
        guest_volumes = volumes.replicatable(self._kind, vmid, guest_conf)
        self.write_log("start replication job")
        if not guest_volumes and not self._job.removal:
            raise CommandError("No replicatable volumes found")
        self.write_log(f"guest => {self._kind.word} {vmid}, running => {guests.pid(self._kind, vmid)}")
        self.write_log(f"volumes => {','.join(volume.id for volume in guest_volumes)}")
        if self._job.removal:
            self._remove(guest_volumes)
            return
        last = int(self._due.entry["last_sync"])
        if start <= last:
            raise CommandError(f"start time before last sync ({start} <= {last}) - abort sync")
        remote = Remote(self._job.target)
        remote.switch_to_network(lambda _line: None, "replication", "migration")
        local = volumes.prepare(guest_volumes, job, last, self._zfs, self.write_log)
        argv = ["pvesr", "prepare-local-job", job, *(volume.id for volume in guest_volumes), "--last_sync", str(last)]
        if "parent" in guest_conf.options:
            argv += ["--parent_snapname", guest_conf.options["parent"]]
        answer = remote.run(argv, self._remote_logger("remote_prepare_local_job"))
        base = volumes.bases(local, _parse_remote_snapshots(answer), job, last, guest_conf)
        self._transfer(guest_volumes, base, remote, start)
        state.update(self._job, last_sync=start)
        for volume in guest_volumes:
            for name in local.get(volume.id, {}):
                if volumes.is_job_snapshot(job, name) and name == volumes.snapshot_name(job, last):
                    self._delete_snapshot(volume, name)
        argv = ["pvesr", "finalize-local-job", job, *(volume.id for volume in guest_volumes), "--last_sync", str(start)]
        with contextlib.suppress(CommandError):
            remote.run(argv, self._remote_logger("remote_finalize_local_job"))

    def _transfer(self, guest_volumes: list[Volume], base: dict[str, str], remote: Remote, start: int) -> None:
        """Snapshot all volumes, then send them one at a time. After a failure, delete the new local snapshots."""
        new = volumes.snapshot_name(self._job.id, start)
        snapshotted: list[Volume] = []
        try:
            for volume in guest_volumes:
                self.write_log(f"create snapshot '{new}' on {volume.id}")
                storage.take_snapshot(volume, new, self._zfs)
                snapshotted.append(volume)
            rate = self._job.options.get("rate")
            self.write_log(f"using secure transmission, rate limit: {f'{rate} MByte/s' if rate else 'none'}")
            for volume in guest_volumes:
                self.send(volume, new, base.get(volume.id, ""), remote, rate)
        except (CommandError, OSError):
            for volume in snapshotted:
                self._delete_snapshot(volume, new)
            raise

    def _delete_snapshot(self, volume: Volume, name: str) -> None:
        self.write_log(f"delete previous replication snapshot '{name}' on {volume.id}")
        volumes.drop(volume, name, self._zfs, self.write_log)

    def send(
        self, volume: Volume, new: str, base: str, remote: Remote, rate: str | None, *, live: bool = False
    ) -> None:
        """Send a volume's snapshot to the other node, as an incremental or a full stream.

        Args:
            volume, new: the volume and the snapshot to send.
            base: a snapshot that both nodes have, or '' for a full stream.
            remote: the other node.
            rate: the bandwidth limit in MB/s.
            live: whether the transfer stands in for a running VM's disk mirroring. Mirroring uses no ZFS stream, so
                encryption does not block it.
        """
        self.write_log(
            f"incremental sync '{volume.id}' ({base} => {new})" if base else f"full sync '{volume.id}' ({new})"
        )
        if rate:
            limit = int(1_000_000 * float(rate))
            self.write_log(f"using a bandwidth limit of {limit} bytes per second for transferring '{volume.id}'")
        options = ["-with-snapshots", "1", "-snapshot", new]
        command = ["pvesm", "import", volume.id, "zfs", "-", *options, "-allow-rename", "0"]
        command += ["-base", base] if base else []
        export = send_argv(volume.dataset, new, base, unencrypted=live or _sends_unencrypted())
        if code := self._pipe(export, remote.argv(command)):
            exporting = f"pvesm export {volume.id} zfs - -with-snapshots 1 -snapshot {new}" + (
                f" -base {base}" if base else ""
            )
            raise CommandError(
                f"command 'set -o pipefail && {exporting} | {remote.shown(command)}' failed: exit code {code}"
            )

    def _pipe(self, sender: list[str], receiver: list[str]) -> int:
        """Run ``sender | receiver`` with pipefail, log the messages of both, and return the exit status."""
        reader, writer = os.pipe()
        sending = subprocess.Popen(sender, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=writer)
        assert sending.stdout is not None
        with sending.stdout:
            receiving = subprocess.Popen(receiver, stdin=sending.stdout, stdout=writer, stderr=writer)
        os.close(writer)
        with os.fdopen(reader, errors="replace") as messages:
            for line in messages:
                self.write_log(line.rstrip("\n"))
        sent, received = sending.wait(), receiving.wait()
        return received or sent

    def _remove(self, guest_volumes: list[Volume]) -> None:
        """Delete the job's snapshots and, for a `full` removal, its replicas. Then delete the job."""
        job = self._job
        names = sorted({volume.storage.name for volume in guest_volumes} | set(self._due.entry.get("storeid_list", [])))
        if job.removal == "full" and job.target != node_name():
            argv = ["pvesr", "prepare-local-job", job.id, "--last_sync", "1", "--force", "1", "--scan", ",".join(names)]
            Remote(job.target).run(argv, self._remote_logger("remote_prepare_local_job"))
        volumes.prepare(guest_volumes, job.id, 1, self._zfs, self.write_log)
        with config.edit() as jobs:
            jobs.pop(job.id, None)
        self.write_log("job removed")


def _sends_unencrypted() -> bool:
    """Return whether libpve-storage-perl sends encrypted datasets unencrypted, which it does since 9.1.3."""
    version = pveversion.package(NodeSettings.load().pve, "libpve-storage-perl")
    return tuple(map(int, version.split("."))) >= (9, 1, 3)


def _parse_remote_snapshots(answer: str) -> volumes.SnapshotsByVolume:
    try:
        return dict(json.loads(answer))
    except ValueError:
        raise CommandError("prepare remote node failed - no result") from None


@contextlib.contextmanager
def _log(job: str) -> Iterator[TextIO]:
    LOGS.mkdir(parents=True, exist_ok=True)
    with (LOGS / job).open("w") as file:
        yield file


def run(due: Due, iteration: int, *, verbose: Callable[[str], None] | None = None) -> None:
    """Run a job and record the result in its state.

    Args:
        due: the job.
        iteration: the start time of the scheduler pass.
        verbose: also receives the lines of the job log.

    Raises:
        CommandError: the job failed, which is recorded; or the guest is locked, which does not count as an attempt.
    """
    with locking.guest(due.job.guest, _GUEST_LOCK_SECONDS):
        run_locked(due, iteration, verbose=verbose)


def run_locked(due: Due, iteration: int, *, verbose: Callable[[str], None] | None = None) -> None:
    """Run a job like :func:`run`, for a caller that already holds the guest's lock, such as a migration."""
    job = due.job
    # A real run lasts longer than a second, so the next run never starts in the same second.
    while (start := int(time.time())) == int(due.entry["last_sync"]):
        time.sleep(0.05)
    start_time = time.monotonic()
    pid = os.getpid()
    running = {"pid": pid, "ptime": tasks.start_ticks(pid), "storeid_list": _storages(due)}
    state.update(job, last_node=node_name(), last_try=start, last_iteration=iteration, **running)
    with _log(job.id) as file:
        job_run = Run(due, file, verbose=verbose)
        cleared_process = {"pid": None, "ptime": None}
        try:
            job_run.work(start)
        except (CommandError, OSError) as error:
            job_run.write_log(f"end replication job with error: {error}")
            failures = int(due.entry["fail_count"]) + 1
            duration = round(time.monotonic() - start_time, 6)
            state.update(job, fail_count=failures, error=str(error), duration=duration, **cleared_process)
            raise CommandError(str(error)) from None
        job_run.write_log("end replication job")
    if not job.removal:
        duration = round(time.monotonic() - start_time, 6)
        state.update(job, last_sync=start, fail_count=0, error=None, duration=duration, **cleared_process)
    else:
        state.forget(job)


def _storages(due: Due) -> list[str]:
    kind = QEMU if due.kind == "qemu" else LXC
    guest_conf = guest_config.load(kind, due.job.guest)
    named = {volid.partition(":")[0] for volid in guest_config.all_volumes(kind, guest_conf)}
    return sorted(name for name, definition in storage.read().items() if definition.is_zfs and name in named)
