"""The emulated `pvesr` command, including the internal subcommands that one node runs on another."""

from __future__ import annotations

import hashlib
import json
import sys
import time
from collections.abc import Callable

from lab.pve import arguments, cfs, guest_config, locking, storage
from lab.pve.cfs import CommandError
from lab.pve.guests import DIRECTORIES, LXC, QEMU
from lab.pve.layout import ETC_PVE, node_name
from lab.pve.zfs_plugin import ZfsPlugin

from . import calendar, config, run, state, volumes
from .config import Job

Options = dict[str, str]

LOCK = locking.DIRECTORY / "pvesr.lck"
LOCK_SECONDS = 60.0
_USAGE = {
    "create-local-job": "pvesr create-local-job <id> <target> [OPTIONS]",
    "update": "pvesr update <id> [OPTIONS]",
    "delete": "pvesr delete <id> [OPTIONS]",
    "enable": "pvesr enable <id>",
    "disable": "pvesr disable <id>",
    "read": "pvesr read <id>",
    "schedule-now": "pvesr schedule-now <id>",
    "run": "pvesr run [OPTIONS]",
}
_SETTABLE = ("schedule", "rate", "comment", "disable", "source", "remove_job")


def _parameter_error(command: str, problem: str) -> CommandError:
    return CommandError(f"400 Parameter verification failed.\n{problem}\n{_USAGE[command]}", 2)


def _parse_job_id(command: str, args: list[str]) -> str:
    arguments.check_count(args[:1], _USAGE[command], least=1)
    try:
        return config.job_id(args[0])
    except ValueError as error:
        raise _parameter_error(command, f"id: invalid format - {error}\n") from None


def _flag(options: Options, name: str) -> bool:
    return options.get(name, "0").lower() in ("1", "on", "yes", "true")


def _list(_args: list[str], _options: Options) -> int:
    print(f"{'JobID':<20} {'Target':<20} {'Schedule':>10} {'Rate':>5} {'Enabled':>8}")
    for job in sorted(config.read().values(), key=lambda job: (job.guest, job.id)):
        rate, enabled = job.options.get("rate", "-"), "no" if job.is_disabled else "yes"
        print(f"{job.id:<20} {state.key(job):<20} {job.schedule:>10} {rate:>5} {enabled:>8}")
    return 0


def _status(_args: list[str], options: Options) -> int:
    jobs = state.jobs()
    columns = "{:<10} {:<10} {:<20} {:>20} {:>20} {:>10} {:>10} {}"
    heads = ("JobID", "Enabled", "Target", "LastSync", "NextSync", "Duration", "FailCount", "State")
    print(columns.format(*heads))
    now = time.time()
    for due in jobs:
        if options.get("guest", str(due.job.guest)) != str(due.job.guest):
            continue
        fields = due.entry
        last, following = int(fields["last_sync"]), due.next_sync
        job_state = "SYNCING" if state.is_running(fields) else fields.get("error", "OK")
        shown_next = "-" if not following else "pending" if following <= now else state.format_time(following)
        print(
            columns.format(
                due.job.id,
                "No" if due.job.is_disabled else "Yes",
                state.key(due.job),
                state.format_time(last) if last else "-",
                shown_next,
                fields.get("duration", "-"),
                fields["fail_count"],
                job_state,
            )
        )
    return 0


def _read(args: list[str], _options: Options) -> int:
    job = config.read().get(_parse_job_id("read", args))
    if job is None:
        raise CommandError(f"no such replication job '{args[0]}'", 2)
    fields: dict[str, object] = dict(job.options)
    if job.is_disabled:
        fields["disable"] = 1
    digest = hashlib.sha1(config.FILE.read_bytes(), usedforsecurity=False).hexdigest()
    fields |= {"digest": digest, "guest": job.guest, "id": job.id, "jobnum": job.number, "type": "local"}
    print(json.dumps(fields, indent=3, separators=(",", " : "), sort_keys=True, ensure_ascii=False))
    return 0


def _validate_options(command: str, options: Options) -> Options:
    """Validate the options, and return the job options to store in replication.cfg."""
    given = {key: value for key, value in options.items() if key in _SETTABLE}
    for key in options:
        if key not in (*_SETTABLE, "delete", "digest"):
            text = f"Unknown option: {key}\n400 unable to parse option\n{_USAGE[command]}"
            raise CommandError(text, 255)
    if "schedule" in given:
        try:
            calendar.parse(given["schedule"])
        except ValueError as error:
            problem = f"schedule: invalid format - invalid calendar event '{given['schedule']}' - {error}\n"
            raise _parameter_error(command, problem) from None
    if "rate" in given:
        try:
            enough = float(given["rate"]) >= 1
        except ValueError:
            raise _parameter_error(command, f"rate: type check ('number') failed - got '{given['rate']}'") from None
        if not enough:
            raise _parameter_error(command, "rate: value must have a minimum value of 1")
    if "disable" in given and not _flag(given, "disable"):
        del given["disable"]
    return given


