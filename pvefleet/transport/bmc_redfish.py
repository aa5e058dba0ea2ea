"""A Redfish client (JSON over HTTPS).

Nothing, in particular no password, is sent before the certificate has been verified. Each request uses its own
connection and has one overall timeout, however slowly the BMC sends its response.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from functools import cache, partial
from typing import Any
from urllib.parse import urljoin, urlsplit

from pvefleet.core.advice import Hint, pvefleet_step
from pvefleet.core.bmc import SLOW_BMC_HINT, BmcError, BmcEvent, BmcLog, BmcMachine, BmcUnreachable, Power, PowerReading
from pvefleet.core.errors import OutcomeUnknown
from pvefleet.core.inventory import BmcEntry
from pvefleet.core.task_call import TaskCall
from pvefleet.transport import http_request
from pvefleet.transport.debug_log import call_logged
from pvefleet.transport.local_failure import raise_if_local

_TIMEOUT = 8.0
"""The default timeout of one request, from the first packet to the last byte. BMCs are slow."""

_LEGACY_CIPHERS = "HIGH:!aNULL:!kDHE:!PSK:!SRP"
"""Adds RSA key exchange and SHA-1, and omits DHE, whose keys are too short on old BMCs.

OpenSSL's security level must not be lowered here: it also decides which certificates are accepted.
"""

_MAX_RESPONSE_MB = 16
_REDIRECTS = {"GET": (301, 302, 307, 308), "POST": (307, 308)}
"""The HTTP statuses, by method, that redirect a request unchanged and mean that it had no effect."""
_MAX_REDIRECTS = 5
_ID = "@odata.id"
_HTTPS = 443
_RESET = "#ComputerSystem.Reset"
_EVENT_LOGS = ("sel", "iml", "log1", "eventlog", "standardlog", "platformlog", "log")
"""The vendors' names for the log of hardware events, in order of preference. Other logs hold logins and settings."""
_MAX_LOG_PAGES = 20
_LOG_TIMEOUTS = 4
"""No further page of a log is requested after this multiple of the request timeout."""
_POWER = {"Off": Power.OFF, "On": Power.ON, "PoweringOn": Power.ON, "PoweringOff": Power.ON, "Paused": Power.ON}


