"""The program that holds and releases guests by editing /etc/pve. It runs on a node as ``python3 -I -S -c TEXT``.

The native commands cannot do this: they need the guest's node, refuse a locked guest or an HA resource in state
``error``, and do not work on a database that pmxcfs has not loaded yet. The program takes the same locks as they do.

The record is written before the first setting changes and removed after the last one is back, so that either
operation can be repeated after an interruption.
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import json
import os
import re
import sys
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from pathlib import Path
from typing import Any, Protocol

RECORD = "pvefleet-held-guests.json"
LOCKS = ("domain-ha", "file-replication_cfg", "file-vzdump_cron", "file-jobs_cfg")
"""The cluster locks of the edited files. The first one also protects the record."""
_HA, _REPLICATION, _JOBS, _CRON = "ha/resources.cfg", "replication.cfg", "jobs.cfg", "vzdump.cron"
_LOCK_SECONDS = 20
_TRUE = r"(?i:1|on|yes|true)"
_CRON_JOB = re.compile(r"^(\d+\s+\d+\s+\S+\s+\S+\s+\S+\s+root\s+)(#?)(vzdump\b.*)$", re.MULTILINE)

Record = dict[str, Any]


class Files(Protocol):
    """The files of /etc/pve, by relative path. A missing file is empty, and an emptied file is removed."""

    def read(self, path: str) -> str:
        """Return the content of a file."""

    def edit(self, path: str, change: Callable[[str], str]) -> None:
        """Replace a file with the result of *change*, if that differs."""

    def guest_configs(self) -> dict[int, str]:
        """Return the path of each guest's configuration, by VMID."""


class _Section:
    """One section of a file such as jobs.cfg. Lines that are not set stay as they are."""

    def __init__(self, text: str) -> None:
        self.text = text
        header = re.match(r"([^\s:#]+):[ \t]*(\S+)", text)
        self.type, self.id = header.groups() if header else ("", "")

    def get(self, key: str) -> str | None:
        line = re.search(rf"^[ \t]+{key}(?:[ \t]+(.*?))?[ \t]*$", self.text, re.MULTILINE)
        return (line[1] or "") if line else None

    def is_true(self, key: str, *, default: bool = False) -> bool:
        value = self.get(key)
        return default if value is None else re.fullmatch(f"{_TRUE}|", value) is not None

    def vmids(self, key: str) -> list[str]:
        return re.findall(r"\d+", self.get(key) or "")

    def put(self, key: str, value: str) -> None:
        """Set an option, or remove it if *value* is empty."""
        line = f"\n\t{key} {value}" if value else ""
        self.text, count = re.subn(rf"\n[ \t]+{key}(?:[ \t].*)?(?=\n|\Z)", line, self.text)
        if not count:
            header, newline, options = self.text.partition("\n")
            self.text = header + line + newline + options


def _sections(text: str) -> list[_Section]:
    return [_Section(part) for part in re.split(r"^(?=[^\s#])", text, flags=re.MULTILINE)]


def _edit_sections(files: Files, path: str, change: Callable[[_Section], None]) -> None:
    def changed(text: str) -> str:
        sections = _sections(text)
        for section in sections:
            change(section)
        return "".join(section.text for section in sections)

    files.edit(path, changed)


def _split_snapshots(config: str) -> tuple[str, str]:
    first = re.search(r"^\[", config, re.MULTILINE)
    return (config[: first.start()], config[first.start() :]) if first else (config, "")


def _starts_at_boot(config: str) -> bool:
    return re.search(rf"^onboot:\s*{_TRUE}\s*$", _split_snapshots(config)[0], re.MULTILINE) is not None


def _set_onboot(files: Files, path: str, enabled: bool) -> None:
    def changed(config: str) -> str:
        if not config or _starts_at_boot(config) == enabled:
            return config
        current, snapshots = _split_snapshots(config)
        line = f"onboot: {int(enabled)}"
        current, count = re.subn(r"^onboot:.*$", line, current, flags=re.MULTILINE)
        if not count:
            current = current.rstrip("\n") + f"\n{line}\n" + ("\n" if snapshots else "")
        return current + snapshots

    files.edit(path, changed)