def _create(args: list[str], options: Options) -> int:
    command = "create-local-job"
    job = _parse_job_id(command, args)
    arguments.check_count(args, _USAGE[command], least=2)
    given = _validate_options(command, options)
    vmid, target = int(job.partition("-")[0]), args[1]
    entry = json.loads(cfs.read_once(ETC_PVE / ".vmlist")).get("ids", {}).get(str(vmid))
    if entry is None:
        raise CommandError(f"Guest '{vmid}' does not exist.", 2)
    if target not in json.loads(cfs.read_once(ETC_PVE / ".members")).get("nodelist", {node_name(): {}}):
        raise CommandError(f"Target '{target}' does not exist.", 2)
    source = entry["node"]
    if given.get("source", source) != source:
        raise CommandError(f"Source '{given['source']}' does not match current node of guest '{vmid}' ({source})", 2)
    if source == target:
        raise CommandError("Source and target must not be identical", 2)
    kind = QEMU if entry["type"] == "qemu" else LXC
    file = ETC_PVE / "nodes" / source / DIRECTORIES[kind.name] / f"{vmid}.conf"
    if not volumes.replicatable(kind, vmid, guest_config.parse(file.read_text())):
        raise CommandError("No replicatable volumes found")
    with config.edit() as jobs:
        if job in jobs:
            raise CommandError(f"replication job '{job}' already exists")
        if any(other.guest == vmid and other.target == target for other in jobs.values()):
            raise CommandError(f"replication job for guest '{vmid}' to target 'local/{target}' already exists")
        jobs[job] = Job(job, given | {"target": target, "source": source})
    return 0


def _update(args: list[str], options: Options) -> int:
    job = _parse_job_id("update", args)
    given = _validate_options("update", options)
    with config.edit() as jobs:
        if job not in jobs:
            raise CommandError(f"no such job '{job}'", 2)
        if "disable" in options and "disable" not in given:
            jobs[job].options.pop("disable", None)
        for key in filter(None, options.get("delete", "").split(",")):
            jobs[job].options.pop(key, None)
        jobs[job].options |= given
    return 0


def _switch(command: str, *, enabled: bool) -> Callable[[list[str], Options], int]:
    def change(args: list[str], _options: Options) -> int:
        job = _parse_job_id(command, args)
        with config.edit() as jobs:
            if job not in jobs:
                raise CommandError(f"no such job '{job}'", 2)
            jobs[job].options.pop("disable", None)
            if not enabled:
                jobs[job].options["disable"] = "1"
        return 0

    return change


def _delete(args: list[str], options: Options) -> int:
    job = _parse_job_id("delete", args)
    keep, force = _flag(options, "keep"), _flag(options, "force")
    if keep and force:
        raise _parameter_error("delete", "keep: conflicts with parameter 'force'")
    with config.edit() as jobs:
        if force:
            jobs.pop(job, None)
            return 0
        if job not in jobs:
            raise CommandError(f"no such job '{job}'")
        jobs[job].options["remove_job"] = "local" if keep else "full"
    print("Replication job removal is a background task and will take some time.", file=sys.stderr)
    return 0


def _schedule_now(args: list[str], _options: Options) -> int:
    """Schedule the job for the next scheduler pass. A job without state on this node is silently ignored."""
    name = _parse_job_id("schedule-now", args)
    job = config.read().get(name)
    if job is None:
        raise CommandError(f"no such job '{name}'", 2)
    with locking.guest(job.guest):
        if state.key(job) in state.read().get(str(job.guest), {}):
            state.update(job, last_try=0)
    return 0


def _run(args: list[str], options: Options) -> int:
    arguments.check_count(args, _USAGE["run"], least=0)
    if "id" in options and "mail" in options:
        raise CommandError("Mail and id are mutually exclusive!")
    verbose = (lambda line: print(line, flush=True)) if _flag(options, "verbose") else None
    with locking.held(LOCK, LOCK_SECONDS):
        if "id" not in options:
            run_due_jobs(verbose=verbose)
            return 0
        name = _parse_job_id("run", [options["id"]])
        job = config.read().get(name)
        if job is None:
            raise CommandError("no such job")
        if job.is_disabled and not job.removal:
            raise CommandError(f"job '{name}' is disabled")
        entry = json.loads(cfs.read_once(ETC_PVE / ".vmlist")).get("ids", {}).get(str(job.guest))
        if entry is None:
            raise CommandError("no such guest")
        if entry["node"] != node_name():
            raise CommandError(f"guest '{job.guest}' is not on local node")
        if job.target == node_name():
            raise CommandError("unable to sync to local node")
        due = state.Due(job, state.entry(state.read(), job), 0, entry["type"])
        run.run(due, int(time.time()), verbose=verbose)
    return 0


