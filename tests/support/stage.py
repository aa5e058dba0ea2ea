"""An in-memory cluster on which procedures run. Facts come from a World, and the engine's shell scripts really run.

Each node has a directory that replaces ``/var/lib/pvefleet``, and all nodes share one directory for the pmxcfs locks.
Native commands are shims that only record their command line. Their effects on the cluster model are applied
afterwards, on a simulated clock. A simulated pvefleet process can be killed at any kill point, and then no longer
reaches any node.
"""

from __future__ import annotations

import shlex
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NoReturn, TypeVar

from pvefleet.cluster.run import RunEvent
from pvefleet.core.errors import NodeError, Unreachable, UnreachableReason
from pvefleet.core.evidence import Proof
from pvefleet.core.node import CommandResult, Node, Outcome
from pvefleet.engine.run_context import RunContext
from pvefleet.facts.base import BASE
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guest_configs import LIVE_TASKS
from pvefleet.facts.memberships import EVIDENCE
from pvefleet.facts.qnetd import QNETD, QnetdFacts
from pvefleet.facts.section import Login, Reads, Section
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World, WorldConnection
from tests.support.pending_imports import with_fake_proc
from tests.support.waiting import HANG_TIMEOUT_SECONDS

T = TypeVar("T")


_FACTS_CACHE: dict[str, ClusterFacts] = {}
_FACTS_CACHE_SIZE = 200
"""The size of the facts cache. The cluster states of one run recur in the next, but a sweep produces thousands."""


def facts_of(world: World, sections: frozenset[Section]) -> ClusterFacts:
    """Return the facts of a cluster model. They are cached until the model changes."""
    key = f"{sorted(sections)} {world.fingerprint}"
    if key not in _FACTS_CACHE:
        while len(_FACTS_CACHE) >= _FACTS_CACHE_SIZE:
            del _FACTS_CACHE[next(iter(_FACTS_CACHE))]
        _FACTS_CACHE[key] = world.facts(*(sections or {BASE}))
    return _FACTS_CACHE[key]


RECORD_COMMAND = """\
line=${0##*/}
for word in "$@"; do
  case $word in "" | *" "*) line="$line '$word'" ;; *) line="$line $word" ;; esac
done
printf '%s\\n' "$line" >>"$STAGE_ASKED"
"""
"""The shell fragment with which a shim records its command line, quoted as an operator would type it."""

_SHA256SUM = """\
#!/bin/sh
case $1 in
*/authkey | */pve-root-ca.pem) read -r sum <"${STAGE_ASKED%/*}/${1##*/}.sum" && echo "$sum" ;;
*) PATH=/usr/bin:/bin; exec sha256sum "$@" ;;
esac
"""
"""A shim that prints the cluster model's digests for the authkey and the CA certificate."""

_WITHOUT_PROCESSES = """\
sync() { :; }; logger() { :; }; flock() { :; }
timeout() { [ "$1" != -k ] || shift 2; shift; "$@"; }
"""
"""Shell functions that replace programs which are unnecessary here: scripts run one at a time and never hang.

The tests of the engine's guard script use the real programs. The shells of the steps do not inherit these functions.
They get their ``timeout`` from real_time.py.
"""


class Killed(BaseException):
    """Simulates SIGKILL. The process can no longer reach a node, not even from a ``finally`` block."""


