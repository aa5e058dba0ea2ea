"""A cluster in memory that can be changed: facts from a World, the engine's own shell scripts run for real.

Every node has a folder that stands for ``/var/lib/pvefleet``; the cluster file system's locks are one folder for all.
Native commands are shims that only note what was asked; what they do to the world happens as time goes by. Time is the
stage's own. A process can be killed at any moment: from then on it reaches nothing any more.
"""

from __future__ import annotations

import shlex
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NoReturn, TypeVar

from pvefleet.cluster.run import RunEvent
from pvefleet.core.errors import NodeError, Unreachable, UnreachableReason
from pvefleet.core.evidence import Proof
from pvefleet.core.node import CommandResult, Node, Outcome
from pvefleet.engine.run_context import RunContext
from pvefleet.facts.base import BASE
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.memberships import EVIDENCE
from pvefleet.facts.qnetd import QNETD, QnetdFacts
from pvefleet.facts.section import Login, Reads, Section
from tests.support.pending_imports import with_fake_proc
from tests.support.waiting import HANGS
from tests.support.world import NOW, World, _Scripted

T = TypeVar("T")


_FACTS: dict[str, ClusterFacts] = {}
_KEPT = 200
"""So many worlds are remembered: those of one run recur in the next, but a sweep goes through thousands."""


def facts_of(world: World, sections: frozenset[Section]) -> ClusterFacts:
    """Return the facts of a world; the same world is read once, however often it is looked at."""
    key = f"{sorted(sections)} {world.fingerprint}"
    if key not in _FACTS:
        while len(_FACTS) >= _KEPT:
            del _FACTS[next(iter(_FACTS))]
        _FACTS[key] = world.facts(*(sections or {BASE}))
    return _FACTS[key]


_NOTE = """\
line=${0##*/}
for word in "$@"; do
  case $word in "" | *" "*) line="$line '$word'" ;; *) line="$line $word" ;; esac
done
printf '%s\\n' "$line" >>"$STAGE_ASKED"
"""
"""Notes the command as somebody would type it."""

_SHA256SUM = """\
#!/bin/sh
case $1 in
*/authkey | */pve-root-ca.pem) read -r sum <"${STAGE_ASKED%/*}/${1##*/}.sum" && echo "$sum" ;;
*) PATH=/usr/bin:/bin; exec sha256sum "$@" ;;
esac
"""
"""Says what the world says of the cluster's key and of its authority."""

_WITHOUT_PROCESSES = """\
sync() { :; }; logger() { :; }; flock() { :; }
timeout() { [ "$1" != -k ] || shift 2; shift; "$@"; }
"""
"""On a stage one script runs at a time, and nothing hangs. tests/engine/test_guard.py has the genuine ones.

The shells of the steps do not inherit these functions. They get their ``timeout`` from real_time.py.
"""


class Killed(BaseException):
    """SIGKILL: nothing of the process runs any more, not even ``finally``."""


