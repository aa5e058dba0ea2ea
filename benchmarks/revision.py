"""Compare ``cluster.status`` of this checkout with that of a git revision, alternately on one lab.

Usage: ``.venv/bin/python -m benchmarks.revision REVISION [--nodes N] [--rounds N] [--vms N]``.
Counting processes needs strace.
"""

from __future__ import annotations

import argparse
import math
import re
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from benchmarks.commands import ROOT, BenchError, Command, run, tool
from benchmarks.labs import running
from benchmarks.plan import thorough
from benchmarks.processes import STRACE, ProcessCount, count_processes
from benchmarks.sampling import run_alternately
from lab.client import Lab

_CHECKOUT = "this checkout"
_REPORTED = frozenset({0, 4, 5})
"""Exit codes of a status that read the cluster, whatever its health."""
_TIMEOUT = 120.0
_FIRST_VMID = 1000
_TRACES = "/run/poll-traces"
_TOOLS = "/var/tmp/strace"
_SSHD_CONFIG = "/etc/ssh/sshd_config.d/trace.conf"
_START_TRACING = f"""\
set -e
mkdir {_TRACES}
cat >{_SSHD_CONFIG} <<'end'
ForceCommand exec {_TOOLS}/ld.so --library-path {_TOOLS} {_TOOLS}/{shlex.join(STRACE)} \
-o {_TRACES}/$$ /bin/sh -c "$SSH_ORIGINAL_COMMAND"
end
systemctl restart ssh
"""


def main() -> None:
    """Run the comparison and print the durations, their ratio and the process counts."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("revision")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--vms", type=int, default=0, help="start this many more VMs on the first node")
    options = parser.parse_args()
    # Stop the lab and remove its directory on SIGTERM too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    plan = thorough(lambda line: print(line, flush=True))
    with running(options.nodes, plan) as (lab, directory):
        _start_vms(lab, options.vms)
        trees = {options.revision: export(options.revision, directory / "revision"), _CHECKOUT: ROOT}
        commands = {name: _status_command(lab, tree) for name, tree in trees.items()}
        samples = run_alternately(commands, rounds=options.rounds, budget=math.inf)
        counts = _count_per_command(lab, commands)
    for name, sample in samples.items():
        if sample.failure:
            raise BenchError(f"{name}: {sample.failure}")
        programs = ", ".join(f"{times} {program}" for program, times in counts[name].programs.most_common())
        print(
            f"{name}: median {sample.median:.3f} s ({sample.low:.3f} to {sample.high:.3f}, {len(sample.values)} runs)"
        )
        print(f"  on {lab.names[0]}: {counts[name].forks} forks, {counts[name].execs} execs: {programs}")
    old, new = options.revision, _CHECKOUT
    print(
        f"{new} / {old}: time {samples[new].median / samples[old].median:.2f}, "
        f"forks {counts[new].forks / counts[old].forks:.2f}, execs {counts[new].execs / counts[old].execs:.2f}"
    )


def _start_vms(lab: Lab, number: int) -> None:
    """Create and start *number* diskless VMs on the first node."""
    for vmid in range(_FIRST_VMID, _FIRST_VMID + number):
        _on_first_node(lab, f"qm create {vmid} --name bench{vmid} --memory 64 --start 1")


def export(revision: str, directory: Path) -> Path:
    """Write the files of *revision* to *directory*, and return it."""
    archive = subprocess.run(["git", "archive", revision], cwd=ROOT, capture_output=True, timeout=_TIMEOUT, check=False)
    if archive.returncode:
        raise BenchError(f"cannot export {revision}: {archive.stderr.decode(errors='replace').strip()}")
    directory.mkdir()
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, timeout=_TIMEOUT, check=True)
    return directory


def _status_command(lab: Lab, tree: Path) -> Command:
    """Return the status command of the source tree *tree*, after compiling the tree: fab writes no bytecode."""
    packages = [tree / name for name in ("fabfile", "parsers", "pvefleet")]
    subprocess.run([sys.executable, "-m", "compileall", "-q", *packages], timeout=_TIMEOUT, check=True)
    variables = {"PVEFLEET_HOSTS": str(lab.hosts_toml), "PYTHONPATH": str(tree)}
    argv = [str(tool("fab")), "cluster.status", "--json"]
    return Command("fab cluster.status --json", argv, variables=variables, cwd=tree, ok_exit_codes=_REPORTED)


def _count_per_command(lab: Lab, commands: Mapping[str, Command]) -> dict[str, ProcessCount]:
    """Return the processes that each command starts on the first node, whose SSH sessions stay traced afterwards."""
    _copy_strace(lab)
    _on_first_node(lab, _START_TRACING)
    lab.settle()
    counts = {}
    for name, command in commands.items():
        _on_first_node(lab, f"rm -f {_TRACES}/*")
        run(command, seconds=_TIMEOUT)
        traces = [_on_first_node(lab, f"cat {path}") for path in _on_first_node(lab, f"ls {_TRACES}/*").split()]
        # A busy node is polled twice; the poll that only reports the load does not count.
        counts[name] = max(map(count_processes, traces), key=lambda count: count.forks)
    return counts


def _copy_strace(lab: Lab) -> None:
    """Copy the host's strace, with its libraries and loader, to the first node: the lab's image has none."""
    strace = shutil.which("strace")
    if strace is None:
        raise BenchError("cannot count processes: strace is not installed")
    libraries = subprocess.run(["ldd", strace], capture_output=True, text=True, timeout=_TIMEOUT, check=True).stdout
    for path in map(Path, (strace, *re.findall(r"/\S+", libraries))):
        target = f"{_TOOLS}/{'ld.so' if path.name.startswith('ld-') else path.name}"
        _on_first_node(lab, f"mkdir -p {_TOOLS} && cat >{target} && chmod 755 {target}", stdin=path.read_bytes())


def _on_first_node(lab: Lab, script: str, *, stdin: bytes = b"") -> str:
    status, stdout, stderr = lab.exec(lab.names[0], ["/bin/sh", "-c", script], stdin=stdin)
    if status:
        raise BenchError(f"a command failed on {lab.names[0]}: {stderr.decode(errors='replace').strip()}")
    return stdout.decode(errors="replace")


if __name__ == "__main__":
    try:
        main()
    except BenchError as error:
        sys.exit(f"bench: {error}")
