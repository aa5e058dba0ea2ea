"""The script that separates a node, run for real on a folder: what stays, what goes, and that pmxcfs runs again."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine import detached
from pvefleet.engine.procedure import REFUSED
from pvefleet.membership.reset import start_reset
from tests.support.waiting import HANGS

_SHIMS = {
    # /etc/pve is there while pve-cluster runs, or a pmxcfs that was started by hand.
    "mountpoint": '[ -e "$STATE/pve-cluster" ] || [ -e "$STATE/alone" ]',
    "systemctl": """\
verb=$1
shift
echo "$verb $*" >>"$STATE/asked"
for unit in "$@"; do
  case $verb in start) : >"$STATE/$unit" ;; stop) rm -f "$STATE/$unit" ;; esac
done
""",
    "systemd-run": 'echo "guard" >>"$STATE/asked"',
    "pmxcfs": """\
[ ! -e "$STATE/refuses" ] || { echo "no such name" >&2; exit 255; }
[ ! -e "$STATE/appears" ] || { mkdir -p "$ROOT/etc/pve/nodes/pve02/lxc"; : >"$ROOT/etc/pve/nodes/pve02/lxc/200.conf"; }
(
  trap 'rm "$STATE/alone"; kill $!' TERM
  /bin/sleep 60 &
  : >"$STATE/alone"
  wait
) >/dev/null 2>&1 &
echo $! >"$ROOT/run/pve-cluster.pid"
""",
    "stat": "echo lrwxr-xr-x",
    "pvesm": 'echo "pvesm $*" >>"$STATE/asked"',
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
STAY = (
    "etc/corosync/qnetd/nssdb/cert9.db",
    "etc/corosync/uidgid.d/zabbix",
    "etc/pve/nodes/pve03/qemu-server/103.conf",
    "etc/pve/storage.cfg",
)


_UNSET = re.compile(r"\$\{[^:}]*\}")
"""What systemd takes for one of a unit's variables: none is set."""


class Machine:
    """A node that has files of a cluster, and whose pve-cluster runs."""

    def __init__(self, root: Path) -> None:
        self.root, self.state = root, root / "state"
        for name in (*FILES, "run/x", "state/pve-cluster", "state/corosync"):
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).touch()
        (root / "state/name").write_text("pve03\n")
        (root / "shims").mkdir()
        for name, text in _SHIMS.items():
            (root / "shims" / name).write_text(f"#!/bin/sh\n{text}\n")
            (root / "shims" / name).chmod(0o755)

    def separate(
        self, *storages: str, elsewhere: tuple[int, ...] = (100,), **options: Any
    ) -> subprocess.CompletedProcess[str]:
        """Run what the detached unit runs, as systemd hands it on."""
        argv = start_reset("pve03", storages, elsewhere, **options).argv
        script = [_UNSET.sub("", word).replace("$$", "$") for word in argv[argv.index("/bin/sh", 1) :]]
        for part in ("/etc/pve", "/etc/corosync", "/etc/ssh", "/var/lib", "/run/pve-cluster.pid"):
            script = [word.replace(part, f"{self.root}{part}") for word in script]
        environment = {
            "PATH": f"{self.root / 'shims'}:/usr/bin:/bin",
            "STATE": str(self.state),
            "ROOT": str(self.root),
        }
        return subprocess.run(script, capture_output=True, text=True, env=environment, timeout=HANGS, check=False)

    def files(self) -> list[str]:
        """What is left."""
        found = [path for top in ("etc", "var") for path in (self.root / top).rglob("*") if path.is_file()]
        return sorted(str(path.relative_to(self.root)) for path in found)

    def asked(self) -> list[str]:
        return (self.state / "asked").read_text().splitlines()


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    return Machine(tmp_path)


def test_the_clusters_part_goes_and_the_nodes_own_stays(machine: Machine) -> None:
    done = machine.separate("backup")

    assert (done.returncode, done.stdout.splitlines()[-1]) == (0, "the node is now standalone"), done
    assert tuple(machine.files()) == STAY
    assert (machine.state / "pve-cluster").exists()
    assert not (machine.state / "corosync").exists()
    assert machine.asked()[-3:] == [
        "pvesm set backup --disable 1",
        "start pve-ha-crm pve-ha-lrm pvescheduler",
        "stop pvefleet-reset-guard.timer",
    ]


def test_one_whose_join_has_left_an_empty_database_gets_its_own_directory_again(machine: Machine) -> None:
    shutil.rmtree(machine.root / "etc/pve/nodes")

    done = machine.separate()

    assert done.returncode == 0, done
    asked = machine.asked()
    assert "pvecm updatecerts" in asked
    assert asked.index("stop pvefleet-task-join") < asked.index("stop pve-cluster corosync")


