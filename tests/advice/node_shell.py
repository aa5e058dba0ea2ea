"""An in-memory cluster on which the engine's scripts call the programs of :mod:`tests.advice.programs`."""

from __future__ import annotations

import re
import shlex
import subprocess
import threading
from collections.abc import Sequence
from dataclasses import dataclass, field
from os import mkfifo
from pathlib import Path

from lab.pve.cfs import CommandError
from pvefleet.core.node import CommandResult
from pvefleet.facts import detached, held_run
from tests.advice import guests
from tests.advice.model import Model
from tests.advice.programs import PROGRAMS, run_program
from tests.advice.simulation import Simulation
from tests.support.stage import Stage
from tests.support.task_queue_shim import python3_shim
from tests.support.waiting import HANG_TIMEOUT_SECONDS

_DIRECTORIES = {"qemu": "qemu-server", "lxc": "lxc"}
_FORWARDED = (*(PROGRAMS.keys() - {"cp"}), "ssh", "pvesh", "pvesm", "pvenode", "zpool", "apt-get", "nft")
_FORWARD = """\
#!/bin/sh
call={root}/calls/$$
printf '%s\\0' "${{0##*/}}" "$@" >"$call.argv"
mkfifo "$call"
echo $$ >{root}/requests
read -r status <"$call"
. "$call.reply"
exit "$status"
"""
_SYSTEMD_RUN = '#!/bin/sh\nwhile case $1 in --*) true ;; *) false ;; esac; do shift; done\n"$@"\nexit 0\n'
"""Runs the unit's command to its end."""


@dataclass
class ShellStage(Stage):
    """Shows a script the files of a model, and forwards the native programs that the script calls."""

    simulation: Simulation = field(init=False)
    errors: list[Exception] = field(default_factory=list)
    _leases: dict[str, tuple[float, str]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Write the shims, and the directories of each node."""
        Stage.__post_init__(self)
        self.simulation = Simulation(self.model)
        shims = {"forward": _FORWARD.format(root=self.root), "python3": python3_shim(), "systemd-run": _SYSTEMD_RUN}
        for name, text in (shims | dict.fromkeys(("sleep", "journalctl"), "#!/bin/sh\n")).items():
            (self.root / "shims" / name).write_text(text)
            (self.root / "shims" / name).chmod(0o755)
        for name in _FORWARDED:
            (self.root / "shims" / name).unlink(missing_ok=True)
            (self.root / "shims" / name).symlink_to("forward")
        (self.root / "calls").mkdir()
        mkfifo(self.root / "requests")
        (self.pve / "ha").mkdir(parents=True)
        for name in self.model.nodes:
            (self.root / "nodes" / name / "corosync").mkdir(parents=True)
            (self.root / "nodes" / name / "local").symlink_to(self.pve / "nodes" / name)
            for directory in _DIRECTORIES.values():
                (self.pve / "nodes" / name / directory).mkdir(parents=True)

    @property
    def model(self) -> Model:
        """The cluster."""
        assert isinstance(self.world, Model)
        return self.world

    @property
    def pve(self) -> Path:
        """The directory that stands for /etc/pve."""
        return self.root / "pve"

    def advance_time(self, seconds: float) -> None:
        """Advance the model."""
        self.simulation.advance(seconds)
        self.now = self.model.now
        for name, (written_at, lease) in self._leases.items():
            text = re.sub(r"(?m)^quiet .*", f"quiet {self.now - written_at:.0f}", lease)
            self.model[name].overrides["held-run"] = (0, text, "")

    def run_script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Run a script on a node, and apply its changes of files to the model."""
        own = self.root / "nodes" / name
        text = text.replace("/etc/pve/local", f"{own}/local").replace("/etc/corosync", f"{own}/corosync")
        text = re.sub(r"/etc/pve(?!/priv/lock)", str(self.pve), text).replace("/etc/systemd", f"{own}/systemd")
        self._write_files(name)
        server = threading.Thread(target=self._serve, args=(name,))
        with (self.root / "requests").open("r+b", buffering=0) as requests:
            server.start()
            try:
                result = Stage.run_script(self, name, argv, text)
                self._read_files(name)
                self._read_run_state(name)
            finally:
                requests.write(b"\n")
                server.join()
        self.advance_time(0)
        return result

    def _serve(self, name: str) -> None:
        with (self.root / "requests").open() as requests:
            while pid := requests.readline().strip():
                call = self.root / "calls" / pid
                status, output = self._call(name, call.with_suffix(".argv").read_text().split("\0")[:-1])
                reply = f"printf '%s\\n' {shlex.quote(output)}\n" if output else ""
                call.with_suffix(".reply").write_text(reply)
                call.write_text(f"{status}\n")
                call.unlink()

    def _call(self, name: str, argv: list[str]) -> tuple[int, str]:
        try:
            self._read_files(name)
            return 0, run_program(self.simulation, name, argv)
        except CommandError as error:
            return error.code, str(error)
        except Exception as error:
            self.errors.append(error)
            return 127, str(error)
        finally:
            self._write_files(name)

    def _write_files(self, name: str) -> None:
        model = self.model
        files = {
            self.pve / "nodes" / node / _DIRECTORIES[kind] / f"{vmid}.conf": text
            for (node, kind, vmid), text in model.shared.confs.items()
        }
        for stale in set(self.pve.glob("nodes/*/*/*.conf")) - files.keys():
            stale.unlink()
        files[self.pve / ".members"] = str(model.answer(name, "members")[1])
        files[self.pve / "ha" / "resources.cfg"] = model.ha.resources
        files[self.pve / "corosync.conf"] = model.hosts[name].shared_conf
        files[self.root / "nodes" / name / "corosync" / "corosync.conf"] = model.hosts[name].local_conf
        for path, text in files.items():
            path.write_text(text)
        self._written = files

    def _read_files(self, name: str) -> None:
        """Apply what the script has changed since the files were written. The model may have changed meanwhile."""
        model, local_conf = self.model, self.root / "nodes" / name / "corosync" / "corosync.conf"
        if local_conf.read_text() != self._written[local_conf]:
            model.hosts[name].local_conf = local_conf.read_text()
        for path in set(self.pve.glob("nodes/*/*/*.conf")) - self._written.keys():
            guests.move_config(model, int(path.stem), path.parts[-3])
        model.removed_nodes = [former for former in model.removed_nodes if (self.pve / "nodes" / former).exists()]

    def _read_run_state(self, name: str) -> None:
        """Read the node's lease and tasks with the product's own shell code."""
        directory = self.root / "nodes" / name / "pvefleet"

        def read(shell: str) -> str:
            argv = ["/bin/sh", "-c", shell.replace("/var/lib/pvefleet", str(directory))]
            environment = {"PATH": f"{self.root / 'shims'}:/usr/bin:/bin"}
            return subprocess.run(
                argv, capture_output=True, env=environment, timeout=HANG_TIMEOUT_SECONDS, check=False
            ).stdout.decode()

        self._leases[name] = (self.now, read(held_run.SOURCES[0].shell))
        if (directory / "tasks").exists():
            self.model[name].overrides["detached-tasks"] = (0, read(detached.SOURCES[0].shell), "")
