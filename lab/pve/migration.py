"""Emulate `qm migrate` and `pct migrate`, which move a guest's volumes, configuration and replication jobs.

Volumes that are replicated to the target are updated by a run of their job, and the job's direction is then reversed.
Other local volumes are copied in full. Memory is not transferred: a running guest is stopped before the final transfer
and started on the target.
"""

from __future__ import annotations

import json
import os
import shlex
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from . import arguments, cfs, guest_config, guests, identity, locking, migration_scan, storage, tasks, volume_stream
from .cfs import CommandError
from .guest_cli import Command, Options, load, program, refuse_locked
from .guest_config import GuestConfig
from .guests import QEMU, Kind
from .layout import ETC_PVE, node_name
from .migration_scan import LocalVolume
from .replication import config, run, state, volumes
from .replication.remote import Remote, address
from .replication.state import Due
from .storage import Volume
from .tasks import Task
from .zfs_plugin import ZfsPlugin

_TASKS = {"qemu": "qmigrate", "lxc": "vzmigrate"}
_SHUTDOWN_TIMEOUT = 180
"""Seconds that `pct migrate --restart` waits without `--timeout`. It does not read `down=`."""
_ERRNO = 25
"""The leftover errno with which `qm migrate` exits when it refuses a running VM."""


def migrate(kind: Kind) -> Command:
    """Return the `migrate` subcommand."""
    usage = f"{program(kind)} migrate <vmid> <target> [OPTIONS]"

    def command(args: list[str], options: Options) -> int:
        arguments.check_count(args, usage, least=2)
        vmid, target = arguments.vmid(args[0], usage), args[1]
        live = {"online", "restart"} & options.keys()
        cfs.require_quorum()
        if target == node_name():
            raise CommandError(f"400 Parameter verification failed.\ntarget: target is local node.\n{usage}", 2)
        if target not in json.loads(cfs.read_once(ETC_PVE / ".members")).get("nodelist", {}):
            raise CommandError(f"no such cluster node '{target}'", 2)
        settings = load(kind, vmid)
        refuse_locked(kind, settings)
        if guests.pid(kind, vmid) and not live:
            if kind is QEMU:
                raise CommandError("can't migrate running VM without --online", _ERRNO)
            raise CommandError("can't migrate running container without --online or --restart")
        if guests.pid(kind, vmid) and kind is QEMU and "force" not in options:
            _require_replication_target(vmid, target)
        timeout = None if kind is QEMU else float(options.get("timeout", _SHUTDOWN_TIMEOUT))
        migration = _Migration(kind, vmid, target, local_disks="with-local-disks" in options, shutdown_timeout=timeout)
        return tasks.run(_TASKS[kind.name], str(vmid), migration.work, tag=program(kind))

    return command


def migrate_for_ha(kind: Kind, vmid: int, target: str, start: Callable[[], None]) -> bool:
    """Migrate a guest as the LRM does, and return whether the migration succeeded.

    Missing volumes are skipped, so a guest that HA has recovered here without its local disks can be moved back.

    Args:
        kind, vmid, target: the guest's type and VMID, and the target node.
        start: the callback that starts the guest on the target if it was running here.
    """
    migration = _Migration(kind, vmid, target, local_disks=True, start=start)
    return tasks.run_for_status(_TASKS[kind.name], str(vmid), migration.work, tag="pve-ha-lrm") == "OK"


def _require_replication_target(vmid: int, target: str) -> None:
    """Refuse to live-migrate a replicated VM to a node that is not one of its replication targets."""
    targets = [job.target for job in config.of_guest(vmid)]
    if targets and target not in targets:
        raise CommandError(
            f"Cannot live-migrate replicated VM to node '{target}' - not a replication target. Use 'force' to override."
        )