@dataclass
class Stage:
    """The cluster, its time, and everything that was ever asked of it.

    Attributes:
        root: a folder of its own.
        world: what is true.
        effects: what a native command does: called with the stage, the node and the argv.
        proofs: what is proven of nodes that are away, where that is asked for.
        logins: whether a new login works on nodes, and why not, where that is asked for.
        shell: what runs scripts on nodes.
        asked: every native command that was run, as (node, line).
    """

    root: Path
    world: World
    effects: Callable[[Stage, str, list[str]], None]
    now: float = NOW
    proofs: tuple[Proof, ...] = ()
    logins: tuple[tuple[str, str], ...] = ()
    shell: str = "/bin/sh"
    asked: list[tuple[str, str]] = field(default_factory=list)
    _due: list[tuple[float, Callable[[], None]]] = field(default_factory=list)
    _nonces: int = 0

    def __post_init__(self) -> None:
        shims = self.root / "shims"
        shims.mkdir(parents=True)
        (self.root / "locks").mkdir()
        # python3 makes backups: tests/engine/test_backups.py lets it.
        silent = ("logger", "sync", "python3")
        native = ("systemctl", "ha-manager", "corosync-cfgtool", "corosync-quorumtool", "pvesr")
        for name in (*silent, *native):
            (shims / name).write_text(f"#!/bin/sh\n{'' if name in silent else _NOTE}")
            (shims / name).chmod(0o755)
        (shims / "sha256sum").write_text(_SHA256SUM)
        (shims / "sha256sum").chmod(0o755)

    def qnetd(self) -> QnetdFacts | None:
        """What the nodes find at the QNetd server, where that is asked for."""
        return None

    def later(self, seconds: float, what: Callable[[], None]) -> None:
        """Let something happen after so many seconds."""
        self._due.append((self.now + seconds, what))

    def leave_stale_lock(self, name: str, *, program: str = "", expires_after: float = 120.0) -> None:
        """Leave a lock in /etc/pve/priv/lock, as a dead node does. The native *program* fails while it exists."""
        lock = self.root / "locks" / name
        lock.mkdir()
        self.later(expires_after, lock.rmdir)
        if program:
            shim = self.root / "shims" / program
            error = f"cfs-lock '{name}' error: got lock request timeout"
            refusal = f'[ ! -d {lock} ] || {{ echo "{error}" >&2; exit 17; }}'
            shim.write_text(shim.read_text().replace("\n", f"\n{refusal}\n", 1))

    def pass_time(self, seconds: float) -> None:
        """Let time go by, and what is due happen."""
        end = self.now + seconds
        while due := [one for one in self._due if one[0] <= end]:
            first = min(due, key=lambda one: one[0])
            self._due.remove(first)
            self.now = max(self.now, first[0])
            first[1]()
        self.now = end

    def process(
        self, name: str, *, kill_at: int | None = None, at_moment: Callable[[int], None] | None = None
    ) -> Process:
        """Return a process of the tool on a machine of its own, with an empty folder."""
        return Process(self, self.root / f"machine-{name}", kill_at=kill_at, at_moment=at_moment)

    def environment(self, name: str) -> dict[str, str]:
        """Return by what shims know their node: its name, its folder, and the file in which they note commands."""
        mine = f"{self.root}/nodes/{name}"
        return {"STAGE_NAME": name, "STAGE_NODE": mine, "STAGE_ASKED": f"{mine}/asked"}

    def run_script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Run one of the engine's scripts as if on the node."""
        mine = self.root / "nodes" / name
        mine.mkdir(parents=True, exist_ok=True)
        asked = mine / "asked"
        for source, file in (("authkey", "authkey"), ("authority", "pve-root-ca.pem")):
            said = self.world.answer(name, source)[1]
            (mine / f"{file}.sum").write_text(said if isinstance(said, str) else "")
        text = text.replace("/var/lib/pvefleet", str(mine / "pvefleet"))
        text = text.replace("kept=/run/", f"kept={mine}/run/")
        text = text.replace("/etc/pve/priv/lock", str(self.root / "locks"))
        text = text.replace("PATH=/usr/local/sbin:", f"PATH={self.root / 'shims'}:/usr/local/sbin:")
        text = text.replace("\nunwritable() {", f"\n{_WITHOUT_PROCESSES}unwritable() {{")
        text = with_fake_proc(text, self.world[name], mine / "proc")
        # What steps run stands quoted in the script that is piped in.
        text = text.replace("/bin/sh -c ", f"{self.shell} -c ")
        argv = [self.shell if word == "/bin/sh" else word for word in argv]
        done = subprocess.run(
            argv, input=text.encode(), capture_output=True, env=self.environment(name), timeout=HANGS, check=False
        )
        self.pass_time(0.05)
        if asked.exists():
            lines = asked.read_text().splitlines()
            asked.unlink()
            for line in lines:
                self.asked.append((name, line))
                if line.startswith("kill -9 "):
                    del self.world[name].processes[int(line.split()[-1])]
                self.effects(self, name, shlex.split(line))
        return CommandResult(done.returncode, done.stdout, done.stderr)


