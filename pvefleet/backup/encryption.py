"""A passphrase over a file, in the format of ``openssl enc``: a tool that is everywhere takes it off again, for years.

The format has no check of its own against tampering: what is encrypted here is a compressed archive with the digest of
every file in it.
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
    """Return *data*, readable by :data:`DECRYPT` and the passphrase alone."""
    # It comes with paramiko: a node has neither.
    if find_spec("cryptography") is None:
        return by_openssl(data, passphrase)
    from cryptography.hazmat.primitives.ciphers import Cipher
    from cryptography.hazmat.primitives.ciphers.algorithms import AES256
    from cryptography.hazmat.primitives.ciphers.modes import CBC
    from cryptography.hazmat.primitives.padding import PKCS7

    salt = secrets.token_bytes(8)
    made = hashlib.pbkdf2_hmac("sha256", passphrase, salt, _ROUNDS, 48)
    padder, cipher = PKCS7(128).padder(), Cipher(AES256(made[:32]), CBC(made[32:])).encryptor()
    return b"Salted__" + salt + cipher.update(padder.update(data) + padder.finalize()) + cipher.finalize()


def by_openssl(data: bytes, passphrase: bytes) -> bytes:
    """Return the same, by the program."""
    argv = (*(word for word in DECRYPT.split() if word != "-d"), "-pass", "env:PASSPHRASE")
    here = LocalNode("the local host", {"PATH": "/usr/bin", "PASSPHRASE": os.fsdecode(passphrase)})
    done = here.run(argv, timeout=120.0, stdin=data)
    if done.exit:
        raise UsageError(f"cannot encrypt the backup with openssl: {done.error_text.strip()}")
    return done.stdout