def _cron_id(job: re.Match[str]) -> str:
    """Return an ID for a line of vzdump.cron that does not depend on its position or on whether it is enabled."""
    return f"{_CRON}:{hashlib.sha256(' '.join((job[1] + job[3]).split()).encode()).hexdigest()[:8]}"


def _backup_jobs(files: Files, vmids: Iterable[str], disabled: list[str]) -> Iterator[tuple[str, str, str]]:
    """Yield VMID, job and method for each enabled job that includes one of the guests.

    vzdump ignores ``exclude`` for a pool, so such a job is disabled as a whole. So is a job in the legacy vzdump.cron.
    """
    wanted = set(vmids)
    pools = {
        fields[1]: set(fields[3].split(","))
        for fields in (line.split(":") for line in files.read("user.cfg").split("\n"))
        if fields[0] == "pool" and len(fields) > 3
    }
    for job in _sections(files.read(_JOBS)):
        if job.type != "vzdump" or not (job.is_true("enabled", default=True) or job.id in disabled):
            continue
        if pool := job.get("pool"):
            method, included = "disable", pools.get(pool, set())
        elif job.vmids("vmid"):
            method, included = "vmid", set(job.vmids("vmid"))
        elif job.is_true("all") or job.get("exclude") is not None:
            method, included = "exclude", wanted - set(job.vmids("exclude"))
        else:
            continue
        yield from ((vmid, job.id, method) for vmid in wanted & included)
    for line in _CRON_JOB.finditer(files.read(_CRON)):
        if line[2] and _cron_id(line) not in disabled:
            continue
        if named := re.search(r"--pool[ =]'?([^\s']+)", line[3]):
            included = pools.get(named[1], set())
        elif re.search(r"--(all(?![ =]0)|exclude[ =])", line[3]):
            included = wanted - set(re.findall(r"\d+", " ".join(re.findall(r"--exclude[ =](\S+)", line[3]))))
        else:
            included = set(line[3].partition(" --")[0].split())
        yield from ((vmid, _cron_id(line), "disable") for vmid in wanted & included)


def _load(files: Files) -> Record:
    text = files.read(RECORD)
    record: Record = json.loads(text) if text else {"format": 1, "guests": {}, "disabled_jobs": []}
    if record["format"] != 1:
        sys.exit(f"/etc/pve/{RECORD} was written by a newer release of this program")
    return record


def _save(files: Files, record: Record) -> None:
    files.edit(RECORD, lambda _: json.dumps(record, sort_keys=True) + "\n" if record["guests"] else "")


