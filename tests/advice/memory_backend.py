"""The follower's backend in memory: the real command line, planner and engine on a simulated cluster."""

from __future__ import annotations

import hashlib
import io
import itertools
import json
import re
import shlex
import sys
from base64 import b64encode
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any, NoReturn, TextIO
from unittest.mock import patch

from fabfile import ns
from lab.pve.cfs import CommandError
from pvefleet.cli.child_commands import ChildCommands, json_result
from pvefleet.cli.evidence.liveness_monitor import LivenessMonitor
from pvefleet.cli.evidence.power_off import read_power
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.ssh_program import SshProgram
from pvefleet.core.bmc import BmcError, Power, PowerReading
from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.core.evidence import WORKSTATION, ProbeResult, ProbeSign
from pvefleet.core.inventory import NodeEntry
from pvefleet.core.node import CommandResult
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.quorum import qnetd
from pvefleet.model.evidence.build_evidence import probe_targets
from pvefleet.model.evidence.checks import MIN_BMC_INTERVAL
from pvefleet.model.evidence.probe_types import Observations, ProbeRound
from pvefleet.transport.ssh.known_hosts import HostKey
from tests.advice.follower import Reply
from tests.journeys.terminal import Answer, memory_terminal
from tests.support.in_memory import runbook_programs
from tests.support.in_memory.call import Call, UnknownCommand, Violation
from tests.support.in_memory.programs.host import on_qnetd_host
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.qdevice import QNETD_HOST
from tests.support.in_memory.world import World, WorldConnection
from tests.support.staged_fleet import StageEnvironment, fleet_for_stage

_READ_ONLY = (
    r"^(journalctl(?! -q)|uptime|ps|pgrep|df|ls|grep|head|lvs(?! --reportformat)|diff"
    r"|corosync-qnetd-tool -l|corosync-cfgtool -s"
    r"|systemctl status|pvesm status|pvesm list \S+$|zfs list(?! -H -o name \S)|zpool list)( |$)"
)
"""The commands that advice offers for the operator to read. The follower does not read their output."""
_FAILURES: list[BaseException] = []
"""What fails the test when the command has ended. In the thread of a fan-out, it would leave the command waiting."""
_BMC_TABLE = (
    '[{node}.bmc]\ntype = "redfish"\naddress = "192.0.2.{host}"\nuser = "fleet"\npassword = {{ env = "BMC" }}\n'
)
_MIN_PAUSE = 3.0
"""A poll costs real time, so a run polls less often than it would."""


