"""Emulate `pveproxy`: serve the part of the API that a cluster join needs, over TLS.

As in Proxmox VE, a changed certificate takes effect only after a restart or reload.
"""

from __future__ import annotations

import os
import select
import signal
import socket
from typing import TYPE_CHECKING

from . import forking
from .layout import API_PORT, ETC_PVE

if TYPE_CHECKING:
    import ssl

_BACKLOG = 16


def main(_argv: list[str]) -> int:
    """Serve until SIGTERM. SIGHUP reloads the certificate."""
    chain = _chain()

    def reread(_number: int, _frame: object) -> None:
        nonlocal chain
        chain = _chain()

    def context() -> ssl.SSLContext:
        nonlocal chain
        # Without a certificate, a real worker exits and is restarted until the certificate exists.
        chain = chain or _chain()
        return _context(chain)

    signal.signal(signal.SIGHUP, reread)
    with socket.create_server(("", API_PORT), backlog=_BACKLOG) as listener:
        forking.detach()
        # Import the server only at the first connection, because many lab nodes never receive one.
        select.select([listener], [], [])
        from .membership.api import server

        server(listener, context).serve_forever()
    return 0


def _chain() -> bytes:
    """Return the key and certificate to serve, or empty bytes if the node has none."""
    for name in ("pveproxy-ssl", "pve-ssl"):
        try:
            return b"".join((ETC_PVE / f"local/{name}.{kind}").read_bytes() for kind in ("key", "pem"))
        except OSError:
            continue
    return b""


def _context(chain: bytes) -> ssl.SSLContext:
    """Return a TLS context for a key and certificate.

    Raises:
        ssl.SSLError: *chain* is not valid. The server then closes the connection.
    """
    import ssl

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    file = os.memfd_create("chain")
    try:
        os.write(file, chain)
        context.load_cert_chain(f"/proc/self/fd/{file}")
    finally:
        os.close(file)
    return context
