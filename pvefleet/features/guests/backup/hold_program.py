"""The program that holds and releases guests by editing /etc/pve. It runs on a node as ``python3 -I -S -c TEXT``.

The native commands cannot do this: they need the guest's node, refuse a locked guest or an HA resource in state
``error``, and do not work on a database that pmxcfs has not loaded yet. The program takes the same locks as they do.

The record is written before the first setting changes and removed after the last one is back, so that either
operation can be repeated after an interruption.
"""

from __future__ import annotations

import hashlib
import json
import re
import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from pvefleet.features.guests.backup.etc_pve_on_node import (
    Files,
    Mounted,
    Record,
    locked,
    read_identity,
    read_record,
    split_snapshots,
    write_record,
)
from pvefleet.model.guests.identity import REPLACING_HOLDER, is_another_guest

RECORD = "pvefleet-held-guests.json"
LOCKS = ("domain-ha", "file-replication_cfg", "file-vzdump_cron", "file-jobs_cfg")
"""The cluster locks of the edited files. The first one also protects the record."""
_HA, _REPLICATION, _JOBS, _CRON = "ha/resources.cfg", "replication.cfg", "jobs.cfg", "vzdump.cron"
SAVED_HA_STATES = "ha/pvefleet-states"
"""The states that HA gets back when it is armed; see :mod:`pvefleet.features.ha.saved_states`."""
_STAND_IN = "pvefleet-hold-"
"""Begins the ID of a job that backs up a pool's other guests while a hold disables the pool's job."""
_CRON_MARK = "# pvefleet-hold: the next job replaces the one above while pvefleet holds some of its guests\n"
_CRON_STAND_IN = re.compile(rf"\n{re.escape(_CRON_MARK)}.*")
_TRUE = r"(?i:1|on|yes|true)"
_SAVED_STATE = re.compile(r"^(?:vm|ct):(\d+) (\S+)$", re.MULTILINE)
_CRON_JOB = re.compile(r"^(\d+\s+\d+\s+\S+\s+\S+\s+\S+\s+root\s+)(#?)(vzdump\b.*)$", re.MULTILINE)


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


def _starts_at_boot(config: str) -> bool:
    return re.search(rf"^onboot:\s*{_TRUE}\s*$", split_snapshots(config)[0], re.MULTILINE) is not None


def _set_onboot(files: Files, path: str, enabled: bool) -> None:
    def changed(config: str) -> str:
        if not config or _starts_at_boot(config) == enabled:
            return config
        current, snapshots = split_snapshots(config)
        line = f"onboot: {int(enabled)}"
        current, count = re.subn(r"^onboot:.*$", line, current, flags=re.MULTILINE)
        if not count:
            current = current.rstrip("\n") + f"\n{line}\n" + ("\n" if snapshots else "")
        return current + snapshots

    files.edit(path, changed)


def _cron_id(job: re.Match[str]) -> str:
    """Return an ID for a line of vzdump.cron that does not depend on its position or on whether it is enabled."""
    return f"{_CRON}:{hashlib.sha256(' '.join((job[1] + job[3]).split()).encode()).hexdigest()[:8]}"


def _pools(files: Files) -> dict[str, set[str]]:
    return {
        fields[1]: set(re.findall(r"\d+", fields[3]))
        for fields in (line.split(":") for line in files.read("user.cfg").split("\n"))
        if fields[0] == "pool" and len(fields) > 3
    }


def _backup_jobs(files: Files, vmids: Iterable[str], disabled: list[str]) -> Iterator[tuple[str, str, str]]:
    """Yield VMID, job and method for each enabled job that includes one of the guests.

    vzdump ignores ``exclude`` for a pool, so such a job is disabled as a whole. So is a job in the legacy vzdump.cron.
    """
    wanted = set(vmids)
    pools = _pools(files)
    for job in _sections(files.read(_JOBS)):
        is_enabled = job.is_true("enabled", default=True) or job.id in disabled
        if job.type != "vzdump" or job.id.startswith(_STAND_IN) or not is_enabled:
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
    for line in _CRON_JOB.finditer(_CRON_STAND_IN.sub("", files.read(_CRON))):
        if line[2] and _cron_id(line) not in disabled:
            continue
        listed, excluded = _cron_selection(line[3], pools)
        included = wanted - excluded if listed is None else wanted & listed
        yield from ((vmid, _cron_id(line), "disable") for vmid in included)


