"""Read alerts.toml, which the operator keeps next to hosts.toml. No error message quotes a value from the file."""

from __future__ import annotations

import os
import re
import shlex
import ssl
from dataclasses import dataclass, replace
from pathlib import Path, PurePosixPath
from stat import S_IWOTH
from typing import Any
from urllib.parse import urlsplit

from pvefleet.cli.evidence.bmc import fetch_secret
from pvefleet.core.advice import Hint, native_step
from pvefleet.core.errors import UsageError
from pvefleet.core.formatting import suggest_similar
from pvefleet.core.inventory import PasswordSource
from pvefleet.facts.agent.alerts import Channel
from pvefleet.features.agent.alerts.settings import (
    DEFAULT_TIMEOUT,
    AlertSettings,
    Hook,
    HttpTarget,
    Mail,
    WebhookFormat,
)
from pvefleet.transport.environment import Environment, expand_path
from pvefleet.transport.toml_file import read_toml, unquote_number
from pvefleet.transport.toml_lines import location

FILE_NAME = "alerts.toml"
_MAX_TIMEOUT = 30
_NOT_FETCHED = "https://not-fetched.invalid/"
"""Stands in for a secret in a plan. It is valid as a URL and as a header."""
_HTTP_KEYS = ("url", "headers", "cafile", "timeout_seconds")
_KEYS = {
    Channel.HEARTBEAT: _HTTP_KEYS,
    Channel.WEBHOOK: (*_HTTP_KEYS, "format", "chat_id"),
    Channel.COMMAND: ("run", "timeout_seconds"),
    Channel.PROMETHEUS: ("file",),
    Channel.MAIL: ("to", "from", "timeout_seconds"),
}
"""The keys of each table. The first one is required."""
_ADDRESS = re.compile(r"\w[\w+='-]*(\.[\w+='-]+)*(@[\w-]+(\.[\w-]+)*)?", re.ASCII)
"""A mail address or a local user. It cannot be an option of sendmail, a file or a command."""
_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----[\w\s+/=]+-----END CERTIFICATE-----", re.ASCII)


def read_settings_file(
    path: Path, cluster: str, clusters: tuple[str, ...], environment: Environment, *, plan: bool = False
) -> AlertSettings | None:
    """Return the settings for *cluster*, one of the *clusters* in hosts.toml, or None if the file has none for it.

    Settings without channels mean ``enabled = false``. With *plan*, no command is run to fetch a secret, so the
    settings must not be installed.

    Raises:
        UsageError: the file is invalid or readable by other users, or a secret cannot be fetched.
    """
    try:
        stat = path.stat()
    except OSError as error:
        if isinstance(error, FileNotFoundError) and not path.is_symlink():
            return None
        raise UsageError(f"{path}: could not be read: {error.strerror}") from None
    if path.parent.stat().st_mode & S_IWOTH and stat.st_uid not in (0, os.geteuid()):
        raise UsageError(f"refusing to use {path}: it belongs to another user and is in a world-writable directory")
    if stat.st_mode & 0o077:
        message = f"other users can access {path}, which holds secret URLs and tokens"
        raise UsageError(message, hint=native_step("run", f"chmod 600 {shlex.quote(str(path))}", node=""))
    top = _Table(path, (), read_toml(path), environment, plan).checked((*Channel, "enabled", "clusters"))
    own = top.table("clusters", clusters).table(cluster, (*Channel, "enabled"))
    enabled = (own if "enabled" in own.values else top).get("enabled", bool, "true or false")
    if enabled is False:
        return AlertSettings()
    tables = {
        channel: (own if channel in own.values else top).table(channel, keys)
        for channel, keys in _KEYS.items()
        if channel in own.values or channel in top.values
    }
    if not tables and "clusters" in top.values:
        return None
    if not tables:
        hint = "add a table such as [heartbeat], [webhook] or [mail]. To switch alerts off, write: enabled = false"
        raise UsageError(f"{path} configures no alerts", hint=hint)
    if len(clusters) > 1 and Channel.HEARTBEAT in top.values:
        hint = f"give each cluster its own URL, in tables such as [clusters.{cluster}.heartbeat]"
        raise top.error("heartbeat", "is shared by all clusters, so one cluster would hide another's silence", hint)
    for channel, table in tables.items():
        if _KEYS[channel][0] not in table.values:
            raise table.error(_KEYS[channel][0], "is missing")
    heartbeat, webhook, command, prometheus, mail = map(tables.get, Channel)
    webhook_format = _webhook_format(webhook) if webhook else WebhookFormat.DEFAULT
    return AlertSettings(
        _http_target(heartbeat) if heartbeat else None,
        _http_target(webhook) if webhook else None,
        _hook(command) if command else None,
        _prometheus_file(prometheus) if prometheus else "",
        _mail(mail) if mail else None,
        webhook_format,
        _chat_id(webhook, webhook_format) if webhook else "",
    )


