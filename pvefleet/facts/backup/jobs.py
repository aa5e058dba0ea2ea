"""The cluster's backup jobs, and the results of the backup tasks that ran on a node. No storage is accessed."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from dataclasses import dataclass

from parsers import task_index
from parsers.errors import ParseError
from pvefleet.facts.guests.configs import EXIT_IF_MISSING
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, matching_lines, read_once
from pvefleet.facts.task_logs import WITHOUT_ARGUMENTS


@dataclass(frozen=True, slots=True)
class BackupJob:
    """One job in jobs.cfg or in the legacy vzdump.cron.

    Attributes:
        pool, vmids, all_guests: the selection. As in vzdump, the first of these that is set applies.
        excluded: guests that *all_guests* does not include.
        node: the cluster name of the only node on which the job runs; empty for all nodes.
        storage: the target; empty if the job writes to *dumpdir* or to the default of /etc/vzdump.conf.
    """

    id: str
    enabled: bool
    pool: str
    vmids: frozenset[int]
    all_guests: bool
    excluded: frozenset[int]
    node: str
    storage: str
    dumpdir: str


@dataclass(frozen=True, slots=True)
class BackupAttempt:
    """A node's last attempt to back up one guest to one storage.

    Attributes:
        ended: the end of the task, in seconds since the epoch.
        storage: empty if the task log does not name it.
        vmid: None for a task that failed before it reached the first of several guests, or after the last guest.
        error: empty if the backup succeeded.
    """

    upid: str
    ended: int
    storage: str
    vmid: int | None
    error: str


# Only the options that select guests and a target leave the node. Comments, mail addresses, note templates and hook
# scripts may contain secrets, and would end up in recordings.
_KEYS = "enabled|all|exclude|pool|vmid|node|storage|dumpdir"
_JOBS_CFG = rf"""
/^[ \t]*#/ {{ next }}
/^[^ \t]/ || !NF {{ inside = /^vzdump:/; if (inside) {{ sub(/^vzdump:/, ""); print "job", $1 }}; next }}
inside && $1 ~ /^({_KEYS})$/ {{ $1 = $1; print }}
"""
# A disabled job has "#vzdump" as its command. \047 is the single quote.
_VZDUMP_CRON = rf"""
$1 ~ /^[0-9]+$/ && $6 == "root" && $7 ~ /^(\/.*\/)?#?vzdump$/ {{
  print "job vzdump.cron:" ++jobs
  if ($7 ~ /#/) print "enabled 0"
  gsub(/\\\047/, "")
  while (match($0, /\047[^\047]*\047|"[^"]*"/)) {{
    quoted = substr($0, RSTART + 1, RLENGTH - 2)
    gsub(/[ \t]/, ",", quoted); gsub(/["\047]/, "", quoted); sub(/^-/, "_", quoted)
    $0 = substr($0, 1, RSTART - 1) quoted substr($0, RSTART + RLENGTH)
  }}
  for (i = 8; i <= NF; i++) {{
    if ($i ~ /^[0-9][0-9,]*$/) print "vmid", $i
    if ($i !~ /^-/) continue
    key = $i; value = 1
    sub(/^--?/, "", key)
    if (at = index(key, "=")) {{ value = substr(key, at + 1); key = substr(key, 1, at - 1) }}
    else if (i < NF && $(i + 1) !~ /^-/) value = $(++i)
    if (key ~ /^({_KEYS})$/) print key, value
  }}
}}
"""
_READ_JOBS = f"""\
cd /etc/pve || exit 3
{EXIT_IF_MISSING}jobs=$(there . jobs.cfg; {read_once("jobs.cfg")}) || exit 3
cron=$(there . vzdump.cron; {read_once("vzdump.cron")}) || exit 3
[ -z "$jobs" ] || printf '%s\\n' "$jobs" | awk '{_JOBS_CFG}' || exit 3
[ -z "$cron" ] || printf '%s\\n' "$cron" | awk '{_VZDUMP_CRON}'
"""

_TASKS = "/var/log/pve/tasks"
_MAX_TASKS = 200
# The status of a task in which one guest failed is only "job errors", and its UPID names a guest only if it had no
# other. The log has the result of each guest. A task that cannot activate its storage ends before it logs anything.
# If an archiver fails, the result has only its command line, and the reason is in an earlier line.
_RESULT_LINES = (
    "^(INFO: (starting new backup job:|(Starting|Finished) Backup of VM)|ERROR: Backup of VM [0-9]+ failed"
    "|(INFO|ERROR): (tar|rsync|zstd): .*(Cannot|failed|error))"
)
_LAST_ATTEMPTS = r"""
function note(task, guest, error,  key) {
  key = (task in storage ? storage[task] : "-") " " guest
  if (!(key in ended) || end[task] "" >= ended[key]) {
    ended[key] = end[task] ""
    last[key] = task " " end[task] " " key " " substr(error, 1, 200)
  }
}
/^UPID:/ { end[$1] = $2; status[$1] = substr($0, length($1) + 11); tasks[++count] = $1; next }
match($0, /::(INFO|ERROR): /) {
  task = substr($0, 3, RSTART - 2)
  $0 = substr($0, RSTART + RLENGTH)
  if ($1 == "starting") { for (i = 1; i < NF; i++) if ($i == "--storage") storage[task] = $(i + 1); next }
  if ($1 ~ /:$/) { if (reason == "") reason = $0 "; "; next }
  reached[task] = 1
  if ($1 == "Starting") { note(task, $5, status[task]); unfinished[task]++ }
  else if ($1 == "Finished") { note(task, $5, "OK"); unfinished[task]-- }
  else { note(task, $4, reason (NF > 6 ? substr($0, index($0, " - ") + 3) : "no error message")); failed[task] = 1 }
  reason = ""
}
END {
  for (i = 1; i <= count; i++) {
    task = tasks[i]
    if (task in failed || unfinished[task] > 0 || status[task] ~ /^(OK$|WARNINGS:)/) continue
    if (!(task in storage) && match(status[task], /storage \047[^\047 ]+\047/))
      storage[task] = substr(status[task], RSTART + 9, RLENGTH - 10)
    split(task, field, ":")
    note(task, (field[7] == "" || task in reached) ? "-" : field[7], status[task])
  }
  for (key in last) print last[key]
}
"""
_READ_ATTEMPTS = f"""\
[ -d {_TASKS} ] || exit 0
cd {_TASKS} || exit 3
set --
for file in index.1 index active; do [ ! -e "$file" ] || set -- "$@" "$file"; done
[ $# -gt 0 ] || exit 0
tasks=$(grep -ahE '^UPID:([^:]*:){{4}}vzdump:[^ ]* ([01] )?[0-9A-F]{{8}} .' "$@") || {{ [ $? = 1 ]; exit; }}
tasks=$(printf '%s\\n' "$tasks" | sed 's/^\\([^ ]*\\) [01] /\\1 /' | sort -u -t : -k 5,5 -k 3,3 | tail -n {_MAX_TASKS})
set -f
set -- $(printf '%s\\n' "$tasks" | awk '{{ split($1, field, ":"); print substr(field[5], 8) "/" $1 }}')
{{ printf '%s\\n' "$tasks"; grep -asHE '{_RESULT_LINES}' -- "$@"; }} | {WITHOUT_ARGUMENTS} | awk '{_LAST_ATTEMPTS}'
"""

_JOBS = Source("backup-jobs", _READ_JOBS, 3, needs_pmxcfs=True, quick=True)
_ATTEMPTS = Source("backup-tasks", _READ_ATTEMPTS, 10)

_FALSE = frozenset({"0", "off", "no", "false"})
_CRON_JOB = re.compile(r"\s*[0-9]+(?:\s+\S+){4}\s+root\s+(?:/\S*/)?(#?)vzdump(\s.*|)")
_ATTEMPT = re.compile(r"(UPID:\S+) ([0-9A-F]{8}) (\S+) ([0-9]{1,9}|-) (.+)")


def jobs_output(jobs_cfg: bytes, vzdump_cron: bytes) -> bytes:
    """Return what the source of BACKUP_JOBS prints on a node that has these two files."""
    jobs, cron = (data.decode("utf-8-sig", "replace").split("\n") for data in (jobs_cfg, vzdump_cron))
    options, kept = (*_configured_options(jobs), *_cron_options(cron)), {"job", *_KEYS.split("|")}
    return "".join(f"{key} {value}\n" for key, value in options if key in kept).encode()


def _configured_options(lines: list[str]) -> Iterator[tuple[str, str]]:
    in_job = False
    for line in lines:
        key, *values = line.split() or [""]
        if key.startswith("#"):
            continue
        if not key or not line[0].isspace():
            if in_job := line.startswith("vzdump:"):
                yield "job", line.removeprefix("vzdump:").strip()
        elif in_job:
            yield key, " ".join(values)


def _cron_options(lines: list[str]) -> Iterator[tuple[str, str]]:
    for number, job in enumerate(filter(None, map(_CRON_JOB.fullmatch, lines)), 1):
        try:
            arguments = shlex.split(job[2])[::-1]
        except ValueError:
            continue  # The shell cannot run a command with an unclosed quote either.
        yield "job", f"vzdump.cron:{number}"
        if job[1]:
            yield "enabled", "0"
        while arguments:
            argument = arguments.pop()
            if argument.startswith("-"):
                key, has_value, value = argument.lstrip("-").partition("=")
                if not has_value:
                    value = arguments.pop() if arguments and not arguments[-1].startswith("-") else "1"
                yield key, value
            elif re.fullmatch(r"[0-9][0-9, ]*", argument):
                yield "vmid", argument


def _jobs(text: str) -> tuple[BackupJob, ...]:
    jobs: list[dict[str, list[str]]] = []
    for line in text.splitlines():
        key, _, value = line.partition(" ")
        if key == "job":
            jobs.append({})
        elif not jobs or key not in _KEYS.split("|"):
            raise ParseError(_JOBS.name, "expected a backup job or one of its options", excerpt=line[:80])
        jobs[-1].setdefault(key, []).append(value.strip())
    return tuple(map(_job, jobs))


def _job(options: dict[str, list[str]]) -> BackupJob:
    def text(key: str, default: str = "") -> str:
        return options.get(key, [default])[0]

    def vmids(key: str) -> frozenset[int]:
        return frozenset(int(number) for value in options.get(key, ()) for number in re.findall(r"[0-9]{1,9}", value))

    return BackupJob(
        id=text("job"),
        enabled=text("enabled").lower() not in _FALSE,
        pool=text("pool"),
        vmids=vmids("vmid"),
        # For vzdump, "exclude" implies "all".
        all_guests=text("all", "0").lower() not in _FALSE or "exclude" in options,
        excluded=vmids("exclude"),
        node=text("node"),
        storage=text("storage"),
        dumpdir=text("dumpdir"),
    )


def _attempts(text: str) -> tuple[BackupAttempt, ...]:
    # An error message may contain other line separators.
    rows = matching_lines(_ATTEMPTS.name, "expected the result of a backup", _ATTEMPT, filter(None, text.split("\n")))
    return tuple(_attempt(*row.groups()) for row in rows)


def _attempt(upid: str, ended: str, storage: str, vmid: str, status: str) -> BackupAttempt:
    return BackupAttempt(
        upid=task_index.read_upid(upid).text,
        ended=int(ended, 16),
        storage="" if storage == "-" else storage,
        vmid=None if vmid == "-" else int(vmid),
        error="" if status == "OK" else status.strip(),
    )


BACKUP_JOBS = section_of(_JOBS, "/etc/pve/jobs.cfg, vzdump.cron", _jobs, notes_only=True, is_shared=True)
"""The backup jobs of the whole cluster."""
BACKUP_TASKS = section_of(_ATTEMPTS, f"the vzdump tasks in {_TASKS}", _attempts, notes_only=True)
"""The result of the node's last backup of each guest to each storage. Running tasks are omitted."""