def _cron_selection(command: str, pools: dict[str, set[str]]) -> tuple[set[str] | None, set[str]]:
    """Return the guests of a vzdump command, or None for all guests, and the guests that it excludes."""
    if named := re.search(r"--pool[ =]'?([^\s']+)", command):
        return pools.get(named[1], set()), set()
    if re.search(r"--(all(?![ =]0)|exclude[ =])", command):
        return None, set(re.findall(r"\d+", " ".join(re.findall(r"--exclude[ =](\S+)", command))))
    return set(filter(str.isdecimal, command.partition(" --")[0].split())), set()


def _cron_stand_in(line: re.Match[str], omitted: set[str], pools: dict[str, set[str]]) -> str:
    """Return a copy of a disabled job in vzdump.cron without the *omitted* guests; empty if it needs none."""
    listed, excluded = _cron_selection(line[3], pools)
    if not (line[2] and omitted) or (listed is not None and listed <= omitted):
        return ""
    if listed is None:
        selection = f"--exclude {','.join(sorted(excluded | omitted, key=int))}"
    else:
        selection = " ".join(sorted(listed - omitted, key=int))
    options = re.sub(r"^vzdump(\s+\d+\b)*|\s--(pool|exclude)[ =]\S+", "", line[3])
    return f"\n{_CRON_MARK}{line[1]}vzdump {selection}{options}"


def _write_stand_ins(files: Files, held: dict[str, Record]) -> None:
    """Give each job that the *held* guests keep disabled a copy for its other guests, and note that in *held*."""
    pools = _pools(files)

    def omitted_from(job_id: str) -> set[str]:
        return {vmid for vmid, guest in held.items() if guest["backup_jobs"].get(job_id) == "disable"}

    def with_cron_stand_in(line: re.Match[str]) -> str:
        return line[0] + _cron_stand_in(line, omitted_from(_cron_id(line)), pools)

    def stand_in(job: _Section) -> str:
        omitted = omitted_from(job.id)
        others = pools.get(job.get("pool") or "", set()) - omitted
        if not (omitted and others) or job.is_true("enabled", default=True):
            return ""
        options = job.text.rstrip().partition("\n")[2]
        copy = _Section(f"vzdump: {_STAND_IN}{hashlib.sha256(job.id.encode()).hexdigest()[:8]}\n{options}\n\n")
        copy.put("pool", "")
        copy.put("enabled", "1")
        copy.put("vmid", ",".join(sorted(others, key=int)))
        copy.put("comment", f"replaces {job.id} while pvefleet holds guests of its pool")
        return copy.text

    def changed(text: str) -> str:
        return "".join(stand_in(job) + job.text for job in _sections(text) if not job.id.startswith(_STAND_IN))

    files.edit(_JOBS, changed)
    files.edit(_CRON, lambda text: _CRON_JOB.sub(with_cron_stand_in, _CRON_STAND_IN.sub("", text)))
    for guest in held.values():
        if "disable" in guest["backup_jobs"].values():
            guest["stand_ins"] = True


def add_stand_ins(files: Files) -> None:
    """Back up the other guests of the jobs that are disabled by holds of releases up to 0.5.0."""
    record = _load(files)
    _write_stand_ins(files, record["guests"])
    write_record(files, RECORD, record)


def set_onboot(files: Files, vmids: Iterable[int]) -> None:
    """Let these guests start at boot once they are released. A guest that is not held gets the setting at once."""
    record, configs = _load(files), files.guest_configs()
    for vmid in vmids:
        guest = record["guests"].get(str(vmid))
        if guest and not guest.get("released"):
            guest["onboot"] = True
        elif vmid in configs:
            _set_onboot(files, configs[vmid], True)
    write_record(files, RECORD, record)


def _load(files: Files) -> Record:
    return {"disabled_jobs": [], **read_record(files, RECORD)}


def _discard_replaced(files: Files, vmids: Iterable[int], configs: dict[int, str]) -> None:
    """Discard the holds of earlier guests with these VMIDs, so that their settings do not pass to the new guests."""
    held = _load(files)["guests"]
    replaced = [
        vmid
        for vmid in vmids
        if (guest := held.get(str(vmid)))
        and guest["by"] != REPLACING_HOLDER
        and is_another_guest(guest.get("identity", {}), read_identity(files, configs.get(vmid)))
    ]
    if replaced:
        discard(files, replaced, gone=replaced)


