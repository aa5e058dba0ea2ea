"""Read and write the copies of run journals. Each lease holder and this host has one; any copy is enough to resume.

This host may have journals of several clusters, even with the same name. The fingerprint identifies a run's cluster.
"""

from __future__ import annotations

import fcntl
import json
import os
import re
import shutil
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from pvefleet.core.errors import NotUnderstood, OutcomeUnknown
from pvefleet.core.fingerprint import (
    UNKNOWN_FINGERPRINT,
    ClusterComparison,
    ClusterFingerprint,
    ClusterMatch,
    compare_with_cluster,
    read_fingerprint,
)
from pvefleet.core.node import Node
from pvefleet.core.node_runtime.revert_timer import FIRED
from pvefleet.core.remote_files import run_script
from pvefleet.engine import guard
from pvefleet.engine.codec import BadJournal, T, decode
from pvefleet.engine.journal import (
    CLOSED_PATTERN,
    RUNBOOK,
    Entry,
    Header,
    last_epoch,
    merge,
    read_entries,
    read_header,
    run_state,
)
from pvefleet.engine.reports.runs import CLOSED
from pvefleet.engine.run_context import RunContext
from pvefleet.facts.runs.held_run import FiredTimer, read_fired_timer

_READ_TIMEOUT = 15.0
_CLUSTER = re.compile(rb'"cluster":"([^"]*)"(?:,"fingerprint":\{"authkey":"([0-9a-f]*)")?')
_HEADER_PREFIX_BYTES = 1024
_ACTIVE_LOCK = "at-work"
"""A file in a run's local directory, locked by the process that is executing the run."""
_SAME_CLUSTER = ClusterComparison(ClusterMatch.SAME)


@dataclass(frozen=True, slots=True)
class HeldLease:
    """The lease as stored on one node."""

    node: str
    run: str
    epoch: int
    owner: str
    cluster: ClusterFingerprint = UNKNOWN_FINGERPRINT


@dataclass(frozen=True, slots=True)
class KnownRun:
    """One run, merged from all copies that were read. *judgement* says whether it belongs to this cluster."""

    header: Header
    entries: tuple[Entry, ...]
    judgement: ClusterComparison = _SAME_CLUSTER
    fired_timers: Mapping[str, FiredTimer] = field(default_factory=dict, hash=False)
    """The run's revert timers that have fired, by node."""

    @property
    def closed(self) -> bool:
        """Whether the run is closed."""
        return run_state(self.entries) in CLOSED

    @property
    def is_runbook(self) -> bool:
        """Whether the run follows a runbook. Such a run has no lease, because each of its changes is a separate run."""
        return self.header.procedure == RUNBOOK

    def options_as(self, kind: type[T]) -> T:
        """Decode the run's options as *kind*. Raise NotUnderstood if they do not match."""
        return self._decode(kind, self.header.options)

    def premise_as(self, kind: type[T]) -> T:
        """Decode the run's premise as *kind*. Raise NotUnderstood if it does not match."""
        return self._decode(kind, self.header.premise)

    def _decode(self, kind: type[T], text: str) -> T:
        try:
            return decode(kind, json.loads(text))
        except (BadJournal, json.JSONDecodeError) as error:
            message = f"cannot read the journal of run {self.header.id}: {error}"
            raise NotUnderstood(message, hint="use the version of pvefleet that started the run") from error


@dataclass(frozen=True, slots=True)
class KnownRuns:
    """All runs and leases that were found.

    Attributes:
        runs: the runs that belong or may belong to this cluster, newest first.
        unread: nodes that could not be read, with the reason.
        damaged: copies that could not be parsed, as ``location: reason``.
        foreign_runs: runs of other clusters.
        foreign_leases: leases that nodes still hold from another cluster.
        unparsable: the IDs of the runs whose header or entries could not be parsed from any copy.
    """

    runs: tuple[KnownRun, ...]
    leases: tuple[HeldLease, ...]
    unread: tuple[tuple[str, str], ...]
    damaged: tuple[str, ...]
    foreign_runs: tuple[KnownRun, ...] = ()
    foreign_leases: tuple[HeldLease, ...] = ()
    unparsable: tuple[str, ...] = ()


