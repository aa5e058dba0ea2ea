"""An in-memory cluster for joins. ``pvecm add`` follows the captured steps, and can be interrupted after each."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from pvefleet.core.node import CommandResult
from tests.support.corosync_texts import read_conf
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World
from tests.support.member_stage import MemberStage
from tests.support.stage import Stage

UPID = "UPID:{}:000001D2:0009FD5B:6B01211B:clusterjoin::root@pam:"

# The shim only records the unit's command. The effects follow as simulated time passes.
_SYSTEMD_RUN = """\
#!/bin/sh
while [ "$1" != pvecm ]; do [ ! -p "$1" ] || input=$1; shift; done
if [ -p "$input" ]; then cat "$input" >/dev/null 2>&1 & fi
echo "$*" >>"$STAGE_ASKED"
"""

# After a restart of corosync, all expected nodes are present.
_SYSTEMCTL = """\
#!/bin/sh
[ "$1" != restart ] || { echo "systemctl $*" >>"$STAGE_ASKED"; cp "$pve/expected" "$pve/present"; }
"""

_SSH = """\
#!/bin/sh
node=$STAGE_NODE
case $* in
*"root@10."*" true") [ -e "$node/trusted" ] || { echo "Host key verification failed." >&2; exit 255; } ;;
*corosync.conf) grep -q "AAAAhost" "$node/ssh/known_hosts" || exit 255
  cat "$node/../../pve/corosync.conf" ;;
esac
"""


_STANDALONE_ANSWERS = {
    "authkey": (1, "", "No such file or directory"),
    "vmlist": (0, '{"version": 1, "ids": {}}\n', ""),
}
"""The source output of a node that has no cluster files."""


@dataclass
class Task:
    """A detached task on one node."""

    name: str = "join"
    last_output: str = "copy corosync auth key"
    status: str = ""
    runs: bool = True


@dataclass
class JoinStage(MemberStage):
    """An in-memory cluster with nodes that have not joined yet.

    Attributes:
        interruptions: how the next join of each node fails. With ``refused``, the task reports an error. With
            ``request``, the cluster lists the node, but the node has no configuration. With ``quorum``, the task is
            killed while it waits for quorum. With ``outdated``, the cluster's configuration changes during the join.
            With ``dies``, the node loses power as soon as it is listed.
        tasks: the task of each node that has started a join.
        certified: the nodes that have a certificate from the cluster CA.
    """

    interruptions: dict[str, str] = field(default_factory=dict)
    tasks: dict[str, Task] = field(default_factory=dict)
    certified: set[str] = field(default_factory=set)

    def __post_init__(self) -> None:
        """Write the shims and the authorized_keys files."""
        MemberStage.__post_init__(self)
        shims = self.root / "shims"
        (shims / "pvecm").rename(shims / "pvecm-delnode")
        systemctl = (shims / "systemctl").read_text().partition("\n")[2]
        texts = {"systemd-run": _SYSTEMD_RUN, "ssh": _SSH, "sleep": "#!/bin/sh\n"}
        texts["corosync-qdevice-net-certutil"] = "#!/bin/sh\n"
        texts["systemctl"] = _SYSTEMCTL.replace("$pve", str(self.record.parent)) + systemctl
        texts["pvecm"] = (
            '#!/bin/sh\ncase $1 in delnode | qdevice) exec "${0%/*}/pvecm-delnode" "$@" ;; esac\n'
            'echo "pvecm $*" >>"$STAGE_ASKED"\n'
        )
        for name, text in texts.items():
            (shims / name).write_text(text)
            (shims / name).chmod(0o755)
        self.certified |= {node.name for node in self.world.nodelist}
        self.logins = tuple((name, "") for name in self.world.nodes)
        self.keys.write_text("ssh-rsa AAAAuser1 root@pve01\n")
        for name in self.world.standalone_nodes:
            self.standalone_authorized_keys(name).parent.mkdir()
            self.standalone_authorized_keys(name).write_text("ssh-ed25519 AAAAours me@here\n")
        self.update_world(())

    def standalone_authorized_keys(self, name: str) -> Path:
        """Return the authorized_keys file of a node that is not in a cluster."""
        return self.node(name) / "ssh" / "authorized_keys"

    def local(self, name: str, text: str) -> str:
        """Also redirect /root/.ssh to the node's stand-in."""
        return MemberStage.local(self, name, text).replace("/root/.ssh", str(self.node(name) / "ssh"))

    def run_script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Run a script on a node, after updating the node's active units and whether the cluster trusts its key."""
        node, world = self.node(name), self.world
        units = node / "units"
        units.mkdir(exist_ok=True)
        for unit, is_active in {
            "corosync": world[name].corosync == "running",
            "pvefleet-task-join": name in self.tasks and self.tasks[name].runs,
        }.items():
            (units / unit).touch() if is_active else (units / unit).unlink(missing_ok=True)
        trusted = f"AAAAuser{world[name].nodeid} " in self.keys.read_text()
        (node / "trusted").touch() if trusted else (node / "trusted").unlink(missing_ok=True)
        result = MemberStage.run_script(self, name, argv, text)
        conf = read_conf(self.record.read_text())
        listed = {member.name for member in conf.nodes}
        world.standalone_nodes = {node_name for node_name in world.nodes if node_name not in listed}
        world.device = world.device if conf.qdevice else None
        self.update_world(())
        return result

    def update_world(self, fallbacks: Collection[str] | None = None) -> None:
        """Update the cluster model from the files, the tasks and the SSH keys."""
        MemberStage.update_world(self, fallbacks)
        for name, node in self.world.nodes.items():
            has_conf = self.own(name).exists()
            keys = self.keys if has_conf else self.standalone_authorized_keys(name)
            accepted = keys.read_text() if keys.exists() else ""
            public_keys = (
                f"user ssh-rsa AAAAuser{node.nodeid} root@{name}\nhost ssh-ed25519 AAAAhost{node.nodeid} root@{name}\n"
            )
            accepts = "".join(f"accepts {line}\n" for line in accepted.splitlines())
            node.overrides["ssh-keys"] = (0, public_keys + accepts, "")
            if has_conf and name not in self.certified:
                node.overrides["api-fingerprint"] = (1, "", "Can't open /etc/pve/local/pve-ssl.pem: No such file")
            else:
                node.overrides.pop("api-fingerprint", None)
            for source, text in _STANDALONE_ANSWERS.items():
                # The nodelist may contain a node that has no cluster files yet.
                if not has_conf and name not in self.world.standalone_nodes:
                    node.overrides[source] = text
                else:
                    node.overrides.pop(source, None)
            if name in self.tasks:
                node.overrides["detached-tasks"] = (0, self._task(name), "")

    def _task(self, name: str) -> str:
        task = self.tasks[name]
        state = "unit active" if task.runs else "unit inactive\nexit 0"
        end = f"said TASK {task.status}\n" if task.status else ""
        return f"task {task.name}\n{state}\nupid {UPID.format(name)}\nsaid {task.last_output}\n{end}"

    def end_task(self, name: str, status: str) -> None:
        """End the task of a node with *status*."""
        self.tasks[name].runs, self.tasks[name].status = False, status
        self.update_world(())

    def add_to_nodelist(self, name: str, last_output: str = "stopping pve-cluster service") -> None:
        """Add the node to the cluster's nodelist."""
        self.world.standalone_nodes.discard(name)
        assert self.world.expected is not None
        self.world.expected += 1
        self.tasks[name].last_output = last_output
        self.rewrite()

    def rewrite(self, *, but: str = "") -> None:
        """Write a new version of corosync.conf from the cluster model, and give it to every member except *but*."""
        version = read_conf(self.record.read_text()).config_version + 1
        text = self.world.generate_conf(version)
        self.record.write_text(text)
        for member in self.world.nodelist:
            if member.name != but and self.own(member.name).exists():
                self.own(member.name).write_text(text)
        self._reloaded(version, read_conf(text))


