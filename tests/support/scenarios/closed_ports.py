"""Find a loopback port on which nothing listens."""

from __future__ import annotations

import socket

from pvefleet.core.inventory import Endpoint


def closed_port() -> Endpoint:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return Endpoint("127.0.0.1", listener.getsockname()[1])