class RedfishBmc:
    """The client for one node's BMC; see :func:`pvefleet.transport.bmc.open_bmc`."""

    def __init__(self, node: str, entry: BmcEntry, password: Callable[[], str], clock: Callable[[], float]) -> None:
        self.node = node
        self.where = f"redfish {entry.endpoint}"
        self._entry = entry
        self._password = cache(password)
        self._clock = clock
        self._seconds = entry.timeout_seconds or _TIMEOUT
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
        """Request ``ForceOff``; see :meth:`pvefleet.core.bmc.Bmc.off`."""
        self._reset(("ForceOff",), "does not support a forced power-off")

    def on(self) -> None:
        """Request ``On``; see :meth:`pvefleet.core.bmc.Bmc.on`. Some BMCs support only ``ForceOn``."""
        self._reset(("On", "ForceOn"), "does not support powering on")

    def event_log(self) -> BmcLog | None:
        """Read the hardware log of the system or its manager; see :meth:`pvefleet.core.bmc.Bmc.event_log`."""
        system = self._system()
        managers = _links(_table(system, "Links"), "ManagedBy")[:1] or self._only_manager()
        services: dict[str, str] = {}
        for owner in (*(self._request_json(path) for path in managers), system):
            if path := _link(owner, "LogServices"):
                paths = _links(self._request_json(path), "Members")
                services |= {path.rstrip("/").rpartition("/")[2].lower(): path for path in paths}
        log = None
        for service in (services[name] for name in _EVENT_LOGS if name in services):
            # Lenovo and Cray list a SEL service that they do not use.
            if entries := _link(self._request_json(service), "Entries"):
                events, is_complete = self._read_entries(entries)
                clocks = (_time(self._request_json(path), "DateTime") for path in (*managers, service))
                log = BmcLog(events, next(filter(None, clocks), None), is_complete)
                if events:
                    break
        return log

    def _only_manager(self) -> list[str]:
        """Return the path of the only manager that has logs, for a system that does not name its manager."""
        collection = _link(self._request_json("/redfish/v1/"), "Managers")
        paths = _links(self._request_json(collection), "Members") if collection else []
        managers = [path for path in paths if _link(self._request_json(path), "LogServices")]
        return managers if len(managers) == 1 else []

    def _read_entries(self, path: str) -> tuple[tuple[BmcEvent, ...], bool]:
        """Return a log's entries, and whether they include the newest. Some BMCs list the newest first."""
        events: list[BmcEvent] = []
        deadline = self._clock() + _LOG_TIMEOUTS * self._seconds
        for _ in range(_MAX_LOG_PAGES):
            page = self._request_json(path)
            events += filter(None, map(_event, _tables(page, "Members")))
            path = _text(page, "Members@odata.nextLink")
            if not path.startswith("/"):
                return tuple(events), True
            if self._clock() > deadline:
                break
        return tuple(events), bool(events) and events[0].at > events[-1].at

    def _reset(self, reset_types: Sequence[str], problem: str) -> None:
        """Request the first reset type in *reset_types* that the BMC supports."""
        action = _table(_table(self._system(), "Actions"), _RESET)
        target = action.get("target")
        if not isinstance(target, str) or not target.startswith("/"):
            raise self._error("does not provide the Redfish action ComputerSystem.Reset")
        allowed = action.get("ResetType@Redfish.AllowableValues")
        reset_type = next(
            (candidate for candidate in reset_types if not isinstance(allowed, list) or candidate in allowed), ""
        )
        if not reset_type:
            raise self._error(f"{problem}; supported reset types: {', '.join(map(str, allowed or ()))}")
        self._request_json(target, {"ResetType": reset_type})

    def _system(self) -> Mapping[str, Any]:
        if not self._path:
            systems = _link(self._request_json("/redfish/v1/"), "Systems")
            if not systems:
                raise self._error("does not list any Redfish systems")
            self._path = self._select_system(_links(self._request_json(systems), "Members"))
        return self._request_json(self._path)

    def _select_system(self, paths: Sequence[str]) -> str:
        """Return the path of the system that hosts.toml names, or of the only system."""
        by_id = {path.rstrip("/").rpartition("/")[2]: path for path in paths}
        wanted = self._entry.system
        if wanted in by_id:
            return by_id[wanted]
        if not wanted and len(by_id) == 1:
            return next(iter(by_id.values()))
        known = ", ".join(by_id) or "none"
        hint = 'set the ID of the node\'s Redfish system in its bmc table in hosts.toml: system = "ID"'
        problem = f"has no system {wanted} (available: {known})"
        if not wanted:
            problem = f"manages {len(by_id)} systems ({known}), but exactly one was expected"
        raise self._error(problem, hint)

    def _request_json(self, path: str, body: Mapping[str, str] | None = None) -> Mapping[str, Any]:
        """GET *path*, or POST *body* to it. Return the response's JSON object, which is empty without a body.

        Redirects are followed here, because urllib3 would repeat a POST after a 301 or 302, and send a GET after a 303.
        """
        method = "GET" if body is None else "POST"
        for _ in range(1 + _MAX_REDIRECTS):
            # The query of a redirect may contain a session token.
            shown_path = path.partition("?")[0]
            response = call_logged(
                self.node,
                f"{self.where} {method} {shown_path}",
                partial(self._send, path, body),
                lambda response: f"HTTP {response.status}",
            )
            if not response.location or response.status not in _REDIRECTS[method]:
                return self._parse_response(response.status, response.body, shown_path)
            path = self._redirect_path(path, response.location)
        raise self._error(f"sent too many HTTP redirects, the last one from {shown_path}")

    def _redirect_path(self, path: str, location: str) -> str:
        """Return the path that a redirect points to. Raise BmcError if it leads away from this BMC."""
        endpoint = self._entry.endpoint
        try:
            url = urlsplit(urljoin(f"https://{endpoint}{path}", location))
            origin = (url.scheme, url.hostname, url.port or _HTTPS)
        except ValueError:
            origin = ("", None, 0)
        if origin != ("https", endpoint.host.lower(), endpoint.port) or url.username is not None:
            hint = "if that is the correct address of the BMC, set it in hosts.toml"
            address = location.partition("?")[0][:200]
            raise self._error(f"redirects to another address, which was not followed: {address}", hint)
        return f"{url.path}?{url.query}" if url.query else url.path or "/"

    def _send(self, path: str, body: Mapping[str, str] | None) -> http_request.Response:
        entry = self._entry
        login = http_request.basic_authorization(entry.user, self._password())
        try:
            tls = http_request.tls_context(ca_file=entry.cafile)
        except OSError as error:
            raise self._error(f"cannot be verified: cannot load CA file {entry.cafile}: {error.strerror}") from error
        if entry.legacy_ciphers:
            tls.set_ciphers(_LEGACY_CIPHERS)
        try:
            return http_request.request(
                http_request.Server(entry.endpoint, tls, entry.fingerprint),
                path,
                body,
                headers={"Accept": "application/json", "Authorization": login, "Connection": "close"},
                timeout=self._seconds,
                max_bytes=_MAX_RESPONSE_MB * 10**6 + 1,
            )
        except http_request.HttpError as error:
            if error.was_sent and body is not None:
                message = (
                    f"the BMC of {self.node} did not confirm the power command ({error.reason}); "
                    "it may or may not have taken effect"
                )
                check = pvefleet_step("check the power state", TaskCall("node.power", self.node, "status"))
                raise OutcomeUnknown(self.node, message, hint=check) from error
            raise_if_local(error)
            raise self._request_error(error) from error

    def _request_error(self, error: http_request.HttpError) -> BmcError:
        if isinstance(error, http_request.UntrustedCertificate):
            hint = "verify the certificate on the BMC's console, then set fingerprint or cafile in hosts.toml"
            return self._error(f"failed TLS certificate verification: {error.reason}", hint)
        if isinstance(error, http_request.TlsFailure) and not error.was_sent:
            hint = "if the BMC is old, set legacy_ciphers = true in its bmc table in hosts.toml"
            if self._entry.legacy_ciphers:
                hint = 'update the firmware of the BMC, or set type = "ipmitool" in hosts.toml'
            return self._error(f"failed the TLS handshake: {error.reason}", hint)
        hint = SLOW_BMC_HINT if isinstance(error, http_request.HttpTimeout) else ""
        message = f"the BMC of {self.node} ({self.where}) did not respond: {error.reason}"
        return BmcUnreachable(self.node, message, hint=hint)

    def _parse_response(self, status: int, content: bytes, path: str) -> Mapping[str, Any]:
        if status in (401, 403):
            hint = "check the BMC user and password in hosts.toml, and the user's privileges on the BMC"
            raise self._error(f"rejected the login{_quoted_reason(content)}", hint)
        if not 200 <= status < 300:
            raise self._error(f"returned HTTP {status} for {path}{_quoted_reason(content)}")
        if len(content) > _MAX_RESPONSE_MB * 10**6:
            hint = "if this is the event log, save and clear it on the BMC"
            raise self._error(f"returned more than {_MAX_RESPONSE_MB} MB for {path}", hint)
        try:
            document = json.loads(content) if content.strip() else {}
        except ValueError as error:
            raise self._error(f"returned invalid JSON for {path} (HTTP {status})") from error
        if not isinstance(document, dict):
            raise self._error(f"did not return a JSON object for {path}")
        return document

    def _error(self, problem: str, hint: Hint = ()) -> BmcError:
        return BmcError(self.node, f"the BMC of {self.node} ({self.where}) {problem}", hint=hint)