def apply_join_command(stage: Stage, name: str, argv: list[str]) -> None:
    """Apply the effects of ``pvecm add``, ``updatecerts``, ``qdevice setup`` and a corosync restart."""
    assert isinstance(stage, JoinStage)
    world, node = stage.world, stage.world[name]
    if argv[:2] == ["pvecm", "updatecerts"]:
        stage.certified.add(name)
    if argv[:3] == ["systemctl", "restart", "corosync"]:
        start_corosync(stage, name)
    if argv[:3] == ["pvecm", "qdevice", "setup"]:
        stage.tasks[name] = Task("qdevice", "")
        stage.call_later(4.0, lambda: finish_qdevice_setup(stage, name))
    if argv[:2] != ["pvecm", "add"]:
        return
    interruption = stage.interruptions.pop(name, "")
    stage.tasks[name] = Task()

    def after(seconds: float, action: Callable[[], object]) -> None:
        """Schedule *action*, which is skipped if the node has lost power by then."""
        stage.call_later(seconds, lambda: action() if node.unreachable is None else None)

    def receive_conf() -> None:
        stage.own(name).write_text(stage.record.read_text())
        node.corosync, node.pmxcfs = "stopped", "read-only"
        stage.tasks[name].last_output = "waiting for quorum..."
        stage.update_world(())

    def finish_join() -> None:
        stage.certified.add(name)
        stage.end_task(name, "OK")

    if interruption == "refused":
        after(1.0, lambda: stage.end_task(name, "ERROR: 401 authentication failure"))
        return
    after(1.0, lambda: stage.add_to_nodelist(name))
    if interruption == "dies":
        after(1.1, lambda: world.kill(name))
    elif interruption == "request":
        after(1.1, lambda: stage.end_task(name, ""))
    else:
        after(3.0, receive_conf)
        if interruption == "outdated":
            after(3.1, lambda: stage.rewrite(but=name))
            return
        after(5.0, lambda: start_corosync(stage, name))
        if interruption == "quorum":
            after(3.1, lambda: stage.end_task(name, ""))
        else:
            after(9.0, finish_join)


def finish_qdevice_setup(stage: JoinStage, name: str) -> None:
    """Finish the QDevice setup, after which the QDevice votes on every node."""
    stage.world.device = QDeviceModel()
    assert stage.world.expected is not None
    stage.world.expected += 1
    stage.rewrite()
    stage.end_task(name, "OK")


def start_corosync(stage: JoinStage, name: str) -> None:
    """Start corosync with the node's local configuration. pmxcfs becomes writable 2 seconds later."""
    node = stage.world[name]
    node.corosync = "running"
    node.config_version = read_conf(stage.own(name).read_text()).config_version
    stage.world.ring += 4
    stage.update_world(())
    stage.call_later(2.0, lambda: setattr(node, "pmxcfs", "running"))


def make_join_stage(
    directory: Path, members: int, *newcomers: str, device: bool = False, **breaks_off: str
) -> JoinStage:
    """Return a cluster of *members* nodes, optionally with a QDevice, and the standalone nodes *newcomers*."""
    world = World(members)
    world.device = QDeviceModel() if device else None
    for name in newcomers:
        world.add_standalone_node(name)
    return JoinStage(directory, world, apply_join_command, interruptions=breaks_off)
