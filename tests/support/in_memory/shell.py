"""Run a shell script as an in-memory node would: with the node's files, and with the programs of the Stage.

The script runs in a real shell, but the node's state is in the World of the test process. Three parts connect them:

Paths
    ``Shell.localize`` replaces each absolute path in the script by a directory of the test (``_NODE_PATHS``), and
    ``Shell.restore_paths`` reverses that in the output. ``_REPLACEMENTS`` swaps the code that needs a real node.
Files
    ``_Files.write`` creates the files that the script names from the World. ``_Files.read_back`` copies the script's
    changes into the World. Both run whenever control passes between the script and the test process.
Programs
    Each native program is a link to scripts/forward.sh. When the script runs ``qm start 100``:

    1. forward.sh writes its arguments to ``calls/PID.argv``, and its PID to the FIFO that ``_run_and_serve`` reads.
    2. ``Shell._answer`` reads the files back, runs the in-memory ``qm`` on the World, and writes the files again.
    3. forward.sh receives shell code through the FIFO ``calls/PID``. That code prints the output of ``qm`` and exits.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Any

from lab.pve.cfs import CommandError
from pvefleet.core.node import CommandResult
from pvefleet.engine import guard
from pvefleet.engine.commands import with_hidden_input
from pvefleet.facts.guests.configs import LIVE_TASKS
from pvefleet.facts.guests.pending_imports import PROC_ASSIGNMENT
from tests.support.in_memory.call import Call, RealProgram
from tests.support.in_memory.etc_pve import EtcPve
from tests.support.in_memory.node import NOW
from tests.support.in_memory.programs.table import PROGRAMS
from tests.support.waiting import HANG_TIMEOUT_SECONDS

if TYPE_CHECKING:
    from tests.support.in_memory.stage import Stage
    from tests.support.in_memory.tasks import Task

_SCRIPTS = Path(__file__).with_name("scripts")
_WRITERS = ("cp", "mkdir", "mv", "rm", "rmdir", "tee", "touch")
"""These programs refuse a path in /etc/pve while the node has no quorum."""
_NODE_PATHS = {
    "/etc/pve/local": "local",
    "/etc/corosync": "corosync",
    "/etc/systemd/system": "systemd",
    "/root/.ssh": "ssh",
    "/var/lib/pvefleet": "pvefleet",
    "/run/pvefleet-void-lease": "void-lease",
    "/proc/uptime": "proc-uptime",
    "/proc/sys/kernel/random/boot_id": "boot-id",
    "/proc/net/unix": "sockets",
    **{path: path[1:] for path in ("/etc", "/run", "/var")},
}
"""Where each path is in the directory of a node. /etc/pve is shared by all nodes."""
_PATH = re.compile(rf"(?:(?<=\\n)|(?<![\w/.}}*-]))({'|'.join(map(re.escape, _NODE_PATHS))})(/pve)?(?![\w-])")
_WITHOUT_PROCESSES = """\
sync() { :; }; logger() { :; }; flock() { :; }
timeout() { [ "$1" != -k ] || shift 2; shift; "$@"; }
"""
"""Replaces programs in the engine's guard script, because scripts run one at a time and never hang.