@dataclass
class Process:
    """One process of the tool: counts its moments, and dies at one of them.

    A moment is before and after each script on a node, and before the first of several looks at the cluster.
    """

    stage: Stage
    folder: Path
    kill_at: int | None = None
    at_moment: Callable[[int], None] | None = None
    moments: int = 0
    events: list[RunEvent] = field(default_factory=list)
    _dead: bool = False
    _looking: bool = False

    def die(self) -> NoReturn:
        """Do nothing any more, from here on."""
        self._dead = True
        raise Killed

    def moment(self) -> None:
        """Pass one moment, or die."""
        if self._dead or self.moments == self.kill_at:
            self.die()
        if self.at_moment is not None:
            self.at_moment(self.moments)
        self.moments += 1

    def site(self) -> RunContext:
        """Return what the engine is handed."""
        return RunContext(
            cluster=self.stage.world.name,
            nodes={name: StageNode(self, name) for name in self.stage.world.nodes},
            observe=self._observe,
            on_nodes=self._on_nodes,
            time=self,
            runs_dir=self.folder,
            owner="somebody@somewhere",
            on_event=self.events.append,
        )

    def _observe(self, reads: Reads) -> ClusterFacts:
        if not self._looking:
            self.moment()
        self._looking = True
        facts = facts_of(self.stage.world, frozenset(one for one in reads if isinstance(one, Section)))
        facts = self.stage.world.with_other_clusters(facts, reads)
        logins = {one.node for one in reads if isinstance(one, Login)}
        facts = replace(facts, logins=tuple(one for one in self.stage.logins if one[0] in logins))
        if QNETD in reads:
            facts = replace(facts, qnetd=self.stage.qnetd())
        return replace(facts, proofs=self.stage.proofs) if EVIDENCE in reads else facts

    def _on_nodes(self, work: Callable[[Node], T], nodes: Sequence[Node], seconds: float) -> tuple[Outcome[T], ...]:
        return tuple(self._outcome(work, node) for node in nodes)

    def _outcome(self, work: Callable[[Node], T], node: Node) -> Outcome[T]:
        try:
            return Outcome(node.name, work(node), None, 0.1)
        except NodeError as error:
            return Outcome(node.name, None, error, 0.1)

    def script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Run a script on a node, with a moment before and after it."""
        self._looking = False
        self.moment()
        result = self.stage.run_script(name, argv, text)
        self.moment()
        return result

    def monotonic(self) -> float:
        """The stage's time."""
        return self.stage.now

    def pause(self, seconds: float) -> None:
        """Let the stage's time go by, a little faster than asked: there is nobody here to wait."""
        if self._dead:
            raise Killed
        self.stage.pass_time(2 * seconds)

    def timestamp(self) -> str:
        """A time as text; only for reading."""
        return f"2026-11-21T03:{int(self.stage.now - NOW) // 60 % 60:02d}:{int(self.stage.now - NOW) % 60:02d}Z"

    def nonce(self) -> str:
        """A new text each time."""
        self.stage._nonces += 1
        return f"{self.stage._nonces:032x}"


@dataclass
class StageNode:
    """A node as one process reaches it."""

    reached_by: Process
    name: str
    via: str = "stage"

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Answer the facts script from the world, run everything else."""
        stage = self.reached_by.stage
        if stage.world[self.name].unreachable is not None:
            raise Unreachable(self.name, f"{self.name}: no answer", reason=UnreachableReason.TIMEOUT)
        if b"\nnames='" in stdin:
            return _Scripted(stage.world, self.name).run(argv, timeout=timeout, stdin=stdin)
        return self.reached_by.script(self.name, argv, stdin.decode())

    def close(self) -> None:
        """Nothing is open."""


def restarts(stage: Stage, name: str, argv: list[str]) -> None:
    """What ``systemctl restart corosync`` does: gone at once, a member 2 s later, pmxcfs writable 4 s after that."""
    if argv != ["systemctl", "restart", "corosync"]:
        return
    node = stage.world[name]
    node.corosync, node.pmxcfs = "stopped", "read-only"
    node.started += 1
    stage.world.ring += 4

    def back() -> None:
        node.corosync = "running"
        stage.world.ring += 4

    stage.later(2.0, back)
    stage.later(6.0, lambda: setattr(node, "pmxcfs", "running"))
