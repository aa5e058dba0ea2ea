"""Encrypt and authenticate a gzip file in the format of ``openssl enc``, so that it can be decrypted anywhere.

``openssl enc`` has no authentication and accepts no trailer, so the HMAC is the comment in the gzip header, which gzip
ignores. It covers the rest of the plaintext and the padding. There is no separate padding check, and so no oracle.

The first cipher block marks a file as authenticated. Its IV is derived from the passphrase, so the mark cannot be
removed without destroying the gzip signature in the same block.
"""

from __future__ import annotations

import hashlib
import hmac
import os
import secrets
import shutil

from pvefleet.core.errors import UsageError
from pvefleet.features.recovery.backup.archive import GZIP_MAGIC, DamagedBackup
from pvefleet.transport.local import LocalNode

_ROUNDS = 600_000
_CIPHER = ("-aes-256-cbc", "-pbkdf2", "-iter", str(_ROUNDS), "-md", "sha256")
DECRYPT = " ".join(("openssl", "enc", "-d", *_CIPHER))
"""The command that decrypts standard input. It does not check the HMAC."""
SALTED = b"Salted__"
_BLOCK = 16
MIN_ENCRYPTED_BYTES = 2 * _BLOCK
"""The header with the salt, and one block."""
_GZIP_HEADER_BYTES = 10
_FIRST_BLOCK = GZIP_MAGIC + b"\x10\0\0\0\0\0\xff" + b"HMAC1 "
"""A gzip header with the flag FCOMMENT, and the start of the comment. The key's salt and the HMAC follow, in hex."""
_SALT_END = len(_FIRST_BLOCK) + 32
_HMAC_END = _SALT_END + 64


def encrypt(archive: bytes, passphrase: bytes) -> bytes:
    """Return the gzip file *archive*, authenticated and encrypted with *passphrase*."""
    if not archive.startswith(GZIP_MAGIC + b"\0"):
        raise ValueError("expected a gzip header without optional fields")
    salt, body = secrets.token_hex(16).encode(), b"\0" + archive[_GZIP_HEADER_BYTES:]
    padding = _BLOCK - (_HMAC_END + len(body)) % _BLOCK
    body += bytes((padding,)) * padding
    return _run_openssl("-e", _FIRST_BLOCK + salt + _hmac(body, salt, passphrase) + body, passphrase)


def decrypt(data: bytes, passphrase: bytes, source: str) -> tuple[bytes, bool]:
    """Return the gzip file in *data* with its padding, and whether it is authenticated. Up to 0.6.0, none was."""
    excess = len(data) % _BLOCK
    plain = _run_openssl("-d", data[: len(data) - excess], passphrase)
    if not plain.startswith(GZIP_MAGIC):
        message = f"cannot decrypt {source}: wrong passphrase, or the start of the file is damaged"
        raise UsageError(message, hint="use the passphrase that was given to cluster.backup")
    if not plain.startswith(_FIRST_BLOCK):
        return plain, False
    expected = _hmac(plain[_HMAC_END:], plain[len(_FIRST_BLOCK) : _SALT_END], passphrase)
    if excess or not hmac.compare_digest(expected, plain[_SALT_END:_HMAC_END]):
        raise DamagedBackup(source, "authentication failed: the file is truncated or has been modified")
    return plain, True


def require_openssl() -> str:
    """Return the path of the openssl program."""
    if program := shutil.which("openssl") or shutil.which("openssl", path=os.defpath):
        return program
    raise UsageError("encrypted backups require the openssl program, which was not found", hint="install openssl")


def _hmac(body: bytes, salt: bytes, passphrase: bytes) -> bytes:
    key = hashlib.pbkdf2_hmac("sha256", passphrase, salt, _ROUNDS)
    return hmac.new(key, body, "sha256").hexdigest().encode()


def _run_openssl(direction: str, data: bytes, passphrase: bytes) -> bytes:
    local = LocalNode("the local host", {"PASSPHRASE": os.fsdecode(passphrase)})
    argv = (require_openssl(), "enc", direction, *_CIPHER, "-nopad", "-pass", "env:PASSPHRASE")
    result = local.run(argv, timeout=120.0, stdin=data)
    if result.exit:
        action = "decrypt" if direction == "-d" else "encrypt"
        raise UsageError(f"cannot {action} the backup with openssl: {result.error_text.strip()}")
    return result.stdout
