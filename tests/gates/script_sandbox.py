"""Run a node script on a throwaway node, so that a script with a disabled guard cannot reach this machine.

The node is a directory that becomes the root of new user, mount, PID, network, IPC and UTS namespaces. Of this machine,
it sees only ``/dev/null`` and, read-only, ``/usr``. Its processes end with the script.
"""

from __future__ import annotations

import shutil
import subprocess
import tempfile
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from tests.support.waiting import HANG_TIMEOUT_SECONDS

_NODE = Path(__file__).with_name("script_node.sh")
_NAMESPACES = ("unshare", "--map-root-user", "--mount", "--net", "--ipc", "--uts", "--pid", "--fork", "--kill-child")
_ENTER = """\
set -e
mount --rbind /usr "$1/host"
mount -o remount,bind,ro "$1/host"
mount --bind /dev/null "$1/dev/null"
mount -t proc proc "$1/proc"
exec unshare --root="$1" --wd=/ /bin/sh /case
"""
_CASE = """\
. /node.sh
set -e
prepare_node
{setup}
set +e
run_script {arguments}
if {change}; then echo changed; else echo unchanged; fi
"""


@dataclass(frozen=True)
class Result:
    """Whether the script made the change, and its output and native commands for a failure message."""

    changed: bool
    log: str


@cache
def can_create_namespaces() -> bool:
    probe = (*_NAMESPACES, "--mount-proc", "true")
    return bool(shutil.which("unshare")) and subprocess.run(probe, capture_output=True, check=False).returncode == 0


def run_in_sandbox(directory: Path, script: str, *, setup: str, arguments: str, change: str) -> Result:
    """Run *script* on a new node below *directory*. The other arguments are shell code that may use script_node.sh."""
    with tempfile.TemporaryDirectory(dir=directory) as name:
        root = Path(name)
        _create_root(root)
        (root / "script").write_text(script)
        (root / "case").write_text(_CASE.format(setup=setup, arguments=arguments, change=change))
        result = subprocess.run(
            (*_NAMESPACES, "/bin/sh", "-c", _ENTER, "enter", name),
            env={"PATH": "/usr/bin:/bin"},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=HANG_TIMEOUT_SECONDS,
            check=False,
        )
        # An error in the test's own shell code must not pass for a change that was not made.
        assert not result.stderr, result.stderr
        assert result.stdout in ("changed\n", "unchanged\n"), f"the setup has failed:\n{setup}"
        return Result(result.stdout == "changed\n", (root / "output").read_text() + (root / "calls").read_text())


def _create_root(root: Path) -> None:
    for name in ("host", "proc", "dev", "usr/local/sbin", "etc/alternatives"):
        (root / name).mkdir(parents=True)
    for name in ("bin", "lib", "lib64"):
        (root / name).symlink_to(f"usr/{name}")
        (root / "usr" / name).symlink_to(f"/host/{name}")
    (root / "etc/alternatives/awk").symlink_to(Path("/usr/bin/awk").resolve())
    (root / "dev/null").touch()
    shutil.copy(_NODE, root / "node.sh")