class MemoryBackend:
    """Runs commands on *model*. hosts.toml lists the nodes in ``model.listed``, and ends with ``settings``.

    ``policy`` has further lines for each cluster's policy. ``bmc_errors`` has the error of each node's BMC that fails.
    """

    settings = ""
    policy = ""
    lists_links = False
    has_bmcs = False

    def __init__(self, directory: Path, model: World) -> None:
        self.directory, self.model = directory, model
        self.stages: list[Stage] = []
        self.bmc_errors: dict[str, BmcError] = {}
        self.written_at: dict[str, float] = {}
        self.stage = self.add_cluster(model)
        variables = {"PVEFLEET_HOSTS": str(directory / "hosts.toml"), "PVEFLEET_STATE": str(directory / "state")}
        self.environment = _Environment(variables, False)
        for name, value in {
            "stage": self.stage,
            "wait": self.wait,
            "set_by": 0.0,
            "counter": itertools.count(),
        }.items():
            object.__setattr__(self.environment, name, value)

    def add_cluster(self, model: World) -> Stage:
        """Add a cluster to hosts.toml. Its nodes need names of their own. The first cluster is the default."""
        stage = Stage(self.directory / f"stage{len(self.stages) or ''}", model, is_live=True)
        stage.after_script.append(lambda name: self.written_at.update({name: stage.now}))
        stage.ignore(_READ_ONLY)
        runbook_programs.install(stage)
        self.stages.append(stage)
        return stage

    def stage_of(self, node: str) -> Stage:
        return next((stage for stage in self.stages if node in stage.world.nodes), self.stage)

    def wait(self, seconds: float) -> None:
        """Let time pass. A cluster whose clock is behind catches up."""
        end = max(stage.now for stage in self.stages) + seconds
        for stage in self.stages:
            stage.advance_time(end - stage.now)

    def boot(self, node: str) -> None:
        """Press the power button of a node that is off."""
        self.stage.call_later(self.stage.seconds["boot"], partial(self.stage.power_on, node))

    def pvefleet(self, arguments: Sequence[str]) -> Reply:
        """Run a pvefleet command in this process."""
        stdout, stderr = _stream(), _stream()
        exit_code = self._run([*arguments, "--json"], stdout, stderr)
        return Reply.parse(exit_code, _text(stdout), _text(stderr))

    def screen(self, command: str) -> tuple[int, list[str]]:
        """Run a command line as it was printed. Return its exit code, and its lines as a terminal shows them."""
        both = _stream()
        exit_code = self._run(shlex.split(command)[1:], both, both)
        return exit_code, _text(both).splitlines()

    def on_terminal(self, command: str, answer: Answer) -> tuple[int, list[str]]:
        """Run a command line on a terminal, where *answer* replies to each prompt."""
        with self._interactive(True), memory_terminal(answer) as (stream, screen):
            return self._run(shlex.split(command)[1:], stream, stream), screen.lines()

    @contextmanager
    def _interactive(self, has_terminal: bool) -> Iterator[None]:
        previous = self.environment.interactive
        object.__setattr__(self.environment, "interactive", has_terminal)
        try:
            yield
        finally:
            object.__setattr__(self.environment, "interactive", previous)

    def _run(self, arguments: Sequence[str], stdout: TextIO, stderr: TextIO) -> int:
        (self.directory / "hosts.toml").write_text("".join(self._inventory()) + self.settings)
        self.wait(1.0)
        self._show_leases()
        argv = ["pvefleet", *arguments]
        with self._in_memory(argv), redirect_stdout(stdout), redirect_stderr(stderr):
            try:
                SshProgram(lambda: ns).run(argv)
            except SystemExit as ended:
                return int(ended.code or 0)
            finally:
                if _FAILURES:
                    failure, _FAILURES[:] = _FAILURES[0], ()
                    raise failure
        return 0

    def _run_child(self, commands: ChildCommands, fleet: Fleet, tokens: Sequence[str]) -> int:
        """Run a command of a runbook. It prints and prompts on the terminal of its parent."""
        with patch.dict(self.environment.variables, commands._variables(fleet)):
            return self._run((*commands.options, *tokens), sys.stderr, sys.stderr)

    def _run_child_for_json(self, commands: ChildCommands, fleet: Fleet, tokens: Sequence[str]) -> Any:
        with patch.dict(self.environment.variables, commands._variables(fleet)), self._interactive(False):
            code = self._run((*commands.options, tokens[0], "--json", *tokens[1:]), stdout := _stream(), _stream())
        return json_result(_text(stdout), code)

    def _inventory(self) -> Iterator[str]:
        for number, stage in enumerate(self.stages):
            table = f"clusters.{stage.world.name}"
            yield f"[{table}]\n" + ("default = true\n" if number == 0 and self.stages[1:] else "")
            yield f"[{table}.policy]\nparallel = 1\n{self.policy}"
            for name in stage.world.listed:
                yield f'[{table}.nodes.{name}]\naddress = "192.0.2.{10 * number + int(name[-1])}"\n'
                yield f"links = {json.dumps(stage.world.addresses(name))}\n" if self.lists_links else ""
                yield _BMC_TABLE.format(node=f"{table}.nodes.{name}", host=100 + int(name[-1])) if self.has_bmcs else ""

    def fleet(self) -> Fleet:
        """Return the fleet that a report's task receives. No simulated time passes between reports that use it."""
        self._show_leases()
        nodes = tuple(_Node(self.stage, name) for name in self.model.listed)
        fleet = fleet_for_stage(self.stage, self.directory)
        return replace(fleet, environment=self.environment, nodes=nodes, is_for_report=True)

    def _show_leases(self) -> None:
        """Show the leases, with the simulated time since each node last ran a script."""
        for stage in self.stages:
            stage.show_leases()
            for name, node in stage.world.nodes.items():
                if lease := node.outputs.get("held-run"):
                    quiet = f"quiet {stage.now - self.written_at[name]:.0f}"
                    node.outputs["held-run"] = (0, re.sub(r"(?m)^quiet .*", quiet, lease[1]), "")

    def native(self, node: str, command: str) -> int:
        """Run a list of simple commands at the console of *node*. No shell is involved."""
        node = node or next(name for name in self.model.nodes if self.model.is_writable(name))
        if node != QNETD_HOST and not self.stage_of(node).world[node].is_powered:
            return 255
        lexer = shlex.shlex(command.replace(" 2>/dev/null", ""), posix=True, punctuation_chars=True)
        lexer.whitespace_split = True
        exit_code, skips = 0, False
        for is_operator, group in itertools.groupby(lexer, lambda token: not token.strip("();<>|&")):
            tokens = list(group)
            if is_operator and tokens not in ([";"], ["&&"], ["|"]):
                raise UnknownCommand(f"the in-memory cluster has no shell for this command: {command}")
            if is_operator:
                skips = tokens == ["&&"] and exit_code != 0
            elif not skips:
                exit_code = self._run_program(node, tokens)
        return exit_code

    def _run_program(self, node: str, argv: list[str]) -> int:
        try:
            if node != QNETD_HOST:
                self.stage_of(node).run(node, shlex.join(argv))
            elif not re.match(_READ_ONLY, " ".join(argv)) and on_qnetd_host(Call(self.stage, node, argv)) is None:
                raise UnknownCommand(f"the QNetd host does not model this command: {shlex.join(argv)}")
        except CommandError as error:
            return error.code
        finally:
            self.wait(1.0)
        return 0

    @contextmanager
    def _in_memory(self, argv: list[str]) -> Iterator[None]:
        """Replace everything that would leave this process: SSH, BMCs, liveness probes and child commands.

        Any other use of the network fails the test before a packet is sent.
        """

        def connect(entries: Sequence[NodeEntry], *_: Any, **__: Any) -> tuple[_Node, ...]:
            return tuple(_Node(self.stage_of(entry.name), entry.name) for entry in entries)

        def fetch_host_key(_fleet: object, _inventory: object, entry: NodeEntry) -> HostKey:
            return HostKey(entry.name, "ssh-ed25519", b64encode(entry.name.encode()).decode())

        def refuse_network(*target: object, **_: object) -> NoReturn:
            raise UnknownCommand(f"{shlex.join(argv)} would use the network: {target}")

        with ExitStack() as stack:
            for replacement in (
                patch("sys.argv", argv),
                patch("pvefleet.cli.executor.current_environment", lambda: self.environment),
                patch("pvefleet.cli.executor.set_exit_code"),
                patch("pvefleet.transport.ssh.connect.ssh_nodes", connect),
                patch("pvefleet.features.access.trust.command._fetch_host_key", fetch_host_key),
                patch("pvefleet.transport.bmc.open_bmc", lambda name, *_, **__: self._bmc(name)),
                patch.object(qnetd, "probe_qnetd", lambda *_: self.model.qnetd_facts()),
                patch("socket.getaddrinfo", refuse_network),
                patch("socket.socket.connect", refuse_network),
                patch("socket.socket.connect_ex", refuse_network),
                patch.object(ChildCommands, "run", lambda *call: self._run_child(*call)),
                patch.object(ChildCommands, "run_json", lambda *call: self._run_child_for_json(*call)),
                patch.multiple(
                    LivenessMonitor,
                    begin=lambda *_: None,
                    seconds_until_ready=lambda *_: 0.0,
                    observations=lambda _, entries, facts: {entry.name: self._probe(entry, facts) for entry in entries},
                ),
            ):
                stack.enter_context(replacement)
            yield

    def _bmc(self, node: str) -> _Bmc:
        return _Bmc(self.stage_of(node), node, self.bmc_errors.get(node))

    def _probe(self, entry: NodeEntry, facts: ClusterFacts) -> Observations:
        """Probe a node from every vantage point. A node that has power answers on its management address."""
        suspect = probe_targets(entry, facts)
        sign = ProbeSign.ALIVE if self.stage_of(entry.name).world[entry.name].is_powered else ProbeSign.SILENT
        peers = {node.name: suspect.from_peers for node in facts.responding_nodes if node.name != entry.name}
        rounds = {
            vantage: ProbeRound(
                tuple(ProbeResult(vantage, *path, sign, sign.value) for address in addresses for path in address.paths)
            )
            for vantage, addresses in ({WORKSTATION: suspect.from_here} | peers).items()
        }
        if entry.bmc is None:
            return Observations(rounds)
        reading = read_power(self._bmc(entry.name), lambda: self.stage.now)
        return Observations(rounds, power=(replace(reading, at=reading.at - MIN_BMC_INTERVAL), reading))


