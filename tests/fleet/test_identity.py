"""Private keys: every format and every way in which a file can turn out to be none."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from pvefleet.fleet.ssh.identity import Identity, KeyFileError, Keyring, agent_keys, public_key_of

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


def written(path: Path, kind: str, form: serialization.PrivateFormat = OPENSSH, secret: str = "") -> Path:
    how = serialization.BestAvailableEncryption(secret.encode()) if secret else serialization.NoEncryption()
    path.write_bytes(KINDS[kind]().private_bytes(serialization.Encoding.PEM, form, how))
    return path


def armoured(kind: str) -> bytes:
    return f"-----BEGIN {kind} PRIVATE KEY-----\nAAAA\n-----END {kind} PRIVATE KEY-----\n".encode()


def unasked(path: Path) -> str:
    raise AssertionError(f"nobody should be asked for {path}")


def loaded(path: Path | None, passphrase: Callable[[Path], str | None] = unasked) -> Identity:
    identity = Keyring(passphrase).identity(path)
    assert isinstance(identity, Identity), identity
    return identity


def refused(path: Path, passphrase: Callable[[Path], str | None] = unasked) -> KeyFileError:
    error = Keyring(passphrase).identity(path)
    assert isinstance(error, KeyFileError)
    return error


class TestFormats:
    @pytest.mark.parametrize(
        ("kind", "form"), [*((kind, OPENSSH) for kind in KINDS), ("ssh-rsa", PEM), ("ecdsa-sha2-nistp256", PEM)]
    )
    @pytest.mark.parametrize("secret", ["", SECRET])
    def test_keys(self, tmp_path: Path, kind: str, form: serialization.PrivateFormat, secret: str) -> None:
        path = written(tmp_path / "id", kind, form, secret)
        identity = loaded(path, lambda _path: secret)
        assert identity.key is not None
        assert identity.key.get_name() == kind
        with identity.offered() as key:
            assert key is identity.key

    def test_none_means_whatever_the_agent_has(self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setenv("HOME", str(tmp_path))
        with loaded(None).offered() as key:
            assert key is None


class TestUsualKeys:
    """What ssh offers by itself, where hosts.toml names no key."""

    @pytest.fixture(autouse=True)
    def folder(self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
        monkeypatch.setenv("HOME", str(tmp_path))
        monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
        (tmp_path / ".ssh").mkdir()
        return tmp_path / ".ssh"

    def test_those_without_a_passphrase_are_offered(self, folder: Path) -> None:
        written(folder / "id_ed25519", "ssh-ed25519", secret=SECRET)
        written(folder / "id_ecdsa", "ecdsa-sha2-nistp256")
        written(folder / "mine", "ssh-ed25519")
        (folder / "id_rsa").write_text("no key\n")
        assert loaded(None) == Identity(files=(folder / "id_ecdsa",))

    def test_a_passphrase_is_asked_for_where_nothing_else_is_left(self, folder: Path) -> None:
        path = written(folder / "id_ed25519", "ssh-ed25519", secret=SECRET)
        asked: list[Path] = []
        identity = loaded(None, lambda path: asked.append(path) or SECRET)
        assert (identity.key is not None, identity.files, asked) == (True, (), [path])


class TestPublicHalf:
    @pytest.mark.parametrize(
        ("form", "secret", "known"),
        [(OPENSSH, "", True), (OPENSSH, SECRET, True), (PEM, "", True), (PEM, SECRET, False)],
    )
    def test_it_needs_no_file_beside_the_key_unless_only_a_passphrase_gives_it(
        self, tmp_path: Path, form: serialization.PrivateFormat, secret: str, known: bool
    ) -> None:
        path = written(tmp_path / "id", "ecdsa-sha2-nistp256", form, secret)
        key = loaded(path, lambda _path: secret).key
        assert key is not None
        assert public_key_of(path) == (f"{key.get_name()} {key.get_base64()}" if known else "")

    def test_a_file_beside_it_has_its_comment_as_well(self, tmp_path: Path) -> None:
        (tmp_path / "id.pub").write_text("ssh-ed25519 AAAA me@here\n")
        assert public_key_of(tmp_path / "id") == "ssh-ed25519 AAAA me@here"

    def test_where_there_is_no_key_there_is_no_half_of_it(self, tmp_path: Path) -> None:
        assert public_key_of(tmp_path / "id") == ""


class TestPassphrases:
    def test_asked_once_even_if_there_is_none(self, tmp_path: Path) -> None:
        path = written(tmp_path / "id", "ssh-ed25519", secret=SECRET)
        asked: list[Path] = []
        keyring = Keyring(lambda path: asked.append(path))
        for _ in range(3):
            error = keyring.identity(path)
            assert isinstance(error, KeyFileError)
            assert "is encrypted, and no passphrase" in str(error)
            assert error.hint == f"load the key into ssh-agent: ssh-add {path}"
        assert asked == [path]

    @pytest.mark.parametrize("kind", KINDS)
    def test_a_wrong_one(self, tmp_path: Path, kind: str) -> None:
        path = written(tmp_path / "id", kind, secret=SECRET)
        assert str(refused(path, lambda _path: "wrong")) == f"incorrect passphrase for the private key {path}"


class TestNoKey:
    @pytest.mark.parametrize(
        ("content", "says", "advises"),
        [
            (b"ssh-ed25519 AAAA me\n", "is a public key", "specify the private key"),
            (b"PuTTY-User-Key-File-3: ssh-ed25519\n", "is a PuTTY key", "puttygen"),
            (b"", "is not a private key", "specify the private key with 'identity' in hosts.toml"),
            (b"\x00\xff\x00", "is not a private key", "specify the private key with 'identity' in hosts.toml"),
            (armoured("OPENSSH"), "invalid or has an unsupported format", "ssh-keygen"),
            (armoured("RSA"), "invalid or has an unsupported format", "ssh-keygen"),
        ],
    )
    def test_other_files(self, tmp_path: Path, content: bytes, says: str, advises: str) -> None:
        path = tmp_path / "id"
        path.write_bytes(content)
        error = refused(path)
        assert says in str(error)
        assert str(path) in str(error)
        assert advises in error.hint

    def test_a_format_that_paramiko_does_not_read(self, tmp_path: Path) -> None:
        path = written(tmp_path / "id", "ssh-rsa", PKCS8)
        assert refused(path).hint == f"if the key has an older format, convert it: ssh-keygen -p -f {path}"

    def test_missing_and_unreadable(self, tmp_path: Path) -> None:
        assert "does not exist" in str(refused(tmp_path / "id"))
        assert "could not be read: Is a directory" in str(refused(tmp_path))


class TestAgent:
    @pytest.fixture
    def agent(self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[Path], None]]:
        """An ssh-agent of the test's own, and how to give it a key."""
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

    def test_an_encrypted_key_that_it_holds_needs_no_passphrase(
        self, tmp_path: Path, agent: Callable[[Path], None]
    ) -> None:
        path = written(tmp_path / "id", "ssh-ed25519")
        agent(path)
        subprocess.run(["ssh-keygen", "-q", "-p", "-N", SECRET, "-f", str(path)], check=True, capture_output=True)
        public = subprocess.run(["ssh-add", "-L"], check=True, capture_output=True, text=True).stdout.split()[1]
        with loaded(path).offered() as key:
            assert key is not None
            assert key.get_base64() == public
            assert key.sign_ssh_data(b"challenge")

    def test_its_public_keys_are_known(self, tmp_path: Path, agent: Callable[[Path], None]) -> None:
        agent(written(tmp_path / "id", "ssh-ed25519"))
        public = subprocess.run(["ssh-add", "-L"], check=True, capture_output=True, text=True).stdout.split()[:2]
        assert agent_keys() == (" ".join(public),)

    def test_other_keys_that_it_holds_are_not_offered_instead(
        self, tmp_path: Path, agent: Callable[[Path], None]
    ) -> None:
        agent(written(tmp_path / "other", "ssh-ed25519"))
        path = written(tmp_path / "id", "ssh-ed25519", secret=SECRET)
        assert loaded(path, lambda _path: SECRET).key is not None

    def test_a_key_it_has_lost_meanwhile(self, tmp_path: Path, agent: Callable[[Path], None]) -> None:
        path = written(tmp_path / "id", "ssh-ed25519")
        agent(path)
        subprocess.run(["ssh-keygen", "-q", "-p", "-N", SECRET, "-f", str(path)], check=True, capture_output=True)
        identity = loaded(path)
        subprocess.run(["ssh-add", "-q", "-D"], check=True, capture_output=True)
        with pytest.raises(KeyFileError, match="no longer holds the private key"), identity.offered():
            pass
