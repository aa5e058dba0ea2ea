"""Find, load and decrypt SSH private keys, once and before any connection is made."""

from __future__ import annotations

import base64
import struct
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from paramiko import Agent, ECDSAKey, Ed25519Key, PKey, RSAKey
from paramiko.ssh_exception import PasswordRequiredException, SSHException

from pvefleet.core.advice import Hint, native_step

_MAGIC = b"openssh-key-v1\0"
_CLASSES: tuple[type[PKey], ...] = (Ed25519Key, ECDSAKey, RSAKey)


_DEFAULT_KEY_FILES = ("~/.ssh/id_ed25519", "~/.ssh/id_ecdsa", "~/.ssh/id_rsa")
"""The key files that ssh also offers when no key is configured."""


class KeyFileError(Exception):
    """A private key cannot be used."""

    def __init__(self, message: str, hint: Hint = ()) -> None:
        super().__init__(message)
        self.hint = hint


@dataclass(frozen=True, slots=True)
class Identity:
    """Login credentials: a private key, one key in ssh-agent (identified by its public key), or all keys in ssh-agent.

    In the last case, the unencrypted private keys in *files* are offered as well.
    """

    key: PKey | None = None
    agent_blob: bytes | None = None
    files: tuple[Path, ...] = ()

    @contextmanager
    def offered(self) -> Iterator[PKey | None]:
        """Yield the key to offer during one login. None means that every key in ssh-agent is offered.

        A key in ssh-agent is requested again each time, because an agent connection serves only one login at a time.
        """
        if self.agent_blob is None:
            yield self.key
            return
        with _keys_in_agent() as keys:
            for key in keys:
                if key.asbytes() == self.agent_blob:
                    yield key
                    return
        raise KeyFileError("ssh-agent no longer holds the private key", "add the key again with ssh-add")


class Keyring:
    """Loads each private key file once, and asks for each passphrase once.

    *passphrase* prompts the operator, and returns None if no passphrase is available.
    """

    def __init__(self, passphrase: Callable[[Path], str | None]) -> None:
        self._passphrase = passphrase
        self._loaded: dict[Path | None, Identity | KeyFileError] = {}

    def identity(self, path: Path | None) -> Identity | KeyFileError:
        """Return the credentials for *path*, or the error if it cannot be used. None selects ssh's default keys."""
        if path not in self._loaded:
            try:
                self._loaded[path] = self._default_identity() if path is None else self._load(path)
            except KeyFileError as error:
                self._loaded[path] = error
        return self._loaded[path]

    def _default_identity(self) -> Identity:
        """Return the keys in ssh-agent and ``~/.ssh``. Prompt for a passphrase only if no other key is available."""
        unencrypted, encrypted = [], []
        for name in _DEFAULT_KEY_FILES:
            with suppress(RuntimeError, KeyFileError):  # the user has no home directory
                path = Path(name).expanduser()
                if path.is_file():
                    try:
                        _load_key(path, None)
                        unencrypted.append(path)
                    except PasswordRequiredException:
                        encrypted.append(path)
        if encrypted and not unencrypted and not agent_keys():
            return self._load(encrypted[0])
        return Identity(files=tuple(unencrypted))

    def _load(self, path: Path) -> Identity:
        data = _read(path)
        _require_private_key(path, data)
        try:
            return Identity(key=_load_key(path, None))
        except PasswordRequiredException:
            header = _openssh_header(data)
            with _keys_in_agent() as keys:
                if any(key.asbytes() == header for key in keys):
                    return Identity(agent_blob=header)
        secret = self._passphrase(path)
        if secret is None:
            raise KeyFileError(
                f"the private key {path} is encrypted, and no passphrase was given",
                native_step("load the key into ssh-agent", f"ssh-add {path}", node=""),
            )
        try:
            return Identity(key=_load_key(path, secret))
        except KeyFileError as error:
            raise KeyFileError(f"incorrect passphrase for the private key {path}") from error


