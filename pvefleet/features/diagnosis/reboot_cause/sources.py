"""What ``node.why`` reads on the nodes, and the parsers for it. Times in a query are by the clock of its node."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from parsers import journal_json, pmxcfs_clusterlog
from pvefleet.core.bmc import BmcLog
from pvefleet.core.ipmi_sel import LIST_EVENTS, READ_CLOCK, parse_sel
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.facts.pve import database_error
from pvefleet.facts.sources import Source, expecting, read_once
from pvefleet.features.diagnosis.reboot_cause import filter_program, messages
from pvefleet.features.diagnosis.reboot_cause.report import Event, Origin
from pvefleet.features.diagnosis.sources.kernel_messages import KEYWORDS

SIGNIFICANT = (
    "^System is (reboot|power|halt|shut)|^The system will|requested from client PID|key pressed|^Received SIGINT"
    "|^Activating special unit|^Forcibly |^Stopping session-|(COMMAND=|CMD ).*(reboot|poweroff|shutdown|halt)"
    "|[Ww]atchdog (is about|expired|was updated|update failed|active|closed)|did not stop watchdog|exit watchdog-mux"
    "|status change .*lost_|primary component|link: [0-9]+ is (down|up)|Token has not|processor failed|new membership"
    "|Retransmit List|was not scheduled for|Engine exiting|loop take too long|Link is Down|[Ll]ink [Dd]own"
    "|(corosync|pve-cluster|pve-ha-lrm|pve-ha-crm|watchdog-mux).service: Main process exited"
    f"|watchdog did not stop|^Watchdog driver |{database_error.LOG_PATTERN}"
)
"""Messages that can explain the end of a boot, apart from the kernel's faults."""
RESET_REASONS = "Previous system reset reason|BERT: Error records|Hardware Error"
"""Kernel messages at the start of a boot that are about the boot before it."""
_PEER_MESSAGES = (
    "link: [0-9]+ is down|Token has not|processor failed|new membership|leave message|non-primary component"
    "|shut down by sysadmin|^node .*: state changed from|fencing: |recover service|Link is Down"
)
_RARE_PROGRAMS = ("pvefleet", *messages.UPS_PROGRAMS)
"""Programs whose messages matter even if they are hours old."""
_LOOKBACK_SECONDS = 1800
_SECONDS = 15
_JSON = "journalctl -q --no-pager -o json --output-fields=MESSAGE,SYSLOG_IDENTIFIER,SYSLOG_PID,_PID,_SYSTEMD_UNIT"

# With -g, exit status 1 without an error message means that nothing matched.
_SEARCH = f"""\
search() {{
  {{ error=$({_JSON} -r "$@" 2>&1 >&3); status=$?; }} 3>&1
  [ "$status" = 0 ] || [ "$status$error" = 1 ] || {{ echo "$error" >&2; exit "$status"; }}
}}
"""


def _filtered(shell: str, log: str) -> str:
    """Return shell code that prints the output of *shell* through the allow list, or fails as *shell* does."""
    program = shlex.quote(python_program(filter_program.__name__, f"main({log!r})\n"))
    return f'log=$(\n{shell}\n) || exit\n[ -z "$log" ] || printf \'%s\\n\' "$log" | python3 -ISBc {program}\n'


def _journal_source(name: str, queries: str) -> Source:
    return Source(name, _SEARCH + _filtered(queries, "journal"), _SECONDS)


BOOTS = Source("boots", "journalctl -q --no-pager --list-boots -o json", 2 * _SECONDS)
MEMBERSHIPS = _journal_source("membership-log", "search -t corosync -g 'new membership|leave message' -n 2000")
OPERATIONS = _journal_source("operations-log", "search -n 100 -t pvefleet")
CLUSTER_LOG = Source("cluster-log", _filtered(read_once("/etc/pve/.clusterlog"), "cluster"), 4, needs_pmxcfs=True)

