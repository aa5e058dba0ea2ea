"""Tests for the sources that read guest configurations, run by a real shell on a directory that replaces /etc/pve.

The two online members with the lowest node IDs are the *speakers*: they read the guests of all nodes.
"""

from __future__ import annotations

import json
import os
import subprocess
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.facts.guests import configs as guest_configs
from pvefleet.facts.guests import listing as guests
from pvefleet.facts.guests import marks as guest_marks
from pvefleet.facts.guests.configs import ConfigFiles, GuestFacts
from pvefleet.facts.guests.marks import GuestMarks
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.sources import Answers, Source, compose_script, decode_answers
from tests.support.waiting import HANG_TIMEOUT_SECONDS

NONCE = "0123456789abcdef"
PASSING_PROBE = Source("probe", "true", 2)


@dataclass
class FakeNode:
    """A directory with the contents of a node's /etc/pve and /var/log/pve."""

    root: Path

    @property
    def pve(self) -> Path:
        return self.root / "pve"

    def guest(self, node: str, kind: str, vmid: int, text: str = "name: web\n") -> Path:
        path = self.pve / "nodes" / node / kind / f"{vmid}.conf"
        path.write_text(text)
        return path

    def members(self, **online: int) -> None:
        """Write /etc/pve/.members in the format of pmxcfs."""
        rows = ",\n".join(
            f'  "{name}": {{ "id": {number}, "online": {up}, "ip": "192.0.2.{number}"}}'
            for number, (name, up) in enumerate(online.items(), 1)
        )
        head = f'"cluster": {{ "name": "lab", "version": 3, "nodes": {len(online)}, "quorate": 1 }},\n'
        text = f'{{\n"nodename": "x",\n"version": 3,\n{head}"nodelist": {{\n{rows}\n  }}\n}}\n'
        json.loads(text)
        (self.pve / ".members").write_text(text)

    def set_local_node(self, node: str) -> None:
        (self.pve / "local").unlink(missing_ok=True)
        (self.pve / "local").symlink_to(f"nodes/{node}")

    def answers(self, *sources: Source) -> Answers:
        placed = [
            Source(
                source.name,
                source.shell.replace("/etc/pve", str(self.pve)).replace("/var/log", str(self.root / "log")),
                5,
            )
            for source in sources
        ]
        result = subprocess.run(
            ["/bin/sh", "-s", "--", NONCE],
            input=compose_script(placed, PASSING_PROBE).replace("PATH=", f"PATH={self.root}/bin:", 1).encode(),
            capture_output=True,
            timeout=HANG_TIMEOUT_SECONDS,
            check=True,
        )
        return decode_answers(result.stdout, NONCE)

    def facts(self, *replacements: Source) -> GuestFacts:
        sources = {source.name: source for source in (*guest_configs.SOURCES, *replacements)}
        return guest_configs.parse_guest_facts(self.answers(*sources.values()))

    def files(self, *replacements: Source) -> ConfigFiles:
        found = self.facts(*replacements).files
        assert found.or_none is not None, found.problem
        return found.value


@pytest.fixture
def host(tmp_path: Path) -> FakeNode:
    host = FakeNode(tmp_path)
    for node in ("pve01", "pve02", "pve03", "pve04"):
        for kind in ("qemu-server", "lxc"):
            (host.pve / "nodes" / node / kind).mkdir(parents=True)
    (tmp_path / "log" / "pve" / "tasks").mkdir(parents=True)
    host.guest("pve01", "qemu-server", 100)
    host.guest("pve02", "lxc", 101, "hostname: dns\n")
    host.guest("pve03", "qemu-server", 102)
    host.guest("pve04", "qemu-server", 103)
    host.members(pve01=1, pve02=1, pve03=1, pve04=1)
    return host


def guest_rows(files: ConfigFiles) -> list[tuple[int, str, str]]:
    return sorted((file.vmid, file.node, file.type) for file in files.files)


ALL_GUESTS = [(100, "pve01", "qemu"), (101, "pve02", "lxc"), (102, "pve03", "qemu"), (103, "pve04", "qemu")]


@pytest.mark.parametrize("node", ["pve01", "pve02"])
def test_two_online_members_with_the_lowest_ids_read_the_guest_configs_of_all_nodes(host: FakeNode, node: str) -> None:
    host.set_local_node(node)

    files = host.files()

    assert files.everything
    assert guest_rows(files) == ALL_GUESTS