def run_due_jobs(*, verbose: Callable[[str], None] | None = None, fail: Callable[[str], None] | None = None) -> None:
    """Run one scheduler pass, which runs each due job at most once, sequentially.

    Args:
        verbose: receives the lines of the job logs.
        fail: receives the journal message for each failed job.
    """
    if not config.read() and not state.read():
        # Returning early keeps all nodes of a large lab from contending for the cluster-wide lock at the same time.
        return
    iteration = int(time.time())
    done: set[str] = set()
    while True:
        ready = [
            due
            for due in state.jobs()
            if due.job.id not in done
            and (due.job.removal or not due.job.is_disabled)
            and 0 < due.next_sync <= time.time()
        ]
        if not ready:
            return
        due = min(ready, key=lambda candidate: candidate.order)
        done.add(due.job.id)
        try:
            run.run(due, iteration, verbose=verbose)
        except CommandError as error:
            if fail:
                fail(f"{due.job.id}: got unexpected replication job error - {error}")


def _prepare(args: list[str], options: Options) -> int:
    """On the target node, delete stale snapshots and replicas, and print the remaining snapshots as JSON."""
    job, last = config.job_id(args[0]), int(options.get("last_sync", "0"))
    vmid, zfs = int(job.partition("-")[0]), ZfsPlugin()
    entry = json.loads(cfs.read_once(ETC_PVE / ".vmlist")).get("ids", {}).get(str(vmid))
    if entry and entry["node"] == node_name():
        raise CommandError(f"guest '{vmid}' is on local node")
    wanted = [storage.volume(volid) for volid in args[1:]]
    for volume in wanted:
        if not volume.storage.is_on(node_name()):
            raise CommandError(f"storage '{volume.storage.name}' is not available on node '{node_name()}'")
    names = sorted({volume.storage.name for volume in wanted} | set(filter(None, options.get("scan", "").split(","))))
    ids = {volume.id for volume in wanted}
    existing = volumes.of_guest_on_storages(vmid, names, zfs)
    for volume in existing:
        if volume.id not in ids and any(volumes.is_job_snapshot(job, name) for name in zfs.snapshots(volume.dataset)):
            print(f"delete stale volume '{volume.id}'", file=sys.stderr)
            storage.free(volume, zfs)
    replicas = [replica for replica in existing if replica.id in ids]
    present = volumes.prepare(replicas, job, last, zfs, lambda line: print(line, file=sys.stderr))
    print(json.dumps(present))
    return 0


def _finalize(args: list[str], options: Options) -> int:
    job, last = config.job_id(args[0]), int(options.get("last_sync", "0"))
    wanted = [storage.volume(volid) for volid in args[1:]]
    volumes.prepare(wanted, job, last, ZfsPlugin(), lambda line: print(line, file=sys.stderr))
    return 0


def _set_state(args: list[str], _options: Options) -> int:
    arguments.check_count(args, "pvesr set-state <vmid> <state>", least=2)
    state.replace_guest(int(args[0]), json.loads(args[1]))
    return 0


_COMMANDS: dict[str, Callable[[list[str], Options], int]] = {
    "list": _list,
    "status": _status,
    "read": _read,
    "create-local-job": _create,
    "update": _update,
    "delete": _delete,
    "enable": _switch("enable", enabled=True),
    "disable": _switch("disable", enabled=False),
    "schedule-now": _schedule_now,
    "run": _run,
    "prepare-local-job": _prepare,
    "finalize-local-job": _finalize,
    "set-state": _set_state,
}


def main(argv: list[str]) -> int:
    """Run one pvesr command."""
    command = _COMMANDS.get(argv[0]) if argv else None

    def body() -> int:
        if command is None:
            message = f"ERROR: unknown command 'pvesr {argv[0]}'\n" if argv else "ERROR: no command specified\n"
            raise CommandError(f"{message}USAGE: pvesr <COMMAND> [ARGS] [OPTIONS]")
        return command(*arguments.split(argv[1:]))

    return cfs.run(body)