@dataclass(frozen=True, slots=True, repr=False)
class _Table:
    """A table of the file. *keys* lead to it from the top level."""

    path: Path
    keys: tuple[str, ...]
    values: dict[str, Any]
    environment: Environment
    plan: bool

    @property
    def prefix(self) -> str:
        return "".join(f"{key}." for key in self.keys)

    def error(self, key: str, reason: str, hint: Hint = (), *, shown: str = "") -> UsageError:
        where = location(self.path, (*self.keys, key))
        return UsageError(f"{where}: {self.prefix}{shown or key} {reason}", hint=hint)

    def checked(self, known: tuple[str, ...]) -> _Table:
        for key in self.values:
            if key not in known:
                hint = suggest_similar(key.lower(), known) or f"valid keys: {', '.join(known)}"
                raise self.error(key, "is not a known key", hint, shown=_shown(key))
        return self

    def get(self, key: str, kind: Any, wanted: str) -> Any:
        if key in self.values and not isinstance(self.values[key], kind):
            raise self.error(key, f"must be {wanted}")
        return self.values.get(key)

    def table(self, key: str, known: tuple[str, ...] | None) -> _Table:
        values = self.get(key, dict, f"a table, written as [{self.prefix}{key}]") or {}
        table = replace(self, keys=(*self.keys, key), values=values)
        return table if known is None else table.checked(known)

    def argv(self, key: str) -> tuple[str, ...]:
        argv = self.values[key]
        if not (isinstance(argv, list) and argv and all(isinstance(word, str) and "\0" not in word for word in argv)):
            raise self.error(key, 'must be a list of a program and its arguments, such as ["/usr/bin/program", "-v"]')
        return tuple(argv)

    def local_file(self, key: str) -> Path:
        if "\0" in (text := self.get(key, str, "a path in quotes")):
            raise self.error(key, "is not a valid path")
        return self.path.parent / expand_path(text)

    def secret(self, key: str) -> str:
        """Return a string, or fetch it from a source such as ``{ env = "NAME" }``."""
        wanted = "a string in quotes, or a table with one of env, file or command"
        if isinstance(value := self.get(key, str | dict, wanted), str):
            return value.strip()
        table = self.table(key, ("env", "file", "command"))
        if len(value) != 1:
            raise self.error(key, f"must be {wanted}")
        if "command" in value:
            source = PasswordSource("command", table.argv("command"))
            if self.plan:
                return _NOT_FETCHED
        elif "file" in value:
            source = PasswordSource("file", (str(table.local_file("file")),))
        elif table.get("env", str, "a string in quotes").isidentifier():
            source = PasswordSource("env", (value["env"],))
        else:
            raise table.error("env", "must be the name of an environment variable")
        return fetch_secret(f"{self.prefix}{key} for {FILE_NAME}", source, self.environment).strip()

    def timeout(self) -> float:
        seconds = unquote_number(self.values.get("timeout_seconds", DEFAULT_TIMEOUT))
        if type(seconds) not in (int, float) or not 0 < seconds <= _MAX_TIMEOUT:
            raise self.error("timeout_seconds", f"must be a number above 0 and at most {_MAX_TIMEOUT}")
        return float(seconds)


def _shown(key: str) -> str:
    """Return *key* for an error message, unless it could be a secret that was pasted in the wrong place."""
    return key if re.fullmatch(r"[A-Za-z_ -]{1,24}\d{0,2}", key) else "***"


