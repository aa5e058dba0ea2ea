"""Control a lab in a child process, which reads requests from stdin and exits with this process."""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.scope import CLUSTER_VARIABLE
from pvefleet.core.errors import Refused
from pvefleet.features.runbooks.filled import PROGRAMS, FilledStep
from pvefleet.features.runbooks.filling import NATIVE_LINE
from pvefleet.transport.environment import Environment
from pvefleet.transport.inventory import load_inventory
from pvefleet.transport.paths import project_root

_TYPE = "type "


@dataclass(frozen=True, slots=True)
class RehearsalLab:
    """A running lab. Its *environment* points to the lab's hosts.toml and runs, never to the real cluster's."""

    process: subprocess.Popen[str]
    directory: Path
    environment: Environment
    commands: ChildCommands

    def request(self, *words: str) -> None:
        """Send a request to the lab and wait for it to finish. Raise Refused if it fails."""
        assert self.process.stdin is not None
        with suppress(BrokenPipeError):
            self.process.stdin.write(f"{json.dumps(words)}\n")
            self.process.stdin.flush()
        self.wait_for_reply()

    def wait_for_reply(self) -> None:
        """Wait for the lab's reply. Raise Refused if the reply is an error."""
        assert self.process.stdout is not None
        answer = json.loads(self.process.stdout.readline() or '{"error": "the lab process has exited"}')
        if "error" in answer:
            raise Refused(f"the rehearsal lab failed: {answer['error']}", hint="no changes were made to the cluster")

    def run_lines(self, lines: Sequence[str]) -> None:
        """Run the lines of a runbook's lab block: lab requests, shell commands and pvefleet commands."""
        for line in (line for line in lines if not line.startswith(_TYPE)):
            if native := NATIVE_LINE.fullmatch(line):
                self.request("shell", native[1], native[2])
            elif (arguments := shlex.split(line))[0] not in PROGRAMS:
                self.request(arguments[0].removeprefix("lab."), *arguments[1:])
            else:
                with self.fleet() as fleet:
                    if code := self.commands.run(fleet, arguments[1:]):
                        raise Refused(f"{line} failed in the rehearsal lab with exit code {code}")

    def simulate_manual_step(self, step: FilledStep) -> None:
        """Simulate a manual step: run its lab block, then its native commands as if typed on the console."""
        self.run_lines(step.lab)
        stdin_text = "".join(f"{line.removeprefix(_TYPE)}\n" for line in step.lab if line.startswith(_TYPE))
        for command in step.native:
            self.request("shell", command.prompt, command.line, stdin_text)

    @contextmanager
    def fleet(self) -> Iterator[Fleet]:
        """Yield the lab's fleet with new connections, and close them afterwards."""
        from pvefleet.transport.ssh.connect import ssh_nodes

        inventory = load_inventory(self.directory / "hosts.toml")
        (cluster,) = inventory.clusters
        connect = partial(ssh_nodes, inventory=inventory, passphrase=lambda _: None, peers=cluster.nodes)
        entries = cluster.nodes
        fleet = Fleet(
            self.environment,
            cluster.name,
            entries,
            entries,
            connect(entries),
            cluster.policy,
            inventory=inventory,
            _open=connect,
        )
        with closing(fleet):
            yield fleet


@contextmanager
def open_lab(
    directory: Path, environment: Environment, commands: ChildCommands, spec: Mapping[str, Any] | None = None
) -> Iterator[RehearsalLab]:
    """Start a lab from *spec*, or attach to the lab that runs in *directory*. Commands on the lab never prompt."""
    if commands.on_node:
        raise Refused("pvefleet.pyz does not include the lab", hint="run the rehearsal on a workstation")
    variables = {name: value for name, value in environment.variables.items() if name != CLUSTER_VARIABLE}
    variables |= {"PVEFLEET_HOSTS": str(directory / "hosts.toml"), "PVEFLEET_STATE": str(directory / "rehearsal")}
    argv = [sys.executable, "-P", "-m", "lab.driver", str(directory), *([json.dumps(spec)] if spec else [])]
    # A separate session keeps Ctrl-C from reaching the lab process, which exits when its stdin is closed.
    with subprocess.Popen(
        argv,
        env=variables | {"PYTHONPATH": str(project_root())},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            lab = RehearsalLab(process, directory, Environment(variables, False), replace(commands, options=()))
            lab.wait_for_reply()
            yield lab
        except KeyboardInterrupt:
            process.kill()
            raise