@dataclass(frozen=True)
class _Bmc:
    """The BMC of a node. It has no event log."""

    stage: Stage
    node: str
    error: BmcError | None = None
    where = "redfish"

    def _connect(self) -> None:
        if self.error:
            raise self.error

    def status(self) -> PowerReading:
        self._connect()
        power = Power.ON if self.stage.world[self.node].is_powered else Power.OFF
        return PowerReading(self.stage.now, power, f"PowerState is {power}")

    def off(self) -> None:
        self._connect()
        self.stage.power_off(self.node)

    def on(self) -> None:
        self._connect()
        self.stage.power_on(self.node)

    def event_log(self) -> None:
        self._connect()


class _Environment(StageEnvironment):
    counter: Iterator[int]
    wait: Callable[[float], None]

    def pause(self, seconds: float) -> None:
        self.wait(max(seconds, _MIN_PAUSE))

    def timestamp(self) -> str:
        return datetime.fromtimestamp(self.clock(), UTC).strftime("%Y-%m-%dT%H:%M:%SZ")

    def nonce(self) -> str:
        return hashlib.sha256(str(next(self.counter)).encode()).hexdigest()[:32]


class _Node:
    """The SSH connection to a node."""

    def __init__(self, stage: Stage, name: str) -> None:
        self.stage, self.name, self.via = stage, name, f"192.0.2.{name[-1]}:22"

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        if reason := self.stage.world[self.name].unreachable:
            raise Unreachable(self.name, f"{self.name}: no answer", reason=reason, tried=(self.via,))
        if b"\nnames='" in stdin:
            return WorldConnection(self.stage.world, self.name).run(argv, timeout=timeout, stdin=stdin)
        if argv[0] == "tail" and "/replicate/" in argv[-1]:
            return CommandResult(0, self.stage.world.logs.get(self.name, {}).get(Path(argv[-1]).name, "").encode(), b"")
        try:
            return self.stage.run_script(self.name, argv, stdin.decode())
        except (UnknownCommand, Violation) as failure:
            _FAILURES.append(failure)
            raise Unreachable(self.name, str(failure), reason=UnreachableReason.REFUSED) from failure

    def connect_in_background(self) -> None:
        pass

    def close(self) -> None:
        pass


def _stream() -> io.TextIOWrapper:
    return io.TextIOWrapper(io.BytesIO(), encoding="utf-8", write_through=True)


def _text(stream: io.TextIOWrapper) -> str:
    stream.seek(0)
    return stream.read()
