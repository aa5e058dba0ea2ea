"""The API client of `pvecm add`. It verifies the certificate by its fingerprint, or asks the user to confirm it."""

from __future__ import annotations

import hashlib
import http.client
import json
import ssl
import sys
from typing import Any
from urllib.parse import urlencode

from lab.pve.cfs import CommandError
from lab.pve.layout import API_PORT

from .api import ROOT

_TIMEOUT_SECONDS = 60.0


class Client:
    """An API connection to one cluster member."""

    def __init__(self, host: str, fingerprint: str) -> None:
        """Connect and verify the certificate.

        Args:
            host: the cluster member.
            fingerprint: the expected certificate fingerprint. If it is empty, the user is asked to confirm.

        Raises:
            CommandError: the connection failed, or the certificate was not accepted.
        """
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        self._connection = http.client.HTTPSConnection(host, API_PORT, context=context, timeout=_TIMEOUT_SECONDS)
        self._cookie = ""
        try:
            self._connection.connect()
        except OSError as error:
            raise CommandError(f"500 Can't connect to {host}:{API_PORT} ({error.strerror or error})") from None
        assert isinstance(self._connection.sock, ssl.SSLSocket)
        certificate = self._connection.sock.getpeercert(binary_form=True)
        assert certificate is not None
        digest = hashlib.sha256(certificate).hexdigest().upper()
        actual = ":".join(digest[offset : offset + 2] for offset in range(0, len(digest), 2))
        if not (actual == fingerprint.upper() if fingerprint else _confirm_fingerprint(host, actual)):
            raise CommandError(f"fingerprint '{actual}' not verified, abort!")

    def login(self, password: str) -> None:
        """Log in as root.

        Raises:
            CommandError: the password is wrong.
        """
        status, answer = self.ask("POST", "/access/ticket", {"username": "root@pam", "password": password})
        if status != http.client.OK:
            raise CommandError(f"{status} {answer['message']}")
        self._cookie = f"PVEAuthCookie={answer['data']['ticket']}"

    def ask(self, method: str, path: str, form: dict[str, str]) -> tuple[int, dict[str, Any]]:
        """Send one request, and return the HTTP status and the decoded body.

        Raises:
            CommandError: the connection to the member was lost.
        """
        headers = {"Content-Type": "application/x-www-form-urlencoded", "Cookie": self._cookie}
        try:
            self._connection.request(method, f"{ROOT}{path}", urlencode(form), headers)
            reply = self._connection.getresponse()
            return reply.status, json.loads(reply.read())
        except (OSError, http.client.HTTPException) as error:
            raise CommandError(f"596 {error}") from None


def _confirm_fingerprint(host: str, fingerprint: str) -> bool:
    """Ask the user whether to trust the fingerprint."""
    print(f"The authenticity of host '{host}' can't be established.")
    print(f"X509 SHA256 key fingerprint is {fingerprint}.")
    print("Are you sure you want to continue connecting (yes/no)? ", end="", flush=True)
    return sys.stdin.readline().strip().lower() == "yes"