@dataclass
class Stage:
    """An in-memory cluster with a simulated clock and a record of all native commands.

    Attributes:
        root: the directory for the files of all nodes.
        world: the cluster model.
        effects: applies a native command to the model. It is called with the stage, the node name and the argv.
        proofs: the evidence about offline nodes, for procedures that request it.
        logins: the node name and login error of each node, for procedures that test a new login. An empty error means
            that the login works.
        shell: the shell that runs scripts on the nodes.
    """

    root: Path
    world: World
    effects: Callable[[Stage, str, list[str]], None]
    now: float = NOW
    proofs: tuple[Proof, ...] = ()
    logins: tuple[tuple[str, str], ...] = ()
    shell: str = "/bin/sh"
    commands_run: list[tuple[str, str]] = field(default_factory=list)
    """The node and command line of every native command that was run."""
    _due: list[tuple[float, Callable[[], None]]] = field(default_factory=list)
    _nonces: int = 0

    def __post_init__(self) -> None:
        shims = self.root / "shims"
        shims.mkdir(parents=True)
        (self.root / "locks").mkdir()
        # The engine creates its backups with python3. The tests of those backups replace this shim.
        silent = ("logger", "sync", "python3")
        native = ("systemctl", "ha-manager", "corosync-cfgtool", "corosync-quorumtool", "pvesr")
        for name in (*silent, *native):
            (shims / name).write_text(f"#!/bin/sh\n{'' if name in silent else RECORD_COMMAND}")
            (shims / name).chmod(0o755)
        (shims / "sha256sum").write_text(_SHA256SUM)
        (shims / "sha256sum").chmod(0o755)

    def qnetd(self) -> QnetdFacts | None:
        """Return the facts about the QNetd server, for procedures that request them."""
        return None

    def call_later(self, seconds: float, action: Callable[[], None]) -> None:
        """Schedule *action* to run after *seconds* of simulated time."""
        self._due.append((self.now + seconds, action))

    def leave_stale_lock(self, name: str, *, program: str = "", expires_after: float = 120.0) -> None:
        """Leave a lock in /etc/pve/priv/lock, as a dead node does. The native *program* fails while it exists."""
        lock = self.root / "locks" / name
        lock.mkdir()
        self.call_later(expires_after, lock.rmdir)
        if program:
            shim = self.root / "shims" / program
            error = f"cfs-lock '{name}' error: got lock request timeout"
            refusal = f'[ ! -d {lock} ] || {{ echo "{error}" >&2; exit 17; }}'
            shim.write_text(shim.read_text().replace("\n", f"\n{refusal}\n", 1))

    def advance_time(self, seconds: float) -> None:
        """Advance the simulated clock, and run the scheduled actions that become due."""
        end = self.now + seconds
        while due := [scheduled for scheduled in self._due if scheduled[0] <= end]:
            first = min(due, key=lambda scheduled: scheduled[0])
            self._due.remove(first)
            self.now = max(self.now, first[0])
            first[1]()
        self.now = end

    def process(
        self, name: str, *, kill_at: int | None = None, on_kill_point: Callable[[int], None] | None = None
    ) -> Process:
        """Return a simulated pvefleet process on the workstation *name*, which has its own state directory."""
        return Process(self, self.root / f"machine-{name}", kill_at=kill_at, on_kill_point=on_kill_point)

    def environment(self, name: str) -> dict[str, str]:
        """Return the environment of a node's shims: its name, its directory, and the file that records commands."""
        node_directory = f"{self.root}/nodes/{name}"
        return {"STAGE_NAME": name, "STAGE_NODE": node_directory, "STAGE_ASKED": f"{node_directory}/asked"}

    def run_script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Run one of the engine's scripts with the node's directories and shims, and apply its native commands."""
        node_directory = self.root / "nodes" / name
        node_directory.mkdir(parents=True, exist_ok=True)
        command_log = node_directory / "asked"
        for source, file in (("authkey", "authkey"), ("authority", "pve-root-ca.pem")):
            digest = self.world.answer(name, source)[1]
            (node_directory / f"{file}.sum").write_text(digest if isinstance(digest, str) else "")
        text = text.replace("/var/lib/pvefleet", str(node_directory / "pvefleet"))
        text = text.replace("kept=/run/", f"kept={node_directory}/run/")
        text = text.replace("/run/pvefleet-void-lease", str(node_directory / "void-lease"))
        text = text.replace("/etc/pve/priv/lock", str(self.root / "locks"))
        text = text.replace("PATH=/usr/local/sbin:", f"PATH={self.root / 'shims'}:/usr/local/sbin:")
        text = text.replace("\nunwritable() {", f"\n{_WITHOUT_PROCESSES}unwritable() {{")
        if upids := getattr(self.world, "tasks", {}).get(name):
            text = text.replace(LIVE_TASKS, "".join(f"echo {upid}\n" for upid in upids))
        text = with_fake_proc(text, self.world[name], node_directory / "proc")
        # The commands of the steps are quoted inside the script on standard input.
        text = text.replace("/bin/sh -c ", f"{self.shell} -c ")
        argv = [self.shell if argument == "/bin/sh" else argument for argument in argv]
        result = subprocess.run(
            argv,
            input=text.encode(),
            capture_output=True,
            env=self.environment(name),
            timeout=HANG_TIMEOUT_SECONDS,
            check=False,
        )
        self.advance_time(0.05)
        if command_log.exists():
            lines = command_log.read_text().splitlines()
            command_log.unlink()
            for line in lines:
                self.commands_run.append((name, line))
                if line.startswith("kill -9 "):
                    del self.world[name].processes[int(line.split()[-1])]
                self.effects(self, name, shlex.split(line))
        return CommandResult(result.returncode, result.stdout, result.stderr)


@dataclass
class Process:
    """A simulated pvefleet process, which counts its kill points and is killed at the number ``kill_at``.

    There is a kill point before and after each script on a node, and before the first of consecutive polls.
    """

    stage: Stage
    runs_directory: Path
    kill_at: int | None = None
    on_kill_point: Callable[[int], None] | None = None
    kill_points_passed: int = 0
    events: list[RunEvent] = field(default_factory=list)
    _dead: bool = False
    _polling: bool = False

    def die(self) -> NoReturn:
        """Kill the process."""
        self._dead = True
        raise Killed

    def pass_kill_point(self) -> None:
        """Pass one kill point, or raise :class:`Killed` if the process is killed here or is already dead."""
        if self._dead or self.kill_points_passed == self.kill_at:
            self.die()
        if self.on_kill_point is not None:
            self.on_kill_point(self.kill_points_passed)
        self.kill_points_passed += 1

    def run_context(self) -> RunContext:
        """Return the run context through which the engine uses this process."""
        return RunContext(
            cluster=self.stage.world.name,
            nodes={name: StageNode(self, name) for name in self.stage.world.nodes},
            observe=self._observe,
            on_nodes=self._on_nodes,
            time=self,
            runs_dir=self.runs_directory,
            owner="somebody@somewhere",
            on_event=self.events.append,
        )

    def _observe(self, reads: Reads) -> ClusterFacts:
        if not self._polling:
            self.pass_kill_point()
        self._polling = True
        facts = facts_of(self.stage.world, frozenset(item for item in reads if isinstance(item, Section)))
        facts = self.stage.world.with_other_clusters(facts, reads)
        logins = {item.node for item in reads if isinstance(item, Login)}
        known_logins = tuple(login for login in self.stage.logins if login[0] in logins)
        facts = replace(facts, taken_at=self.timestamp(), logins=known_logins)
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
        """Run a script on a node, with a kill point before and after it."""
        self._polling = False
        self.pass_kill_point()
        result = self.stage.run_script(name, argv, text)
        self.pass_kill_point()
        return result

    def monotonic(self) -> float:
        """Return the simulated time."""
        return self.stage.now

    def pause(self, seconds: float) -> None:
        """Advance the simulated clock by twice the requested time, so that a wait needs fewer polls."""
        if self._dead:
            raise Killed
        self.stage.advance_time(2 * seconds)

    def timestamp(self) -> str:
        """Return the simulated time as the workstation shows it."""
        return f"{datetime(2026, 11, 21, 3, tzinfo=UTC) + timedelta(seconds=self.stage.now - NOW):%Y-%m-%dT%H:%M:%SZ}"

    def nonce(self) -> str:
        """Return a nonce that is unique within the in-memory cluster."""
        self.stage._nonces += 1
        return f"{self.stage._nonces:032x}"


@dataclass
class StageNode:
    """The connection from one simulated process to one node."""

    owner_process: Process
    name: str
    via: str = "stage"

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Answer the facts script from the cluster model, and run any other script."""
        stage = self.owner_process.stage
        if stage.world[self.name].unreachable is not None:
            raise Unreachable(self.name, f"{self.name}: no answer", reason=UnreachableReason.TIMEOUT)
        if b"\nnames='" in stdin:
            return WorldConnection(stage.world, self.name).run(argv, timeout=timeout, stdin=stdin)
        return self.owner_process.script(self.name, argv, stdin.decode())

    def close(self) -> None:
        """Do nothing, because no connection is open."""


def apply_corosync_restart(stage: Stage, name: str, argv: list[str]) -> None:
    """Apply ``systemctl restart corosync``: the node leaves, rejoins after 2 s, and has a writable pmxcfs after 6 s."""
    if argv != ["systemctl", "restart", "corosync"]:
        return
    node = stage.world[name]
    node.corosync, node.pmxcfs = "stopped", "read-only"
    node.started += 1
    stage.world.ring += 4

    def rejoin() -> None:
        node.corosync = "running"
        stage.world.ring += 4

    stage.call_later(2.0, rejoin)
    stage.call_later(6.0, lambda: setattr(node, "pmxcfs", "running"))
