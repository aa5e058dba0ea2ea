"""An in-memory cluster whose nodes upgrade packages. The product's scripts really run, with a simulated apt-get."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from pvefleet.core.node import CommandResult
from pvefleet.facts import packages
from tests.support import drain_stage
from tests.support.drain_stage import DrainStage, make_drain_world
from tests.support.stage import Stage
from tests.support.waiting import HANG_TIMEOUT_SECONDS

# Both shims need the node's directory. Scripts have STAGE_ASKED, and fact sources run in the tasks directory.
_NODE = 'node=${STAGE_ASKED%/asked}; [ -n "$node" ] || node=$(cd ../.. && pwd)\n'
_SYSTEMD_RUN = f"""\
#!/bin/sh
{_NODE}for word; do
  case $word in
  --on-active*) echo "systemd-run $*" >>"$STAGE_ASKED"; exit ;;
  --unit=*) task=${{word#--unit=pvefleet-task-}} ;;
  --*) ;;
  *) break ;;
  esac
  shift
done
printf '%s\\0' "$@" >"$node/begun-$task"
echo "task $task" >>"$STAGE_ASKED"
"""
_SYSTEMCTL = f"""\
#!/bin/sh
{_NODE}for unit; do :; done
[ "$1" = is-active ] || {{ echo "systemctl $*" >>"$STAGE_ASKED"; exit 0; }}
[ -e "$node/begun-${{unit#pvefleet-task-}}" ] && echo active || {{ echo inactive; exit 3; }}
"""
_APT_GET = """\
#!/bin/sh
cd "${STAGE_ASKED%/asked}"
changes() { grep -c '^Inst' apt/lists; }
case $* in
*update*)
  [ ! -s apt/locked ] || {
    sed -i 1d apt/locked
    echo "E: Could not get lock /var/lib/apt/lists/lock. It is held by process 694 (python3)"
    echo "E: Unable to lock directory /var/lib/apt/lists/"
    exit 100
  }
  echo "Hit:1 http://deb.debian.org/debian trixie InRelease"
  [ ! -e apt/refused ] || { echo "E: Failed to fetch https://enterprise.proxmox.com  401  Unauthorized"; exit 100; }
  cp apt/mirror apt/lists ;;
*-s*) [ ! -e apt/held ] || printf 'The following packages have been kept back:\\n  %s\\n' "$(cat apt/held)"
  echo "$(changes) upgraded, 0 newly installed, $(grep -c '^Remv' apt/lists) to remove and 0 not upgraded."
  cat apt/lists ;;
*)
  case $* in *-y*force-confdef*force-confold*) ;; *) exit 100 ;; esac
  [ -z "$(ls dpkg/updates)" ] || { echo "E: dpkg was interrupted"; exit 100; }
  : >dpkg/updates/0001
  [ ! -e apt/cut ] || { rm apt/cut; kill -9 $PPID; exit 1; }
  rm dpkg/updates/0001
  [ ! -e apt/broken ] || {
    echo "dpkg: error processing package pve-manager (--configure):"
    echo "E: Sub-process /usr/bin/dpkg returned an error code (1)"
    exit 100
  }
  ! grep -q '^Inst pve-manager' apt/lists || echo 9.2.12 >apt/version
  : >apt/lists
  : >etc/vzdump.conf.dpkg-dist
  echo upgraded >>apt/done ;;
