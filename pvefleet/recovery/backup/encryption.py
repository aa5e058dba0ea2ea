"""Encrypt a file with a passphrase in the format of ``openssl enc``, so that it can be decrypted anywhere, years later.

The format has no integrity check. The data encrypted here is a compressed archive that contains a digest of each file.
"""

from __future__ import annotations

import hashlib
import os
import secrets
from importlib.util import find_spec

from pvefleet.core.errors import UsageError
from pvefleet.fleet.local import LocalNode

_ROUNDS = 600_000
DECRYPT = f"openssl enc -d -aes-256-cbc -pbkdf2 -iter {_ROUNDS} -md sha256"
"""The command that decrypts standard input."""
SALTED = b"Salted__"
_BLOCK = 16
MIN_ENCRYPTED_BYTES = 2 * _BLOCK
"""The header with the salt, and one block."""


def encrypt(data: bytes, passphrase: bytes) -> bytes:
    """Return *data* encrypted with *passphrase*. :data:`DECRYPT` decrypts it."""
    # The cryptography package is installed with paramiko. A node has neither.
    if find_spec("cryptography") is None:
        return encrypt_with_openssl(data, passphrase)
    from cryptography.hazmat.primitives.ciphers import Cipher
    from cryptography.hazmat.primitives.ciphers.algorithms import AES256
    from cryptography.hazmat.primitives.ciphers.modes import CBC
    from cryptography.hazmat.primitives.padding import PKCS7

    salt = secrets.token_bytes(8)
    key_and_iv = hashlib.pbkdf2_hmac("sha256", passphrase, salt, _ROUNDS, 48)
    padder, cipher = PKCS7(128).padder(), Cipher(AES256(key_and_iv[:32]), CBC(key_and_iv[32:])).encryptor()
    return SALTED + salt + cipher.update(padder.update(data) + padder.finalize()) + cipher.finalize()


def decrypt(data: bytes, passphrase: bytes) -> bytes:
    """Decrypt the complete blocks of *data*, and keep the padding.

    A padding error could mean a wrong passphrase or a truncated file. The caller can tell them apart by the result.
    """
    data = data[: len(data) - len(data) % _BLOCK]
    if find_spec("cryptography") is None:
        return _run_openssl((*DECRYPT.split(), "-nopad"), data, passphrase)
    from cryptography.hazmat.primitives.ciphers import Cipher
    from cryptography.hazmat.primitives.ciphers.algorithms import AES256
    from cryptography.hazmat.primitives.ciphers.modes import CBC

    key_and_iv = hashlib.pbkdf2_hmac("sha256", passphrase, data[len(SALTED) : _BLOCK], _ROUNDS, 48)
    cipher = Cipher(AES256(key_and_iv[:32]), CBC(key_and_iv[32:])).decryptor()
    return cipher.update(data[_BLOCK:]) + cipher.finalize()


def encrypt_with_openssl(data: bytes, passphrase: bytes) -> bytes:
    """Encrypt *data* like :func:`encrypt`, but by running ``openssl``."""
    return _run_openssl(tuple(argument for argument in DECRYPT.split() if argument != "-d"), data, passphrase)


def _run_openssl(argv: tuple[str, ...], data: bytes, passphrase: bytes) -> bytes:
    local = LocalNode("the local host", {"PATH": "/usr/bin", "PASSPHRASE": os.fsdecode(passphrase)})
    result = local.run((*argv, "-pass", "env:PASSPHRASE"), timeout=120.0, stdin=data)
    if result.exit:
        action = "decrypt" if "-d" in argv else "encrypt"
        raise UsageError(f"cannot {action} the backup with openssl: {result.error_text.strip()}")
    return result.stdout