The tests of that script use the real programs. The shells of the steps get their ``timeout`` from real_time.py.
"""
_PRINT_FINGERPRINT = """\
read -r key _ </run/authkey.sum; read -r authority _ </run/authority.sum
printf '@%s cluster\\n%s:%s\\n\\n' "$nonce" "$key" "$authority"
"""
"""The product starts a dozen processes for this output, to survive a hung /etc/pve. test_guard.py tests that code."""
_REPLACEMENTS = {
    "\nunwritable() {": f"\n{_WITHOUT_PROCESSES}unwritable() {{",
    LIVE_TASKS: "cat /run/live-tasks\n",
    "stat -c %A /etc/pve/local": "cat /run/pve-mode",
    guard._CLUSTER: _PRINT_FINGERPRINT,
    "last-shutdown now=$(date +%s)": f"last-shutdown now={NOW - 86400:.0f}",
    "/usr/bin/python3": "python3",
    # The real program would run the real timeout. test_secret_input.py tests both.
    shlex.join(with_hidden_input(())): "",
    # A loop in the background must not advance the simulated clock.
    "while sleep 3 >/dev/null": "while false >/dev/null",
    PROC_ASSIGNMENT: 'proc=/run/proc\nkill() { env kill "$@"; }\n',
}


class Shell:
    """Runs the scripts of all nodes. A test may put programs of its own into ``stage.root / "shims"``."""

    def __init__(self, stage: Stage) -> None:
        self.stage, self.etc_pve = stage, EtcPve(stage)
        self._count = 0
        root = stage.root
        for directory in ("shims", "native", "read-only", "calls", "nodes"):
            (root / directory).mkdir()
        (root / "locks").symlink_to("pve/priv/lock")
        links = dict.fromkeys(PROGRAMS, "forward") | dict.fromkeys(("logger", "sync"), "nothing")
        for program, script in links.items():
            (root / "native" / program).symlink_to(_SCRIPTS / f"{script}.sh")
        for program in _WRITERS:
            (root / "read-only" / program).symlink_to(_SCRIPTS / "read_only.sh")

    def home(self, name: str) -> Path:
        """Return the directory with the node's own files."""
        home = self.stage.root / "nodes" / name
        if not (home / "run").exists():
            for directory in ("run", "corosync", "systemd", "etc", "var/lib", "var/log"):
                (home / directory).mkdir(parents=True, exist_ok=True)
            (home / "local").symlink_to(f"../../pve/nodes/{name}")
        return home

    def localize(self, name: str, text: str) -> str:
        """Replace the absolute paths in *text* by their directories in the test."""

        def replace(match: re.Match[str]) -> str:
            if match[0] == "/etc/pve":
                return str(self.etc_pve.path)
            return f"{self.stage.root}/nodes/{name}/{_NODE_PATHS[match[1]]}{match[2] or ''}"

        return _PATH.sub(replace, text)

    def restore_paths(self, name: str, text: str) -> str:
        """Reverse :meth:`localize`."""
        if str(self.stage.root) not in text:
            return text
        for path, own in _NODE_PATHS.items():
            text = text.replace(f"{self.stage.root}/nodes/{name}/{own}", path)
        return text.replace(str(self.etc_pve.path), "/etc/pve")

    def run(
        self,
        name: str,
        argv: Sequence[str],
        stdin: str = "",
        *,
        task: Task | None = None,
        sh: str = "/bin/sh",
        **variables: str,
    ) -> CommandResult:
        """Run a command in a process. With *task*, the output goes to the task's log. *sh* replaces /bin/sh.

        Raises:
            Interrupted: a program that the command called was killed, or the node has lost power.
        """
        home, root = self.home(name), self.stage.root
        path = f"{root}/shims:{home}/read-only:{root}/native"
        self._count += 1
        requests = root / "calls" / f"requests-{self._count}"

        def prepare(text: str) -> str:
            for old, new in _REPLACEMENTS.items():
                text = text.replace(old, new)
            if task:
                text = text.replace("$(date +%s)", "$(cat /run/clock)")
            text = text.replace("int(lock.stat().st_mtime)", str(int(self.stage.now)))
            text = text.replace("/bin/sh -c ", f"{sh} -c ")
            return self.localize(name, text).replace("PATH=/usr/local/sbin:", f"PATH={path}:/usr/local/sbin:")

        argv, stdin = [sh if arg == "/bin/sh" else prepare(arg) for arg in argv], prepare(stdin)
        files = _Files(self, name, "".join((*argv, stdin)))
        environment = {"PATH": f"{path}:/usr/bin:/bin", "STAGE_NODE": str(home), "STAGE_REQUESTS": str(requests)}
        options: dict[str, Any] = {"input": stdin.encode(), "env": environment | variables, "cwd": home}
        files.write()
        with task.log_file.open("ab") if task else nullcontext() as log:
            options |= {"stdout": log, "stderr": log} if task else {"capture_output": True}
            result = _run_and_serve(argv, options, requests, lambda pid: self._answer(files, requests, pid, task))
        files.read_back()
        output = (self.restore_paths(name, os.fsdecode(data or b"")) for data in (result.stdout, result.stderr))
        return CommandResult(result.returncode, *map(os.fsencode, output))

    def _answer(self, files: _Files, requests: Path, pid: str, task: Task | None) -> str:
        """Run the program that the process *pid* stands for, and return the shell code that ends the process."""
        name, arguments = files.name, requests.with_name(f"{pid}.argv")
        argv = self.restore_paths(name, arguments.read_text()).replace(self.stage.sh, "/bin/sh").split("\0")[:-1]
        arguments.unlink()

        def read_stdin() -> str:
            return self.restore_paths(name, Path(f"/proc/{pid}/fd/0").read_text())

        def printing(text: str) -> str:
            lines = self.localize(name, text).removesuffix("\n")
            return f"printf '%s\\n' {shlex.quote(lines)}" if text else ":"

        files.read_back()
        try:
            output = self.stage.wait_for(name, self.stage.execute(Call(self.stage, name, argv, read_stdin, task)))
        except CommandError as error:
            # systemctl prints the state of a unit as its result.
            return f"{printing(str(error))} {'' if 'is-active' in argv else '>&2'}; exit {error.code}"
        finally:
            files.write()
        return f'exec {output.path} "$@"' if isinstance(output, RealProgram) else f"{printing(output)}; exit 0"


