"""cluster.changes on the in-memory cluster, whose nodes answer with the real program's output for a directory tree."""

from __future__ import annotations

import hashlib
import time
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.cli.registry import view_of
from pvefleet.cli.views.output import Output
from pvefleet.cli.views.present import present
from pvefleet.core.errors import UsageError
from pvefleet.core.failure import Failure, ObjectKind
from pvefleet.facts.changes.items import ItemKind, Key, Transition, Value, plain_value
from pvefleet.facts.replay import recording
from pvefleet.features.anonymize.poll import anonymize_poll
from pvefleet.features.anonymize.pseudonyms import Pseudonyms
from pvefleet.features.changes.sources.section import CHANGES
from pvefleet.features.changes.suspects import suspects
from pvefleet.features.diagnosis.changes.report import SECTIONS
from pvefleet.features.status.changes_command import cluster_changes
from pvefleet.model.names import NodeNames
from tests.support.fleets import fleet_of
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World
from tests.support.node_tree import DAY, NodeTree

pytestmark = pytest.mark.slow

GUEST = "nodes/pve01/qemu-server/{}.conf"
AUTHKEY, KNOWN_HOSTS, BACKUP_LOGS = "/etc/corosync/authkey", "/etc/ssh/ssh_known_hosts", "/var/log/vzdump"
CLUSTER_LINK = plain_value(["link to /etc/pve/priv/known_hosts"])


@pytest.fixture
def world() -> World:
    return World(3)


@pytest.fixture
def trees(tmp_path: Path) -> dict[str, NodeTree]:
    return {f"pve0{number}": NodeTree(tmp_path, f"pve0{number}", number) for number in (1, 2, 3)}