def _http_target(table: _Table) -> HttpTarget:
    url = table.secret("url")
    if not url.isprintable() or " " in url:
        raise table.error("url", "contains a space or an invisible character", "retype it; write a space as %20")
    try:
        parts = urlsplit(url)
        valid = parts.scheme in ("http", "https") and (parts.hostname or "").encode("idna") and parts.port != 0
    except ValueError:
        valid = False
    if not valid:
        raise table.error("url", "is not a valid URL", "use https://HOST/PATH or http://HOST:PORT/PATH")
    if "cafile" in table.values and parts.scheme != "https":
        raise table.error("cafile", "requires an https:// URL")
    headers, values = table.table("headers", None), {}
    for name in headers.values:
        if not re.fullmatch(r"[A-Za-z0-9_-]+", name):
            raise table.error("headers", "contains an invalid name", 'write: headers.Authorization = "Bearer TOKEN"')
        values[name] = headers.secret(name)
        if not re.fullmatch(r"[ -~]+", values[name]):
            raise headers.error(name, "must be one line of ASCII text" if values[name] else "is empty")
    return HttpTarget(url, tuple(values.items()), _read_certificates(table), table.timeout())


def _read_certificates(table: _Table) -> str:
    """Return the certificates in ``cafile``, without any private key that the file also contains."""
    if "cafile" not in table.values:
        return ""
    file = table.local_file("cafile")
    try:
        certificates = "\n".join(_CERTIFICATE.findall(file.read_text(errors="replace"))) + "\n"
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=certificates)
    except ssl.SSLError:
        raise table.error("cafile", f"has no certificate in PEM format: {file}") from None
    except OSError as error:
        raise table.error("cafile", f"cannot be read: {file}: {error.strerror}") from None
    return certificates


def _webhook_format(table: _Table) -> WebhookFormat:
    wanted = f"one of {', '.join(WebhookFormat)}"
    name = table.get("format", str, wanted)
    try:
        return WebhookFormat.DEFAULT if name is None else WebhookFormat(name.strip().lower())
    except ValueError:
        raise table.error(
            "format", f"must be {wanted}", "Slack, Mattermost, Discord and ntfy use the default"
        ) from None


def _chat_id(table: _Table, webhook_format: WebhookFormat) -> str:
    if webhook_format is not WebhookFormat.TELEGRAM:
        if "chat_id" in table.values:
            raise table.error("chat_id", 'requires format = "telegram"')
        return ""
    if "chat_id" not in table.values:
        raise table.error("chat_id", "is missing", "Telegram needs the number of the chat, such as -1001234567890")
    chat_id = str(table.values["chat_id"]).strip()
    if not re.fullmatch(r"-?[0-9]+|@\w+", chat_id, re.ASCII):
        raise table.error("chat_id", 'must be a number such as -1001234567890, or a channel such as "@name"')
    return chat_id


def _mail(table: _Table) -> Mail:
    def address(key: str, value: object) -> str:
        if not (isinstance(value, str) and _ADDRESS.fullmatch(value.strip())):
            example = '["ops@example.net", "root"]' if key == "to" else '"pve@example.net"'
            hint = f"write each address in its own quotes, without a name: {key} = {example}"
            raise table.error(key, "contains an invalid mail address", hint)
        return value.strip()

    listed = table.values["to"] if isinstance(table.values["to"], list) else [table.values["to"]]
    if not listed:
        raise table.error("to", "is empty")
    recipients = tuple(dict.fromkeys(address("to", value) for value in listed))
    return Mail(recipients, address("from", table.values["from"]) if "from" in table.values else "", table.timeout())


def _hook(table: _Table) -> Hook:
    argv = table.argv("run")
    if not argv[0].startswith("/") or not argv[0].isprintable() or " " in argv[0]:
        hint = 'give each argument separately, such as ["/usr/bin/logger", "-t", "pvefleet"]'
        raise table.error("run", "must start with the absolute path of a program on the nodes", hint)
    _refuse_pmxcfs(table, "run", argv[0])
    return Hook(argv, table.timeout())


def _prometheus_file(table: _Table) -> str:
    file: str = table.get("file", str, "a path in quotes").strip()
    if not (file.startswith("/") and file.endswith(".prom") and file.isprintable()):
        raise table.error("file", "must be an absolute path on the nodes that ends in .prom")
    _refuse_pmxcfs(table, "file", file)
    return file


def _refuse_pmxcfs(table: _Table, key: str, path: str) -> None:
    if PurePosixPath(path).is_relative_to("/etc/pve"):
        raise table.error(key, "must be outside /etc/pve, which can hang or be read-only when an alert is due")
