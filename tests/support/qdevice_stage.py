"""A stage on which a QDevice is set up and removed: packages, keys and daemons on the nodes, a server beside them."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from pvefleet.core.node import CommandResult
from pvefleet.facts.qnetd import QnetdFacts, QnetdServer, QnetdSide
from tests.support.device import Device
from tests.support.join_stage import JoinStage, Task
from tests.support.stage import _NOTE, Stage
from tests.support.world import World

HOST = "192.0.2.100"
TOOL = "corosync-qdevice-net-certutil"

# What the unit would run is only noted, and happens as time goes by.
_SYSTEMD_RUN = f"""\
#!/bin/sh
while [ "${{1#pvefleet-task-}}" = "$1" ]; do shift; done
echo "task ${{1#pvefleet-task-}}" >>"$STAGE_ASKED"
shift 3
{_NOTE.replace(_NOTE.splitlines()[0], "line=run")}
"""

_DISABLE = """\
if [ "$1" = disable ]; then rm -f "$STAGE_NODE/daemon"; fi
"""


@dataclass
class QdeviceStage(JoinStage):
    """A cluster, and a machine that may have a QNetd server.

    Attributes:
        server: that machine.
        lacking: nodes without corosync-qdevice.
        shut: nodes that do not reach the server's port.
        strangers_to: nodes whose root cannot log in there.
        fails: where the next setup breaks off: ``keys`` (they are on every node, and nothing is configured), or
            ``votes`` (it exits 0, and the device does not vote).
    """

    server: QnetdServer = QnetdServer("witness", installed=True, runs=True)  # noqa: RUF009 - frozen
    lacking: set[str] = field(default_factory=set)
    shut: set[str] = field(default_factory=set)
    strangers_to: set[str] = field(default_factory=set)
    fails: str = ""
    units: dict[str, list[Task]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Write the commands."""
        JoinStage.__post_init__(self)
        shims = self.root / "shims"
        (shims / "systemd-run").write_text(_SYSTEMD_RUN)
        first, _, rest = (shims / "systemctl").read_text().partition("\n")
        (shims / "systemctl").write_text(f"{first}\n{_DISABLE}{rest}")
        if self.world.device:
            self.give_keys()
            self.start_daemons()

    def keys_of(self, name: str) -> Path:
        """Return where a node has the keys of its QDevice."""
        return self.node(name) / "corosync" / "qdevice" / "net" / "nssdb"

    def give_keys(self) -> None:
        """Every node has keys now."""
        for name in self.world.nodes:
            self.keys_of(name).mkdir(parents=True, exist_ok=True)

    def start_daemons(self) -> None:
        """Every node's daemon runs now."""
        for name in self.world.nodes:
            (self.node(name) / "daemon").touch()

    def qnetd(self) -> QnetdFacts:
        """What every node says of itself and of the server."""
        return QnetdFacts(HOST, tuple(self._side(name) for name in self.world.nodes))

    def _side(self, name: str) -> QnetdSide:
        trusted = name not in self.strangers_to
        return QnetdSide(
            node=name,
            installed=name not in self.lacking,
            leftovers=self.keys_of(name).exists(),
            runs=(self.node(name) / "daemon").exists(),
            can_connect=self.server.runs and name not in self.shut,
            login_error="" if trusted else "Permission denied (publickey,password).",
            server=self.server if trusted else None,
        )

    def run_script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Run a script on a node; ``pvecm qdevice remove`` takes keys and daemons from all of them."""
        had = self.world.device is not None
        result = JoinStage.run_script(self, name, argv, text)
        if had and self.world.device is None:
            assert self.world.expected is not None
            self.world.expected -= 1
            for one in self.world.nodes:
                (self.node(one) / "daemon").unlink(missing_ok=True)
                if self.keys_of(one).exists():
                    self.keys_of(one).rmdir()
        return result

    def begin(self, name: str, task: str) -> Task:
        """A detached command runs on a node from now on."""
        begun = Task(task, "")
        self.units[name] = [*(one for one in self.units.get(name, ()) if one.name != task), begun]
        self.tasks[name] = begun
        self.mirror(())
        return begun

    def end(self, task: Task, exit_: int = 0, said: str = "") -> None:
        """A detached command is over."""
        task.runs, task.status, task.said = False, str(exit_), said
        self.mirror(())

    def _task(self, name: str) -> str:
        return "".join(
            f"task {one.name}\nunit {'active' if one.runs else 'inactive'}\n"
            f"{'' if one.runs else f'exit {one.status}' + chr(10)}said {one.said}\n"
            for one in self.units.get(name, ())
        )


def happens(stage: Stage, name: str, argv: list[str]) -> None:
    """What detached commands do: packages come and go, a QDevice is set up in four seconds."""
    assert isinstance(stage, QdeviceStage)
    if argv[0] == "task":
        stage.begin(name, argv[1])
        return
    if argv[0] != "run":
        return
    task, words = stage.units[name][-1], " ".join(argv)

    def later(seconds: float, what: object) -> None:
        stage.later(seconds, what)  # type: ignore[arg-type]

    if "pvecm qdevice setup" in words:
        later(1.0, stage.give_keys)
        if stage.fails == "keys":
            stage.fails = ""
            later(2.0, lambda: stage.end(task, 255, "command 'ssh' failed: exit code 255"))
            return
        later(3.0, lambda: _configured(stage))
        later(4.0, lambda: stage.end(task, 0, "Done"))
    else:
        later(2.0, lambda: _packages(stage, name, words))
        later(2.5, lambda: stage.end(task, 0, "Processing triggers"))


def _configured(stage: QdeviceStage) -> None:
    stage.start_daemons()
    stage.world.device = Device(states=dict.fromkeys(stage.world.nodes, "Connecting") if stage.fails else {})
    stage.fails = ""
    assert stage.world.expected is not None
    stage.world.expected += 1
    stage.rewrite()


def _packages(stage: QdeviceStage, name: str, words: str) -> None:
    if "corosync-qnetd" in words:
        there = "purge" not in words
        stage.server = replace(stage.server, installed=there, runs=there)
    else:
        stage.lacking.discard(name)


def staged(folder: Path, count: int = 2, *, device: bool = False, **more: object) -> QdeviceStage:
    """Return a cluster of so many nodes, with a QDevice that works or without."""
    world = World(count)
    world.device = Device() if device else None
    return QdeviceStage(folder, world, happens, **more)  # type: ignore[arg-type]