def hold(files: Files, vmids: Iterable[int], by: str, now: int, site: Record | None = None) -> None:
    """Disable HA, ``onboot``, replication and backups for these guests. A repeated hold keeps the recorded values.

    *site* has the ``name`` of the cluster for which the guests are held, whether each ``is_stopped``, the time at
    which the backup for a restore was ``taken``, and whether the release sets ``onboot``.
    """
    vmids, configs = list(vmids), files.guest_configs()
    _discard_replaced(files, vmids, configs)
    record = _load(files)
    guests: dict[str, Record] = {}
    for vmid in map(str, vmids):
        new = {"since": now, "ha_state": "", "onboot": False, "replication_jobs": [], "backup_jobs": {}}
        guest = guests[vmid] = record["guests"].setdefault(vmid, new)
        guest.update(by=by, complete=False, released=False, identity=read_identity(files, configs.get(int(vmid))))
        guest["onboot"] |= int(vmid) in configs and _starts_at_boot(files.read(configs[int(vmid)]))
        if site:
            guest["onboot"] |= site["onboot"]
            guest["site"] = {
                "name": site["name"],
                "data_time": site["taken"] or (now if site["is_stopped"] else 0),
                "from_backup": bool(site["taken"]),
            }
    saved_states = dict(_SAVED_STATE.findall(files.read(SAVED_HA_STATES)))
    for resource in _sections(files.read(_HA)):
        state = resource.get("state") or "started"
        state = saved_states.get(resource.id, state) if state == "ignored" else state
        if resource.id in guests and state != "ignored":
            guests[resource.id]["ha_state"] = state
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
    write_record(files, RECORD, record)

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

    _set_saved_states(files, dict.fromkeys(guests, "ignored"))
    _edit_sections(files, _HA, ignore)
    _edit_sections(files, _REPLICATION, disable)
    _edit_sections(files, _JOBS, omit)
    _switch_cron_jobs(files, disabled, "#")
    _write_stand_ins(files, record["guests"])
    for vmid, guest in guests.items():
        if guest["onboot"] and int(vmid) in configs:
            _set_onboot(files, configs[int(vmid)], False)
        guest["complete"] = True
    write_record(files, RECORD, record)


def record_missing_options(files: Files, options: Mapping[int, Sequence[str]]) -> None:
    """Record the options that the configurations of these held guests lack, because a download has withheld them."""
    record = _load(files)
    for vmid, names in options.items():
        if guest := record["guests"].get(str(vmid)):
            guest["missing_options"] = list(dict.fromkeys((*guest.get("missing_options", ()), *names)))
    write_record(files, RECORD, record)


def release(files: Files, vmids: Iterable[int], keep: Collection[str] = ()) -> None:
    """Put back the recorded settings of these guests. An HA state that the operator has changed since is kept.

    *keep* has ``ha`` and the IDs of replication jobs that stay held.
    """
    vmids, configs = list(vmids), files.guest_configs()
    _discard_replaced(files, vmids, configs)
    record = _load(files)
    guests = {vmid: record["guests"][vmid] for vmid in map(str, vmids) if vmid in record["guests"]}
    for guest in guests.values():
        guest.update(complete=False, released=True)
        guest.pop("site", None)
        guest.pop("missing_options", None)
    write_record(files, RECORD, record)
    replication_jobs = {job for guest in guests.values() for job in guest["replication_jobs"]} - set(keep)

    def enable(job: _Section) -> None:
        if job.id in replication_jobs:
            job.put("disable", "")

    def manage(resource: _Section) -> None:
        if resource.id in guests and guests[resource.id]["ha_state"] and resource.get("state") == "ignored":
            resource.put("state", guests[resource.id]["ha_state"])

    for vmid, guest in guests.items():
        if guest["onboot"] and int(vmid) in configs:
            _set_onboot(files, configs[int(vmid)], True)
    _restore_backup_jobs(files, record, guests)
    _edit_sections(files, _REPLICATION, enable)
    if "ha" not in keep:
        _edit_sections(files, _HA, manage)
    for vmid, guest in guests.items():
        kept_jobs = [job for job in guest["replication_jobs"] if job in keep]
        guest.update(onboot=False, backup_jobs={}, replication_jobs=kept_jobs)
        guest["ha_state"] = guest["ha_state"] if "ha" in keep else ""
        if not (kept_jobs or guest["ha_state"]):
            del record["guests"][vmid]
    write_record(files, RECORD, record)


