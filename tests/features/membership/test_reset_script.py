"""Run the script of ``cluster.reset`` in a real directory: test which files it keeps, and that pmxcfs restarts."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine import detached
from pvefleet.engine.commands import REFUSED
from pvefleet.facts.runs.held_run import read_fired_timer
from pvefleet.features.membership.reset import start_reset
from pvefleet.model.runs.fired_timers import describe_fired_timers
from tests.support.waiting import HANG_TIMEOUT_SECONDS

_SHIMS = {
    # /etc/pve is visible while pve-cluster or a pmxcfs without its own mount namespace is running.
    "mountpoint": '[ -e "$STATE/pve-cluster" ] || [ -e "$STATE/alone" ]',
    "unshare": 'shift; PRIVATE=-private exec "$@"',
    "nsenter": 'shift 3; exec "$@"',
    "systemctl": """\
verb=$1
shift
echo "$verb $*" >>"$STATE/asked"
for unit in "$@"; do
  case $verb in start) : >"$STATE/$unit" ;; stop) rm -f "$STATE/$unit" ;; esac
done
""",
    "systemd-run": 'echo "guard" >>"$STATE/asked"; printf "%s\\0" "$@" >"$STATE/guard"',
    "pmxcfs": """\
[ ! -e "$STATE/refuses" ] || { echo "no such name" >&2; exit 255; }
[ ! -e "$STATE/appears" ] || { mkdir -p "$ROOT/etc/pve/nodes/pve02/lxc"; : >"$ROOT/etc/pve/nodes/pve02/lxc/200.conf"; }
(
  trap 'rm "$STATE/alone$PRIVATE" "$ROOT/run/pve-cluster.pid"; kill $!' TERM
  /bin/sleep 60 &
  : >"$STATE/alone$PRIVATE"
  wait
) >/dev/null 2>&1 &
echo $! >"$ROOT/run/pve-cluster.pid"
until [ -e "$STATE/alone$PRIVATE" ]; do sleep 1; done
echo "pmxcfs$PRIVATE" >>"$STATE/asked"
""",
    "stat": "echo lrwxr-xr-x",
    "pvesm": 'echo "pvesm $*" >>"$STATE/asked"; [ ! -e "$STATE/locked" ]',
    "pvecm": 'echo "pvecm $*" >>"$STATE/asked"; mkdir -p "$ROOT/etc/pve/nodes/pve03"',
    "uname": 'cat "$STATE/name"',
    "sleep": "exec /bin/sleep 0.05",
}

FILES = (
    "etc/pve/corosync.conf",
    "etc/pve/storage.cfg",
    "etc/pve/replication.cfg",
    "etc/pve/ha/resources.cfg",
    "etc/pve/ha/manager_status",
    "etc/pve/nodes/pve01/qemu-server/100.conf",
    "etc/pve/nodes/pve03/qemu-server/103.conf",
    "etc/corosync/corosync.conf",
    "etc/corosync/authkey",
    "etc/corosync/qdevice/net/nssdb/cert9.db",
    "etc/corosync/qnetd/nssdb/cert9.db",
    "etc/corosync/uidgid.d/zabbix",
    "var/lib/corosync/ringid_3",
)
KEPT_FILES = (
    "etc/corosync/qnetd/nssdb/cert9.db",
    "etc/corosync/uidgid.d/zabbix",
    "etc/pve/nodes/pve03/qemu-server/103.conf",
    "etc/pve/storage.cfg",
)


_UNSET = re.compile(r"\$\{[^:}]*\}")
"""Matches what systemd would expand as a unit variable. No such variable is set, so it expands to nothing."""


class FakeNode:
    """A node in a directory, with cluster configuration files and a running pve-cluster service."""

    def __init__(self, root: Path) -> None:
        self.root, self.state = root, root / "state"
        for name in (*FILES, "run/x", "state/pve-cluster", "state/corosync"):
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).touch()
        (root / "etc/pve/local").symlink_to("absent")
        (root / "state/name").write_text("pve03\n")
        (root / "shims").mkdir()
        for name, text in _SHIMS.items():
            (root / "shims" / name).write_text(f"#!/bin/sh\n{text}\n")
            (root / "shims" / name).chmod(0o755)

    def separate(
        self, *storages: str, elsewhere: tuple[int, ...] = (100,), **options: Any
    ) -> subprocess.CompletedProcess[str]:
        """Run the command of the detached unit, after the variable expansion that systemd would apply."""
        argv = start_reset("pve03", storages, elsewhere, **options).argv
        script = [_UNSET.sub("", argument).replace("$$", "$") for argument in argv[argv.index("/bin/sh", 1) :]]
        for part in ("/etc/pve", "/etc/corosync", "/etc/ssh", "/var/lib", "/run/pve-cluster.pid"):
            script = [argument.replace(part, f"{self.root}{part}") for argument in script]
        environment = {
            "PATH": f"{self.root / 'shims'}:/usr/bin:/bin",
            "STATE": str(self.state),
            "ROOT": str(self.root),
        }
        return subprocess.run(
            script, capture_output=True, text=True, env=environment, timeout=HANG_TIMEOUT_SECONDS, check=False
        )

    def files(self) -> list[str]:
        """Return the files that remain under etc and var."""
        paths = [path for top in ("etc", "var") for path in (self.root / top).rglob("*") if path.is_file()]
        return sorted(str(path.relative_to(self.root)) for path in paths)

    def commands_run(self) -> list[str]:
        return (self.state / "asked").read_text().splitlines()


@pytest.fixture
def node(tmp_path: Path) -> FakeNode:
    return FakeNode(tmp_path)


def test_reset_script_deletes_the_cluster_files_and_keeps_the_files_of_the_node(node: FakeNode) -> None:
    result = node.separate("backup")

    assert (result.returncode, result.stdout.splitlines()[-1]) == (0, "the node is now standalone"), result
    assert tuple(node.files()) == KEPT_FILES
    assert (node.state / "pve-cluster").exists()
    assert not (node.state / "corosync").exists()
    assert node.commands_run()[-2:] == ["start pve-ha-crm pve-ha-lrm pvescheduler", "stop pvefleet-reset-guard.timer"]


def test_reset_script_disables_storages_and_onboot_before_any_other_process_sees_quorum(node: FakeNode) -> None:
    own = node.root / "etc/pve/nodes/pve03"
    (own / "lxc").mkdir()
    configs = [own / name for name in ("qemu-server/103.conf", "lxc/104.conf", "qemu-server/105.conf")]
    for config in configs:
        config.write_text("lock: backup\nonboot: 1\n\n[before]\nonboot: 1\n")

    assert node.separate("backup", onboot_off=(103, 104)).returncode == 0

    assert [config.read_text().count("onboot") for config in configs] == [0, 0, 2]
    assert configs[0].read_text() == "lock: backup\n\n[before]\n"
    order = [line for line in node.commands_run() if line.startswith(("pmxcfs", "pvesm", "start pve-cluster"))]
    assert order == ["pmxcfs-private", "pvesm set backup --disable 1", "start pve-cluster"]


def test_reset_script_leaves_the_node_without_quorum_if_a_storage_cannot_be_disabled(node: FakeNode) -> None:
    (node.state / "locked").touch()

    result = node.separate("backup")

    assert (result.returncode, result.stdout.splitlines()[-1]) == (1, "cannot disable storage backup")
    assert (node.state / "pve-cluster").exists()
    assert node.files() == sorted(FILES)


def test_the_guard_timer_of_a_failed_reset_starts_pmxcfs_and_records_that_for_the_run(node: FakeNode) -> None:
    run = node.root / "var/lib/pvefleet/runs/RUN"
    run.mkdir(parents=True)
    (run.parents[1] / "lease").write_text("RUN\t3\tops@desk\n")
    (node.state / "refuses").touch()
    assert node.separate().returncode != 0
    (node.state / "pve-cluster").unlink()
    arguments = (node.state / "guard").read_text().split("\0")[:-1]
    environment = {"PATH": f"{node.root / 'shims'}:/usr/bin:/bin", "STATE": str(node.state), "ROOT": str(node.root)}

    subprocess.run(arguments[arguments.index("/bin/sh") :], env=environment, timeout=HANG_TIMEOUT_SECONDS, check=True)

    timer = read_fired_timer((run / "fired").read_text())
    assert (node.state / "pve-cluster").exists()
    assert timer is not None
    assert (timer.step, timer.epoch) == ("separate/pve03", 3)
    assert describe_fired_timers({"pve03": timer})[0].endswith("on pve03 and started pve-cluster")


def test_reset_script_recreates_the_node_directory_after_a_join_left_an_empty_database(node: FakeNode) -> None:
    shutil.rmtree(node.root / "etc/pve/nodes")

    result = node.separate()

    assert result.returncode == 0, result
    commands = node.commands_run()
    assert "pvecm updatecerts" in commands
    assert commands.index("stop pvefleet-task-join") < commands.index("stop pve-cluster corosync")


def test_reset_script_keeps_ha_and_the_scheduler_stopped_while_it_separates_the_node(node: FakeNode) -> None:
    node.separate()

    commands = node.commands_run()
    assert commands.index("stop pvescheduler pve-ha-lrm pve-ha-crm") < commands.index("stop pve-cluster corosync")
    assert commands.index("start pve-cluster") < commands.index("start pve-ha-crm pve-ha-lrm pvescheduler")


def test_failed_reset_script_restarts_pmxcfs_and_deletes_nothing(node: FakeNode) -> None:
    """Without pmxcfs, an operator could not log in to repair the node."""
    (node.state / "refuses").touch()

    result = node.separate()

    assert (result.returncode, result.stdout.splitlines()[-1]) == (1, "cannot start pmxcfs in local mode")
    assert (node.state / "pve-cluster").exists()
    assert node.files() == sorted(FILES)


def test_reset_script_gives_the_same_result_when_it_runs_twice(node: FakeNode) -> None:
    for _ in range(2):
        result = node.separate()
        assert result.returncode == 0, result
    assert tuple(node.files()) == KEPT_FILES


def test_reset_script_keeps_the_node_directory_when_the_host_name_has_a_domain(node: FakeNode) -> None:
    """Proxmox VE cuts the host name at the first dot."""
    (node.state / "name").write_text("pve03.example.com\n")

    assert node.separate().returncode == 0
    assert tuple(node.files()) == KEPT_FILES


def test_reset_script_refuses_before_stopping_services_for_an_unverified_guest_config(
    node: FakeNode,
) -> None:
    """The same applies to an unfinished earlier run whose plan verified no guest on another node."""
    result = node.separate(elsewhere=())

    assert result.returncode == REFUSED, result
    assert result.stdout.endswith(
        "/etc/pve/nodes/pve01/qemu-server/100.conf was not found on any other node; nothing was removed\n"
    )
    assert node.files() == sorted(FILES)
    assert not (node.state / "asked").exists()


def test_reset_script_keeps_a_guest_config_that_appears_late_and_restarts_the_services(node: FakeNode) -> None:
    """pmxcfs did not respond to the first check, or received its last changes while it was stopping."""
    (node.state / "appears").touch()

    result = node.separate()

    assert result.returncode == REFUSED, result
    assert node.files() == sorted((*FILES, "etc/pve/nodes/pve02/lxc/200.conf"))
    assert (node.state / "pve-cluster").exists()
    assert node.commands_run()[-2:] == [
        "start corosync pve-ha-crm pve-ha-lrm pvescheduler",
        "stop pvefleet-reset-guard.timer",
    ]


AGENT_KEYS, CLUSTER_KEYS = "etc/ssh/pvefleet/authorized_keys.root", "etc/pve/priv/authorized_keys"
AGENT = "var/lib/pvefleet/agent"
ALERT_SETTINGS = "var/lib/pvefleet/alerts/settings.json"


def install_keys_and_black_box(fake_node: FakeNode) -> None:
    """Install keys and the agent's files. pve01 has a directory in /etc/pve/nodes; pve02 is only in the nodelist."""
    nodes = ("pve01", "pve02", "pve03")
    files = {
        AGENT_KEYS: "ssh-rsa ADMIN admin\n" + "".join(f"ssh-rsa KEY{node} pvefleet-agent:{node}\n" for node in nodes),
        CLUSTER_KEYS: "\nssh-rsa ADMIN root@laptop\n" + "".join(f"ssh-rsa KEY{node} root@{node}\n" for node in nodes),
        "etc/corosync/corosync.conf": "nodelist {\n  node {\n    name: pve02\n  }\n}\n",
        **{f"{AGENT}/{name}": "x" for name in ("blackbox.zip", "last-seen/pve01.zip", "peers.json", "version")},
        f"{AGENT}/waivers.toml": "x",
        ALERT_SETTINGS: "x",
    }
    for name, text in files.items():
        (fake_node.root / name).parent.mkdir(parents=True, exist_ok=True)
        (fake_node.root / name).write_text(text)


