"""Tests for loading SSH private keys: supported formats, passphrases, invalid files and ssh-agent."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from pvefleet.core.advice import hint_text
from pvefleet.transport.ssh.identity import Identity, KeyFileError, Keyring, agent_keys, public_key_of

pytestmark = pytest.mark.clocked

OPENSSH = serialization.PrivateFormat.OpenSSH
PEM = serialization.PrivateFormat.TraditionalOpenSSL
PKCS8 = serialization.PrivateFormat.PKCS8
KINDS: dict[str, Callable[[], ed25519.Ed25519PrivateKey | ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey]] = {
    "ssh-ed25519": ed25519.Ed25519PrivateKey.generate,
    "ecdsa-sha2-nistp256": lambda: ec.generate_private_key(ec.SECP256R1()),
    "ssh-rsa": lambda: rsa.generate_private_key(65537, 2048),
}
SECRET = "open sesame"


def write_key(path: Path, kind: str, form: serialization.PrivateFormat = OPENSSH, secret: str = "") -> Path:
    encryption = serialization.BestAvailableEncryption(secret.encode()) if secret else serialization.NoEncryption()
    path.write_bytes(KINDS[kind]().private_bytes(serialization.Encoding.PEM, form, encryption))
    return path


def invalid_pem_key(kind: str) -> bytes:
    return f"-----BEGIN {kind} PRIVATE KEY-----\nAAAA\n-----END {kind} PRIVATE KEY-----\n".encode()


def fail_on_prompt(path: Path) -> str:
    raise AssertionError(f"unexpected passphrase prompt for {path}")


def load_identity(path: Path | None, passphrase: Callable[[Path], str | None] = fail_on_prompt) -> Identity:
    identity = Keyring(passphrase).identity(path)
    assert isinstance(identity, Identity), identity
    return identity


def key_error(path: Path, passphrase: Callable[[Path], str | None] = fail_on_prompt) -> KeyFileError:
    error = Keyring(passphrase).identity(path)
    assert isinstance(error, KeyFileError)
    return error


class TestFormats:
    @pytest.mark.parametrize(
        ("kind", "form"), [*((kind, OPENSSH) for kind in KINDS), ("ssh-rsa", PEM), ("ecdsa-sha2-nistp256", PEM)]
    )
    @pytest.mark.parametrize("secret", ["", SECRET])
    def test_private_key_loads_in_every_supported_format_with_or_without_a_passphrase(
        self, tmp_path: Path, kind: str, form: serialization.PrivateFormat, secret: str
    ) -> None:
        path = write_key(tmp_path / "id", kind, form, secret)
        identity = load_identity(path, lambda _path: secret)
        assert identity.key is not None
        assert identity.key.get_name() == kind
        with identity.offered() as key:
            assert key is identity.key

    def test_no_specific_key_is_offered_without_a_configured_or_default_key(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setenv("HOME", str(tmp_path))
        with load_identity(None).offered() as key:
            assert key is None


class TestDefaultKeys:
    """Tests for the default keys in ~/.ssh, which are used if hosts.toml names no key."""

    @pytest.fixture(autouse=True)
    def ssh_directory(self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
        monkeypatch.setenv("HOME", str(tmp_path))
        monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
        (tmp_path / ".ssh").mkdir()
        return tmp_path / ".ssh"

    def test_only_valid_unencrypted_default_ssh_keys_are_offered(self, ssh_directory: Path) -> None:
        write_key(ssh_directory / "id_ed25519", "ssh-ed25519", secret=SECRET)
        write_key(ssh_directory / "id_ecdsa", "ecdsa-sha2-nistp256")
        write_key(ssh_directory / "mine", "ssh-ed25519")
        (ssh_directory / "id_rsa").write_text("no key\n")
        assert load_identity(None) == Identity(files=(ssh_directory / "id_ecdsa",))

    def test_passphrase_is_requested_if_the_only_default_ssh_key_is_encrypted(self, ssh_directory: Path) -> None:
        path = write_key(ssh_directory / "id_ed25519", "ssh-ed25519", secret=SECRET)
        asked: list[Path] = []
        identity = load_identity(None, lambda path: asked.append(path) or SECRET)
        assert (identity.key is not None, identity.files, asked) == (True, (), [path])


class TestPublicKey:
    @pytest.mark.parametrize(
        ("form", "secret", "known"),
        [(OPENSSH, "", True), (OPENSSH, SECRET, True), (PEM, "", True), (PEM, SECRET, False)],
    )
    def test_public_key_is_derived_from_the_private_key_file_unless_it_is_encrypted_pem(
        self, tmp_path: Path, form: serialization.PrivateFormat, secret: str, known: bool
    ) -> None:
        path = write_key(tmp_path / "id", "ecdsa-sha2-nistp256", form, secret)
        key = load_identity(path, lambda _path: secret).key
        assert key is not None
        assert public_key_of(path) == (f"{key.get_name()} {key.get_base64()}" if known else "")

    def test_public_key_from_a_pub_file_keeps_its_comment(self, tmp_path: Path) -> None:
        (tmp_path / "id.pub").write_text("ssh-ed25519 AAAA me@here\n")
        assert public_key_of(tmp_path / "id") == "ssh-ed25519 AAAA me@here"

    def test_public_key_of_a_missing_key_file_is_empty(self, tmp_path: Path) -> None:
        assert public_key_of(tmp_path / "id") == ""


class TestPassphrases:
    def test_key_passphrase_is_requested_only_once_even_if_none_is_given(self, tmp_path: Path) -> None:
        path = write_key(tmp_path / "id", "ssh-ed25519", secret=SECRET)
        asked: list[Path] = []
        keyring = Keyring(lambda path: asked.append(path))
        for _ in range(3):
            error = keyring.identity(path)
            assert isinstance(error, KeyFileError)
            assert "is encrypted, and no passphrase" in str(error)
            assert hint_text(error.hint) == f"load the key into ssh-agent: ssh-add {path}"
        assert asked == [path]

    @pytest.mark.parametrize("kind", KINDS)
    def test_wrong_key_passphrase_is_an_error_that_names_the_key_file(self, tmp_path: Path, kind: str) -> None:
        path = write_key(tmp_path / "id", kind, secret=SECRET)
        assert str(key_error(path, lambda _path: "wrong")) == f"incorrect passphrase for the private key {path}"


class TestInvalidKeyFiles:
    @pytest.mark.parametrize(
        ("content", "message", "hint"),
        [
            (b"ssh-ed25519 AAAA me\n", "is a public key", "specify the private key"),
            (b"PuTTY-User-Key-File-3: ssh-ed25519\n", "is a PuTTY key", "puttygen"),
            (b"", "is not a private key", "specify the private key with 'identity' in hosts.toml"),
            (b"\x00\xff\x00", "is not a private key", "specify the private key with 'identity' in hosts.toml"),
            (invalid_pem_key("OPENSSH"), "invalid or has an unsupported format", "ssh-keygen"),
            (invalid_pem_key("RSA"), "invalid or has an unsupported format", "ssh-keygen"),
        ],
    )
    def test_file_that_is_not_a_usable_private_key_is_an_error_with_a_specific_hint(
        self, tmp_path: Path, content: bytes, message: str, hint: str
    ) -> None:
        path = tmp_path / "id"
        path.write_bytes(content)
        error = key_error(path)
        assert message in str(error)
        assert str(path) in str(error)
        assert hint in hint_text(error.hint)

    def test_pkcs8_private_key_is_refused_with_a_conversion_hint(self, tmp_path: Path) -> None:
        path = write_key(tmp_path / "id", "ssh-rsa", PKCS8)
        assert hint_text(key_error(path).hint) == f"if the key has an older format, convert it: ssh-keygen -p -f {path}"

    def test_missing_or_unreadable_private_key_file_is_an_error_that_states_the_cause(self, tmp_path: Path) -> None:
        assert "does not exist" in str(key_error(tmp_path / "id"))
        assert "could not be read: Is a directory" in str(key_error(tmp_path))


class TestAgent:
    @pytest.fixture
    def agent(self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[Path], None]]:
        """Start a private ssh-agent, and yield a function that adds a key to it."""
        address = tmp_path / "agent"
        try:
            process = subprocess.Popen(["ssh-agent", "-D", "-a", str(address)], stdout=subprocess.DEVNULL)
        except FileNotFoundError:
            pytest.skip("no ssh-agent on this machine")
        monkeypatch.setenv("SSH_AUTH_SOCK", str(address))

        def add(path: Path) -> None:
            path.chmod(0o600)
            subprocess.run(["ssh-add", "-q", str(path)], check=True, capture_output=True)

        while not address.exists():
            assert process.poll() is None
        yield add
        process.terminate()
        process.wait()

    def test_encrypted_key_that_ssh_agent_holds_needs_no_passphrase(
        self, tmp_path: Path, agent: Callable[[Path], None]
    ) -> None:
        path = write_key(tmp_path / "id", "ssh-ed25519")
        agent(path)
        subprocess.run(["ssh-keygen", "-q", "-p", "-N", SECRET, "-f", str(path)], check=True, capture_output=True)
        public = subprocess.run(["ssh-add", "-L"], check=True, capture_output=True, text=True).stdout.split()[1]
        with load_identity(path).offered() as key:
            assert key is not None
            assert key.get_base64() == public
            assert key.sign_ssh_data(b"challenge")

    def test_agent_keys_lists_the_public_keys_that_ssh_agent_holds(
        self, tmp_path: Path, agent: Callable[[Path], None]
    ) -> None:
        agent(write_key(tmp_path / "id", "ssh-ed25519"))
        public = subprocess.run(["ssh-add", "-L"], check=True, capture_output=True, text=True).stdout.split()[:2]
        assert agent_keys() == (" ".join(public),)

    def test_configured_key_is_loaded_from_its_file_if_ssh_agent_holds_only_other_keys(
        self, tmp_path: Path, agent: Callable[[Path], None]
    ) -> None:
        agent(write_key(tmp_path / "other", "ssh-ed25519"))
        path = write_key(tmp_path / "id", "ssh-ed25519", secret=SECRET)
        assert load_identity(path, lambda _path: SECRET).key is not None

    def test_key_that_was_removed_from_ssh_agent_after_loading_is_an_error(
        self, tmp_path: Path, agent: Callable[[Path], None]
    ) -> None:
        path = write_key(tmp_path / "id", "ssh-ed25519")
        agent(path)
        subprocess.run(["ssh-keygen", "-q", "-p", "-N", SECRET, "-f", str(path)], check=True, capture_output=True)
        identity = load_identity(path)
        subprocess.run(["ssh-add", "-q", "-D"], check=True, capture_output=True)
        with pytest.raises(KeyFileError, match="no longer holds the private key"), identity.offered():
            pass