def _event(entry: Mapping[str, Any]) -> BmcEvent | None:
    """Return a log entry, or None if it has no time or no text."""
    # Some BMCs set Created when they copy the entry from the SEL, which can be a year after the event.
    at = _time(entry, "EventTimestamp") or _time(entry, "Created")
    message, message_id, sensor_type, code = (
        _text(entry, key) for key in ("Message", "MessageId", "SensorType", "EntryCode")
    )
    if re.fullmatch(r"0x[0-9A-Fa-f]+", message):
        message, message_id = f"{sensor_type or 'unknown sensor'} | event data {message}", message
    if not at or not (message := message or message_id):
        return None
    number = entry.get("SensorNumber")
    return BmcEvent(
        at,
        f"{message} | Deasserted" if code == "Deassert" else message,
        sensor_type=sensor_type,
        sensor_number=str(number) if isinstance(number, int) else "",
        entry_code=code,
        message_id=message_id,
        severity=_text(entry, "Severity"),
    )


def _quoted_reason(content: bytes) -> str:
    """Return the reason in an error response after a colon, or an empty string if it has none."""
    try:
        document = json.loads(content)
    except ValueError:
        return ""
    error = _table(document, "error") if isinstance(document, dict) else {}
    # HPE sends only the ID of a message.
    details = (_text(info, "Message") or _text(info, "MessageId") for info in _tables(error, "@Message.ExtendedInfo"))
    reason = " ".join(filter(None, details)) or _text(error, "message")
    return f": {reason[:300]}" if reason else ""


def _table(document: Mapping[str, Any], key: str) -> Mapping[str, Any]:
    value = document.get(key)
    return value if isinstance(value, dict) else {}


def _text(document: Mapping[str, Any], key: str) -> str:
    value = document.get(key)
    return value.strip() if isinstance(value, str) else ""


def _tables(document: Mapping[str, Any], key: str) -> list[Mapping[str, Any]]:
    value = document.get(key)
    return [item for item in value if isinstance(item, dict)] if isinstance(value, list) else []


def _link(document: Mapping[str, Any], key: str) -> str:
    path = _text(_table(document, key), _ID)
    return path if path.startswith("/") else ""


def _links(document: Mapping[str, Any], key: str) -> list[str]:
    return [path for item in _tables(document, key) if (path := _text(item, _ID)).startswith("/")]


def _time(document: Mapping[str, Any], key: str) -> float | None:
    try:
        moment = datetime.fromisoformat(_text(document, key))
    except ValueError:
        return None
    return (moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp()
