"""The copies of journals: on every node that holds a run's lease, and on this machine. Any one is enough to go on.

This machine may have those of several clusters, of one name even. Whose a run is, its fingerprint says.
"""

from __future__ import annotations

import fcntl
import os
import re
import shutil
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from pvefleet.cluster.run import CLOSED
from pvefleet.core.errors import OutcomeUnknown
from pvefleet.core.fingerprint import UNSAID, ClusterFingerprint, Judgement, Whose, judge, read_fingerprint
from pvefleet.core.node import Node
from pvefleet.core.remote_files import script
from pvefleet.engine import guard
from pvefleet.engine.codec import BadJournal
from pvefleet.engine.journal import OVER, RUNBOOK, Entry, Header, merge, read_entries, read_header, state
from pvefleet.engine.run_context import RunContext

_SECONDS = 15.0
_CLUSTER = re.compile(rb'"cluster":"([^"]*)"(?:,"fingerprint":\{"authkey":"([0-9a-f]*)")?')
_BEGINNING = 1024
_AT_WORK = "at-work"
"""Locked in a run's folder on this machine by the process that works on the run."""
_OURS = Judgement(Whose.OURS)


@dataclass(frozen=True, slots=True)
class HeldLease:
    """The lease as one node has it."""

    node: str
    run: str
    epoch: int
    owner: str
    cluster: ClusterFingerprint = UNSAID


@dataclass(frozen=True, slots=True)
class KnownRun:
    """One run, as all copies that were read know it together, and whether it is of the cluster looked at."""

    header: Header
    entries: tuple[Entry, ...]
    judgement: Judgement = _OURS

    @property
    def closed(self) -> bool:
        """Is it over?"""
        return state(self.entries) in CLOSED

    @property
    def of_runbook(self) -> bool:
        """Does it follow a runbook? Then it has no lease: the changes that it makes are runs of their own."""
        return self.header.procedure == RUNBOOK


@dataclass(frozen=True, slots=True)
class Known:
    """Everything that is known of runs.

    Attributes:
        runs: this cluster's, and those that may be, newest first.
        unread: nodes that were not asked, with the reason.
        damaged: copies that could not be read, ``where: why``.
        strangers: other clusters' runs.
        brought: leases that nodes have brought from other clusters.
    """

    runs: tuple[KnownRun, ...]
    leases: tuple[HeldLease, ...]
    unread: tuple[tuple[str, str], ...]
    damaged: tuple[str, ...]
    strangers: tuple[KnownRun, ...] = ()
    brought: tuple[HeldLease, ...] = ()


def look(site: RunContext, run: str = "") -> Known:
    """Read the copies of all runs, or of the one named, on all nodes and on this machine."""
    nonce = site.time.nonce()

    def read(node: Node) -> str:
        result = script(node, guard.runs("" if run else OVER), nonce, *filter(None, [run]), timeout=_SECONDS)
        if f"@{nonce} end" not in result.text:
            raise OutcomeUnknown(node.name, f"{node.name}: the list of runs was truncated")
        return result.text

    headers: dict[str, Header] = {}
    holders: dict[str, dict[str, None]] = {}
    copies: dict[str, list[tuple[Entry, ...]]] = {}
    leases: list[HeldLease] = []
    clusters: dict[str, ClusterFingerprint] = {}
    unread, damaged = [], []
    texts: list[tuple[str, str, str, str | None]] = list(_here(site.folder, run))
    for outcome in site.on_nodes(read, list(site.nodes.values()), _SECONDS):
        if outcome.value is None:
            why = outcome.error.message if outcome.error else f"{outcome.node} did not respond in time"
            unread.append((outcome.node, why))
            continue
        for kind, name, text in _parts(outcome.value, nonce):
            if kind == "cluster":
                clusters[outcome.node] = read_fingerprint(text)
            elif kind == "lease":
                held, epoch, owner, cluster = [*text.rstrip("\n").split("\t"), "", "", "", ""][:4]
                number = int(epoch) if epoch.isdigit() else 0
                leases.append(HeldLease(outcome.node, held, number, owner, read_fingerprint(cluster)))
            else:
                texts.append((outcome.node, kind, name, text))
    for where, kind, name, said in texts:
        try:
            if said is None:
                raise BadJournal("the journal could not be read")
            if kind == "run":
                if not said.isascii():
                    raise BadJournal("the journal header is corrupt")
                header = read_header(said)
                # A copy that was away when somebody said which cluster the run is of does not know it.
                if name not in headers or not headers[name].fingerprint.known:
                    headers[name] = header
                holders.setdefault(name, {}).update(dict.fromkeys(header.nodes))
            else:
                copies.setdefault(name, []).append(read_entries(said))
        except BadJournal as error:
            damaged.append(f"{where}: run {name}: {error}")
    traces: dict[str, set[str]] = {}
    for where, name in (*((where, name) for where, _, name, _ in texts), *((one.node, one.run) for one in leases)):
        traces.setdefault(name, set()).add(where)
    known = []
    for name, header in sorted(headers.items(), reverse=True):
        there = KnownRun(header, merge(copies.get(name, ())))
        judgement = _judge(there, site, clusters, traces[name])
        if judgement.whose is Whose.OURS:
            # A node that got the lease after the run had started may be missing from some copies of the header, or all.
            late = [held.node for held in leases if held.run == name and not _is_brought(held, clusters, ())]
            there = replace(there, header=replace(header, nodes=tuple(holders[name] | dict.fromkeys(late))))
        known.append(replace(there, judgement=judgement))
    ours = tuple(one for one in known if one.judgement.whose is not Whose.ANOTHER)
    strangers = tuple(one for one in known if one.judgement.whose is Whose.ANOTHER)
    others = {one.header.id for one in strangers}
    stray = [one for one in leases if all(one.run != run.header.id for run in ours)]
    brought = tuple(one for one in stray if _is_brought(one, clusters, others))
    return Known(ours, tuple(leases), tuple(unread), tuple(damaged), strangers, brought)