esac
"""
_DPKG_QUERY = """\
#!/bin/sh
[ "$1" = -l ] || { echo installed pve-manager; exit; }
echo "ii  pve-manager $(cat "${STAGE_ASKED%/asked}/apt/version" 2>/dev/null || echo 9.2.11) all tools"
"""
_TASK_SECONDS = 20.0
"""The duration of a detached task."""
_MAX_WAIT_SECONDS = 5.0
"""The longest time for which one script waits for the end of a task."""
MINOR_UPGRADE = "Inst pve-manager [9.2.11] (9.2.12 Proxmox Debian Repository:stable [all])\n"


@dataclass
class UpdateStage(DrainStage):
    """Each node has an ``apt`` directory with its package lists, the mirror's packages, and files that trigger faults.

    Attributes:
        running: the VMs that were running on each node when its packages were upgraded.
    """

    running: dict[str, list[int]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Create the shims, and give every node a pending minor upgrade."""
        DrainStage.__post_init__(self)
        shims = {
            "systemd-run": _SYSTEMD_RUN,
            "systemctl": _SYSTEMCTL,
            "apt-get": _APT_GET,
            "journalctl": "#!/bin/sh\n",
            "sleep": "#!/bin/sh\n",
            "dpkg-query": _DPKG_QUERY,
        }
        for name, text in shims.items():
            (self.root / "shims" / name).write_text(text)
            (self.root / "shims" / name).chmod(0o755)
        for node in self.world.nodes:
            for directory in ("apt", "dpkg/updates", "etc"):
                (self.own(node) / directory).mkdir(parents=True)
            for file in ("mirror", "lists"):
                (self.own(node) / "apt" / file).write_text(MINOR_UPGRADE)
            self.update_world(node)

    def own(self, node: str) -> Path:
        """Return a node's directory."""
        return self.root / "nodes" / node

    def upgrades(self, node: str) -> int:
        """Return how often a node's packages were upgraded."""
        upgrade_log = self.own(node) / "apt/done"
        return len(upgrade_log.read_text().splitlines()) if upgrade_log.exists() else 0

    def run_script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Run a script on a node. The script that only waits for a task is simulated by advancing the clock."""
        if "pvefleet-ended" not in argv:
            return DrainStage.run_script(self, name, argv, text)
        waited = 0.0
        while waited < _MAX_WAIT_SECONDS and (self.own(name) / f"begun-{argv[4]}").exists():
            self.advance_time(_MAX_WAIT_SECONDS / 10)
            waited += _MAX_WAIT_SECONDS / 10
        return CommandResult(0, b"", b"")

    def update_world(self, node: str) -> None:
        """Update the cluster model by running the real package sources on the node's files."""
        for source in (*packages.SOURCES, *packages.UPGRADE_SOURCES, packages.CHANGES_SOURCE):
            shell = source.shell.replace("/var/lib/pvefleet", f"{self.own(node)}/pvefleet")
            shell = shell.replace("/var/lib/dpkg", f"{self.own(node)}/dpkg").replace("find /etc", "find etc")
            result = self.execute(node, ["/bin/sh", "-c", shell])
            self.world[node].overrides[source.name] = (result.returncode, result.stdout, result.stderr)
        if (self.own(node) / "pvefleet/tasks").exists():
            self.world[node].overrides["detached-tasks"] = (0, self._tasks(node), "")

    def execute(self, node: str, argv: list[str]) -> subprocess.CompletedProcess[str]:
        """Run a command on a node."""
        environment = self.environment(node) | {"PATH": f"{self.root / 'shims'}:/usr/bin:/bin"}
        return subprocess.run(
            argv,
            cwd=self.own(node),
            env=environment,
            capture_output=True,
            text=True,
            timeout=HANG_TIMEOUT_SECONDS,
            check=False,
        )

    def run_task(self, node: str, task: str) -> None:
        """Run a detached task to its end."""
        command_file = self.own(node) / f"begun-{task}"
        if task == "upgrade":
            self.running[node] = [vmid for vmid, status in self.world[node].vms.items() if status == "running"]
        self.execute(node, command_file.read_text().split("\0")[:-1])
        command_file.unlink()
        self.update_world(node)


def apply_command(stage: Stage, name: str, argv: list[str]) -> None:
    """Apply a native command to the cluster model."""
    assert isinstance(stage, UpdateStage)
    if argv[0] == "task":
        stage.update_world(name)
        stage.call_later(_TASK_SECONDS, partial(stage.run_task, name, argv[1]))
    else:
        drain_stage.apply_drain_command(stage, name, argv)


def make_update_stage(directory: Path) -> UpdateStage:
    """Return an in-memory cluster with guests, in which every node has a pending upgrade."""
    return UpdateStage(directory, make_drain_world(), apply_command)