def _run_and_serve(
    argv: list[str], options: dict[str, Any], requests: Path, answer: Callable[[str], str]
) -> subprocess.CompletedProcess[bytes]:
    """Run the process in a thread, and answer its calls in this one. An exception in *answer* kills the script."""
    os.mkfifo(requests)
    failure: BaseException | None = None
    with requests.open("r+b", buffering=0) as fifo, ThreadPoolExecutor(1) as pool:
        process = pool.submit(subprocess.run, argv, timeout=HANG_TIMEOUT_SECONDS, start_new_session=True, **options)
        process.add_done_callback(lambda _: fifo.write(b"\n"))
        while pid := fifo.readline().decode().strip():
            try:
                reply = "kill -9 0" if failure else answer(pid)
            except BaseException as error:
                reply, failure = "kill -9 0", error
            requests.with_name(pid).write_text(f"{reply}\n")
            requests.with_name(pid).unlink()
    requests.unlink()
    if failure:
        raise failure
    return process.result()


class _Files:
    """The files through which one script sees the World. Only those that the script names are written."""

    def __init__(self, shell: Shell, name: str, script: str) -> None:
        self.shell, self.name, self.home, self.script = shell, name, shell.home(name), script
        pve = str(shell.etc_pve.path)
        self.uses_pve = self._names("local") or script.count(pve) > script.count(f"{pve}/priv/lock")
        self.local_conf = ""

    def _names(self, path: str) -> bool:
        return f"{self.home}/{path}" in self.script

    def write(self) -> None:
        stage, name = self.shell.stage, self.name
        world, node = stage.world, stage.world[name]
        texts: dict[str, Callable[[], object]] = {
            "run/clock": lambda: int(stage.now),
            "run/live-tasks": lambda: "\n".join(world.tasks.get(name, ())),
            "run/pve-mode": lambda: world._pmxcfs(node)[1].strip(),
            "run/authkey.sum": lambda: world.answer(name, "authkey")[1].strip(),
            "run/authority.sum": lambda: world.answer(name, "authority")[1].strip(),
            "boot-id": lambda: world._machine(node)[1].splitlines()[1],
            "proc-uptime": lambda: world._machine(node)[1].splitlines()[2],
            "sockets": lambda: "\n".join(f"@/var/lib/lxc/{vmid}/command" for vmid in node.running_guests),
        }
        for path in filter(self._names, texts):
            (self.home / path).write_text(self.shell.localize(name, f"{texts[path]()}\n"))
        if self._names("run/proc"):
            self._write_processes()
        if self._names("corosync/corosync.conf"):
            self.local_conf, file = world.local_conf(name), self.home / "corosync" / "corosync.conf"
            file.write_text(self.local_conf) if self.local_conf else file.unlink(missing_ok=True)
        if self._names("corosync/qdevice") and node.has_qdevice_keys:
            (self.home / "corosync" / "qdevice").mkdir(exist_ok=True)
        if self.uses_pve:
            self.shell.etc_pve.show(name)
        if (link := self.home / "read-only").is_symlink() == world.is_writable(name):
            link.unlink() if link.is_symlink() else link.symlink_to("../../read-only")

    def _write_processes(self) -> None:
        shutil.rmtree(directory := self.home / "run" / "proc", ignore_errors=True)
        for pid, (parent, command) in self.shell.stage.world[self.name].processes.items():
            process, program = directory / str(pid), "pvesm" if "pvesm" in command else "zfs"
            process.mkdir(parents=True)
            (process / "comm").write_text(f"{program}\n")
            (process / "stat").write_text(f"{pid} ({program}) S {parent} 0\n")
            (process / "cmdline").write_text(command.replace(" ", "\0") + "\0")

    def read_back(self) -> None:
        file = self.home / "corosync" / "corosync.conf"
        if self._names("corosync/corosync.conf") and file.exists() and file.read_text() != self.local_conf:
            self.local_conf = self.shell.stage.world[self.name].local_conf = file.read_text()
        if self._names("corosync/qdevice") and not file.with_name("qdevice").exists():
            self.shell.stage.world[self.name].has_qdevice_keys = False
        if self.uses_pve:
            self.shell.etc_pve.read_back(self.name)
