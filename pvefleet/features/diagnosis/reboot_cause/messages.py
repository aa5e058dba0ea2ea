"""The allow list for the log messages that ``node.why`` reads. It also runs on the nodes, as a filter.

A journal has the command lines of cron and sudo, the options of guests, and whatever applications print. Of a message
that is not listed here, only the time and the program are kept. A rule that starts to read another message must add it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable

from pvefleet.facts.task_logs import without_options

REDACTED = "<redacted>"
UPS_PROGRAMS = ("upsmon", "nut-monitor", "apcupsd")

_FIELDS = ("__REALTIME_TIMESTAMP", "SYSLOG_IDENTIFIER", "SYSLOG_PID", "_PID", "_SYSTEMD_UNIT")
_FIXED_TEXTS = ("corosync", "pmxcfs", "watchdog-mux", "pve-ha-crm", "pvefleet", "systemd-shutdown", "systemd-journald")
"""These programs log only their own texts, with names and numbers."""
_UNIT = r"\S+\.(?:service|scope|target|mount|socket|slice|timer|path|swap)"
_CLIENT = r"[\w -]+ requested from client PID \d+ \('[^']*'\)(?: \(unit [^ )]+\))?"
_TASK = r"(?:starting|end) task UPID:\S+(?: OK$)?|update (?:VM|CT) \d+|successful auth for user '[^']*'"
_UPS = (
    r".*(?:on battery|UPS batteries|on line power|[Mm]ains returned|battery is low|forced shutdown|assuming dead"
    r"|power-fail shutdown|Initiating system shutdown|Power failure|Power is back|Communications (?:with|lost)).*"
)
_RECOGNIZED = {
    **dict.fromkeys(_FIXED_TEXTS, ".*"),
    **dict.fromkeys(UPS_PROGRAMS, _UPS),
    **dict.fromkeys(("sshd", "sshd-session"), r"Accepted \S+ for \S+ from \S+(?: port \d+)?"),
    # The description after the name of a transient unit is its command line.
    "systemd": (
        rf"(?:[A-Z][a-z]+ (?:target |slice |to start |unmounting |special unit )?){_UNIT}(?= |\.*$)"
        rf"|{_UNIT}: (?:Main process exited, code=\w+, status=\S+|Deactivated successfully\.|Failed with result '\S+"
        r"|State '\S+' timed out\. \w+\.|Watchdog timeout)"
        rf"|Shutting down\.|Received SIGINT\.?|Forcibly \w+(?: off)?|{_CLIENT}"
    ),
    # The text in parentheses after "System is rebooting" is the operator's wall message.
    "systemd-logind": (
        r"System is (?:rebooting|powering down|halting|shutting down)\.?|The system will [a-z ]+(?:now!)?"
        rf"|\w+ key pressed[a-z ]*\.?|New session \S+ of user \S+|{_CLIENT}"
    ),
    "pve-ha-lrm": r"status change \w+ => \w+|watchdog (?:active|closed|update failed).*|loop take too long.*",
    "cluster log": _TASK,
}
"""By program, the beginning of a message that is kept."""
_COMMANDS = {
    "sudo": (r"(\S+) : .*?COMMAND=", "{} : COMMAND={}"),
    "CRON": (r"(\(\S+\)) CMD ", "{} CMD ({})"),
}
_POWER_COMMAND = r".*?\b(reboot|poweroff|shutdown|halt)\b"
_PROXMOX = re.compile(r"pve(?:daemon|proxy|statd|scheduler|-firewall|-ha-lrm|-guests|sh|sr)|qm|pct|qmeventd|vzdump")
_ERROR = re.compile(r"(?!<|INFO:).*(?:error|fail|unable|cannot|can't|timeout|timed out|lost|not online)", re.IGNORECASE)
"""``<USER>`` begins a copy of the cluster log's messages, and ``INFO:`` the options and the output of a backup."""
_KERNEL_COMMAND_LINE = re.compile(r"audit: type=(?!1400)|.*[Cc]ommand line")
_CLUSTER_LOG_MESSAGE = re.compile(r'("msg": ?")(.*?)(?=(?<!\\)"|"\},?$|$)', re.MULTILINE)
"""pmxcfs does not escape backslashes, so the file is not always valid JSON."""

Admit = Callable[[str, str], str]
"""Returns what is kept of a program's message."""


def recognized_part(program: str, message: str) -> str:
    """Return the part of a message that a verdict can depend on, unless the kernel logged it."""
    if program in _COMMANDS:
        start, template = _COMMANDS[program]
        match = re.match(start + _POWER_COMMAND, message)
        return template.format(match[1], f"{REDACTED} {match[2]}") if match else REDACTED
    match = re.match(_RECOGNIZED[program], message) if program in _RECOGNIZED else None
    return match[0] if match else REDACTED


def shown_part(program: str, message: str) -> str:
    """Return the part of a message that a report may show. That includes the kernel's lines and native errors."""
    if program == "kernel":
        return REDACTED if _KERNEL_COMMAND_LINE.match(message) else message
    if _PROXMOX.fullmatch(program) and _ERROR.match(message):
        return without_options(message.partition("\n")[0])
    return recognized_part(program, message)


def filter_journal(text: str, admit: Admit) -> str:
    """Filter the output of ``journalctl -o json``. A line that is not an entry remains invalid."""
    return "".join(f"{_filter_entry(line, admit)}\n" for line in text.split("\n") if line)


def _filter_entry(line: str, admit: Admit) -> str:
    try:
        entry = json.loads(line)
        message = entry["MESSAGE"]
        if isinstance(message, list) and all(isinstance(byte, int) for byte in message):
            message = bytes(message).decode(errors="replace")
        program = str(entry.get("SYSLOG_IDENTIFIER") or entry.get("_SYSTEMD_UNIT", "").removesuffix(".service"))
    except (ValueError, KeyError, TypeError, AttributeError):
        return line if line == "-- No entries --" else REDACTED
    kept = admit(program, message.strip()) if isinstance(message, str) else REDACTED
    return json.dumps({field: entry[field] for field in _FIELDS if field in entry} | {"MESSAGE": kept})


def filter_cluster_log(text: str) -> str:
    """Filter the messages in /etc/pve/.clusterlog."""
    return _CLUSTER_LOG_MESSAGE.sub(lambda match: match[1] + recognized_part("cluster log", match[2]), text)