def read_runs(context: RunContext, run: str = "") -> KnownRuns:
    """Read the journals of all runs, or only of *run*, from all nodes and from this host."""
    nonce = context.time.nonce()

    def read(node: Node) -> str:
        result = run_script(node, guard.list_runs_script(), nonce, *filter(None, [run]), timeout=_READ_TIMEOUT)
        if f"@{nonce} end" not in result.text:
            raise OutcomeUnknown(node.name, f"{node.name}: the list of runs was truncated")
        return result.text

    headers: dict[str, Header] = {}
    holders: dict[str, dict[str, None]] = {}
    copies: dict[str, list[tuple[Entry, ...]]] = {}
    leases: list[HeldLease] = []
    clusters: dict[str, ClusterFingerprint] = {}
    fired: dict[str, dict[str, FiredTimer]] = {}
    unread, damaged = [], []
    texts: list[tuple[str, str, str, str | None]] = list(_local_files(context.runs_dir, run))
    for outcome in context.on_nodes(read, list(context.nodes.values()), _READ_TIMEOUT):
        if outcome.value is None:
            why = outcome.error.message if outcome.error else f"{outcome.node} did not respond in time"
            unread.append((outcome.node, why))
            continue
        for kind, name, text in _parts(outcome.value, nonce):
            if kind == "cluster":
                clusters[outcome.node] = read_fingerprint(text)
            elif kind == "lease":
                leases.append(read_lease(outcome.node, text))
            elif kind == FIRED:
                if timer := read_fired_timer(text):
                    fired.setdefault(name, {})[outcome.node] = timer
            else:
                texts.append((outcome.node, kind, name, text))
    locations: defaultdict[str, set[str]] = defaultdict(set)
    for location, kind, name, content in texts:
        locations[name].add(location)
        try:
            if content is None:
                raise BadJournal("the journal could not be read")
            if kind == "run":
                if not content.isascii():
                    raise BadJournal("the journal header is corrupt")
                header = read_header(content)
                # A copy lacks the fingerprint if its node was offline when the operator assigned the run to a cluster.
                # A resume may add the fingerprint and accepted risks, which a node that was down has missed.
                older = headers.get(name)
                if older is None or not older.fingerprint.known or len(header.accepted) > len(older.accepted):
                    headers[name] = header
                holders.setdefault(name, {}).update(dict.fromkeys(header.nodes))
            else:
                copies.setdefault(name, []).append(read_entries(content))
        except BadJournal as error:
            damaged.append(f"{location}: run {name}: {error}")
    for held in leases:
        locations[held.run].add(held.node)
    known = []
    for name, header in sorted(headers.items(), reverse=True):
        known_run = KnownRun(header, merge(copies.get(name, ())), fired_timers=fired.get(name, {}))
        judgement = _identify_cluster(known_run, context, clusters, locations[name])
        if judgement.match is ClusterMatch.SAME:
            # A node that got the lease after the run had started may be missing from some copies of the header, or all.
            late = [held.node for held in leases if held.run == name and not _is_foreign_lease(held, clusters, ())]
            known_run = replace(known_run, header=replace(header, nodes=tuple(holders[name] | dict.fromkeys(late))))
        known.append(replace(known_run, judgement=judgement))
    own_runs = tuple(known_run for known_run in known if known_run.judgement.match is not ClusterMatch.ANOTHER)
    foreign_runs = tuple(known_run for known_run in known if known_run.judgement.match is ClusterMatch.ANOTHER)
    foreign_ids = {known_run.header.id for known_run in foreign_runs}
    orphaned = [held for held in leases if all(held.run != known_run.header.id for known_run in own_runs)]
    foreign_leases = tuple(held for held in orphaned if _is_foreign_lease(held, clusters, foreign_ids))
    failed = {name for _, kind, name, _ in texts if not (headers if kind == "run" else copies).get(name)}
    unparsable = tuple(sorted(failed - foreign_ids))
    return KnownRuns(own_runs, tuple(leases), tuple(unread), tuple(damaged), foreign_runs, foreign_leases, unparsable)


def read_lease(node: str, text: str) -> HeldLease:
    """Parse the lease file of *node*."""
    run, epoch, owner, cluster = [*text.rstrip("\n").split("\t"), "", "", ""][:4]
    return HeldLease(node, run, int(epoch) if epoch.isdigit() else 0, owner, read_fingerprint(cluster))


def _identify_cluster(
    run: KnownRun, context: RunContext, clusters: Mapping[str, ClusterFingerprint], locations: Collection[str]
) -> ClusterComparison:
    """Decide whether a run belongs to this cluster.

    *clusters* has each node's fingerprint, and *locations* names the hosts that have the run's journal or lease.
    """
    header = run.header
    if header.rebuilds_cluster and header.cluster == context.cluster and set(header.nodes) & context.nodes.keys():
        # Its nodes are first lost, then new installations, and then the old cluster again, which has its journal.
        has_members = any(fingerprint.authkey for fingerprint in clusters.values())
        if not has_members or clusters.keys() & set(locations):
            return _SAME_CLUSTER
    judgement = compare_with_cluster(header.fingerprint, clusters, header.nodes)
    if judgement.match is not ClusterMatch.NOT_KNOWN:
        return judgement
    if header.cluster != context.cluster:
        return ClusterComparison(ClusterMatch.ANOTHER, f"the run was started on cluster {header.cluster}")
    if not set(header.nodes) & context.nodes.keys():
        return ClusterComparison(
            ClusterMatch.ANOTHER, f"none of the run's nodes ({', '.join(header.nodes)}) is in hosts.toml"
        )
    if not run.closed and set(header.nodes) <= clusters.keys() and not locations & clusters.keys():
        return ClusterComparison(
            ClusterMatch.ANOTHER, f"the run is open, but none of its nodes ({', '.join(header.nodes)}) has its journal"
        )
    return judgement


