"""A lab, as a process of its own that takes orders: it ends with this one."""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from pvefleet.app.own_commands import OwnCommands
from pvefleet.app.scope import CLUSTER
from pvefleet.core.errors import Refused
from pvefleet.fleet.environment import Environment
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.inventory import load
from pvefleet.fleet.places import project_root
from pvefleet.runbooks.filled import FilledStep
from pvefleet.runbooks.filling import NATIVE, PROGRAMS

_TYPE = "type "


@dataclass(frozen=True, slots=True)
class RehearsalLab:
    """A lab that runs. Its *environment* leads to its own hosts.toml and runs, and never to the cluster's."""

    process: subprocess.Popen[str]
    folder: Path
    environment: Environment
    commands: OwnCommands

    def order(self, *words: str) -> None:
        """Have the lab do something; raise Refused where it cannot."""
        assert self.process.stdin is not None
        with suppress(BrokenPipeError):
            self.process.stdin.write(f"{json.dumps(words)}\n")
            self.process.stdin.flush()
        self.answered()

    def answered(self) -> None:
        """Wait for its answer; raise Refused where that is an error."""
        assert self.process.stdout is not None
        answer = json.loads(self.process.stdout.readline() or '{"error": "the lab process has exited"}')
        if "error" in answer:
            raise Refused(f"the rehearsal lab failed: {answer['error']}", hint="no changes were made to the cluster")

    def play(self, lines: Sequence[str]) -> None:
        """Do what a runbook says for the lab: orders, lines of shell, commands of ours."""
        for line in (one for one in lines if not one.startswith(_TYPE)):
            if native := NATIVE.fullmatch(line):
                self.order("shell", native[1], native[2])
            elif (words := shlex.split(line))[0] not in PROGRAMS:
                self.order(words[0].removeprefix("lab."), *words[1:])
            else:
                with self.fleet() as fleet:
                    if code := self.commands.run(fleet, words[1:]):
                        raise Refused(f"{line} failed in the rehearsal lab with exit code {code}")

    def act(self, step: FilledStep) -> None:
        """Do a person's step: what the runbook has for the lab, then its native commands, as on the console."""
        self.play(step.lab)
        typed = "".join(f"{line.removeprefix(_TYPE)}\n" for line in step.lab if line.startswith(_TYPE))
        for command in step.native:
            self.order("shell", command.prompt, command.line, typed)

    @contextmanager
    def fleet(self) -> Iterator[Fleet]:
        """Give its cluster, with connections of its own."""
        from pvefleet.fleet.ssh.connect import ssh_nodes

        inventory = load(self.folder / "hosts.toml")
        (cluster,) = inventory.clusters
        nodes = ssh_nodes(cluster.nodes, inventory, passphrase=lambda _: None, peers=cluster.nodes)
        entries = cluster.nodes
        fleet = Fleet(self.environment, cluster.name, entries, entries, nodes, cluster.policy, inventory=inventory)
        try:
            yield fleet
        finally:
            fleet.close()


@contextmanager
def lab_in(
    folder: Path, environment: Environment, commands: OwnCommands, spec: Mapping[str, Any] | None = None
) -> Iterator[RehearsalLab]:
    """Give a new lab of that *spec*, or the one that runs in *folder*. Nobody is asked anything about it."""
    if commands.on_node:
        raise Refused("pvefleet.pyz does not include the lab", hint="run the rehearsal on a workstation")
    variables = {name: value for name, value in environment.variables.items() if name != CLUSTER}
    variables |= {"PVEFLEET_HOSTS": str(folder / "hosts.toml"), "PVEFLEET_STATE": str(folder / "rehearsal")}
    argv = [sys.executable, "-P", "-m", "lab.driver", str(folder), *([json.dumps(spec)] if spec else [])]
    # In a session of its own: Ctrl-C is for us, and it ends once we stop talking.
    with subprocess.Popen(
        argv,
        env=variables | {"PYTHONPATH": str(project_root())},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            lab = RehearsalLab(process, folder, Environment(variables, False), replace(commands, options=()))
            lab.answered()
            yield lab
        except KeyboardInterrupt:
            process.kill()
            raise
