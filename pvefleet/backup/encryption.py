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
    return b"Salted__" + salt + cipher.update(padder.update(data) + padder.finalize()) + cipher.finalize()


def encrypt_with_openssl(data: bytes, passphrase: bytes) -> bytes:
    """Encrypt *data* like :func:`encrypt`, but by running ``openssl``."""
    argv = (*(argument for argument in DECRYPT.split() if argument != "-d"), "-pass", "env:PASSPHRASE")
    local = LocalNode("the local host", {"PATH": "/usr/bin", "PASSPHRASE": os.fsdecode(passphrase)})
    result = local.run(argv, timeout=120.0, stdin=data)
    if result.exit:
        raise UsageError(f"cannot encrypt the backup with openssl: {result.error_text.strip()}")
    return result.stdout
