"""A BMC that speaks Redfish: JSON over HTTPS, by the standard library alone.

Nothing, the password least of all, is sent before the certificate is known to be the right one. Every request has a
connection of its own and one limit over all of it, however slowly the other side drips.
"""

from __future__ import annotations

import base64
import hashlib
import http.client
import json
import socket
import ssl
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any
from urllib.parse import urljoin, urlsplit

from pvefleet.core.bmc import BmcError, BmcMachine, Power, PowerReading
from pvefleet.core.errors import OutcomeUnknown
from pvefleet.core.inventory import BmcEntry
from pvefleet.core.program import PROGRAM
from pvefleet.fleet.debug_log import call_logged

_SECONDS = 8.0
"""For one request, from the first packet to the last byte; a BMC is a slow little computer."""

_MOST = 1 << 20
_REDIRECTS = {"GET": (301, 302, 307, 308), "POST": (307, 308)}
"""HTTP statuses that send the same request elsewhere, and mean that nothing was done."""
_MOST_REDIRECTS = 5
_ID = "@odata.id"
_HTTPS = 443
_RESET = "#ComputerSystem.Reset"
_POWER = {"Off": Power.OFF, "On": Power.ON, "PoweringOn": Power.ON, "PoweringOff": Power.ON, "Paused": Power.ON}


class RedfishBmc:
    """One node's BMC; see :func:`pvefleet.fleet.bmc.open_bmc`. *seconds* is the limit of one request."""

    def __init__(
        self,
        node: str,
        entry: BmcEntry,
        password: Callable[[], str],
        clock: Callable[[], float],
        *,
        seconds: float = _SECONDS,
    ) -> None:
        self.node = node
        self.where = f"redfish {entry.endpoint}"
        self._entry = entry
        self._password = password
        self._clock = clock
        self._seconds = seconds
        self._login = ""
        self._path = ""

    def status(self) -> PowerReading:
        """Read the system's ``PowerState``; see :meth:`pvefleet.core.bmc.Bmc.status`."""
        system = self._system()
        state = system.get("PowerState")
        power = _POWER.get(state, Power.UNKNOWN) if isinstance(state, str) else Power.UNKNOWN
        machine = BmcMachine(
            host_name=_text(system, "HostName"),
            model=" ".join(filter(None, (_text(system, "Manufacturer"), _text(system, "Model")))),
            serial=_text(system, "SerialNumber"),
            uuid=_text(system, "UUID"),
        )
        return PowerReading(self._clock(), power, f"PowerState {json.dumps(state)} ({self.where})", machine)

    def off(self) -> None:
        """Order ``ForceOff``; see :meth:`pvefleet.core.bmc.Bmc.off`."""
        self._reset(("ForceOff",), "does not support a forced power-off")

    def on(self) -> None:
        """Order ``On``; see :meth:`pvefleet.core.bmc.Bmc.on`. Some controllers offer ``ForceOn`` alone."""
        self._reset(("On", "ForceOn"), "does not support powering on")

    def _reset(self, words: Sequence[str], problem: str) -> None:
        """Order the first of *words* that the controller offers."""
        action = _table(_table(self._system(), "Actions"), _RESET)
        target = action.get("target")
        if not isinstance(target, str) or not target.startswith("/"):
            raise self._problem("does not provide the Redfish action ComputerSystem.Reset")
        allowed = action.get("ResetType@Redfish.AllowableValues")
        word = next((one for one in words if not isinstance(allowed, list) or one in allowed), "")
        if not word:
            raise self._problem(f"{problem}; supported reset types: {', '.join(map(str, allowed or ()))}")
        self._ask("POST", target, {"ResetType": word})

    def _system(self) -> Mapping[str, Any]:
        if not self._path:
            systems = _text(_table(self._ask("GET", "/redfish/v1/"), "Systems"), _ID)
            if not systems.startswith("/"):
                raise self._problem("does not list any Redfish systems")
            members = self._ask("GET", systems).get("Members")
            self._path = self._chosen([_text(one, _ID) for one in members or () if isinstance(one, dict)])
        return self._ask("GET", self._path)

    def _chosen(self, paths: Sequence[str]) -> str:
        """Return the system that hosts.toml names, or the only one there is."""
        by_id = {path.rstrip("/").rpartition("/")[2]: path for path in paths if path.startswith("/")}
        wanted = self._entry.system
        if wanted in by_id:
            return by_id[wanted]
        if not wanted and len(by_id) == 1:
            return next(iter(by_id.values()))
        known = ", ".join(by_id) or "none"
        hint = 'set the ID of the node\'s Redfish system in its bmc table in hosts.toml: system = "ID"'
        what = f"has no system {wanted} (available: {known})"
        if not wanted:
            what = f"manages {len(by_id)} systems ({known}), but exactly one was expected"
        raise self._problem(what, hint)

    def _ask(self, method: str, path: str, body: Mapping[str, str] | None = None) -> Mapping[str, Any]:
        """Make a request, wherever it is sent on to; return the JSON object that answers it, empty without a body."""
        for _ in range(1 + _MOST_REDIRECTS):
            status, content, location = self._request(method, path, body)
            if not location or status not in _REDIRECTS[method]:
                return self._understood(status, content, path)
            path = self._followed(path, location)
        raise self._problem(f"sent too many HTTP redirects, the last one to {path}")

    def _followed(self, path: str, location: str) -> str:
        """Return the path that a request is sent on to: on the same controller, or it is not followed."""
        endpoint = self._entry.endpoint
        host = f"[{endpoint.host}]" if ":" in endpoint.host else endpoint.host
        try:
            to = urlsplit(urljoin(f"https://{host}:{endpoint.port}{path}", location))
            there = (to.scheme, to.hostname, to.port or _HTTPS)
        except ValueError:
            there = ("", None, 0)
        if there != ("https", endpoint.host.lower(), endpoint.port) or to.username is not None:
            hint = "if that is the correct address of the BMC, set it in hosts.toml"
            raise self._problem(f"redirects to another address, which was not followed: {location[:200]}", hint)
        return f"{to.path}?{to.query}" if to.query else to.path or "/"

    def _request(self, method: str, path: str, body: Mapping[str, str] | None) -> tuple[int, bytes, str]:
        """Make one request; return status, content, and where it is to be made instead."""
        if not self._login:
            pair = f"{self._entry.user}:{self._password()}".encode()
            self._login = f"Basic {base64.b64encode(pair).decode('ascii')}"
        # The query of a redirect may contain a session token.
        action = f"{self.where} {method} {path.partition('?')[0]}"
        return call_logged(self.node, action, lambda: self._send(method, path, body), lambda reply: f"HTTP {reply[0]}")

    def _send(self, method: str, path: str, body: Mapping[str, str] | None) -> tuple[int, bytes, str]:
        try:
            connection = _PinnedConnection(self._entry, self._seconds)
        except OSError as error:
            raise self._problem(
                f"cannot be verified: cannot load CA file {self._entry.cafile}: {_why(error)}"
            ) from error
        headers = {"Accept": "application/json", "Authorization": self._login, "Connection": "close"}
        if body is not None:
            headers["Content-Type"] = "application/json"
        with self._limited(connection):
            try:
                connection.connect()
            except ssl.SSLCertVerificationError as error:
                hint = "verify the certificate on the BMC's console, then set fingerprint or cafile in hosts.toml"
                raise self._problem(f"failed TLS certificate verification: {_distrust(error)}", hint) from error
            except (OSError, http.client.HTTPException) as error:
                raise self._problem(f"did not respond: {connection.why(error)}") from error
            try:
                connection.request(method, path, body=None if body is None else json.dumps(body), headers=headers)
                response = connection.getresponse()
                return response.status, response.read(_MOST), response.getheader("Location", "")
            except (OSError, http.client.HTTPException) as error:
                if method != "GET":
                    message = (
                        f"the BMC of {self.node} did not confirm the power command ({connection.why(error)}); "
                        "it may or may not have taken effect"
                    )
                    hint = f"check the power state: {PROGRAM} node.power {self.node} status"
                    raise OutcomeUnknown(self.node, message, hint=hint) from error
                raise self._problem(f"did not respond: {connection.why(error)}") from error

    def _understood(self, status: int, content: bytes, path: str) -> Mapping[str, Any]:
        if status in (401, 403):
            hint = "check the BMC user and password in hosts.toml, and the user's privileges on the BMC"
            raise self._problem("rejected the login", hint)
        try:
            document = json.loads(content) if content.strip() else {}
        except ValueError as error:
            raise self._problem(f"returned invalid JSON for {path} (HTTP {status})") from error
        if not 200 <= status < 300:
            said = _text(_table(document, "error"), "message")[:200] if isinstance(document, dict) else ""
            raise self._problem(f"returned HTTP {status} for {path}" + (f": {said}" if said else ""))
        if not isinstance(document, dict):
            raise self._problem(f"did not return a JSON object for {path}")
        return document

    def _problem(self, what: str, hint: str = "") -> BmcError:
        return BmcError(self.node, f"the BMC of {self.node} ({self.where}) {what}", hint=hint)

    @contextmanager
    def _limited(self, connection: _PinnedConnection) -> Iterator[None]:
        """Hang up when the time is over, whatever the connection is doing then, and in any case at the end."""
        alarm = threading.Timer(self._seconds, connection.give_up)
        alarm.daemon = True
        alarm.start()
        try:
            yield
        finally:
            alarm.cancel()
            connection.close()


