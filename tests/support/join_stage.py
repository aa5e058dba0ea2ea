"""A stage on which nodes join: ``pvecm add`` takes the steps that captures show, and can break off after each."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from pvefleet.core.node import CommandResult
from tests.support.corosync_world import read_conf
from tests.support.device import Device
from tests.support.member_stage import MemberStage
from tests.support.stage import Stage
from tests.support.world import World

UPID = "UPID:{}:000001D2:0009FD5B:6B01211B:clusterjoin::root@pam:"

# What the unit would run is only noted, and happens as time goes by.
_SYSTEMD_RUN = """\
#!/bin/sh
while [ "$1" != pvecm ]; do [ ! -p "$1" ] || input=$1; shift; done
if [ -p "$input" ]; then cat "$input" >/dev/null 2>&1 & fi
echo "$*" >>"$STAGE_ASKED"
"""

# With a restarted corosync everybody is present.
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


_NOTHING = {"authkey": (1, "", "No such file or directory"), "vmlist": (0, '{"version": 1, "ids": {}}\n', "")}
"""What a node says that has nothing of a cluster."""


@dataclass
class Task:
    """What runs detached on one node."""

    name: str = "join"
    said: str = "copy corosync auth key"
    status: str = ""
    runs: bool = True


@dataclass
class JoinStage(MemberStage):
    """Nodes that are still to join.

    Attributes:
        breaks_off: node to the moment at which its next join ends by itself: ``refused`` (the task says no),
            ``request`` (the cluster lists it, it knows nothing), ``quorum`` (killed while it waits), ``outdated`` (the
            cluster's configuration changed meanwhile), ``dies`` (its power goes as soon as it is listed).
        tasks: the join on each node that ever began one.
        certified: nodes with a certificate of the cluster's.
    """

    breaks_off: dict[str, str] = field(default_factory=dict)
    tasks: dict[str, Task] = field(default_factory=dict)
    certified: set[str] = field(default_factory=set)

    def __post_init__(self) -> None:
        """Write the commands, and who accepts whose key."""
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
        self.certified |= {node.name for node in self.world.inside}
        self.logins = tuple((name, "") for name in self.world.nodes)
        self.keys.write_text("ssh-rsa AAAAuser1 root@pve01\n")
        for name in self.world.alone:
            self.own_keys(name).parent.mkdir()
            self.own_keys(name).write_text("ssh-ed25519 AAAAours me@here\n")
        self.mirror(())

    def own_keys(self, name: str) -> Path:
        """Return whose keys a node accepts that is in no cluster."""
        return self.node(name) / "ssh" / "authorized_keys"

    def local(self, name: str, text: str) -> str:
        """Return shell text with a node's paths in the place of the genuine ones."""
        return MemberStage.local(self, name, text).replace("/root/.ssh", str(self.node(name) / "ssh"))

    def run_script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Run a script on a node whose systemd knows what runs, and whose root knows whom it trusts."""
        node, world = self.node(name), self.world
        units = node / "units"
        units.mkdir(exist_ok=True)
        for unit, runs in {
            "corosync": world[name].corosync == "running",
            "pvefleet-task-join": name in self.tasks and self.tasks[name].runs,
        }.items():
            (units / unit).touch() if runs else (units / unit).unlink(missing_ok=True)
        trusted = f"AAAAuser{world[name].nodeid} " in self.keys.read_text()
        (node / "trusted").touch() if trusted else (node / "trusted").unlink(missing_ok=True)
        result = MemberStage.run_script(self, name, argv, text)
        conf = read_conf(self.record.read_text())
        listed = {one.name for one in conf.nodes}
        world.alone = {one for one in world.nodes if one not in listed}
        world.device = world.device if conf.qdevice else None
        self.mirror(())
        return result

    def mirror(self, fallbacks: Collection[str] | None = None) -> None:
        """Let the world say what stands in the files, which tasks there are, and who is known by which key."""
        MemberStage.mirror(self, fallbacks)
        for name, node in self.world.nodes.items():
            inside = self.own(name).exists()
            keys = self.keys if inside else self.own_keys(name)
            accepted = keys.read_text() if keys.exists() else ""
            own = (
                f"user ssh-rsa AAAAuser{node.nodeid} root@{name}\nhost ssh-ed25519 AAAAhost{node.nodeid} root@{name}\n"
            )
            accepts = "".join(f"accepts {line}\n" for line in accepted.splitlines())
            node.overrides["ssh-keys"] = (0, own + accepts, "")
            if inside and name not in self.certified:
                node.overrides["api-fingerprint"] = (1, "", "Can't open /etc/pve/local/pve-ssl.pem: No such file")
            else:
                node.overrides.pop("api-fingerprint", None)
            for source, text in _NOTHING.items():
                # The nodelist may have a node that has nothing of the cluster yet.
                if not inside and name not in self.world.alone:
                    node.overrides[source] = text
                else:
                    node.overrides.pop(source, None)
            if name in self.tasks:
                node.overrides["detached-tasks"] = (0, self._task(name), "")

    def _task(self, name: str) -> str:
        task = self.tasks[name]
        state = "unit active" if task.runs else "unit inactive\nexit 0"
        end = f"said TASK {task.status}\n" if task.status else ""
        return f"task {task.name}\n{state}\nupid {UPID.format(name)}\nsaid {task.said}\n{end}"

    def end_task(self, name: str, status: str) -> None:
        """The join's task is over."""
        self.tasks[name].runs, self.tasks[name].status = False, status
        self.mirror(())

    def take_in(self, name: str, said: str = "stopping pve-cluster service") -> None:
        """The cluster's nodelist has the node."""
        self.world.alone.discard(name)
        assert self.world.expected is not None
        self.world.expected += 1
        self.tasks[name].said = said
        self.rewrite()

    def rewrite(self, *, but: str = "") -> None:
        """The cluster's configuration is what the world is, in a new version that everybody gets, but for one node."""
        version = read_conf(self.record.read_text()).config_version + 1
        text = self.world._conf(version)
        self.record.write_text(text)
        for one in self.world.inside:
            if one.name != but and self.own(one.name).exists():
                self.own(one.name).write_text(text)
        self._reloaded(version, read_conf(text))


def joins(stage: Stage, name: str, argv: list[str]) -> None:
    """What commands do to the world: the steps of ``pvecm add``, restarts of corosync, certificates."""
    assert isinstance(stage, JoinStage)
    world, node = stage.world, stage.world[name]
    if argv[:2] == ["pvecm", "updatecerts"]:
        stage.certified.add(name)
    if argv[:3] == ["systemctl", "restart", "corosync"]:
        up(stage, name)
    if argv[:3] == ["pvecm", "qdevice", "setup"]:
        stage.tasks[name] = Task("qdevice", "")
        stage.later(4.0, lambda: device_is_back(stage, name))
    if argv[:2] != ["pvecm", "add"]:
        return
    how = stage.breaks_off.pop(name, "")
    stage.tasks[name] = Task()

    def after(seconds: float, what: Callable[[], object]) -> None:
        """A node without power does nothing more."""
        stage.later(seconds, lambda: what() if node.unreachable is None else None)

    def configured() -> None:
        stage.own(name).write_text(stage.record.read_text())
        node.corosync, node.pmxcfs = "stopped", "read-only"
        stage.tasks[name].said = "waiting for quorum..."
        stage.mirror(())

    def over() -> None:
        stage.certified.add(name)
        stage.end_task(name, "OK")

    if how == "refused":
        after(1.0, lambda: stage.end_task(name, "ERROR: 401 authentication failure"))
        return
    after(1.0, lambda: stage.take_in(name))
    if how == "dies":
        after(1.1, lambda: world.kill(name))
    elif how == "request":
        after(1.1, lambda: stage.end_task(name, ""))
    else:
        after(3.0, configured)
        if how == "outdated":
            after(3.1, lambda: stage.rewrite(but=name))
            return
        after(5.0, lambda: up(stage, name))
        if how == "quorum":
            after(3.1, lambda: stage.end_task(name, ""))
        else:
            after(9.0, over)


def device_is_back(stage: JoinStage, name: str) -> None:
    """The QDevice is set up, and votes on every node."""
    stage.world.device = Device()
    assert stage.world.expected is not None
    stage.world.expected += 1
    stage.rewrite()
    stage.end_task(name, "OK")


def up(stage: JoinStage, name: str) -> None:
    """Corosync runs with what the node has in its file; pmxcfs writes 2 s later."""
    node = stage.world[name]
    node.corosync = "running"
    node.config_version = read_conf(stage.own(name).read_text()).config_version
    stage.world.ring += 4
    stage.mirror(())
    stage.later(2.0, lambda: setattr(node, "pmxcfs", "running"))


def staged(folder: Path, members: int, *newcomers: str, device: bool = False, **breaks_off: str) -> JoinStage:
    """Return a cluster of so many members, with a QDevice or without, and nodes that are still to join it."""
    world = World(members)
    world.device = Device() if device else None
    for name in newcomers:
        world.newcomer(name)
    return JoinStage(folder, world, joins, breaks_off=breaks_off)
