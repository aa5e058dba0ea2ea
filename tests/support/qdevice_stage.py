"""An in-memory cluster in which a QDevice can be set up and removed.

It models the packages, keys and daemons of the nodes, and an external QNetd server.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from pvefleet.core.node import CommandResult
from pvefleet.facts.qnetd import QnetdFacts, QnetdServer, QnetdSide
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World
from tests.support.join_stage import JoinStage, Task
from tests.support.stage import RECORD_COMMAND, Stage

HOST = "192.0.2.100"
TOOL = "corosync-qdevice-net-certutil"

# The shim only records the unit's command. The command's effects are scheduled on the simulated clock.
_SYSTEMD_RUN = f"""\
#!/bin/sh
while [ "${{1#pvefleet-task-}}" = "$1" ]; do shift; done
echo "task ${{1#pvefleet-task-}}" >>"$STAGE_ASKED"
shift 3
{RECORD_COMMAND.replace(RECORD_COMMAND.splitlines()[0], "line=run")}
"""

_DISABLE = """\
if [ "$1" = disable ]; then rm -f "$STAGE_NODE/daemon"; fi
"""


@dataclass
class QdeviceStage(JoinStage):
    """A cluster and an external host that may run a QNetd server.

    Attributes:
        server: the state of the external host.
        lacking: the nodes without the package corosync-qdevice.
        port_blocked: the nodes that cannot connect to the server's port.
        login_denied: the nodes whose root user cannot log in to the server.
        fails: how the next setup fails. With ``keys``, it fails after distributing the keys and before changing the
            configuration. With ``votes``, it exits with 0, but the QDevice does not vote.
    """

    server: QnetdServer = QnetdServer("witness", installed=True, runs=True)  # noqa: RUF009 - frozen
    lacking: set[str] = field(default_factory=set)
    port_blocked: set[str] = field(default_factory=set)
    login_denied: set[str] = field(default_factory=set)
    fails: str = ""
    units: dict[str, list[Task]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Create the shims, and the keys and daemons of an existing QDevice."""
        JoinStage.__post_init__(self)
        shims = self.root / "shims"
        (shims / "systemd-run").write_text(_SYSTEMD_RUN)
        first, _, rest = (shims / "systemctl").read_text().partition("\n")
        (shims / "systemctl").write_text(f"{first}\n{_DISABLE}{rest}")
        if self.world.device:
            self.distribute_keys()
            self.start_daemons()

    def key_directory(self, name: str) -> Path:
        """Return the directory with the QDevice keys of a node."""
        return self.node(name) / "corosync" / "qdevice" / "net" / "nssdb"

    def distribute_keys(self) -> None:
        """Create the QDevice keys on every node."""
        for name in self.world.nodes:
            self.key_directory(name).mkdir(parents=True, exist_ok=True)

    def start_daemons(self) -> None:
        """Start the QDevice daemon on every node."""
        for name in self.world.nodes:
            (self.node(name) / "daemon").touch()

    def qnetd(self) -> QnetdFacts:
        """Return what each node reports about its own QDevice and about the QNetd server."""
        return QnetdFacts(HOST, tuple(self._side(name) for name in self.world.nodes))

    def _side(self, name: str) -> QnetdSide:
        trusted = name not in self.login_denied
        return QnetdSide(
            node=name,
            installed=name not in self.lacking,
            leftovers=self.key_directory(name).exists(),
            runs=(self.node(name) / "daemon").exists(),
            can_connect=self.server.runs and name not in self.port_blocked,
            login_error="" if trusted else "Permission denied (publickey,password).",
            server=self.server if trusted else None,
        )

    def run_script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Run a script on a node. ``pvecm qdevice remove`` removes the keys and stops the daemons on all nodes."""
        had_device = self.world.device is not None
        result = JoinStage.run_script(self, name, argv, text)
        if had_device and self.world.device is None:
            assert self.world.expected is not None
            self.world.expected -= 1
            for node_name in self.world.nodes:
                (self.node(node_name) / "daemon").unlink(missing_ok=True)
                if self.key_directory(node_name).exists():
                    self.key_directory(node_name).rmdir()
        return result

    def begin(self, name: str, task: str) -> Task:
        """Start a detached task on a node."""
        started_task = Task(task, "")
        self.units[name] = [*(unit for unit in self.units.get(name, ()) if unit.name != task), started_task]
        self.tasks[name] = started_task
        self.update_world(())
        return started_task

    def end(self, task: Task, exit_: int = 0, last_output: str = "") -> None:
        """End a detached task with this exit code and output."""
        task.runs, task.status, task.last_output = False, str(exit_), last_output
        self.update_world(())

    def _task(self, name: str) -> str:
        return "".join(
            f"task {unit.name}\nunit {'active' if unit.runs else 'inactive'}\n"
            f"{'' if unit.runs else f'exit {unit.status}' + chr(10)}said {unit.last_output}\n"
            for unit in self.units.get(name, ())
        )


def apply_command(stage: Stage, name: str, argv: list[str]) -> None:
    """Schedule the effects of a detached command: a package change, or a QDevice setup that takes four seconds."""
    assert isinstance(stage, QdeviceStage)
    if argv[0] == "task":
        stage.begin(name, argv[1])
        return
    if argv[0] != "run":
        return
    task, command = stage.units[name][-1], " ".join(argv)

    def later(seconds: float, action: object) -> None:
        stage.call_later(seconds, action)  # type: ignore[arg-type]

    if "pvecm qdevice setup" in command:
        later(1.0, stage.distribute_keys)
        if stage.fails == "keys":
            stage.fails = ""
            later(2.0, lambda: stage.end(task, 255, "command 'ssh' failed: exit code 255"))
            return
        later(3.0, lambda: _configure_qdevice(stage))
        later(4.0, lambda: stage.end(task, 0, "Done"))
    else:
        later(2.0, lambda: _change_packages(stage, name, command))
        later(2.5, lambda: stage.end(task, 0, "Processing triggers"))


def _configure_qdevice(stage: QdeviceStage) -> None:
    stage.start_daemons()
    stage.world.device = QDeviceModel(states=dict.fromkeys(stage.world.nodes, "Connecting") if stage.fails else {})
    stage.fails = ""
    assert stage.world.expected is not None
    stage.world.expected += 1
    stage.rewrite()


def _change_packages(stage: QdeviceStage, name: str, command: str) -> None:
    if "corosync-qnetd" in command:
        installed = "purge" not in command
        stage.server = replace(stage.server, installed=installed, runs=installed)
    else:
        stage.lacking.discard(name)


def make_qdevice_stage(directory: Path, count: int = 2, *, device: bool = False, **options: object) -> QdeviceStage:
    """Return an in-memory cluster of *count* nodes. With *device*, the cluster has a working QDevice."""
    world = World(count)
    world.device = QDeviceModel() if device else None
    return QdeviceStage(directory, world, apply_command, **options)  # type: ignore[arg-type]
