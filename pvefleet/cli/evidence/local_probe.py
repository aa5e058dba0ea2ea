"""Probe unresponsive nodes from this host.

The peers run a script that needs GNU tools. A workstation may have none, so it uses sockets and its own ``ping``. A
probe is silent only if it was sent and got no response: any failure on this host gives an unknown result.
"""

from __future__ import annotations

import errno
import os
import socket
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial

from pvefleet.cli.evidence.probe import BANNER_TIMEOUT, PING_OPTIONS, PROBE_TIMEOUT, TCP_ATTEMPTS
from pvefleet.core.evidence import WORKSTATION, ProbeMethod, ProbeResult, ProbeSign
from pvefleet.core.inventory import Endpoint
from pvefleet.model.evidence.probe_types import ProbeRound, Suspect
from pvefleet.transport.child_process import ChildProcess
from pvefleet.transport.fanout import start_in_background
from pvefleet.transport.local import login_environment
from pvefleet.transport.local_failure import as_local_failure

_Sign = tuple[ProbeSign, str]

_MAX_BANNER_BYTES = 200
_NO_REPLY_EXITS = (1, 2)
"""The exit statuses of ping without a reply: 1 on Linux and OpenBSD, 2 on macOS and FreeBSD."""
_HOST_DOWN_TEXTS = ("Host is down", "No route to host")
"""What ping prints on macOS and BSD if the host does not answer ARP requests."""


def probe_from_this_host(suspects: Sequence[Suspect]) -> Mapping[str, ProbeRound]:
    """Run all probes in parallel, and return the results by the suspect's name."""
    pending = {
        suspect.name: [
            (method, address, _start(partial(_ping if method is ProbeMethod.PING else _connect, place.endpoint)))
            for place in suspect.from_here
            for method, address in place.paths
        ]
        for suspect in suspects
    }
    return {
        name: ProbeRound(tuple(ProbeResult(WORKSTATION, method, address, *wait()) for method, address, wait in probes))
        for name, probes in pending.items()
    }


def _start(probe: Callable[[], _Sign]) -> Callable[[], _Sign]:
    """Start *probe*, and return a function that waits for its result."""

    def run() -> _Sign:
        try:
            return probe()
        except OSError as error:
            return ProbeSign.UNKNOWN, error.strerror or str(error)
        except Exception as error:
            return ProbeSign.UNKNOWN, as_local_failure(error).message

    # Name resolution has no timeout of its own.
    deadline = time.monotonic() + PROBE_TIMEOUT + BANNER_TIMEOUT
    try:
        result = start_in_background(run)
    except RuntimeError as error:
        reason = as_local_failure(error).message
        return lambda: (ProbeSign.UNKNOWN, reason)

    def wait() -> _Sign:
        with suppress(TimeoutError):
            return result(max(0.0, deadline - time.monotonic()))
        return ProbeSign.UNKNOWN, "the probe did not finish on this host"

    return wait


def _connect(endpoint: Endpoint) -> _Sign:
    """Probe a TCP port. Any response from the probed host, even a refused connection, is a sign of life.

    A port forwarder accepts every connection, so only an SSH banner counts there.
    """
    forwarded = endpoint.is_loopback
    addresses = socket.getaddrinfo(endpoint.host, endpoint.port, type=socket.SOCK_STREAM)
    for _ in range(TCP_ATTEMPTS):
        try:
            stream = _open_stream([str(address[4][0]) for address in addresses], endpoint.port)
        except ConnectionRefusedError:
            if forwarded:
                return ProbeSign.UNKNOWN, "the forwarded port is closed"
            return ProbeSign.ALIVE, "connection refused"
        except ConnectionResetError:
            if forwarded:
                continue
            return ProbeSign.ALIVE, "connection accepted"
        except TimeoutError:
            return ProbeSign.SILENT, "timed out"
        except OSError as error:
            if error.errno not in (errno.EHOSTUNREACH, errno.EHOSTDOWN):
                raise
            return ProbeSign.SILENT, "no route to host"
        with stream:
            banner = _read_banner(stream)
        if banner:
            return ProbeSign.ALIVE, f"banner received: {banner}"
        if not forwarded:
            return ProbeSign.ALIVE, "connection accepted"
        if banner is None:
            return ProbeSign.SILENT, "no response via forwarded port"
    return ProbeSign.UNKNOWN, "the port forwarder closed the connection"


def _open_stream(hosts: Sequence[str], port: int) -> socket.socket:
    """Connect to the first of *hosts* that accepts. If none does, prefer to raise a refusal or reset."""
    errors: list[OSError] = []
    for host in hosts:
        try:
            return socket.create_connection((host, port), PROBE_TIMEOUT / len(hosts))
        except OSError as error:
            errors.append(error)
    raise next((error for error in errors if isinstance(error, ConnectionError)), errors[-1])


def _read_banner(stream: socket.socket) -> str | None:
    """Return the server's first line, an empty string if it closes the connection, or None if it sends nothing."""
    stream.settimeout(BANNER_TIMEOUT)
    try:
        return stream.recv(_MAX_BANNER_BYTES).decode("utf-8", "replace").strip().partition("\n")[0].strip()
    except TimeoutError:
        return None
    except ConnectionError:
        return ""


def _ping(endpoint: Endpoint) -> _Sign:
    address = str(socket.getaddrinfo(endpoint.host, None, type=socket.SOCK_STREAM)[0][4][0])
    argv, variables = _ping_argv(address), login_environment()
    try:
        child = ChildProcess(argv, b"", variables | {"PATH": os.pathsep.join((variables["PATH"], *os.get_exec_path()))})
    except FileNotFoundError:
        return ProbeSign.UNKNOWN, f"{argv[0]} is not installed"
    try:
        finished = child.wait_until_done(time.monotonic() + PROBE_TIMEOUT)
        if not (finished or child.stop()):
            return ProbeSign.UNKNOWN, f"{argv[0]} cannot be stopped"
        result = child.result()
    finally:
        child.abandon()
    if finished and result.exit == 0:
        return ProbeSign.ALIVE, "reply received"
    # The exit status alone cannot tell silence from an error: Linux reports errors with 2.
    if errors := [line for line in result.error_text.strip().splitlines() if not line.endswith(_HOST_DOWN_TEXTS)]:
        return ProbeSign.UNKNOWN, errors[-1][:120]
    if not finished or result.exit in _NO_REPLY_EXITS:
        return ProbeSign.SILENT, "no reply"
    return ProbeSign.UNKNOWN, f"exit status {result.exit}"


def _ping_argv(address: str) -> tuple[str, ...]:
    """Return the ping command. Other systems have no common option for a timeout, so the caller stops it there."""
    if sys.platform.startswith("linux"):
        return ("ping", *PING_OPTIONS, address)
    return ("ping6" if ":" in address else "ping", "-n", "-q", "-c", "1", address)