# systemd-pstore keeps the modification time of a record, which is the time of the crash.
PSTORE = Source(
    "pstore",
    f"""\
{{ read -r backend </sys/module/pstore/parameters/backend; }} 2>/dev/null
echo "backend ${{backend-}}"
find /sys/fs/pstore /var/lib/systemd/pstore -type f -name 'dmesg-*' ! -name '*.enc.z' -printf '%T@ %p\\n' 2>/dev/null |
  sort -rn | head -n 200 | while read -r time file; do
  echo "record $time"
  grep -aE {shlex.quote(f"^Panic#|RIP: 0010|{KEYWORDS}")} "$file" | tail -n 20 | sed 's/^/line /'
done
""",
    _SECONDS,
)
LOCAL_BMC = Source(
    "local-bmc",
    f"[ -e /dev/ipmi0 ] || exit 127\nipmitool {' '.join(LIST_EVENTS)} && ipmitool {' '.join(READ_CLOCK)} &&"
    " date '+node clock %s'",
    2 * _SECONDS,
)
API_REQUESTS = Source(
    "api-requests",
    """\
for file in /var/log/pveproxy/access.log*; do [ ! -e "$file" ] || gzip -cdf "$file"; done |
  grep -aE '"POST /api2/[a-z]+/+nodes/[^/]+/status ' | tail -n 200
""",
    _SECONDS,
)


def boot_end_source(number: int, boot_id: str, last_entry: float) -> Source:
    """Return the source for the last lines of a boot, and for the significant messages before them."""
    programs = " ".join(f"-t {program}" for program in _RARE_PROGRAMS)
    since = int(last_entry) - _LOOKBACK_SECONDS
    shell = (
        f"search -b {boot_id} -n 60\n"
        f"search -b {boot_id} {programs} -n 60\n"
        f"search -b {boot_id} --since @{since} -g {shlex.quote(SIGNIFICANT)} -n 1500\n"
        f"search -b {boot_id} --since @{since} -t kernel -g {shlex.quote(KEYWORDS)} -n 300"
    )
    return _journal_source(f"boot-end-{number}", shell)


def reset_reason_source(number: int, next_boot_id: str, first_entry: float) -> Source:
    """Return the source for what the firmware reported to the next boot."""
    query = f"-b {next_boot_id} -t kernel --until @{int(first_entry) + 20} -g {shlex.quote(RESET_REASONS)} -n 60"
    return _journal_source(f"reset-reason-{number}", f"search {query}")


def peer_source(number: int, since: float, until: float) -> Source:
    """Return the source for what a peer logged about the cluster in a period."""
    query = f"--since @{int(since)} --until @{int(until) + 1} -g {shlex.quote(_PEER_MESSAGES)} -n 1000"
    return _journal_source(f"peer-log-{number}", f"search {query}")


def logins_source(number: int, boot_id: str, sessions: Sequence[str]) -> Source:
    """Return the source for the logins that opened *sessions*, which may have been long before the shutdown."""
    shell = f"""\
for id in {shlex.join(sessions)}; do
  line=$(journalctl -q --no-pager -o short-unix -b {boot_id} -t systemd-logind -g "^New session '?$id'? of" -r -n 1)
  time=${{line%%.*}}
  case $time in '' | *[!0-9]*) continue ;; esac
  search -b {boot_id} --since "@$((time - 2))" --until "@$((time + 1))" -g '^Accepted |^New session ' -n 20
done
"""
    return _journal_source(f"logins-{number}", shell)


@dataclass(frozen=True, slots=True)
class Boot:
    """A boot in a node's journal. The times are in seconds since the epoch, by the node's clock."""

    id: str
    first_entry: float
    last_entry: float


@dataclass(frozen=True, slots=True)
class Pstore:
    """The crash records of a node. *backend* is empty if the firmware provides no storage for them."""

    backend: str
    events: tuple[Event, ...]


