"""Tests for reading the known_hosts file that pins host keys, and for appending keys to it."""

from __future__ import annotations

import base64
import hmac
import os
import subprocess
import threading
from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.transport.ssh.known_hosts import HostKey, HostKeysError, append, pinned_keys, read

pytestmark = pytest.mark.clocked


def fake_key(kind: str, seed: bytes = b"x") -> str:
    """Return a base64 key that is well-formed but is not a real key."""
    body = b"".join(len(part).to_bytes(4, "big") + part for part in (kind.encode(), seed * 32))
    return base64.b64encode(body).decode()


ED25519 = fake_key("ssh-ed25519")
OTHER_ED25519 = fake_key("ssh-ed25519", b"y")
RSA = fake_key("ssh-rsa")


def hash_host_name(name: str) -> str:
    salt = b"s" * 20
    digest = hmac.digest(salt, name.encode(), "sha1")
    return f"|1|{base64.b64encode(salt).decode()}|{base64.b64encode(digest).decode()}"


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "known_hosts"


class TestReading:
    @pytest.mark.parametrize(
        "hosts",
        [
            "pve01",
            "PVE01",
            "other,pve01,10.0.1.11",
            "[pve01]:2222",
            hash_host_name("pve01"),
            "pve*",
            "pve0?",
            "*,!pve02",
        ],
    )
    def test_known_hosts_matches_a_node_by_name_list_port_hash_or_wildcard(self, path: Path, hosts: str) -> None:
        path.write_text(f"{hosts} ssh-ed25519 {ED25519} a comment\n")
        assert pinned_keys(path, "pve01") == (HostKey("pve01", "ssh-ed25519", ED25519, 1),)

    @pytest.mark.parametrize(
        "hosts",
        ["pve02", "pve011", "xpve01", "10.0.1.11", hash_host_name("pve02"), "*,!pve01", "!pve01,pve*", "pve.1", "|1|x"],
    )
    def test_known_hosts_does_not_match_other_names_or_negated_patterns(self, path: Path, hosts: str) -> None:
        path.write_text(f"{hosts} ssh-ed25519 {ED25519}\n")
        assert pinned_keys(path, "pve01") == ()

    def test_pinned_host_keys_are_returned_in_file_order_with_their_line_numbers(self, path: Path) -> None:
        path.write_text(f"# comment\n\n  pve01\tssh-rsa  {RSA}\r\npve01 ssh-ed25519 {ED25519}")
        assert [(key.type, key.line) for key in pinned_keys(path, "pve01")] == [("ssh-rsa", 3), ("ssh-ed25519", 4)]

    def test_revoked_marker_in_known_hosts_revokes_only_the_listed_key(self, path: Path) -> None:
        path.write_text(f"@revoked * ssh-ed25519 {ED25519}\npve01 ssh-ed25519 {ED25519}\n")
        hosts = read(path)
        assert hosts.revoked("pve01", hosts.keys("pve01")[0])
        assert not hosts.revoked("pve01", HostKey("pve01", "ssh-ed25519", OTHER_ED25519))

    def test_missing_known_hosts_file_means_that_no_key_is_pinned(self, path: Path) -> None:
        assert pinned_keys(path, "pve01") == ()

    def test_directory_in_place_of_known_hosts_is_a_usage_error(self, tmp_path: Path) -> None:
        with pytest.raises(HostKeysError, match=r"cannot read the SSH host keys in .*: Is a directory") as caught:
            read(tmp_path)
        assert caught.value.exit_code is ExitCode.USAGE


class TestInvalidLines:
    @pytest.mark.parametrize(
        ("line", "reason"),
        [
            ("pve01", "expected host names, a key type and a key"),
            (f"pve01 {ED25519}", "expected host names, a key type and a key"),
            ("pve01 ssh-ed25519 !!!", "the key is not valid base64"),
            (f"pve01 ssh-rsa {ED25519}", "the key does not match its declared type ssh-rsa"),
            ("pve01 ssh-ed25519 AAAA", "the key does not match its declared type ssh-ed25519"),
            (f"@cert-authority * ssh-ed25519 {ED25519}", "host certificates (@cert-authority) are not supported"),
            (f"@trusted * ssh-ed25519 {ED25519}", "unknown marker @trusted"),
            ("\udcff ssh-ed25519 x", "can't decode"),
        ],
    )
    def test_invalid_known_hosts_line_is_reported_only_if_the_node_has_no_valid_key(
        self, path: Path, line: str, reason: str
    ) -> None:
        path.write_bytes(f"pve02 ssh-ed25519 {ED25519}\n{line}\n".encode("utf-8", "surrogateescape"))
        assert len(pinned_keys(path, "pve02")) == 1
        with pytest.raises(HostKeysError) as caught:
            pinned_keys(path, "pve01")
        assert caught.value.message.startswith(f"{path}: line 2: ")
        assert reason in caught.value.message