def discard(files: Files, vmids: Iterable[int], gone: Collection[int]) -> None:
    """End the holds of these guests, and put back only their backup jobs. No job lists a guest that is *gone*."""
    record = _load(files)
    guests = {vmid: record["guests"].pop(vmid) for vmid in map(str, vmids) if vmid in record["guests"]}
    for vmid, guest in guests.items():
        if int(vmid) in gone:
            guest["backup_jobs"] = {job: method for job, method in guest["backup_jobs"].items() if method != "vmid"}
    _restore_backup_jobs(files, record, guests)
    in_use = {job for guest in record["guests"].values() for job in guest["backup_jobs"]}
    record["disabled_jobs"] = sorted(in_use.intersection(record["disabled_jobs"]))
    write_record(files, RECORD, record)


def _restore_backup_jobs(files: Files, record: Record, guests: dict[str, Record]) -> None:
    """Include *guests* in their jobs again, and enable the jobs that no other guest in *record* keeps disabled."""

    def users(job_id: str, method: str) -> set[str]:
        return {vmid for vmid, guest in guests.items() if guest["backup_jobs"].get(job_id) == method}

    others = {vmid: guest for vmid, guest in record["guests"].items() if vmid not in guests}
    enabled = {job for guest in guests.values() for job in guest["backup_jobs"]} & set(record["disabled_jobs"])
    enabled -= {job for guest in others.values() for job, method in guest["backup_jobs"].items() if method == "disable"}

    def include(job: _Section) -> None:
        # The operator may have changed how the job selects its guests.
        if (listed := users(job.id, "vmid")) and not job.get("pool") and not job.is_true("all"):
            job.put("vmid", ",".join(sorted({*job.vmids("vmid"), *listed}, key=int)))
        if (excluded := users(job.id, "exclude")) and job.get("exclude") is not None:
            job.put("all", "1")
            job.put("exclude", ",".join(vmid for vmid in job.vmids("exclude") if vmid not in excluded))
        if job.id in enabled:
            job.put("enabled", "1")

    _edit_sections(files, _JOBS, include)
    _switch_cron_jobs(files, enabled, "")
    _write_stand_ins(files, others)
    record["disabled_jobs"] = sorted(set(record["disabled_jobs"]) - enabled)


def _set_saved_states(files: Files, states: dict[str, str]) -> None:
    def changed(line: re.Match[str]) -> str:
        return line[0].removesuffix(line[2]) + states.get(line[1], line[2])

    files.edit(SAVED_HA_STATES, lambda text: _SAVED_STATE.sub(changed, text))


def _switch_cron_jobs(files: Files, job_ids: set[str], prefix: str) -> None:
    def switched(job: re.Match[str]) -> str:
        return job[1] + prefix + job[3] if _cron_id(job) in job_ids else job[0]

    files.edit(_CRON, lambda text: _CRON_JOB.sub(switched, text))


def main(root: str, action: str, detail: str, *vmids: str) -> None:
    """Hold or release guests in the /etc/pve at *root*, discard their holds, or run ``stand-ins`` or ``onboot``.

    For a hold, *detail* is the holder, optionally followed by a space and the site as JSON. For a release, it is what
    stays held. For ``discard``, it lists the VMIDs whose guests are gone. ``missing-options`` takes them as JSON.
    """
    files = Mounted(Path(root))
    with locked(root, LOCKS) as now:
        if action == "hold":
            by, _, site = detail.partition(" ")
            hold(files, map(int, vmids), by, now, json.loads(site or "null"))
        elif action == "release":
            release(files, map(int, vmids), detail.split())
        elif action == "missing-options":
            record_missing_options(files, {int(vmid): names for vmid, names in json.loads(detail).items()})
        elif action == "stand-ins":
            add_stand_ins(files)
        elif action == "onboot":
            set_onboot(files, map(int, vmids))
        else:
            discard(files, map(int, vmids), [int(vmid) for vmid in detail.split()])


if __name__ == "__main__":
    main(*sys.argv[1:])