def public_key_of(path: Path) -> str:
    """Return the public key of a private key file as an authorized_keys line, or "" if that needs the passphrase.

    The ``.pub`` file is preferred, because it has the comment. Otherwise an OpenSSH key file contains the public key
    unencrypted, and a file of any other format must be loaded.
    """
    with suppress(OSError, UnicodeDecodeError):
        if line := path.with_name(f"{path.name}.pub").read_text(encoding="utf-8").strip():
            return line
    try:
        blob = _openssh_header(_read(path)) or _load_key(path, None).asbytes()
    except (KeyFileError, PasswordRequiredException):
        return ""
    return _line(blob)


def is_encrypted(path: Path) -> bool:
    """Check whether *path* is a private key that needs a passphrase."""
    try:
        _load_key(path, None)
    except PasswordRequiredException:
        return True
    except (KeyFileError, OSError):
        pass
    return False


def agent_keys() -> tuple[str, ...]:
    """Return the public keys in ssh-agent, in order, each as its type and base64 text."""
    with _keys_in_agent() as keys:
        return tuple(_line(key.asbytes()) for key in keys)


def default_public_keys() -> tuple[str, ...]:
    """Return the public keys that a login without a configured identity may use."""
    keys = list(agent_keys())
    with suppress(RuntimeError):  # the user has no home directory
        keys += filter(None, (public_key_of(Path(name).expanduser()) for name in _DEFAULT_KEY_FILES))
    return tuple(keys)


def _line(blob: bytes) -> str:
    return f"{_field(blob)[0].decode()} {base64.b64encode(blob).decode()}"


def _read(path: Path) -> bytes:
    hint = "specify the private key with 'identity' in hosts.toml, or with -i"
    try:
        return path.read_bytes()
    except FileNotFoundError as error:
        raise KeyFileError(f"the private key {path} does not exist", hint) from error
    except OSError as error:
        raise KeyFileError(f"the private key {path} could not be read: {error.strerror}", hint) from error


def _require_private_key(path: Path, data: bytes) -> None:
    if data.startswith((b"ssh-", b"ecdsa-", b"sk-")):
        raise KeyFileError(f"{path} is a public key", "specify the private key, usually the same path without .pub")
    if data.startswith(b"PuTTY-User-Key-File"):
        raise KeyFileError(f"{path} is a PuTTY key", "convert it to OpenSSH format with puttygen -O private-openssh")
    if b"PRIVATE KEY-----" not in data:
        hint = "specify the private key with 'identity' in hosts.toml, or with -i"
        raise KeyFileError(f"{path} is not a private key", hint)


def _openssh_header(data: bytes) -> bytes | None:
    """Return the unencrypted public key in an OpenSSH private key file, or None for any other format."""
    try:
        body = base64.b64decode(b"".join(data.split(b"-----")[2].split()))
        if not body.startswith(_MAGIC):
            return None
        rest = body[len(_MAGIC) :]
        for _ in ("cipher", "kdf", "kdf options"):
            rest = _field(rest)[1]
        return _field(rest[4:])[0]
    except (IndexError, ValueError, struct.error):
        return None


def _field(data: bytes) -> tuple[bytes, bytes]:
    (length,) = struct.unpack(">I", data[:4])
    return data[4 : 4 + length], data[4 + length :]


@contextmanager
def _keys_in_agent() -> Iterator[Sequence[PKey]]:
    """Yield the keys in ssh-agent, which are usable inside the context. Yield no keys if there is no agent."""
    try:
        agent = Agent()
    except (SSHException, OSError):
        yield ()
        return
    try:
        yield agent.get_keys()
    finally:
        agent.close()


def _load_key(path: Path, passphrase: str | None) -> PKey:
    for kind in _CLASSES:
        try:
            key = kind.from_private_key_file(str(path), passphrase)
        except PasswordRequiredException:
            raise
        except (SSHException, ValueError, TypeError):
            continue
        certificate = path.with_name(path.name + "-cert.pub")
        if certificate.is_file():
            key.load_certificate(str(certificate))
        return key
    hint = native_step("convert it", f"ssh-keygen -p -f {path}", node="", condition="if the key has an older format")
    raise KeyFileError(f"the private key {path} is invalid or has an unsupported format", hint)