class _PinnedConnection(http.client.HTTPSConnection):
    """A connection that is closed again, with nothing sent, where the certificate is another than the pinned one."""

    def __init__(self, entry: BmcEntry, seconds: float) -> None:
        context = ssl.create_default_context(cafile=None if entry.cafile is None else str(entry.cafile))
        if entry.fingerprint:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        super().__init__(entry.endpoint.host, entry.endpoint.port, timeout=seconds, context=context)
        self._fingerprint = entry.fingerprint
        self._given_up = False

    def connect(self) -> None:
        super().connect()
        if not self._fingerprint:
            return
        shown = hashlib.sha256(self.sock.getpeercert(binary_form=True) or b"").hexdigest()
        if shown != self._fingerprint:
            self.close()
            raise ssl.SSLCertVerificationError(f"unexpected fingerprint SHA256:{shown}")

    def give_up(self) -> None:
        """Hang up, which wakes whoever reads or writes here."""
        self._given_up = True
        with suppress(OSError, AttributeError):
            self.sock.shutdown(socket.SHUT_RDWR)

    def why(self, error: Exception) -> str:
        """Say in a few words what *error* on this connection means."""
        return "timed out" if self._given_up or isinstance(error, TimeoutError) else _why(error)


def _distrust(error: ssl.SSLCertVerificationError) -> str:
    # OpenSSL's own errors carry a message; ours is their text.
    return str(getattr(error, "verify_message", "") or error.args[-1])


def _why(error: Exception) -> str:
    return str(getattr(error, "strerror", "") or error) or type(error).__name__


def _table(document: Mapping[str, Any], key: str) -> Mapping[str, Any]:
    value = document.get(key)
    return value if isinstance(value, dict) else {}


def _text(document: Mapping[str, Any], key: str) -> str:
    value = document.get(key)
    return value.strip() if isinstance(value, str) else ""