def hold(files: Files, vmids: Iterable[int], by: str, now: int, site: Record | None = None) -> None:
    """Disable HA, ``onboot``, replication and backups for these guests. A repeated hold keeps the recorded values.

    *site* has the ``name`` of the cluster for which the guests are held, whether each ``is_stopped``, the time at
    which the backup for a restore was ``taken``, and whether the release sets ``onboot``.
    """
    record, configs = _load(files), files.guest_configs()
    guests: dict[str, Record] = {}
    for vmid in map(str, vmids):
        new = {"since": now, "ha_state": "", "onboot": False, "replication_jobs": [], "backup_jobs": {}}
        guest = guests[vmid] = record["guests"].setdefault(vmid, new)
        guest.update(by=by, complete=False, released=False)
        guest["onboot"] |= int(vmid) in configs and _starts_at_boot(files.read(configs[int(vmid)]))
        if site:
            guest["onboot"] |= site["onboot"]
            guest["site"] = {
                "name": site["name"],
                "data_time": site["taken"] or (now if site["is_stopped"] else 0),
                "from_backup": bool(site["taken"]),
            }
    for resource in _sections(files.read(_HA)):
        if resource.id in guests and resource.get("state") != "ignored":
            guests[resource.id]["ha_state"] = resource.get("state") or "started"
    for job in _sections(files.read(_REPLICATION)):
        owner = guests.get(job.id.partition("-")[0])
        if owner and not job.is_true("disable"):
            owner["replication_jobs"] = sorted({*owner["replication_jobs"], job.id})
    for vmid, job_id, method in _backup_jobs(files, guests, record["disabled_jobs"]):
        guests[vmid]["backup_jobs"][job_id] = method

    def users(job_id: str, method: str) -> set[str]:
        return {vmid for vmid, guest in guests.items() if guest["backup_jobs"].get(job_id) == method}

    disabled = {job for guest in guests.values() for job, method in guest["backup_jobs"].items() if method == "disable"}
    # A job without any guest fails on every run.
    disabled |= {
        job.id
        for job in _sections(files.read(_JOBS))
        if job.vmids("vmid") and users(job.id, "vmid").issuperset(job.vmids("vmid"))
    }
    record["disabled_jobs"] = sorted({*record["disabled_jobs"], *disabled})
    _save(files, record)

    def ignore(resource: _Section) -> None:
        if resource.id in guests:
            resource.put("state", "ignored")

    def disable(job: _Section) -> None:
        if job.id.partition("-")[0] in guests and not job.is_true("disable"):
            job.put("disable", "1")

    def omit(job: _Section) -> None:
        if job.id in disabled:
            job.put("enabled", "0")
        if listed := users(job.id, "vmid"):
            job.put("vmid", ",".join(vmid for vmid in job.vmids("vmid") if vmid not in listed))
        if excluded := users(job.id, "exclude"):
            job.put("exclude", ",".join(sorted({*job.vmids("exclude"), *excluded}, key=int)))

    _edit_sections(files, _HA, ignore)
    _edit_sections(files, _REPLICATION, disable)
    _edit_sections(files, _JOBS, omit)
    _switch_cron_jobs(files, disabled, "#")
    for vmid, guest in guests.items():
        if guest["onboot"] and int(vmid) in configs:
            _set_onboot(files, configs[int(vmid)], False)
        guest["complete"] = True
    _save(files, record)


def release(files: Files, vmids: Iterable[int], keep: Collection[str] = ()) -> None:
    """Put back the recorded settings of these guests. An HA state that the operator has changed since is kept.

    *keep* has ``ha`` and the IDs of replication jobs that stay held.
    """
    record, configs = _load(files), files.guest_configs()
    guests = {vmid: record["guests"][vmid] for vmid in map(str, vmids) if vmid in record["guests"]}
    for guest in guests.values():
        guest.update(complete=False, released=True)
        guest.pop("site", None)
    _save(files, record)

    def users(job_id: str, method: str) -> set[str]:
        return {vmid for vmid, guest in guests.items() if guest["backup_jobs"].get(job_id) == method}

    still_disabled = {
        job
        for vmid, guest in record["guests"].items()
        for job, method in guest["backup_jobs"].items()
        if vmid not in guests and method == "disable"
    }
    enabled = {job for guest in guests.values() for job in guest["backup_jobs"]} & set(record["disabled_jobs"])
    enabled -= still_disabled
    replication_jobs = {job for guest in guests.values() for job in guest["replication_jobs"]} - set(keep)

    def include(job: _Section) -> None:
        # The operator may have changed how the job selects its guests.
        if (listed := users(job.id, "vmid")) and not job.get("pool") and not job.is_true("all"):
            job.put("vmid", ",".join(sorted({*job.vmids("vmid"), *listed}, key=int)))
        if (excluded := users(job.id, "exclude")) and job.get("exclude") is not None:
            job.put("all", "1")
            job.put("exclude", ",".join(vmid for vmid in job.vmids("exclude") if vmid not in excluded))
        if job.id in enabled:
            job.put("enabled", "1")

    def enable(job: _Section) -> None:
        if job.id in replication_jobs:
            job.put("disable", "")

    def manage(resource: _Section) -> None:
        if resource.id in guests and guests[resource.id]["ha_state"] and resource.get("state") == "ignored":
            resource.put("state", guests[resource.id]["ha_state"])

    for vmid, guest in guests.items():
        if guest["onboot"] and int(vmid) in configs:
            _set_onboot(files, configs[int(vmid)], True)
    _edit_sections(files, _JOBS, include)
    _switch_cron_jobs(files, enabled, "")
    _edit_sections(files, _REPLICATION, enable)
    if "ha" not in keep:
        _edit_sections(files, _HA, manage)
    for vmid, guest in guests.items():
        kept_jobs = [job for job in guest["replication_jobs"] if job in keep]
        guest.update(onboot=False, backup_jobs={}, replication_jobs=kept_jobs)
        guest["ha_state"] = guest["ha_state"] if "ha" in keep else ""
        if not (kept_jobs or guest["ha_state"]):
            del record["guests"][vmid]
    record["disabled_jobs"] = sorted(set(record["disabled_jobs"]) - enabled)
    _save(files, record)


