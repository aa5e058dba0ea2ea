"""Tests for the sources that inspect a node before it joins a cluster, run on temporary directories."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.quorum import preflight
from pvefleet.facts.quorum.preflight import ClusterFiles, PreflightFacts, SshKeys
from pvefleet.facts.sources import Answer, Answers, Source
from tests.support.waiting import HANG_TIMEOUT_SECONDS

FILE_SOURCES = ("ssh-keys", "cluster-files", "api-fingerprint", "free")
"""The sources that only read files. The other sources run native commands."""


class FakeNode:
    """A temporary directory that replaces the root file system of a node."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.write("etc/ssh/ssh_host_ed25519_key.pub", "ssh-ed25519 AAAAhost root@pve04\n")
        for directory in ("etc/pve/nodes/pve04", "etc/pve/priv", "root/.ssh", "var/lib/pve-cluster"):
            (root / directory).mkdir(parents=True)

    def write(self, path: str, text: str) -> None:
        file = self.root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def answer(self, source: Source) -> Answer:
        if source.name not in FILE_SOURCES:
            return Answer(1, b"", b"not tried here")
        shell = source.shell
        for top in ("/etc/", "/root/", "/var/"):
            shell = shell.replace(top, f"{self.root}{top}")
        result = subprocess.run(
            ["/bin/sh", "-c", shell], capture_output=True, check=False, timeout=HANG_TIMEOUT_SECONDS
        )
        return Answer(result.returncode, result.stdout, result.stderr)

    def source_output(self, name: str) -> str:
        return next(self.answer(source) for source in preflight.SOURCES if source.name == name).stdout.decode()

    def facts(self) -> PreflightFacts:
        answers = {source.name: self.answer(source) for source in preflight.SOURCES}
        return preflight.parse_preflight(Answers(answers, 0.0, 0.0))


@pytest.fixture
def node(tmp_path: Path) -> FakeNode:
    return FakeNode(tmp_path)


def test_preflight_facts_of_a_new_node_have_only_a_host_key_and_its_own_node_directory(node: FakeNode) -> None:
    facts = node.facts()
    assert facts.keys.value == SshKeys("", ("ssh-ed25519 AAAAhost",), frozenset(), ())
    assert facts.files.value == ClusterFiles(("pve04",), (), locked=False)
    assert facts.fingerprint.kind is ProblemKind.ABSENT


def test_preflight_extracts_authorized_ssh_keys_without_their_options_and_comments(node: FakeNode) -> None:
    node.write("root/.ssh/id_rsa.pub", "ssh-rsa AAAAown root@pve04\n")
    node.write(
        "root/.ssh/authorized_keys",
        '# operators\n\nssh-rsa AAAAone root@pve01\nfrom="10.0.0.0/8",no-pty ssh-ed25519 AAAAtwo anna\n',
    )
    node.write("root/.ssh/known_hosts", "pve01 ssh-ed25519 AAAAfirst\n")
    node.write("etc/pve/nodes/pve02/ssh_known_hosts", "pve02 ssh-ed25519 AAAAsecond\n")
    keys = node.facts().keys.value
    assert keys is not None
    assert keys.user == "ssh-rsa AAAAown root@pve04"
    assert keys.accepted == {"ssh-rsa AAAAone", "ssh-ed25519 AAAAtwo"}
    assert keys.known == ("pve01 ssh-ed25519 AAAAfirst", "pve02 ssh-ed25519 AAAAsecond")


def test_preflight_lists_customized_config_files_but_not_those_with_default_content(node: FakeNode) -> None:
    node.write("etc/pve/user.cfg", "user:root@pam:1:0:::root@example.com::\n")
    node.write("etc/pve/jobs.cfg", "")
    assert node.facts().files.value == ClusterFiles(("pve04",), (), locked=False)

    node.write("etc/pve/user.cfg", "user:root@pam:1:0:::root@example.com::\nuser:anna@pve:1:0:::::\n")
    node.write("etc/pve/ha/resources.cfg", "vm: 100\n")
    files = node.facts().files.value
    assert files is not None
    assert files.configured == ("ha/resources.cfg", "user.cfg")


def test_preflight_detects_the_pvecm_lock_and_the_directories_of_other_nodes(node: FakeNode) -> None:
    (node.root / "etc/pve" / preflight.LOCK).mkdir(parents=True)
    (node.root / "etc/pve/nodes/pve01").mkdir()
    assert node.facts().files.value == ClusterFiles(("pve01", "pve04"), (), locked=True)


def test_preflight_reads_an_empty_etc_pve_as_empty_and_a_missing_one_as_unknown(node: FakeNode) -> None:
    (node.root / "etc/pve/nodes/pve04").rmdir()
    (node.root / "etc/pve/nodes").rmdir()
    assert node.facts().files.value == ClusterFiles((), (), locked=False)

    (node.root / "etc/pve/priv").rmdir()
    (node.root / "etc/pve").rmdir()
    assert node.facts().files.or_none is None


@pytest.mark.slow
def test_preflight_fingerprint_is_that_of_the_certificate_that_pveproxy_serves(node: FakeNode) -> None:
    def certificate(name: str) -> str:
        path = node.root / "etc/pve/local" / name
        path.parent.mkdir(exist_ok=True)
        argv = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        argv += ["-subj", f"/CN={name}", "-keyout", "/dev/null", "-out", str(path)]
        subprocess.run(argv, check=True, capture_output=True, timeout=HANG_TIMEOUT_SECONDS)
        argv = ["openssl", "x509", "-noout", "-fingerprint", "-sha256", "-in", str(path)]
        return subprocess.run(
            argv, check=True, capture_output=True, text=True, timeout=HANG_TIMEOUT_SECONDS
        ).stdout.strip()

    own = certificate("pve-ssl.pem")
    assert own == f"sha256 Fingerprint={node.facts().fingerprint.value}"
    another = certificate("pveproxy-ssl.pem")
    assert another == f"sha256 Fingerprint={node.facts().fingerprint.value}"
    assert own != another


def test_a_private_key_beside_the_certificate_does_not_leave_the_node(node: FakeNode) -> None:
    certificate = "-----BEGIN CERTIFICATE-----\nQUJD\n-----END CERTIFICATE-----\n"
    key = "-----BEGIN PRIVATE KEY-----\nU0VDUkVU\n-----END PRIVATE KEY-----\n"
    node.write("etc/pve/local/pve-ssl.pem", key + certificate + certificate + key)

    assert node.source_output("api-fingerprint") == certificate


def test_preflight_reports_the_free_disk_space_as_a_positive_number(node: FakeNode) -> None:
    free = node.facts().free.value
    assert free is not None
    assert free > 0
