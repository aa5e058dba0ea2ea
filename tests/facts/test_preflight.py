"""What a node brings into a cluster: the fragments run for real, over folders made up for it."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.facts import preflight
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.preflight import ClusterFiles, PreflightFacts, SshKeys
from pvefleet.facts.sources import Answer, Answers, Source
from tests.support.waiting import HANGS

OWN = ("ssh-keys", "cluster-files", "api-fingerprint", "free")
"""The fragments that read nothing but files; the others are native commands."""


class Machine:
    """Folders that stand for those of a node."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.write("etc/ssh/ssh_host_ed25519_key.pub", "ssh-ed25519 AAAAhost root@pve04\n")
        for folder in ("etc/pve/nodes/pve04", "etc/pve/priv", "root/.ssh", "var/lib/pve-cluster"):
            (root / folder).mkdir(parents=True)

    def write(self, path: str, text: str) -> None:
        file = self.root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def answer(self, source: Source) -> Answer:
        if source.name not in OWN:
            return Answer(1, b"", b"not tried here")
        shell = source.shell
        for top in ("/etc/", "/root/", "/var/"):
            shell = shell.replace(top, f"{self.root}{top}")
        done = subprocess.run(["/bin/sh", "-c", shell], capture_output=True, check=False, timeout=HANGS)
        return Answer(done.returncode, done.stdout, done.stderr)

    def said(self, name: str) -> str:
        return next(self.answer(source) for source in preflight.SOURCES if source.name == name).stdout.decode()

    def facts(self) -> PreflightFacts:
        answers = {source.name: self.answer(source) for source in preflight.SOURCES}
        return preflight.parse_preflight(Answers(answers, 0.0, 0.0))


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    return Machine(tmp_path)


def test_a_new_node_has_a_host_key_and_its_own_directory(machine: Machine) -> None:
    facts = machine.facts()
    assert facts.keys.value == SshKeys("", ("ssh-ed25519 AAAAhost",), frozenset(), ())
    assert facts.files.value == ClusterFiles(("pve04",), (), locked=False)
    assert facts.fingerprint.kind is ProblemKind.ABSENT


def test_keys_are_told_apart_whatever_options_and_comments_stand_around_them(machine: Machine) -> None:
    machine.write("root/.ssh/id_rsa.pub", "ssh-rsa AAAAown root@pve04\n")
    machine.write(
        "root/.ssh/authorized_keys",
        '# operators\n\nssh-rsa AAAAone root@pve01\nfrom="10.0.0.0/8",no-pty ssh-ed25519 AAAAtwo anna\n',
    )
    machine.write("root/.ssh/known_hosts", "pve01 ssh-ed25519 AAAAfirst\n")
    machine.write("etc/pve/nodes/pve02/ssh_known_hosts", "pve02 ssh-ed25519 AAAAsecond\n")
    keys = machine.facts().keys.value
    assert keys is not None
    assert keys.user == "ssh-rsa AAAAown root@pve04"
    assert keys.accepted == {"ssh-rsa AAAAone", "ssh-ed25519 AAAAtwo"}
    assert keys.known == ("pve01 ssh-ed25519 AAAAfirst", "pve02 ssh-ed25519 AAAAsecond")


def test_configuration_of_somebodys_own_is_found_and_what_every_node_has_is_not(machine: Machine) -> None:
    machine.write("etc/pve/user.cfg", "user:root@pam:1:0:::root@example.com::\n")
    machine.write("etc/pve/jobs.cfg", "")
    assert machine.facts().files.value == ClusterFiles(("pve04",), (), locked=False)

    machine.write("etc/pve/user.cfg", "user:root@pam:1:0:::root@example.com::\nuser:anna@pve:1:0:::::\n")
    machine.write("etc/pve/ha/resources.cfg", "vm: 100\n")
    files = machine.facts().files.value
    assert files is not None
    assert files.configured == ("ha/resources.cfg", "user.cfg")


def test_the_lock_of_pvecm_and_directories_of_other_nodes_are_seen(machine: Machine) -> None:
    (machine.root / "etc/pve" / preflight.LOCK).mkdir(parents=True)
    (machine.root / "etc/pve/nodes/pve01").mkdir()
    assert machine.facts().files.value == ClusterFiles(("pve01", "pve04"), (), locked=True)


def test_a_database_that_is_still_empty_is_an_answer(machine: Machine) -> None:
    (machine.root / "etc/pve/nodes/pve04").rmdir()
    (machine.root / "etc/pve/nodes").rmdir()
    assert machine.facts().files.value == ClusterFiles((), (), locked=False)

    (machine.root / "etc/pve/priv").rmdir()
    (machine.root / "etc/pve").rmdir()
    assert machine.facts().files.value is None


def test_the_certificate_that_pveproxy_serves_has_a_fingerprint(machine: Machine) -> None:
    def certificate(name: str) -> str:
        path = machine.root / "etc/pve/local" / name
        path.parent.mkdir(exist_ok=True)
        argv = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        argv += ["-subj", f"/CN={name}", "-keyout", "/dev/null", "-out", str(path)]
        subprocess.run(argv, check=True, capture_output=True, timeout=HANGS)
        argv = ["openssl", "x509", "-noout", "-fingerprint", "-sha256", "-in", str(path)]
        return subprocess.run(argv, check=True, capture_output=True, text=True, timeout=HANGS).stdout.strip()

    own = certificate("pve-ssl.pem")
    assert own == f"sha256 Fingerprint={machine.facts().fingerprint.value}"
    another = certificate("pveproxy-ssl.pem")
    assert another == f"sha256 Fingerprint={machine.facts().fingerprint.value}"
    assert own != another


def test_a_private_key_beside_the_certificate_does_not_leave_the_node(machine: Machine) -> None:
    certificate = "-----BEGIN CERTIFICATE-----\nQUJD\n-----END CERTIFICATE-----\n"
    key = "-----BEGIN PRIVATE KEY-----\nU0VDUkVU\n-----END PRIVATE KEY-----\n"
    machine.write("etc/pve/local/pve-ssl.pem", key + certificate + certificate + key)

    assert machine.said("api-fingerprint") == certificate


def test_the_room_that_is_left_is_a_number_of_bytes(machine: Machine) -> None:
    free = machine.facts().free.value
    assert free is not None
    assert free > 0
