"""Make one attempt to deliver a message by HTTP or to a command, within a timeout.

An error text never quotes a URL, a host name, a header or a response, because any of these may contain a secret.
"""

from __future__ import annotations

import base64
import http.client
import json
import os
import signal
import socket
import ssl
import subprocess
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote, unquote, urlsplit

from pvefleet.agent.alerts.settings import Hook, HttpTarget
from pvefleet.core.release import VERSION

_INVALID_MESSAGE = (400, 413, 422)
_NAME_MISMATCH = (62, 64)
"""OpenSSL's verification errors whose text contains the host name or address."""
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
    request = _Request(target, document)
    # A socket timeout covers neither name resolution nor a receiver that sends its response byte by byte.
    thread = threading.Thread(target=request.run, name="alert-request", daemon=True)
    thread.start()
    thread.join(target.timeout)
    attempt = request.attempt
    request.cancel()
    return attempt


class _Request:
    """One HTTP request, which another thread can cancel. http.client follows no redirect and uses no proxy."""

    def __init__(self, target: HttpTarget, document: Mapping[str, Any] | None) -> None:
        self._target, self._document = target, document
        self._connection: http.client.HTTPConnection | None = None
        self._cancelled = False
        self.attempt = Attempt(f"no response within {target.timeout:g} s")

    def run(self) -> None:
        try:
            self.attempt = _status_attempt(self._exchange())
        except TimeoutError:
            pass
        except (OSError, ValueError, http.client.HTTPException) as error:
            self.attempt = Attempt(_describe(error))
        finally:
            if self._connection:
                self._connection.close()

    def cancel(self) -> None:
        self._cancelled = True
        if self._connection and (connected := self._connection.sock):
            with suppress(OSError):
                socket.socket.shutdown(connected, socket.SHUT_RDWR)

    def _exchange(self) -> int:
        target, url = self._target, urlsplit(self._target.url)
        host = url.hostname or ""
        if url.scheme == "https":
            context = ssl.create_default_context(cadata=target.ca_pem or None)
            # Python 3.13 enables this flag, which rejects many private CAs that curl accepts.
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT
            self._connection = http.client.HTTPSConnection(
                host, url.port or 443, timeout=target.timeout, context=context
            )
        else:
            self._connection = http.client.HTTPConnection(host, url.port or 80, timeout=target.timeout)
        headers = {"User-Agent": f"pvefleet/{VERSION}"}
        if self._document is not None:
            headers["Content-Type"] = "application/json"
        if url.username is not None:
            login = f"{unquote(url.username)}:{unquote(url.password or '')}"
            headers["Authorization"] = f"Basic {base64.b64encode(login.encode()).decode()}"
        headers |= {name.title(): value for name, value in target.headers}
        path = quote((url.path or "/") + (f"?{url.query}" if url.query else ""), safe="%/?:@!$&'()*+,;=[]")
        self._connection.connect()
        if self._cancelled:
            raise TimeoutError
        body = None if self._document is None else json.dumps(self._document).encode()
        self._connection.request("GET" if body is None else "POST", path, body, headers)
        with self._connection.getresponse() as response:
            return response.status


def _status_attempt(status: int) -> Attempt:
    if status == http.client.ACCEPTED:
        return Attempt(caveat="accepted (HTTP 202); check that the message arrives")
    if 200 <= status < 300:
        return Attempt()
    text = f"HTTP {status} {http.client.responses.get(status, '')}".rstrip()
    if 300 <= status < 400:
        return Attempt(f"{text}: redirects are not followed; configure the final URL")
    return Attempt(text, rejected=status in _INVALID_MESSAGE)


def _describe(error: Exception) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        if error.verify_code in _NAME_MISMATCH:
            return "TLS certificate is not valid for the host name in the URL"
        return f"TLS certificate verification failed: {error.verify_message}"
    if isinstance(error, ssl.SSLError):
        return f"TLS handshake failed: {getattr(error, 'reason', None) or 'connection closed'}"
    if isinstance(error, socket.gaierror):
        return f"cannot resolve the host name: {error.strerror}"
    if isinstance(error, http.client.RemoteDisconnected):
        return "the receiver closed the connection without a response"
    if isinstance(error, OSError):
        return f"connection failed: {os.strerror(error.errno) if error.errno else type(error).__name__}"
    if isinstance(error, ValueError | http.client.InvalidURL):
        return "the URL or a header is invalid"
    return "the response is not valid HTTP"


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