def parse_boots(text: str) -> tuple[Boot, ...]:
    """Parse ``journalctl --list-boots -o json``, oldest first."""
    with expecting("boots", "expected a JSON list of boots", text):
        rows = json.loads(text) if text.strip() else []
        boots = tuple(Boot(row["boot_id"], row["first_entry"] / 1e6, row["last_entry"] / 1e6) for row in rows)
        if not all(re.fullmatch(r"[0-9a-f]{32}", boot.id) for boot in boots):
            raise ValueError("invalid boot ID")
        return boots


def parse_journal(text: str, *, node: str, origin: Origin, shift: float) -> tuple[Event, ...]:
    """Parse the output of several queries into events without duplicates, oldest first.

    *shift* is the node's clock minus the local clock.
    """
    # The node's filter is applied again, because a recording can have any content.
    events, shown = [], messages.filter_journal(text, messages.shown_part)
    for entry in dict.fromkeys(reversed(journal_json.read(shown))):
        program = entry.identifier or entry.unit.removesuffix(".service")
        if program == "corosync" and entry.unit not in ("", "corosync.service"):
            # corosync -t logs that corosync is exiting, although the service keeps running.
            continue
        # The service manager of a user logs a shutdown of its own at every logout.
        program = "systemd --user" if program == "systemd" and entry.pid != "1" else program
        events.append(Event(round(entry.realtime / 1e6 - shift, 6), origin, (node,), program, entry.message.strip()))
    return tuple(sorted(events, key=lambda event: event.when))


def parse_pstore(text: str, *, node: str) -> Pstore:
    """Parse the output of :data:`PSTORE`. The times are by the node's clock."""
    backend, when = "", 0.0
    lines: dict[tuple[float, str], float] = {}
    for line in text.splitlines():
        kind, _, rest = line.partition(" ")
        if kind == "backend":
            backend = "" if rest == "(null)" else rest
        elif kind == "record" and re.fullmatch(r"\d+(\.\d+)?", rest):
            when = float(rest)
        elif kind == "line" and (
            match := re.fullmatch(r"(?:<\d+>)?(?:\[ *(\d+\.\d+)\])?(?:\[ *[CT]\d+\])? *(.+)", rest)
        ):
            # An oops and the panic after it are two dumps of nearly the same lines.
            lines.setdefault((float(match[1] or "inf"), match[2].strip()), when)
    events = (Event(when, Origin.PSTORE, (node,), "kernel", message) for (_, message), when in sorted(lines.items()))
    return Pstore(backend, tuple(events))


def parse_local_bmc(text: str) -> tuple[BmcLog, float]:
    """Parse the output of :data:`LOCAL_BMC` into the log and the node's time at which the BMC's clock was read."""
    log, clock = parse_sel(text), re.search(r"^node clock (\d+)$", text, re.MULTILINE)
    return (log, float(clock[1])) if clock else (replace(log, clock=None), 0.0)


def parse_cluster_log(text: str, *, node: str, pve_name: str) -> tuple[Event, ...]:
    """Return the entries of the node *pve_name* in the cluster log of the peer *node*, oldest first."""
    log = pmxcfs_clusterlog.read(messages.filter_cluster_log(text))
    entries = (entry for entry in reversed(log.entries) if entry.node == pve_name)
    return tuple(Event(entry.time, Origin.PEER, (node,), "cluster log", entry.message) for entry in entries)


def parse_api_requests(text: str, *, node: str, shift: float) -> tuple[Event, ...]:
    """Parse the successful requests in lines of pveproxy's access log."""
    events = []
    for match in re.finditer(r'^(\S+ - \S+) \[([^]]+)\] ("POST [^"]+" 200) ', text, re.MULTILINE):
        try:
            when = datetime.strptime(match[2], "%d/%m/%Y:%H:%M:%S %z").timestamp()
        except ValueError:
            continue
        events.append(Event(when - shift, Origin.JOURNAL, (node,), "access.log", f"{match[1]} {match[3]}"))
    return tuple(events)
