"""What the job knows about its node and peers. This source is sent to the nodes; use only the standard library.

Nodes exchange their records over SSH, which needs no quorum. While the caller is alive, it relays them too. Every wait
for a peer has a time limit, so a node finishes even if it never hears from any other.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future
from dataclasses import dataclass, replace
from math import inf
from typing import Any

from pvefleet.features.cluster_power.emergency.cluster_files import (
    READ_CLUSTER_FILES,
    ClusterFiles,
    corosync_addresses,
    parse_cluster_files,
)
from pvefleet.features.cluster_power.emergency.guest_stopper import GuestStopper
from pvefleet.features.cluster_power.emergency.host_program import Host
from pvefleet.features.cluster_power.emergency.order import (
    CALLER,
    ENTRIES_PER_NODE,
    EXCHANGE,
    NO_JOB,
    RECEIVE,
    STATE_DIRECTORY,
    WATCHDOG_SECONDS,
    Order,
    Timetable,
    guests_step,
    journal_line,
)
from pvefleet.features.cluster_power.emergency.record import RECORDS, NewerFormat, NodeRecord, Stage, read_records

BASE = "/var/lib/pvefleet"
Waiting = Iterator[None]
"""A part of the job. It yields whenever it waits, and is resumed a moment later."""
_READ_SECONDS = 4.0
_READ_INTERVAL = 1.0
_SSH_SECONDS = 6.0
_RETRY_SECONDS = 2.0
_DEADLINE_TOLERANCE = 5.0
"""Deadlines that differ by less than this are the same one, received over different routes."""
_MIN_RESET_SECONDS = 12.0
"""The time that is assumed to be left if the watchdog should have expired already."""


@dataclass
class _Peer:
    """The exchange with one other node: the sequence number that it has received, and the attempt in progress."""

    delivered: int = -1
    attempt: Future[tuple[int, str]] | None = None
    sending: int = -1
    next_at: float = 0.0
    failures: int = 0
    has_old_deadline: bool = False


class JobState:
    """What the job knows. :meth:`refresh` never blocks.

    Attributes:
        files: /etc/pve as last read; None while it does not respond.
        last_files: the last successful reading of /etc/pve.
        others: the newest record of each other node. It may be of another run, if two were started at the same time.
        first_number: the number of this node's first journal entry.
        reset_at: when the watchdog is expected to reset the node.
    """

    def __init__(self, host: Host, bundle: Mapping[str, Any], record: NodeRecord) -> None:
        self.host, self.order, self.record = host, Order(**bundle["order"]), record
        self.first_number = ENTRIES_PER_NODE * (sorted(self.order.hostnames).index(record.node) + 1)
        self.stopper = GuestStopper(host, self.order)
        self.files: ClusterFiles | None = None
        self.last_files = ClusterFiles()
        self.has_read_files = False
        self.others: dict[str, NodeRecord] = {}
        self.reset_at = inf
        self.caller_seen_at = -inf
        self.is_lrm_stopped = False
        self._bundle, self._start, self._deadline = bundle, host.monotonic(), inf
        self._published: NodeRecord | None = None
        self._reading: Future[tuple[int, str]] | None = None
        self._read_at = -inf
        self._blocked_since = inf
        self._peers = {name: _Peer() for name in self.order.hostnames if name != record.node}
        self._stored: dict[str, NodeRecord] = {}
        self._journaled: set[str] = set()
        self._storing: Future[None] | None = None

    @property
    def timetable(self) -> Timetable:
        """The timetable for the deadline or, if that comes first, for the reset by the watchdog."""
        return Timetable(self._start, min(self._deadline, self.reset_at))

    @property
    def is_writable(self) -> bool:
        """Whether /etc/pve responds and the node is quorate."""
        return self.files is not None and self.files.writable

    @property
    def is_watchdog_armed(self) -> bool:
        """Whether the LRM holds the watchdog. The CRM does not count: it releases its own when it loses quorum."""
        is_idle = self.files is not None and self.files.lrm.get("state") == "wait_for_agent_lock"
        return bool(self.host.glob("/run/watchdog-mux.active")) and not (is_idle or self.is_lrm_stopped)

    @property
    def is_saved(self) -> bool:
        """Whether the attempts to write the current records to disk have ended."""
        return self._stored == self._all_records() and (self._storing is None or self._storing.done())

    @property
    def is_delivered(self) -> bool:
        """Whether every peer that is in contact has the current record."""
        peers = (peer for name, peer in self._peers.items() if name in self.others and not peer.failures)
        return all(peer.delivered >= self.record.sequence for peer in peers)

    def update(self, **changes: Any) -> None:
        """Change fields of the record."""
        self.record = replace(self.record, **changes)

    def note(self, text: str) -> None:
        """Add a sentence to the report."""
        if text not in self.record.notes:
            self.host.log(text)
            self.update(notes=(*self.record.notes, text))
            self.journal(self.first_number + len(self.record.notes), guests_step(self.record.node), "result", text)

    def journal(self, number: int, step: str, phase: str, why: str = "") -> None:
        """Add an entry to the run journal."""
        self.update(entries=(*self.record.entries, journal_line(number, self.host.timestamp(), step, phase, why)))

    def wait(self, condition: Callable[[], object], until: Callable[[], float]) -> Waiting:
        """Wait until *condition* holds, or the time that *until* returns has come."""
        self.refresh()
        while not condition() and self.host.monotonic() < until():
            yield
            self.refresh()

    def wait_briefly(self, condition: Callable[[], object], seconds: float) -> Waiting:
        """Wait up to *seconds* for *condition*, but not beyond the deadline."""
        end = self.host.monotonic() + seconds
        yield from self.wait(condition, lambda: min(end, self.timetable.force_power_off))

    def refresh(self) -> None:
        """Observe the node, and exchange and store the records. An error in one part does not affect the others."""
        reads = (self._read_deadline, self._read_files, self._observe, self._read_inbox)
        for part in (*reads, self._publish, self._exchange, self._store):
            try:
                part()
            except Exception as error:
                self.note(f"internal error: {error!r}")

    def _read_deadline(self) -> None:
        """Read the deadline, which another emergency shutdown may bring forward."""
        before = self._deadline
        self._deadline = float(self.host.read(f"{STATE_DIRECTORY}/deadline") or self._start)
        if self._deadline + _DEADLINE_TOLERANCE < before < inf:
            self.note("another command brought the deadline forward")
            for peer in self._peers.values():
                peer.has_old_deadline = True

    def _read_files(self) -> None:
        now = self.host.monotonic()
        if self._reading is None and now >= self._read_at:
            self._reading = self.host.start("/bin/sh", "-c", READ_CLUSTER_FILES, seconds=_READ_SECONDS)
        if self._reading is not None and self._reading.done():
            status, output = self._reading.result()
            self.files = parse_cluster_files(output) if status == 0 else None
            self.last_files = self.files or self.last_files
            self._reading, self._read_at, self.has_read_files = None, now + _READ_INTERVAL, True
        self.reset_at = self._expected_reset(now)

    def _expected_reset(self, now: float) -> float:
        if self.is_writable or not self.has_read_files or not self.is_watchdog_armed:
            self._blocked_since = inf
            return inf
        self._blocked_since = min(self._blocked_since, now)
        # The LRM writes its status in each round in which it updates the watchdog.
        updated = self.last_files.lrm.get("timestamp")
        if updated is None:
            return self._start + WATCHDOG_SECONDS / 2
        return max(
            now + float(updated) + WATCHDOG_SECONDS - self.host.clock(), self._blocked_since + _MIN_RESET_SECONDS
        )

    def _observe(self) -> None:
        # While the node's services stop, neither /etc/pve nor the guests' processes are reliable any more.
        if self.record.stage < Stage.POWERING_OFF:
            self.stopper.observe(self.files)

    def _read_inbox(self) -> None:
        for name in self.host.glob(f"{STATE_DIRECTORY}/inbox/[!.]*"):
            text = self.host.read(name)
            self.host.remove(name)
            self._merge(text)
            if name.endswith(CALLER):
                self.caller_seen_at = self.host.monotonic()

    def _merge(self, text: str) -> None:
        try:
            records = read_records(text.splitlines())
        except NewerFormat:
            return
        for record in records:
            known = self.others.get(record.node)
            is_newer = known is None or (known.run, known.sequence) < (record.run, record.sequence)
            if record.node in self._peers and is_newer:
                self.others[record.node] = record

    def _all_records(self) -> dict[str, NodeRecord]:
        return {**self.others, self.record.node: self.record}

    def _publish(self) -> None:
        self.update(guests=tuple(guest for _, guest in sorted(self.stopper.guests.items())))
        if self.record != self._published:
            self.update(sequence=self.record.sequence + 1)
            self._published = self.record
        self.host.write(f"{STATE_DIRECTORY}/records", self._lines())

    def _lines(self) -> str:
        return "".join(f"{record.line}\n" for record in self._all_records().values())

    def _exchange(self) -> None:
        now = self.host.monotonic()
        for name, peer in self._peers.items():
            if peer.attempt is not None and peer.attempt.done():
                status, output = peer.attempt.result()
                peer.attempt = None
                self._merge(output)
                if status == 0:
                    peer.delivered, peer.failures = peer.sending, 0
                else:
                    peer.failures, peer.next_at = peer.failures + 1, now + _RETRY_SECONDS
            is_outdated = peer.has_old_deadline or peer.delivered < self.record.sequence
            if peer.attempt is None and is_outdated and now >= peer.next_at:
                peer.sending, peer.attempt = self.record.sequence, self._send(name, peer)

    def _send(self, name: str, peer: _Peer) -> Future[tuple[int, str]]:
        """Exchange records with a peer. If it lacks the job or the current deadline, hand the job over first."""
        hostname, lines = self.order.hostnames[name], self._lines()
        member = self.last_files.members.get(hostname, {})
        links = corosync_addresses(self.host.read("/etc/corosync/corosync.conf")).get(hostname, [])
        addresses = list(dict.fromkeys(filter(None, (member.get("ip"), *links)))) or [hostname]
        known_hosts = f"UserKnownHostsFile=/etc/pve/nodes/{hostname}/ssh_known_hosts /etc/ssh/ssh_known_hosts"
        options = ("BatchMode=yes", "ConnectTimeout=3", "LogLevel=QUIET", f"HostKeyAlias={hostname}", known_hosts)
        ssh = ("ssh", *(f"-o{option}" for option in options), f"root@{addresses[peer.failures % len(addresses)]}")
        exchange = (*ssh, shlex.join(("/bin/sh", "-c", EXCHANGE, "pvefleet-emergency", self.record.node)))
        must_hand_over, peer.has_old_deadline = peer.has_old_deadline, False

        def send() -> tuple[int, str]:
            result = (NO_JOB, "") if must_hand_over else self.host.run(exchange, _SSH_SECONDS, lines)
            if result[0] != NO_JOB:
                return result
            bundle = {**self._bundle, "node": name, "seconds": self._deadline - self.host.monotonic() - 1}
            failure, _ = self.host.run((*ssh, shlex.join(RECEIVE)), 2 * _SSH_SECONDS, json.dumps(bundle))
            status, output = self.host.run(exchange, _SSH_SECONDS, lines)
            if failure and must_hand_over:
                peer.has_old_deadline = True
                return failure, output
            return status, output

        return self.host.background(send)

    def _store(self) -> None:
        """Write the changed records to disk, in the background, because a busy or failing disk can block."""
        if self._storing is not None and not self._storing.done():
            return
        records = self._all_records()
        changed = [record for name, record in records.items() if self._stored.get(name) != record]
        entries = [line for record in changed for line in record.entries if line not in self._journaled]
        is_first, self._stored = not self._stored, records
        self._journaled.update(entries)
        directory = f"{BASE}/runs/{self.order.run}"

        def store() -> None:
            if is_first and self.order.header:
                self.host.write(f"{directory}/header", f"{self.order.header}\n")
                entries.insert(0, self.order.first_entry)
            for record in changed:
                # The record is stored under this job's run, whichever run the peer has received.
                self.host.write(f"{directory}/{RECORDS}/{record.node}.json", f"{record.line}\n")
            if entries:
                self.host.write(f"{directory}/journal", "".join(f"\n{line}\n" for line in entries), append=True)

        if changed:
            self._storing = self.host.background(store)
