"""No secret in a node's files reaches its report about changes, or the agent's record."""

from __future__ import annotations

import gzip
import json
import shutil
from pathlib import Path

import pytest

from pvefleet.facts.agent.black_box import CHANGE_RECORD
from pvefleet.facts.changes.file_content import file_value
from pvefleet.features.changes.sources import journal_on_node
from tests.support.node_tree import NodeTree
from tests.support.random_secrets import CT_FIELDS, KNOWN_FILES, SNAPSHOT, VM_FIELDS, Secrets

RECORD = f"{CHANGE_RECORD}/changes.json.gz"
RELEASED_RECORD = Path(__file__).parents[3] / "fixtures/released/ebd42241/node" / CHANGE_RECORD.lstrip("/")
SECRET = "madeup7x"
HOST_FILES = {
    "/etc/restic/password": "{}\n",
    "/etc/pve/pbs-pass.txt": "{}\n",
    "/etc/apcupsd/apcupsd.conf": "DEVICE 192.0.2.5:apc:{}\n",
    "/etc/systemd/system/fans.service": "ExecStart=/usr/bin/ipmitool -H bmc.example.net -U root -P {} sdr\n",
    "/etc/default/notify": 'WEBHOOK_URL="https://chat.example.net/hooks/{}"\n',
    "/etc/prometheus/pve.yml": "default:\n  password:\n    {}\n",
}


@pytest.mark.parametrize("path", HOST_FILES)
def test_file_of_an_unknown_format_has_only_a_checksum_and_a_size(path: str):
    data = HOST_FILES[path].format(SECRET).encode()

    value = file_value(path, data)

    assert (value.lines, value.size) == (None, len(data))
    assert value.checksum != file_value(path, HOST_FILES[path].format("madeup8x").encode()).checksum


def plant(node: NodeTree, secrets: Secrets, names: list[str]) -> None:
    files = {name: secrets.content() for name in names}
    files |= {name: secrets.fill(layout) for name, layout in KNOWN_FILES.items()}
    files["/etc/pve/nodes/pve01/qemu-server/100.conf"] = secrets.fill(VM_FIELDS + SNAPSHOT.format(name="old"))
    files["/etc/pve/nodes/pve01/lxc/101.conf"] = secrets.fill(CT_FIELDS)
    files["/proc/cmdline"] = secrets.fill("ro rd.iscsi.pw={} {}\n")
    files["/proc/mounts"] = secrets.fill("/dev/sda1 / ext4 rw 0 0\nftp://ann:{}@nas/ /mnt/ftp fuse rw 0 0\n")
    for name, text in files.items():
        if name.startswith("/etc/pve/"):
            node.write_shared(name.removeprefix("/etc/pve/"), text)
        else:
            node.write(name, text, secrets.mode())


@pytest.mark.parametrize("round_number", range(3))
def test_changed_secrets_are_reported_without_their_values(tmp_path: Path, request, round_number: int):
    node, secrets = NodeTree(tmp_path), Secrets((request.config.option.sample_seed, round_number))
    names = secrets.file_names(25)
    for later in (0, 60):
        plant(node, secrets, names)
        node.record(later=later)

    changed = {change.key.name for change in node.state(120).transitions if change.origin}

    assert changed >= {"100", "101", "command line", "/mnt/ftp", "/etc/fstab", "/etc/pve/storage.cfg"}
    # Checksums are what the node compares, and they stay in memory or on the node.
    assert secrets.found_in(node.output(120), with_checksums=False) == []
    assert secrets.found_in(node.path(RECORD).read_bytes(), with_checksums=False) == []


def test_agent_removes_the_secrets_from_a_released_record_and_keeps_the_rest(tmp_path: Path):
    node = NodeTree(tmp_path)
    shutil.copytree(RELEASED_RECORD, node.path(CHANGE_RECORD))
    old = json.loads(gzip.decompress(node.path(RECORD).read_bytes()))
    assert SECRET in str(old["items"])
    assert SECRET in str(old["history"])

    journal_on_node.record(node.root, old["written_at"] + 1, is_healthy=False)

    new = json.loads(gzip.decompress(node.path(RECORD).read_bytes()))
    assert SECRET not in str(new)
    assert (new["format"], new["since"]) == (2, old["since"])
    kept = new["history"][: len(old["history"])]
    for (*old_event, old_value), (*event, value) in zip(old["history"], kept, strict=True):
        assert event == old_event
        assert (value and [value[0], *value[2:4]]) == (old_value and [old_value[0], *old_value[2:]])
    lines = [line for *_, value in kept if value for line in value[1] or ()]
    assert len({line for line in lines if line.startswith("memory: ")}) > 1


def test_unchanged_record_of_format_1_is_written_again_without_inventing_a_change(tmp_path: Path):
    node = NodeTree(tmp_path)
    node.write("/etc/restic/password", f"{SECRET}\n")
    node.record(later=60)
    stored = json.loads(gzip.decompress(node.path(RECORD).read_bytes()))
    for _, name, value in stored["items"]:
        value[1:] = [[SECRET] if name == "/etc/restic/password" else value[1], *value[2:4]]
    node.path(RECORD).write_bytes(gzip.compress(json.dumps(stored | {"format": 1}).encode()))
    assert SECRET not in node.output(90)

    node.record(later=120)

    assert SECRET.encode() not in gzip.decompress(node.path(RECORD).read_bytes())
    assert node.state(180).transitions == ()