def _switch_cron_jobs(files: Files, job_ids: set[str], prefix: str) -> None:
    def switched(job: re.Match[str]) -> str:
        return job[1] + prefix + job[3] if _cron_id(job) in job_ids else job[0]

    files.edit(_CRON, lambda text: _CRON_JOB.sub(switched, text))


class Mounted:
    """The files in a mounted /etc/pve. Latin-1 preserves every byte."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def read(self, path: str) -> str:
        """Return the content of a file."""
        try:
            return (self._root / path).read_bytes().decode("latin-1")
        except FileNotFoundError:
            return ""

    def edit(self, path: str, change: Callable[[str], str]) -> None:
        """Replace a file atomically with the result of *change*, if that differs."""
        with self._guest_lock(path):
            before, file = self.read(path), self._root / path
            after = change(before)
            if after and after != before:
                temporary = file.with_name(f"{file.name}.tmp.{os.getpid()}")
                temporary.write_bytes(after.encode("latin-1"))
                temporary.rename(file)
            elif before and not after:
                file.unlink()

    def guest_configs(self) -> dict[int, str]:
        """Return the path of each guest's configuration, by VMID."""
        return {
            int(file.stem): str(file.relative_to(self._root))
            for directory in ("qemu-server", "lxc")
            for file in self._root.glob(f"nodes/*/{directory}/*.conf")
            if file.stem.isdecimal()
        }

    @contextlib.contextmanager
    def _guest_lock(self, path: str) -> Iterator[None]:
        guest = re.fullmatch(r"nodes/[^/]+/(qemu-server|lxc)/(\d+)\.conf", path)
        name = guest and ("lxc/pve-config-{}.lock" if guest[1] == "lxc" else "qemu-server/lock-{}.conf")
        lock = Path("/run/lock", name.format(guest[2])) if guest and name else None
        # Without the file, no native command has locked this guest on this node since it booted.
        if lock is None or not lock.exists():
            yield
            return
        with lock.open("a") as file:
            _retry(lambda: fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB), lock)
            yield


def _retry(take: Callable[[], None], lock: Path) -> None:
    deadline = time.monotonic() + _LOCK_SECONDS
    while True:
        try:
            return take()
        except OSError as error:
            if time.monotonic() > deadline:
                sys.exit(f"cannot lock {lock}: {error.strerror}")
        time.sleep(0.1)


def _take_cluster_lock(lock: Path) -> None:
    def take() -> None:
        with contextlib.suppress(OSError):
            # This asks pmxcfs to remove the lock if it has expired.
            os.utime(lock, (0, 0))
        lock.mkdir(parents=True)

    _retry(take, lock)


def main(root: str, action: str, detail: str, *vmids: str) -> None:
    """Hold or release guests in the /etc/pve at *root*.

    For a hold, *detail* is the holder, optionally followed by a space and the site as JSON. For a release, it is what
    stays held.
    """
    if not Path(root, "nodes").is_dir():
        sys.exit(f"{root} is not mounted")
    files = Mounted(Path(root))
    with contextlib.ExitStack() as locks:
        for name in LOCKS:
            lock = Path(root, "priv/lock", name)
            _take_cluster_lock(lock)
            locks.callback(lock.rmdir)
        if action == "hold":
            by, _, site = detail.partition(" ")
            hold(files, map(int, vmids), by, int(lock.stat().st_mtime), json.loads(site or "null"))
        else:
            release(files, map(int, vmids), detail.split())


if __name__ == "__main__":
    main(*sys.argv[1:])