def authorized(fake_node: FakeNode, file: str) -> list[str]:
    return (fake_node.root / file).read_text().split()[1::3]


def test_reset_removes_the_agents_keys_of_other_members_and_the_black_box(node: FakeNode) -> None:
    install_keys_and_black_box(node)

    assert node.separate().returncode == 0

    assert authorized(node, AGENT_KEYS) == ["ADMIN", "KEYpve03"]
    assert [name for name in node.files() if name.startswith(AGENT)] == [f"{AGENT}/version"]
    assert ALERT_SETTINGS not in node.files()
    # The key of this login is unknown, and may be a member's.
    assert authorized(node, CLUSTER_KEYS) == ["ADMIN", "KEYpve01", "KEYpve02", "KEYpve03"]


@pytest.mark.parametrize(
    ("login", "kept"), [("ADMIN", ["ADMIN", "KEYpve03"]), ("KEYpve01", ["ADMIN", "KEYpve01", "KEYpve03"])]
)
def test_reset_removes_the_members_root_keys_except_the_login_key(node: FakeNode, login: str, kept: list[str]) -> None:
    install_keys_and_black_box(node)

    assert node.separate(login_keys=(login,)).returncode == 0

    assert (authorized(node, AGENT_KEYS), authorized(node, CLUSTER_KEYS)) == (kept, kept)
    assert (node.root / AGENT_KEYS).stat().st_mode & 0o777 == 0o600


def test_a_refused_reset_keeps_the_keys_and_the_black_box(node: FakeNode) -> None:
    install_keys_and_black_box(node)
    before = node.files()

    assert node.separate(elsewhere=()).returncode == REFUSED

    assert (node.files(), len(authorized(node, AGENT_KEYS))) == (before, 4)


def test_detached_command_rejects_an_argument_that_systemd_would_expand() -> None:
    with pytest.raises(ValueError, match="systemd would change"):
        detached.start("pve03", "reset", ("/bin/sh", "-c", 'echo "${folder##*/}"'), seconds=1.0)