@pytest.mark.parametrize(("node", "own"), [("pve03", ALL_GUESTS[2]), ("pve04", ALL_GUESTS[3])])
def test_members_with_higher_ids_read_only_their_own_guest_configs(
    host: FakeNode, node: str, own: tuple[int, str, str]
) -> None:
    host.set_local_node(node)

    files = host.files()

    assert not files.everything
    assert guest_rows(files) == [own]


@pytest.fixture
def host_with_vanishing_file(host: FakeNode) -> FakeNode:
    """Return a node on which find reports a file that has just been renamed, as lrm_status.tmp is every 5 seconds."""
    bin_ = host.root / "bin"
    bin_.mkdir()
    (bin_ / "find").write_text(
        """#!/bin/sh
/usr/bin/find "$@"
echo "find: './lrm_status.tmp.41': No such file or directory" >&2
exit 1
"""
    )
    (bin_ / "find").chmod(0o755)
    return host


@pytest.mark.parametrize(
    "source", [guest_configs.SOURCES[0], guest_configs.NO_DUPLICATES_SOURCE, guest_configs.ALL_NODES_SOURCE]
)
def test_guest_sources_tolerate_a_file_that_is_renamed_while_find_runs(
    host_with_vanishing_file: FakeNode, source: Source
) -> None:
    host_with_vanishing_file.set_local_node("pve01")

    assert host_with_vanishing_file.answers(source).by_name[source.name].exit == 0
    here = guests.guests_here(host_with_vanishing_file.answers(*guests.SOURCES)).value
    assert here is not None
    assert [guest.vmid for guest in here.vms] == [100]


def test_next_member_reads_all_guest_configs_if_the_member_with_the_lowest_id_is_offline(host: FakeNode) -> None:
    host.members(pve01=0, pve02=1, pve03=1, pve04=1)
    host.set_local_node("pve03")

    assert guest_rows(host.files()) == ALL_GUESTS


@pytest.mark.slow
def test_readers_of_all_guest_configs_are_chosen_by_numeric_node_id_not_by_file_order(host: FakeNode) -> None:
    (host.pve / ".members").write_text(
        '{\n"nodelist": {\n'
        '  "pve03": { "id": 10, "online": 1, "ip": "192.0.2.1"},\n'
        '  "pve04": { "id": 9, "online": 1},\n'
        '  "pve02": { "id": 2, "online": 1, "ip": "192.0.2.3"}\n  }\n}\n'
    )
    everything = {}
    for node in ("pve02", "pve03", "pve04"):
        host.set_local_node(node)
        everything[node] = host.files().everything

    assert everything == {"pve02": True, "pve03": False, "pve04": True}


@pytest.mark.parametrize("text", ['{\n"nodename": "pve04",\n"version": 3\n}\n', "", "something else\n", None])
def test_node_reads_all_guest_configs_if_the_members_file_lists_no_nodes(host: FakeNode, text: str | None) -> None:
    (host.pve / ".members").unlink()
    if text is not None:
        (host.pve / ".members").write_text(text)
    host.set_local_node("pve04")

    assert guest_rows(host.files()) == ALL_GUESTS


@pytest.mark.parametrize(("node", "indexes"), [("pve01", [0, 2]), ("pve02", [1, 2]), ("pve04", [3])])
def test_no_duplicates_source_limits_designated_readers_to_their_own_and_offline_nodes_guests(
    host: FakeNode, node: str, indexes: list[int]
) -> None:
    host.members(pve01=1, pve02=1, pve03=0, pve04=1)
    host.set_local_node(node)

    assert guest_rows(host.files(guest_configs.NO_DUPLICATES_SOURCE)) == [ALL_GUESTS[index] for index in indexes]


def test_all_nodes_source_reads_every_guest_config_on_any_node(host: FakeNode) -> None:
    host.set_local_node("pve04")

    answers = host.answers(guest_configs.ALL_NODES_SOURCE)
    moved = Answers({"guest-configs": answers.by_name["guest-configs-all"]}, 0.0, 0.0)

    found = guest_configs.parse_guest_facts(moved).files.value
    assert found is not None
    assert guest_rows(found) == ALL_GUESTS


