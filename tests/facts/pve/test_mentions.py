"""Tests for the source that finds the configuration lines that mention a node, run on a stand-in for /etc/pve."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.pve import mentions
from pvefleet.facts.pve.mentions import Mention, Mentions
from pvefleet.facts.sources import Answer, Answers
from tests.support.waiting import HANG_TIMEOUT_SECONDS

KEY = "AAAAB3NzaC1yc2E"


def answers(source: str, exit_: int, out: bytes) -> Answers:
    return Answers({source: Answer(exit_, out, b"")}, 0.0, 0.0)


@pytest.fixture
def pve(tmp_path: Path) -> Path:
    """Return an /etc/pve with two node directories, of which pve04 is no longer in the nodelist."""
    for name in ("pve01", "pve04"):
        (tmp_path / "nodes" / name).mkdir(parents=True)
    for name in ("ha", "priv", "sdn"):
        (tmp_path / name).mkdir()
    (tmp_path / "corosync.conf").write_text("nodelist {\n  node {\n    name: pve01\n  }\n}\n")
    return tmp_path


def read_mentions(pve: Path) -> Mentions:
    shell = mentions.SOURCES[0].shell.replace("/etc/pve", str(pve))
    result = subprocess.run(["/bin/sh", "-c", shell], capture_output=True, timeout=HANG_TIMEOUT_SECONDS, check=False)
    assert KEY.encode() not in result.stdout
    parsed = mentions.parse_mentions(answers("mentions", result.returncode, result.stdout)).references
    assert parsed.or_none is not None, parsed.problem
    return parsed.value


def test_config_lines_that_mention_a_node_are_returned_with_their_file_and_section(pve: Path) -> None:
    (pve / "storage.cfg").write_text("dir: local\n\tpath /x\n\nnfs: backup\n\tserver pve04-nas\n\tnodes pve01,pve04\n")
    (pve / "ha/rules.cfg").write_text("node-affinity: web\n\tnodes pve04:2\n\tresources vm:100\n")
    (pve / "ceph.conf").write_text("[global]\n\tfsid = 1\n\n[mon.pve04]\n\tpublic_addr = 10.0.0.4\n")
    (pve / "priv/authorized_keys").write_text(f"ssh-rsa {KEY} root@pve04\nssh-ed25519 {KEY} me@office\n")
    (pve / "priv/known_hosts").write_text(f"pve04,10.0.0.4 ssh-rsa {KEY}\n10.0.0.9 ssh-rsa {KEY}\n")

    found = read_mentions(pve)

    assert found.directories == ("pve01", "pve04")
    assert [line for line in found.lines if line.names_node("pve04")] == [
        Mention("storage.cfg", "nfs: backup", "nodes pve01,pve04"),
        Mention("ha/rules.cfg", "node-affinity: web", "nodes pve04:2"),
        Mention("ceph.conf", "[mon.pve04]", "[mon.pve04]"),
        Mention("priv/authorized_keys", "", "root@pve04"),
        Mention("priv/known_hosts", "", "pve04,10.0.0.4"),
    ]


def test_node_mentions_are_found_in_cluster_host_and_guest_firewall_files(pve: Path) -> None:
    """Unlike the options in other files, firewall rules are not indented."""
    (pve / "firewall").mkdir()
    (pve / "firewall/cluster.fw").write_text("[ALIASES]\n\npve04 10.0.0.4\n\n[RULES]\n\nIN ACCEPT -source dc/pve04\n")
    (pve / "firewall/100.fw").write_text("[RULES]\n\nIN SSH(ACCEPT) -source dc/pve04 -log nolog\n")
    (pve / "nodes/pve01/host.fw").write_text("[OPTIONS]\n\nenable: 1\n\n[RULES]\n\nIN DROP -source dc/pve04\n")

    assert read_mentions(pve).lines == (
        Mention("nodes/pve01/host.fw", "[RULES]", "line 7 names pve04"),
        Mention("firewall/100.fw", "[RULES]", "line 3 names pve04"),
        Mention("firewall/cluster.fw", "[ALIASES]", "line 3 names pve04"),
        Mention("firewall/cluster.fw", "[RULES]", "line 7 names pve04"),
    )


def test_free_text_that_names_a_node_does_not_leave_the_node(pve: Path) -> None:
    (pve / "notifications.cfg").write_text("webhook: chat\n\turl https://example.test/pve04/kiwi\n")
    (pve / "user.cfg").write_text("user:ann@pve:1:0::::kiwi:\npool:a:kiwi for pve04:::\n")
    (pve / "datacenter.cfg").write_text("description: kiwi\n# pve04 has kiwi\n")
    (pve / "priv/authorized_keys").write_text(f"ssh-rsa {KEY} kiwi@pve04\n")

    assert read_mentions(pve).lines == (
        Mention("datacenter.cfg", "", "line 2 names pve04"),
        Mention("notifications.cfg", "webhook: chat", "line 2 names pve04"),
        Mention("user.cfg", "", "line 2 names pve04"),
        Mention("priv/authorized_keys", "", "line 1 names pve04"),
    )


def test_node_mention_does_not_match_a_part_of_a_longer_node_name() -> None:
    line = Mention("storage.cfg", "nfs: backup", "nodes pve01,pve010,a-pve02")
    assert [name for name in ("pve01", "pve010", "pve02", "pve", "a-pve02") if line.names_node(name)] == [
        "pve01",
        "pve010",
        "a-pve02",
    ]


def test_cluster_with_only_corosync_conf_has_no_node_mentions(pve: Path) -> None:
    assert read_mentions(pve) == Mentions(("pve01", "pve04"), ())


def test_unexpected_line_in_the_mentions_output_is_reported_as_unparsable() -> None:
    parsed = mentions.parse_mentions(answers("mentions", 0, b"folder pve01\nwhatever\n"))

    assert parsed.references.kind is ProblemKind.NOT_UNDERSTOOD


def test_ceph_services_of_a_node_are_parsed_from_their_data_directories() -> None:
    parsed = mentions.parse_mentions(answers("ceph-services", 0, b"mon/ceph-pve04\nosd/ceph-3\n"))

    assert parsed.ceph_services.value == ("mon/ceph-pve04", "osd/ceph-3")