class _Migration:
    """The migration of one guest."""

    def __init__(
        self,
        kind: Kind,
        vmid: int,
        target: str,
        *,
        local_disks: bool,
        start: Callable[[], None] | None = None,
        shutdown_timeout: float | None = None,
    ) -> None:
        self._start, self._shutdown_timeout = start, shutdown_timeout
        self._kind, self._vmid, self._target = kind, vmid, target
        self._local_disks = local_disks
        self._remote = Remote(target)
        self._running = bool(guests.pid(kind, vmid))
        self._live = self._running and kind is QEMU

    def work(self, task: Task) -> None:
        """Run the migration as the body of *task*, and log its duration."""
        self._remote.switch_to_network(print, "migration")
        started = time.monotonic()
        with locking.guest(self._vmid, 10):
            try:
                full_config = guest_config.load(self._kind, self._vmid)
                migration_scan.check_local_resources(self._kind, full_config, self._target, running=self._running)
                self._connect()
                applies_changes = self._running and full_config.others.get("pve:pending", "").strip()
                if identity.is_enabled() and (applies_changes or identity.uid_of(full_config.to_text())):
                    identity.refuse_older_target(self._target, self._remote.run(["pveversion"], _log))
                if self._running and self._shutdown_timeout is not None:
                    _log(f"shutdown CT {self._vmid}")
                    guests.shut_down(self._kind, self._vmid, self._shutdown_timeout, force=False)
                _log(f"starting migration of {self._kind.word} {self._vmid} to node '{self._target}' "
                     f"({address(self._target)})")  # fmt: skip
                task.work()
                with self._locked():
                    self._move()
            except CommandError as error:
                _log_error(f"migration aborted (duration {_format_elapsed(started)}): {error}")
                raise CommandError("migration aborted") from None
        _log(f"migration finished successfully (duration {_format_elapsed(started)})")

    def _connect(self) -> None:
        output: list[str] = []
        try:
            self._remote.run(["/bin/true"], output.append)
        except CommandError:
            _log("\n".join([f"# {self._format_command(['/bin/true'])}", *output]))
            raise CommandError("Can't connect to destination address using public key") from None

    def _format_command(self, command: list[str]) -> str:
        return self._remote.shown(command).replace(" -- ", " ")

    @contextmanager
    def _locked(self) -> Iterator[None]:
        """Hold the guest's `migrate` lock. If the task is killed, the lock is left behind."""
        self._set_lock("migrate")
        try:
            yield
        except CommandError as error:
            _log_error(str(error))
            _log("aborting phase 1 - cleanup resources")
            self._set_lock("")
            if self._running and not guests.pid(self._kind, self._vmid):
                guests.start(self._kind, self._vmid, guests.read(self._kind, self._vmid))
            raise

    def _set_lock(self, lock: str) -> None:
        full_config = guest_config.load(self._kind, self._vmid)
        full_config.options.pop("lock", None)
        if lock:
            full_config.options["lock"] = lock
        # Setting the migration lock does not assign a guest identity.
        cfs.write(ETC_PVE / guests.path(self._kind, self._vmid), full_config.to_text())

    def _move(self) -> None:
        full_config = guest_config.load(self._kind, self._vmid)
        job = next((candidate for candidate in config.of_guest(self._vmid) if candidate.target == self._target), None)
        disks = self._scan(full_config, job=job is not None)
        if self._start:
            disks = [disk for disk in disks if storage.exists(disk.volume, ZfsPlugin())]
        replicated = [disk.volume for disk in disks if disk.replicated]
        unreplicated = [disk for disk in disks if not disk.replicated]
        if replicated:
            _log("replicating disk images")
            self._replicate()
        if self._running:
            guests.stop(self._kind, self._vmid)
            if replicated:
                self._replicate()
        if unreplicated:
            _log("copying local disk images")
            self._copy(unreplicated)
        self._hand_over()
        for disk in unreplicated:
            storage.free(disk.volume, ZfsPlugin())

    def _scan(self, full_config: GuestConfig, *, job: bool) -> list[LocalVolume]:
        """Log and return the local volumes to migrate.

        Raises:
            CommandError: a volume cannot be migrated.
        """
        disks, errors = migration_scan.scan(
            self._kind,
            self._vmid,
            full_config,
            storage.read(),
            target=self._target,
            running=self._live,
            job=job,
            local_disks=self._local_disks,
        )
        for line in (*(disk.line(self._kind) for disk in disks), *errors):
            _log(line)
        if errors:
            prefix = "Problem found while scanning volumes - " if self._kind is QEMU else ""
            raise CommandError(f"{prefix}can't migrate {self._kind.word} - check log")
        return disks

    def _replicate(self) -> None:
        """Run the replication job to the target."""
        due = next(
            scheduled
            for scheduled in state.jobs()
            if scheduled.job.guest == self._vmid and scheduled.job.target == self._target
        )
        run.run_locked(Due(due.job, due.entry, 0, self._kind.name), int(time.time()), verbose=_log)

    def _copy(self, unreplicated: list[LocalVolume]) -> None:
        """Copy volumes in full. The attached zvols of a running VM are sent as in a live storage migration."""
        for disk in unreplicated:
            volume = disk.volume
            if volume.storage.is_zfs:
                self._send(volume, live=self._live and disk.attached)
            elif volume.storage.has_content:
                options = ["-with-snapshots", str(int(volume.name.endswith(".qcow2")))]
                command = ["pvesm", "import", volume.id, "tar", "-", *options]
                with volume_stream.packed(volume) as stream:
                    self._remote.run(command, _log, stdin=stream)
                _log(f"successfully imported '{volume.id}'")
            _log(f"volume '{volume.id}' is '{volume.id}' on the target")

    def _send(self, volume: Volume, *, live: bool) -> None:
        """Send a dataset with a temporary replication job that is not saved in the configuration."""
        job = config.Job(f"{self._vmid}-0", {"target": self._target, "source": node_name()})
        zfs, name = ZfsPlugin(), "__migration__"
        with open(os.devnull, "w") as log:  # noqa: PTH123
            sender = run.Run(Due(job, state.entry({}, job), 0, self._kind.name), log, verbose=_log)
            storage.take_snapshot(volume, name, zfs)
            try:
                sender.send(volume, name, "", self._remote, None, live=live)
            finally:
                volumes.drop(volume, name, zfs, _log)
            self._remote.run(["zfs", "destroy", f"{volume.dataset}@{name}"], _log)

    def _hand_over(self) -> None:
        """Move the configuration, replication jobs and job state to the target. Start the guest there if it was
        running.
        """
        here = node_name()
        entries = state.read().get(str(self._vmid), {})
        if f"local/{self._target}" in entries:
            entries[f"local/{here}"] = entries.pop(f"local/{self._target}") | {"last_node": here}
            state_json = json.dumps(entries, separators=(",", ":"))
            command = ["pvesr", "set-state", str(self._vmid)]
            _log(f"# {self._format_command(command)} \\''{state_json}'\\'")
            self._remote.run([*command, shlex.quote(state_json)], _log)
        path = ETC_PVE / guests.path(self._kind, self._vmid)
        path.rename(ETC_PVE / "nodes" / self._target / guests.DIRECTORIES[self._kind.name] / path.name)
        with config.edit() as jobs:
            for job in jobs.values():
                if job.guest == self._vmid:
                    if job.target == self._target:
                        job.options["target"] = here
                    job.options["source"] = self._target
        prefix = [program(self._kind)]
        self._remote.run([*prefix, "unlock", str(self._vmid)], _log)
        if self._running and self._start:
            self._start()
        elif self._running:
            self._remote.run([*prefix, "start", str(self._vmid)], _log)


def _log(text: str) -> None:
    for line in text.split("\n"):
        print(time.strftime("%Y-%m-%d %H:%M:%S"), line, flush=True)


def _log_error(text: str) -> None:
    for line in text.strip().split("\n"):
        _log(f"ERROR: {line}")


def _format_elapsed(started: float) -> str:
    return time.strftime("%H:%M:%S", time.gmtime(time.monotonic() - started))