def test_node_with_empty_or_missing_guest_directories_has_no_guest_configs(host: FakeNode) -> None:
    (host.pve / "nodes" / "pve05").mkdir()
    for node in ("pve03", "pve05"):
        host.set_local_node(node)
        for path in host.pve.glob("nodes/pve03/*/*.conf"):
            path.unlink()
        assert guest_rows(host.files()) == []


def test_guest_config_source_fails_if_the_nodes_directory_cannot_be_listed(host: FakeNode) -> None:
    host.set_local_node("pve03")
    (host.pve / "nodes").rename(host.pve / "gone")

    assert host.facts().files.kind is ProblemKind.FAILED


def test_guest_config_source_fails_without_the_etc_pve_local_symlink(host: FakeNode) -> None:
    assert host.facts().files.kind is ProblemKind.FAILED


def test_guest_config_source_ignores_temporary_files_symlinks_and_invalid_vmids(host: FakeNode) -> None:
    host.set_local_node("pve03")
    directory = host.pve / "nodes" / "pve03" / "qemu-server"
    for name in ("102.conf.tmp.4711", "007.conf", "abc.conf", "99.conf", "102.conf~"):
        (directory / name).write_text("name: no\n")
    (directory / "200.conf").symlink_to("102.conf")

    assert guest_rows(host.files()) == [ALL_GUESTS[2]]


def test_unparsable_guest_config_reports_the_line_and_does_not_affect_other_guests(host: FakeNode) -> None:
    host.set_local_node("pve01")
    host.guest("pve01", "qemu-server", 104, "what is this\n")

    files = {file.vmid: file for file in host.files().files}

    assert files[104].conf is None
    assert files[104].problem == "line 1: expected an option, a section or a comment"
    assert files[100].conf is not None


def test_guest_config_that_tar_padded_with_zeros_is_reported_as_replaced_during_the_read(host: FakeNode) -> None:
    host.set_local_node("pve03")
    (host.pve / "nodes/pve03/qemu-server/102.conf").write_bytes(b"name: web\n\0\0\0\0")

    assert host.files().files[0].problem == "the file was replaced while it was being read"


@pytest.mark.parametrize("cut", [1, 20, 200])
def test_truncated_archive_of_guest_configs_is_reported_as_unparsable(host: FakeNode, cut: int) -> None:
    host.set_local_node("pve01")
    answers = host.answers(guest_configs.SOURCES[0])
    complete = answers.by_name["guest-configs"]
    broken = Answers({"guest-configs": replace(complete, stdout=complete.stdout[:-cut])}, 0.0, 0.0)

    assert guest_configs.parse_guest_facts(broken).files.kind is ProblemKind.NOT_UNDERSTOOD


def test_guest_facts_include_pools_and_ha_resources(host: FakeNode) -> None:
    host.set_local_node("pve01")
    (host.pve / "user.cfg").write_text("user:root@pam:1:0:::::\npool:prod:all of it:100,101::\n")
    (host.pve / "ha").mkdir()
    (host.pve / "ha" / "resources.cfg").write_text("vm: 100\n\tstate started\n\nct: 101\n\n")

    facts = host.facts()

    assert [(pool.name, pool.vmids) for pool in facts.pools.value or ()] == [("prod", (100, 101))]
    assert [resource.sid for resource in facts.ha.value or ()] == ["vm:100", "ct:101"]


@pytest.mark.slow
def test_guest_facts_have_no_pools_or_ha_resources_if_none_are_configured(host: FakeNode) -> None:
    host.set_local_node("pve01")
    assert (host.facts().pools.value, host.facts().ha.value) == ((), ())

    (host.pve / "user.cfg").write_text("user:root@pam:1:0:::::\n")
    (host.pve / "ha").mkdir()
    assert (host.facts().pools.value, host.facts().ha.value) == ((), ())


def test_unreadable_user_cfg_and_ha_resources_cfg_are_reported_as_failures(host: FakeNode) -> None:
    host.set_local_node("pve01")
    (host.pve / "user.cfg").symlink_to("nowhere")
    (host.pve / "ha").mkdir()
    (host.pve / "ha" / "resources.cfg").symlink_to("nowhere")

    facts = host.facts()

    assert (facts.pools.kind, facts.ha.kind) == (ProblemKind.FAILED, ProblemKind.FAILED)


def upid(pid: int, start: int, kind: str = "qmsnapshot", vmid: str = "100") -> str:
    return f"UPID:pve01:{pid:08X}:{start:08X}:6B000000:{kind}:{vmid}:root@pam:"