@pytest.fixture
def printed(world: World, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv("COLUMNS", "80")

    def print_report(output: Output = Output.TABLES, since: str = "") -> str:
        present(cluster_changes(fleet_of(world), since=since), view_of, output=output)
        return capsys.readouterr().out

    return print_report


def answer_from(world: World, trees: dict[str, NodeTree], later: float = 0.0) -> None:
    for name, tree in trees.items():
        world[name].overrides["changes"] = 0, tree.output(later), ""


def task(kind: str, vmid: object, start: float, end: float, user: str = "root@pam") -> str:
    return f"UPID:pve01:00001234:00005678:{int(start):08X}:{kind}:{vmid}:{user}: {int(end):08X}\n"


def edit(name: str, at: float, before: str = "a", after: str = "b", kind: ItemKind = ItemKind.FILE) -> Transition:
    return Transition(Key(kind, name), plain_value(before.split("\n")), plain_value(after.split("\n")), at, at, "agent")


@pytest.mark.parametrize("has_agent", [False, True])
def test_week_of_backups_migrations_snapshots_and_a_reboot_lists_no_change(world, trees, printed, has_agent):
    tree, start = trees["pve01"], time.time()
    for vmid in range(100, 140):
        tree.write_shared(GUEST.format(vmid), "memory: 512\n", age=90 * DAY)
    tree.write_shared("replication.cfg", "local: 100-0\n\ttarget pve02\n\tsource pve01\n", age=90 * DAY)
    if has_agent:
        tree.record()
    for vmid in range(102, 140):
        tree.write_shared(GUEST.format(vmid), "memory: 512\n", age=-DAY - vmid)
    tree.write_shared(GUEST.format(100), None)
    tree.write_shared("nodes/pve02/qemu-server/100.conf", "memory: 512\n", age=-2 * DAY)
    tree.write_shared("replication.cfg", "local: 100-0\n\ttarget pve01\n\tsource pve02\n", age=-2 * DAY)
    tree.write_shared(GUEST.format(101), "memory: 512\nparent: a\n\n[a]\nmemory: 512\n", age=-3 * DAY)
    tree.write_shared("nodes/pve01/lrm_status", "{}", age=-4 * DAY)
    if not has_agent:
        tree.write_shared("priv/authorized_keys", "ssh-rsa AAAA\n", age=-4 * DAY)
    days = (("vzdump", "", 1), ("qmigrate", 100, 2), ("qmsnapshot", 101, 3))
    tasks = "".join(task(kind, vmid, start + day * DAY, start + day * DAY + 600) for kind, vmid, day in days)
    world["pve01"].overrides["guest-action-tasks"] = 0, tasks, ""
    answer_from(world, trees, later=7 * DAY)

    lines = printed().splitlines()

    assert lines[0] == "OK  lab: 3 of 3 nodes, 0 changes and 0 differences found"
    assert len(lines) <= 18
    assert has_agent or "40 guest configurations and 2 files" in " ".join(" ".join(lines).split())


def test_default_period_is_the_time_since_the_last_healthy_state_and_a_week_before(world, printed):
    node = world["pve02"]
    node.recorded_since, node.healthy_at = NOW - 20 * DAY, NOW - 2 * DAY
    node.transitions += [edit(f"/etc/{days}-days", NOW - days * DAY) for days in (1, 8, 10)]

    recent, _, earlier = printed().partition("Changed in the 7 days before")

    assert ("/etc/1-days on pve02: changed" in recent, "8-days" in earlier, "10-days" in earlier) == (True, True, False)
    assert "10-days" in printed(since="2w")
    assert "1-days" not in printed(since="12h")


def test_change_in_the_second_of_the_last_healthy_state_counts_as_after_it(world):
    world["pve01"].healthy_at = NOW - 59.5
    world["pve01"].transitions.append(edit("/etc/pve/storage.cfg", NOW - 60))

    assert [row.is_after_healthy for row in cluster_changes(fleet_of(world)).changes] == [True]


def test_long_report_fits_80_columns_and_only_wide_shows_everything(world, printed):
    for node in world.nodes.values():
        node.transitions += [edit(f"lib{n}", NOW - n, "1.0", "1.1", ItemKind.PACKAGE) for n in range(50)]
        node.transitions += [edit(f"/etc/file{n}", NOW - 100 - n, "x" * 200) for n in range(20)]

    short, wide = printed(), printed(Output.WIDE)

    assert max(map(len, short.splitlines())) <= 80
    assert "50 packages on pve01, pve02, pve03" in short
    assert ("/etc/file19" in short, "--wide shows everything" in short) == (False, True)
    assert (wide.count("/etc/file19"), wide.count("1.0 -> 1.1")) == (3, 150)


def test_changed_setting_is_shown_below_the_heading_of_its_section(world, printed):
    text = "dir: local\n\tpath /var/lib/vz\npbs: vault\n\tserver {}"
    world["pve01"].transitions.append(edit("/etc/pve/storage.cfg", NOW, text.format("old"), text.format("new")))

    assert "        pbs: vault\n      -   server old\n      +   server new\n" in printed()


def test_logs_name_who_changed_or_destroyed_a_guest_but_not_who_backed_it_up(world):
    changes = (edit(vmid, NOW - 60, kind=ItemKind.GUEST) for vmid in ("100", "101"))
    world["pve01"].transitions += changes
    world.override("guest-updates", (0, f"{NOW - 60:.0f} 100 alice@pve\n", ""))
    tasks = task("vzdump", "", NOW - 90, NOW - 30) + task("vzdestroy", 102, NOW - 20, NOW - 10, "bob@pve")
    world["pve02"].overrides["guest-action-tasks"] = 0, tasks, ""

    rows = [(row.name, row.user, row.action, row.is_routine) for row in cluster_changes(fleet_of(world)).changes]

    assert rows == [
        ("102", "bob@pve", "vzdestroy", False),
        ("101", "", "", False),
        ("100", "alice@pve", "update", False),
    ]


def test_two_unhealthy_nodes_are_compared_with_the_healthy_one(world):
    for name, version in (("pve01", "1.0"), ("pve02", "1.1"), ("pve03", "1.1")):
        world[name].items[Key(ItemKind.PACKAGE, "pve-cluster")] = plain_value([version])
    assert [row.node for row in cluster_changes(fleet_of(world)).differences] == ["pve01"]

    world["pve02"].pmxcfs = world["pve03"].pmxcfs = "stopped"

    report = cluster_changes(fleet_of(world))
    assert report.status_problems >= 2
    assert [(row.node, row.siblings) for row in report.differences] == [("pve02", ("pve01",)), ("pve03", ("pve01",))]


def set_up_as_proxmox_does(world: World) -> None:
    """Let pve01 create the cluster and run a backup, and let the other nodes join."""
    for name, node in world.nodes.items():
        node.items[Key(ItemKind.FILE, AUTHKEY)] = Value(
            "key", None, f"{'0400' if name == 'pve01' else '0644'} root:root"
        )
    world["pve01"].items[Key(ItemKind.FILE, KNOWN_HOSTS)] = CLUSTER_LINK
    world["pve01"].items[Key(ItemKind.FILE, BACKUP_LOGS)] = Value("directory", ("directory",), "0755 root:root")


def test_what_proxmox_sets_up_on_the_founding_node_is_no_suspect():
    world = World(3)
    set_up_as_proxmox_does(world)
    states = {node.name: node[CHANGES].value for node in world.facts(CHANGES).nodes}
    failure = Failure(ObjectKind.SERVICE, "corosync", ("pve01",), (f"cannot read {AUTHKEY}",))

    assert suspects(states, failure, ("pve02", "pve03"), NodeNames({}, {})) == []


def test_the_subscriptions_of_two_nodes_are_no_difference():
    world = World(2)
    for name, node in world.nodes.items():
        node.items[Key(ItemKind.FILE, "/etc/subscription")] = Value(f"key of {name}", None, "0640 root:www-data")

    assert cluster_changes(fleet_of(world)).differences == ()


@pytest.mark.parametrize("size", [2, 3])
def test_founding_node_does_not_differ_from_the_nodes_that_joined(size):
    world = World(size)
    set_up_as_proxmox_does(world)

    assert cluster_changes(fleet_of(world)).differences == ()


@pytest.mark.parametrize(
    ("node", "path", "value", "summary"),
    [
        ("pve01", AUTHKEY, Value("other", None, "0400 root:root"), "differs from pve02, pve03"),
        ("pve02", AUTHKEY, Value("other", None, "0644 root:root"), "differs from pve01, pve03"),
        (
            "pve02",
            AUTHKEY,
            Value("key", None, "0666 root:root"),
            "0666 root:root, but 0400 or 0644 root:root on pve01, pve03",
        ),
        (
            "pve02",
            AUTHKEY,
            Value("other", None, "0666 root:root"),
            "0666 root:root, but 0400 or 0644 root:root on pve01, pve03; the content also differs",
        ),
        ("pve01", KNOWN_HOSTS, plain_value(["pve02 ssh-rsa old"]), "does not exist on pve02, pve03"),
        ("pve01", BACKUP_LOGS, Value("file", (), "0755 root:root"), "does not exist on pve02, pve03"),
    ],
)
def test_deviation_from_the_setup_of_proxmox_is_a_difference(world, node, path, value, summary):
    set_up_as_proxmox_does(world)
    world[node].items[Key(ItemKind.FILE, path)] = value

    rows = cluster_changes(fleet_of(world)).differences

    assert [(row.node, row.name, row.summary) for row in rows] == [(node, path, summary)]


def test_known_hosts_link_that_only_one_node_lacks_is_a_difference(world):
    for name in ("pve01", "pve02"):
        world[name].items[Key(ItemKind.FILE, KNOWN_HOSTS)] = CLUSTER_LINK

    assert [(row.node, row.name) for row in cluster_changes(fleet_of(world)).differences] == [("pve03", KNOWN_HOSTS)]


@pytest.mark.parametrize(
    "path",
    [
        "/etc/apt/apt.conf.d/76pveproxy",
        "/etc/subscription",
        "/etc/apt/auth.conf.d/pve.conf",
        "/etc/apt/auth.conf.d/ceph.conf",
    ],
)
def test_file_that_the_daily_update_writes_is_routine_unless_its_content_is_known_to_have_changed(world, path):
    world["pve01"].transitions.append(replace(edit(path, NOW), before=None, origin=""))
    world["pve02"].transitions.append(edit(path, NOW))

    rows = cluster_changes(fleet_of(world)).changes

    assert {row.node: row.is_routine for row in rows} == {"pve01": True, "pve02": False}


def test_merged_entry_shows_when_the_first_of_its_changes_happened(world, printed):
    noon = NOW - NOW % DAY - DAY / 2
    for name, at in (("pve01", noon + 60), ("pve02", noon + 600)):
        world[name].transitions += [edit("/etc/apart", at), edit("/etc/together", noon)]

    text = " ".join(printed().split())

    first = time.strftime("%b %d %H:%M", time.localtime(noon + 60))
    assert f"/etc/apart on pve01, pve02: changed (first at {first})" in text
    assert "/etc/together on pve01, pve02: changed - a" in text


def test_two_nodes_differ_from_each_other_only_once():
    world = World(2)
    world["pve02"].items[Key(ItemKind.PACKAGE, "htop")] = plain_value(["3.4"])

    assert len(cluster_changes(fleet_of(world)).differences) == 1


@pytest.mark.parametrize("hung", [("pmxcfs",), ("mounts",), ("changes",), ("pmxcfs", "mounts", "changes")])
def test_hung_source_costs_one_finding(world, hung):
    world["pve01"].transitions.append(edit("/etc/fstab", NOW))
    world["pve02"].delays |= dict.fromkeys(hung, 1000)

    report = cluster_changes(fleet_of(world))

    assert ([finding.subject for finding in report.findings], report.exit_code) == (["pve02"], 4)
    assert [row.name for row in report.changes] == ["/etc/fstab"]


@pytest.mark.parametrize("since", ["soon", "2d3", "-1h", "2999-01-01"])
def test_invalid_or_future_since_is_a_usage_error(world, since):
    with pytest.raises(UsageError, match="--since"):
        cluster_changes(fleet_of(world), since=since)


def test_recording_replays_the_same_changes_without_secrets_checksums_or_common_files(world, trees, tmp_path):
    tree = trees["pve02"]
    for other in trees.values():
        other.write("/etc/resolv.conf", "search common-line\n")
    for password in ("kiwi", "plum"):
        tree.record()
        tree.write("/etc/ssh/ssh_config", f"Host smith\nProxyCommand {password}\n")
        tree.write_shared("priv/storage/pbs.pw", f"{password}\n")
    answer_from(world, trees)
    fleet, plain = fleet_of(world), tmp_path / "plain"

    live = cluster_changes(replace(fleet, record=plain))
    replayed = cluster_changes(replace(fleet, replay=plain))
    masked = anonymize_poll(world.poll(*SECTIONS), recording.RecordedOptions(), Pseudonyms(b"key"))
    recording.save(masked.raw_facts, tmp_path / "masked")

    assert (replayed.changes, replayed.differences) == (live.changes, live.differences)
    assert ("-ProxyCommand <withheld>", "+ProxyCommand <withheld>") in [row.lines for row in live.changes]
    stored = "".join(file.read_text() for file in plain.glob("*/changes.out"))
    checksums = [hashlib.sha256(text).hexdigest()[:12] for text in (b"plum", b"Host smith\nProxyCommand plum")]
    assert [checksum for checksum in checksums if checksum not in tree.output()] == []
    assert [text for text in ("kiwi", "plum", "common-line", *checksums) if text in stored] == []
    anonymous = "".join(file.read_text() for file in (tmp_path / "masked").glob("*/changes.out"))
    assert (masked.left_out, "smith" in stored, "smith" in anonymous) == (frozenset(), True, False)


def test_change_of_a_withheld_file_shows_its_size_its_access_and_a_command_for_its_metadata(world, trees, printed):
    tree = trees["pve01"]
    tree.write("/etc/restic/my password", "kiwi\n")
    tree.record()
    tree.write("/etc/restic/my password", "a plum\n", mode=0o600)
    answer_from(world, trees)

    screen = " ".join(printed().split())

    assert "/etc/restic/my password on pve01: changed, 5 -> 7 bytes, 0644 " in screen
    assert "to inspect it: stat '/etc/restic/my password'" in screen


def test_recording_drops_a_truncated_answer_with_its_checksums(world, trees, tmp_path):
    world["pve01"].overrides["changes"] = 0, trees["pve01"].output()[:-10], ""

    recording.save(world.poll(*SECTIONS), tmp_path / "cut")

    assert (tmp_path / "cut/pve01/changes.out").read_text() == "<redacted>"