def test_nothing_that_acts_on_guests_runs_before_the_others_are_gone(machine: Machine) -> None:
    machine.separate()

    asked = machine.asked()
    assert asked.index("stop pvescheduler pve-ha-lrm pve-ha-crm") < asked.index("stop pve-cluster corosync")
    assert asked.index("start pve-cluster") < asked.index("start pve-ha-crm pve-ha-lrm pvescheduler")


def test_where_it_fails_pmxcfs_runs_again_and_nothing_is_lost(machine: Machine) -> None:
    """Without pmxcfs nobody could log in to put it right."""
    (machine.state / "refuses").touch()

    done = machine.separate()

    assert (done.returncode, done.stdout.splitlines()[-1]) == (1, "cannot start pmxcfs in local mode")
    assert (machine.state / "pve-cluster").exists()
    assert machine.files() == sorted(FILES)


def test_a_second_attempt_ends_where_the_first_would_have(machine: Machine) -> None:
    for _ in range(2):
        done = machine.separate()
        assert done.returncode == 0, done
    assert tuple(machine.files()) == STAY


def test_a_name_with_its_domain_is_the_nodes_own(machine: Machine) -> None:
    """Proxmox VE cuts it at the first dot."""
    (machine.state / "name").write_text("pve03.example.com\n")

    assert machine.separate().returncode == 0
    assert tuple(machine.files()) == STAY


def test_a_configuration_that_the_plan_has_not_proven_elsewhere_stops_it_before_anything_stops(
    machine: Machine,
) -> None:
    """So does an unfinished run of before, whose plan has proven nothing."""
    done = machine.separate(elsewhere=())

    assert done.returncode == REFUSED, done
    assert done.stdout.endswith(
        "/etc/pve/nodes/pve01/qemu-server/100.conf was not found on any other node; nothing was removed\n"
    )
    assert machine.files() == sorted(FILES)
    assert not (machine.state / "asked").exists()


def test_one_that_appears_right_before_the_removal_is_kept_and_the_services_run_again(machine: Machine) -> None:
    """pmxcfs had not answered, or got its last changes while it ended."""
    (machine.state / "appears").touch()

    done = machine.separate()

    assert done.returncode == REFUSED, done
    assert machine.files() == sorted((*FILES, "etc/pve/nodes/pve02/lxc/200.conf"))
    assert (machine.state / "pve-cluster").exists()
    assert machine.asked()[-2:] == [
        "start corosync pve-ha-crm pve-ha-lrm pvescheduler",
        "stop pvefleet-reset-guard.timer",
    ]


AGENT_KEYS, CLUSTER_KEYS = "etc/ssh/pvefleet/authorized_keys.root", "etc/pve/priv/authorized_keys"
AGENT = "var/lib/pvefleet/agent"
ALERT_SETTINGS = "var/lib/pvefleet/alerts/settings.json"


def install_keys_and_black_box(machine: Machine) -> None:
    """pve01 has a directory in /etc/pve/nodes. pve02 is only in the nodelist."""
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
        (machine.root / name).parent.mkdir(parents=True, exist_ok=True)
        (machine.root / name).write_text(text)


def authorized(machine: Machine, file: str) -> list[str]:
    return (machine.root / file).read_text().split()[1::3]


def test_reset_removes_the_agents_keys_of_other_members_and_the_black_box(machine: Machine) -> None:
    install_keys_and_black_box(machine)

    assert machine.separate().returncode == 0

    assert authorized(machine, AGENT_KEYS) == ["ADMIN", "KEYpve03"]
    assert [name for name in machine.files() if name.startswith(AGENT)] == [f"{AGENT}/version"]
    assert ALERT_SETTINGS not in machine.files()
    # The key of this login is unknown, and may be a member's.
    assert authorized(machine, CLUSTER_KEYS) == ["ADMIN", "KEYpve01", "KEYpve02", "KEYpve03"]


@pytest.mark.parametrize(
    ("login", "kept"), [("ADMIN", ["ADMIN", "KEYpve03"]), ("KEYpve01", ["ADMIN", "KEYpve01", "KEYpve03"])]
)
def test_reset_removes_the_members_root_keys_except_the_login_key(
    machine: Machine, login: str, kept: list[str]
) -> None:
    install_keys_and_black_box(machine)

    assert machine.separate(login_keys=(login,)).returncode == 0

    assert (authorized(machine, AGENT_KEYS), authorized(machine, CLUSTER_KEYS)) == (kept, kept)
    assert (machine.root / AGENT_KEYS).stat().st_mode & 0o777 == 0o600


def test_a_refused_reset_keeps_the_keys_and_the_black_box(machine: Machine) -> None:
    install_keys_and_black_box(machine)
    before = machine.files()

    assert machine.separate(elsewhere=()).returncode == REFUSED

    assert (machine.files(), len(authorized(machine, AGENT_KEYS))) == (before, 4)


def test_no_word_is_handed_to_systemd_that_it_would_change() -> None:
    with pytest.raises(ValueError, match="systemd would change"):
        detached.start("pve03", "reset", ("/bin/sh", "-c", 'echo "${folder##*/}"'), seconds=1.0)