def _judge(
    run: KnownRun, site: RunContext, clusters: Mapping[str, ClusterFingerprint], traces: Collection[str]
) -> Judgement:
    """Return whether a run is of this cluster. *clusters* says which one each node is in, *traces* who has the run."""
    header = run.header
    judgement = judge(header.fingerprint, clusters, header.nodes)
    if judgement.whose is not Whose.NOT_KNOWN:
        return judgement
    if header.cluster != site.cluster:
        return Judgement(Whose.ANOTHER, f"the run was started on cluster {header.cluster}")
    if not set(header.nodes) & site.nodes.keys():
        return Judgement(Whose.ANOTHER, f"none of the run's nodes ({', '.join(header.nodes)}) is in hosts.toml")
    if not run.closed and set(header.nodes) <= clusters.keys() and not traces & clusters.keys():
        return Judgement(
            Whose.ANOTHER, f"the run is open, but none of its nodes ({', '.join(header.nodes)}) has its journal"
        )
    return judgement


def _is_brought(held: HeldLease, clusters: Mapping[str, ClusterFingerprint], strangers: Collection[str]) -> bool:
    """Is a lease another cluster's, and the node that has it no longer in that one?"""
    own = judge(held.cluster, {held.node: clusters.get(held.node, UNSAID)}, (held.node,)).whose
    return own is Whose.ANOTHER or (own is Whose.NOT_KNOWN and held.run in strangers)


def _parts(text: str, nonce: str) -> Iterator[tuple[str, str, str]]:
    """Yield kind (``cluster``, ``lease``, ``run``, ``journal``), run and text of what a node printed."""
    pieces = re.split(rf"^@{re.escape(nonce)} (\w+)\n", text, flags=re.MULTILINE)
    for kind, body in zip(pieces[1::2], pieces[2::2], strict=True):
        if kind == "file":
            path, _, content = body.partition("\n")
            run, _, name = path.partition("/")
            yield "run" if name == "header" else name, run, content
        elif kind != "end":
            yield kind, "", body


def _here(folder: Path, run: str) -> Iterator[tuple[str, str, str, str | None]]:
    """Yield place, kind, run and text of what this machine keeps; None where it cannot be read."""
    for place in sorted(header.parent for header in folder.glob(f"{run or '*'}/header")):
        for kind, file in (("run", place / "header"), ("journal", place / "journal")):
            try:
                yield "this workstation", kind, place.name, file.read_text(encoding="utf-8", errors="replace")
            except FileNotFoundError:
                continue
            except OSError:
                yield "this workstation", kind, place.name, None


def keep_header(folder: Path, header: Header) -> None:
    """Write a run's header into this machine's folder, and let go of old runs that are over, for each cluster apart."""
    place = folder / header.id
    place.mkdir(parents=True, exist_ok=True, mode=0o700)
    (place / "header.new").unlink(missing_ok=True)
    _append(place / "header.new", f"{header.line}\n")
    (place / "header.new").replace(place / "header")
    every = sorted(folder.iterdir(), reverse=True)
    counted: Counter[bytes] = Counter()
    for number, old in enumerate(every if len(every) > guard.KEPT else (), 1):
        counted[cluster := _cluster(old)] += 1
        journal = old / "journal"
        # One that was begun elsewhere has no header here.
        newer = counted[cluster] if cluster else number
        with suppress(OSError):
            if newer > guard.KEPT and re.search(OVER.encode(), journal.read_bytes()):
                shutil.rmtree(old)


def _cluster(run: Path) -> bytes:
    """Return what tells the cluster of a run from others, by the beginning of its header."""
    with suppress(OSError), (run / "header").open("rb") as file:
        told = _CLUSTER.search(file.read(_BEGINNING))
        return b" ".join(told.groups(b"")) if told else b""
    return b""


def keep(folder: Path, run: str, entries: Sequence[Entry]) -> None:
    """Append entries to this machine's copy of a run's journal; they are on disk when this returns."""
    place = folder / run
    place.mkdir(parents=True, exist_ok=True, mode=0o700)
    _append(place / "journal", "".join(f"{entry.line}\n" for entry in entries))


@contextmanager
def at_work(folder: Path, run: str) -> Iterator[None]:
    """Let other processes on this machine see that one works on the run, for as long as it lives."""
    place = folder / run
    with ExitStack() as held:
        # Where an older process of the same run stands still, it has the file: then both are seen as one. Where nothing
        # can be written, nobody sees it.
        with suppress(OSError):
            place.mkdir(parents=True, exist_ok=True, mode=0o700)
            file = held.enter_context((place / _AT_WORK).open("a"))
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield


def worked_on(folder: Path, run: str) -> bool | None:
    """Does a process of this machine work on the run? None where none of this machine ever did, as far as is known."""
    try:
        with (folder / run / _AT_WORK).open() as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except OSError:
        return None
    return False


def broken_off(folder: Path, run: str) -> bool:
    """Is it certain that whoever worked on the run was a process of this machine, and has ended?"""
    return worked_on(folder, run) is False


def _append(path: Path, text: str) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    try:
        os.write(descriptor, f"\n{text}".encode())
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