def start_of(pid: int) -> int:
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[19])


def test_guest_facts_list_only_unfinished_tasks_whose_process_is_still_running(host: FakeNode) -> None:
    host.set_local_node("pve01")
    pid, start = os.getpid(), start_of(os.getpid())
    (host.root / "log" / "pve" / "tasks" / "active").write_text(
        f"{upid(pid, start)} 0\n"
        f"{upid(pid, start + 1, vmid='101')} 0\n"
        f"{upid(2**22 + 5, 7, vmid='102')} 0\n"
        f"{upid(pid, start, vmid='103')} 1 6B000001 OK\n"
    )

    tasks = host.facts().tasks

    assert tasks.or_none is not None, tasks.problem
    assert [(task.upid.type, task.upid.id, task.upid.pid) for task in tasks.value] == [("qmsnapshot", "100", pid)]


@pytest.mark.slow
def test_missing_task_directory_means_no_tasks_unless_var_log_is_missing_too(host: FakeNode) -> None:
    host.set_local_node("pve01")
    assert host.facts().tasks.value == ()
    for directory in ("log/pve/tasks", "log/pve"):
        (host.root / directory).rmdir()
        assert host.facts().tasks.value == ()
    (host.root / "log").rmdir()
    assert host.facts().tasks.kind is ProblemKind.FAILED


def test_malformed_upid_in_the_active_task_file_is_reported_as_a_failure(host: FakeNode) -> None:
    host.set_local_node("pve01")
    (host.root / "log" / "pve" / "tasks" / "active").write_text("UPID:pve01:nonsense\n")

    assert host.facts().tasks.kind is ProblemKind.FAILED


MIXED = """\
#lock: not this one
name: web01
lock: snapshot
description: [not a section] name: neither
parent: first

[first]
name: before
snapstate: prepare
"""


def summarize_marks(marks: GuestMarks) -> dict[tuple[str, int], object]:
    """Return the lock, template flag, parent and snapshots of each guest, which steps poll while they wait."""
    return {
        (guest.type, guest.vmid): guest.conf
        and (
            [guest.conf.get(key) for key in ("lock", "template", "parent")],
            [(snapshot.name, snapshot.snapstate, snapshot.vmstate) for snapshot in guest.conf.snapshots],
        )
        for guest in marks.guests.value or ()
    }


@pytest.mark.parametrize("node", ["pve01", "pve03", "pve04"])
def test_locks_and_snapshots_from_full_guest_configs_match_those_from_the_dedicated_sources(
    host: FakeNode, node: str
) -> None:
    """pve01 is a speaker, pve03 reads only its own guests, and pve04 has no guests."""
    (host.pve / "nodes/pve04/qemu-server/103.conf").unlink()
    for owner in ("pve01", "pve03"):
        host.guest(owner, "qemu-server", 200, MIXED)
        host.guest(owner, "lxc", 300, "hostname: dns\nmp0: tank:subvol-300-disk-1,mp=/name: x\nlock: backup")
        host.guest(owner, "qemu-server", 400, "")
        host.guest(owner, "qemu-server", 500, f"{MIXED}what is this\n")
        (host.pve / "nodes" / owner / "qemu-server" / "200.conf.tmp.77").write_text("name: half\n")
    host.set_local_node(node)

    dedicated = host.answers(*guest_marks.SOURCES, *guests.SOURCES)
    complete = host.answers(*guest_configs.SOURCES, guests.SOURCES[0])

    marked, here = guest_marks.parse_guest_marks(dedicated).guests.value, guests.guests_here(dedicated).value
    assert marked is not None
    assert here is not None
    assert summarize_marks(guest_marks.parse_guest_marks(complete)) == summarize_marks(
        guest_marks.parse_guest_marks(dedicated)
    )
    assert guests.guests_here(complete).value == here


def test_guest_locks_are_unknown_if_a_config_was_replaced_while_it_was_read(host: FakeNode) -> None:
    """The missing lines could contain a lock, so the guest would wrongly appear to be unlocked."""
    host.guest("pve01", "qemu-server", 100, "name: web\n\0\0\0\0")
    host.set_local_node("pve01")

    answers = host.answers(*guest_configs.SOURCES)

    assert guest_marks.parse_guest_marks(answers).guests.or_none is None
