"""The process group `pve_kvstore_v1`, which tracks the online nodes, their addresses and the cluster log."""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass

from . import messages
from .cluster_info import Members
from .messages import Member

MAX_LOG = 5000


@dataclass(frozen=True, slots=True)
class LogEntry:
    """An entry of the cluster log. The fields are in the order of the JSON output."""

    uid: int
    time: int
    pri: int
    tag: str
    pid: int
    node: str
    user: str
    msg: str


class KvStore:
    """The state of the group. `send` multicasts to the group, and `log` may be called from other threads."""

    def __init__(self, members: Members, address: str, send: Callable[[bytes], None]) -> None:
        self._members, self._address, self._send = members, address, send
        self._log: dict[tuple[str, int], LogEntry] = {}
        self._uid = 0
        self._lock = threading.Lock()

    def confchg(self, members: tuple[Member, ...]) -> None:
        """Record the online nodes, and send this node's address and recent log entries for any new members."""
        self._members.set_online({node for node, _ in members})
        self._send(messages.encode("ip", name=self._members.nodename, ip=self._address))
        if entries := self._entries()[-200:]:
            self._send(messages.encode("log", entries=[asdict(entry) for entry in entries]))

    def deliver(self, _sender: Member, data: bytes) -> None:
        """Handle a message from the group."""
        fields, _ = messages.decode(data)
        if fields["kind"] == "ip":
            self._members.addresses[fields["name"]] = fields["ip"]
        elif fields["kind"] == "log":
            self._add_entries([LogEntry(**entry) for entry in fields["entries"]])

    def _add_entries(self, entries: list[LogEntry]) -> None:
        """Add entries to the log, and drop the oldest entries beyond the limit."""
        with self._lock:
            self._log |= {(entry.node, entry.uid): entry for entry in entries}
            while len(self._log) > MAX_LOG:
                del self._log[next(iter(self._log))]

    def _entries(self) -> list[LogEntry]:
        with self._lock:
            return list(self._log.values())

    def log(self, *, tag: str, pid: int, user: str, message: str, priority: int = 6) -> None:
        """Add a line to the cluster log of every node."""
        with self._lock:
            self._uid += 1
            uid = self._uid
        entry = LogEntry(uid, int(time.time()), priority, tag, pid, self._members.nodename, user, message)
        self._add_entries([entry])
        try:
            self._send(messages.encode("log", entries=[asdict(entry)]))
        except OSError:
            return  # The other nodes receive the entry at the next membership change.

    def clusterlog(self) -> str:
        """Return the content of `.clusterlog`, newest entry first."""
        entries = sorted(self._entries(), key=lambda entry: (entry.time, entry.uid), reverse=True)
        rows = ",\n".join(json.dumps(asdict(entry), ensure_ascii=False, separators=(", ", ": ")) for entry in entries)
        newline = "\n" if rows else ""
        return f'{{\n"data": [\n{rows}{newline}]\n}}\n'