class TestAppend:
    KEY = HostKey("pve01", "ssh-ed25519", ED25519)

    def test_appending_a_host_key_leaves_all_existing_lines_unchanged(self, path: Path) -> None:
        before = f"# mine\n\n{hash_host_name('x')} ssh-rsa {RSA}\n@cert-authority * ssh-rsa {RSA}\nnonsense"
        path.write_text(before)
        assert append(path, self.KEY)
        assert path.read_text() == f"{before}\npve01 ssh-ed25519 {ED25519}\n"

    def test_appending_a_host_key_creates_known_hosts_and_its_directory(self, tmp_path: Path) -> None:
        path = tmp_path / "new" / "known_hosts"
        assert append(path, self.KEY)
        assert path.read_text() == f"pve01 ssh-ed25519 {ED25519}\n"

    def test_host_key_that_is_already_pinned_is_not_appended_again(self, path: Path) -> None:
        assert append(path, self.KEY)
        assert not append(path, self.KEY)
        assert len(path.read_text().splitlines()) == 1

    def test_appending_a_different_host_key_of_the_pinned_type_is_refused(self, path: Path) -> None:
        append(path, self.KEY)
        with pytest.raises(
            HostKeysError, match="line 1 has a different ssh-ed25519 host key for pve01: SHA256:"
        ) as caught:
            append(path, HostKey("pve01", "ssh-ed25519", OTHER_ED25519))
        assert "remove that line first" in caught.value.hint

    def test_host_key_of_a_second_type_is_appended_for_the_same_node(self, path: Path) -> None:
        append(path, self.KEY)
        assert append(path, HostKey("pve01", "ssh-rsa", RSA))
        assert [key.type for key in pinned_keys(path, "pve01")] == ["ssh-ed25519", "ssh-rsa"]

    def test_appending_a_host_key_fails_if_known_hosts_cannot_be_created(self, tmp_path: Path) -> None:
        (tmp_path / "file").write_text("")
        with pytest.raises(HostKeysError, match="cannot write the SSH host keys"):
            append(tmp_path / "file" / "known_hosts", self.KEY)

    def test_concurrent_appends_to_known_hosts_neither_lose_nor_duplicate_keys(self, path: Path) -> None:
        keys = [HostKey(f"pve{number:02}", "ssh-ed25519", ED25519) for number in range(24)]
        threads = [threading.Thread(target=append, args=(path, key)) for key in keys for _ in range(2)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert sorted(path.read_text().splitlines()) == sorted(f"{key.name} ssh-ed25519 {ED25519}" for key in keys)

    def test_appending_a_host_key_waits_for_the_file_lock_of_another_process(self, path: Path) -> None:
        path.touch()
        process = subprocess.Popen(
            ["flock", os.fspath(path), "sh", "-c", "echo held; cat"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        with process:
            assert process.stdout is not None
            assert process.stdout.readline() == "held\n"
            thread = threading.Thread(target=append, args=(path, self.KEY))
            thread.start()
            thread.join(0.2)
            assert path.read_text() == ""
            process.communicate()
            thread.join(5)
        assert path.read_text() == f"pve01 ssh-ed25519 {ED25519}\n"


def test_host_key_fingerprint_matches_that_of_ssh_keygen() -> None:
    """The expected value is the output of ``ssh-keygen -lf`` for this key."""
    assert HostKey("x", "ssh-ed25519", ED25519).fingerprint == "SHA256:lA19YOwnA8sKEBzmWH//YfBfLIamgNX1CzTbbjRJ13M"
