"""Make one attempt to deliver a message by HTTP or to a command, within a timeout.

An error text never quotes a URL, a host name, a header or a response, because any of these may contain a secret.
"""

from __future__ import annotations

import http.client
import json
import os
import signal
import subprocess
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote, unquote, urlsplit

from pvefleet.core.inventory import Endpoint
from pvefleet.features.agent.alerts.settings import Hook, HttpTarget

_INVALID_MESSAGE = (400, 413, 422)
_HOOK_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


@dataclass(frozen=True, slots=True)
class Attempt:
    """The result of one attempt.

    Attributes:
        error: why the attempt failed; empty on success.
        rejected: the receiver considers this message invalid, so a retry is unlikely to succeed.
        output: the last line of a failed command's standard error. It may contain secrets and must not be stored.
        exit_code: of a command that has failed by itself; otherwise 0.
        caveat: why a success does not prove that the message has arrived.
    """

    error: str = ""
    rejected: bool = False
    output: str = ""
    exit_code: int = 0
    caveat: str = ""


def send_http(target: HttpTarget, document: Mapping[str, Any] | None) -> Attempt:
    """POST *document* as JSON, or send a GET if it is None. Only a 2xx status is a success."""
    from pvefleet.transport.http_request import HttpError, Server, basic_authorization, request, tls_context

    try:
        url = urlsplit(target.url)
        if url.scheme == "https":
            server = Server(Endpoint(url.hostname or "", url.port or 443), tls_context(ca_pem=target.ca_pem))
        else:
            server = Server(Endpoint(url.hostname or "", url.port or 80), None)
    except (OSError, ValueError):
        return Attempt("the URL or the CA certificate is invalid")
    headers = {}
    if url.username is not None:
        headers["Authorization"] = basic_authorization(unquote(url.username), unquote(url.password or ""))
    headers |= {name.title(): value for name, value in target.headers}
    path = quote((url.path or "/") + (f"?{url.query}" if url.query else ""), safe="%/?:@!$&'()*+,;=[]")
    try:
        response = request(server, path, document, headers=headers, timeout=target.timeout, max_bytes=0)
    except HttpError as error:
        return Attempt(str(error))
    return _status_attempt(response.status)


def _status_attempt(status: int) -> Attempt:
    if status == http.client.ACCEPTED:
        return Attempt(caveat="accepted (HTTP 202); check that the message arrives")
    if 200 <= status < 300:
        return Attempt()
    text = f"HTTP {status} {http.client.responses.get(status, '')}".rstrip()
    if 300 <= status < 400:
        return Attempt(f"{text}: redirects are not followed; configure the final URL")
    return Attempt(text, rejected=status in _INVALID_MESSAGE)


def run_hook(hook: Hook, document: Mapping[str, Any]) -> Attempt:
    """Run the command with *document* on its standard input."""
    values = {key: document[key] for key in ("state", "cluster", "node", "title", "message")}
    values |= {key: document["finding"][key] for key in ("code", "severity", "subject")}
    variables = {f"PVEFLEET_ALERT_{key.upper()}": value for key, value in values.items()}
    return run_program(hook.argv, hook.timeout, json.dumps(document).encode() + b"\n", **variables)


def run_program(argv: Sequence[str], timeout: float, stdin: bytes = b"", **variables: str) -> Attempt:
    """Run a program with a clean environment plus *variables*. On timeout, kill its whole process group."""
    program = argv[0]
    try:
        process = subprocess.Popen(
            argv,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            bufsize=0,
            cwd="/",
            env={"PATH": _HOOK_PATH, "HOME": "/root", "LANG": "C.UTF-8", **variables},
            start_new_session=True,
        )
    except OSError as error:
        return Attempt(f"cannot run {program}: {error.strerror}")
    tail = bytearray()
    thread = threading.Thread(target=_serve_pipes, args=(process, stdin, tail), name="alert-hook", daemon=True)
    thread.start()
    try:
        status = process.wait(timeout)
    except subprocess.TimeoutExpired:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        with suppress(subprocess.TimeoutExpired):  # a process that waits for a hung pmxcfs may not exit
            process.wait(1)
        return Attempt(f"{program} did not finish within {timeout:g} s and was killed")
    finally:
        thread.join(0.5)
    if status == 0:
        return Attempt()
    ending = f"was killed by signal {-status}" if status < 0 else f"exited with code {status}"
    output = tail.decode(errors="replace").strip().rpartition("\n")[2]
    return Attempt(f"{program} {ending}", output=output, exit_code=max(status, 0))


def _serve_pipes(process: subprocess.Popen[bytes], stdin: bytes, tail: bytearray) -> None:
    """Write *stdin* to the process, then keep the end of its standard error in *tail*."""
    assert process.stdin is not None
    assert process.stderr is not None
    with suppress(OSError), process.stdin:
        process.stdin.write(stdin)
    with process.stderr:
        while chunk := process.stderr.read(65536):
            tail[:] = (tail + chunk)[-4096:]