def _is_foreign_lease(
    held: HeldLease, clusters: Mapping[str, ClusterFingerprint], foreign_run_ids: Collection[str]
) -> bool:
    """Check whether a lease was taken in another cluster, which its node has since left."""
    own = compare_with_cluster(
        held.cluster, {held.node: clusters.get(held.node, UNKNOWN_FINGERPRINT)}, (held.node,)
    ).match
    return own is ClusterMatch.ANOTHER or (own is ClusterMatch.NOT_KNOWN and held.run in foreign_run_ids)


def _parts(text: str, nonce: str) -> Iterator[tuple[str, str, str]]:
    """Split a node's output into its kind (``cluster``, ``lease``, ``run`` or ``journal``), run id and text."""
    pieces = re.split(rf"^@{re.escape(nonce)} (\w+)\n", text, flags=re.MULTILINE)
    for kind, body in zip(pieces[1::2], pieces[2::2], strict=True):
        if kind == "file":
            path, _, content = body.partition("\n")
            run, _, name = path.partition("/")
            yield "run" if name == "header" else name, run, content
        elif kind != "end":
            yield kind, "", body


def _local_files(folder: Path, run: str) -> Iterator[tuple[str, str, str, str | None]]:
    """Yield the location, kind, run id and text of each local file. The text is None if the file is unreadable."""
    for run_dir in sorted(header.parent for header in folder.glob(f"{run or '*'}/header")):
        for kind, file in (("run", run_dir / "header"), ("journal", run_dir / "journal")):
            try:
                yield "this workstation", kind, run_dir.name, file.read_text(encoding="utf-8", errors="replace")
            except FileNotFoundError:
                continue
            except OSError:
                yield "this workstation", kind, run_dir.name, None


def write_header(folder: Path, header: Header) -> None:
    """Write a run's header to the local directory, and prune old closed runs separately for each cluster."""
    run_dir = folder / header.id
    run_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
    (run_dir / "header.new").unlink(missing_ok=True)
    _append(run_dir / "header.new", f"{header.line}\n")
    (run_dir / "header.new").replace(run_dir / "header")
    run_dirs = sorted(folder.iterdir(), reverse=True)
    counted: Counter[bytes] = Counter()
    for number, old in enumerate(run_dirs if len(run_dirs) > guard.MAX_KEPT_RUNS else (), 1):
        counted[cluster := _cluster(old)] += 1
        journal = old / "journal"
        # A run that was started on another host has no local header.
        newer = counted[cluster] if cluster else number
        with suppress(OSError):
            if newer > guard.MAX_KEPT_RUNS and re.search(CLOSED_PATTERN.encode(), journal.read_bytes()):
                shutil.rmtree(old)


def _cluster(run: Path) -> bytes:
    """Return the name and key of a run's cluster, read from the start of its header."""
    with suppress(OSError), (run / "header").open("rb") as file:
        match = _CLUSTER.search(file.read(_HEADER_PREFIX_BYTES))
        return b" ".join(match.groups(b"")) if match else b""
    return b""


def append_entries(folder: Path, run: str, entries: Sequence[Entry]) -> None:
    """Append entries to the local copy of a run's journal, and sync them to disk."""
    run_dir = folder / run
    run_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
    _append(run_dir / "journal", "".join(f"{entry.line}\n" for entry in entries))


@contextmanager
def mark_active(folder: Path, run: str) -> Iterator[None]:
    """Mark the run as active for other processes on this host, until the block or the process ends."""
    run_dir = folder / run
    with ExitStack() as held:
        # If a stalled older process of the same run holds the lock, the run is already marked. If the directory is not
        # writable, the run stays unmarked.
        with suppress(OSError):
            run_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
            file = held.enter_context((run_dir / _ACTIVE_LOCK).open("a"))
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield


def is_active_locally(folder: Path, run: str) -> bool | None:
    """Check whether a process on this host is executing the run. Return None if none is known to have done so."""
    try:
        with (folder / run / _ACTIVE_LOCK).open() as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except OSError:
        return None
    return False


def was_killed_locally(folder: Path, run: str) -> bool:
    """Check that the run was executed by a process on this host, and that this process has exited."""
    return is_active_locally(folder, run) is False


def last_local_epoch(folder: Path, run: str) -> int:
    """Return the last attempt at the run that this host has made, or 0 if there is none or it is unknown."""
    try:
        return last_epoch(read_entries((folder / run / "journal").read_text(encoding="utf-8", errors="replace")))
    except (OSError, BadJournal):
        return 0


def _append(path: Path, text: str) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    try:
        os.write(descriptor, f"\n{text}".encode())
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
