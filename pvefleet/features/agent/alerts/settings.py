"""The alert settings as a node stores them, with all secrets resolved. No ``repr`` shows a secret."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import Any

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import UsageError
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.agent.alerts import SETTINGS_FILE, Channel

DEFAULT_TIMEOUT = 10.0
_FORMATS = (1, 2)
_FORMAT_2_KEYS = ("mail", "webhook_format", "chat_id")


class WebhookFormat(StrEnum):
    """The body that the webhook receives."""

    DEFAULT = "default"
    GOTIFY = "gotify"
    TEAMS = "teams"
    TELEGRAM = "telegram"


@dataclass(frozen=True, slots=True)
class HttpTarget:
    """A heartbeat or webhook receiver. *ca_pem* replaces the system's CAs if it is set."""

    url: str = field(repr=False)
    headers: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    ca_pem: str = field(default="", repr=False)
    timeout: float = DEFAULT_TIMEOUT


@dataclass(frozen=True, slots=True)
class Hook:
    """A program that the agent runs for each alert."""

    argv: tuple[str, ...] = field(repr=False)
    timeout: float = DEFAULT_TIMEOUT


@dataclass(frozen=True, slots=True)
class Mail:
    """The addresses for the node's sendmail. Without *sender*, the mail server chooses root's address."""

    recipients: tuple[str, ...]
    sender: str = ""
    timeout: float = DEFAULT_TIMEOUT


@dataclass(frozen=True, slots=True)
class AlertSettings:
    """The configured outputs. An output that is None or empty is off. *chat_id* is the Telegram chat."""

    heartbeat: HttpTarget | None = None
    webhook: HttpTarget | None = None
    command: Hook | None = None
    prometheus_file: str = ""
    mail: Mail | None = None
    webhook_format: WebhookFormat = WebhookFormat.DEFAULT
    chat_id: str = ""

    @property
    def channels(self) -> tuple[Channel, ...]:
        """The channels that are on."""
        outputs = (self.heartbeat, self.webhook, self.command, self.prometheus_file, self.mail)
        return tuple(channel for channel, output in zip(Channel, outputs, strict=True) if output)


def serialize_settings(settings: AlertSettings) -> bytes:
    """Return the content of a node's settings file, in the oldest format that can express *settings*.

    An agent that knows only format 1 refuses format 2, and leaves the alerts to other nodes. If it ignored the new keys
    instead, it would record alerts as sent that no operator has received.
    """
    stored = {"format": 2, **asdict(settings)}
    if settings.mail is None and settings.webhook_format is WebhookFormat.DEFAULT:
        stored = {key: value for key, value in stored.items() if key not in _FORMAT_2_KEYS} | {"format": 1}
    return json.dumps(stored).encode() + b"\n"


def load_settings(path: Path = Path(SETTINGS_FILE)) -> AlertSettings | None:
    """Return the settings of the local node, or None if alerts are off. Raise UsageError if the file is unusable."""
    hint = pvefleet_step("install the settings again from your workstation", TaskCall("node.install"))
    try:
        stored = json.loads(path.read_bytes())
        if stored["format"] not in _FORMATS:
            raise UsageError(f"{path} was written by a newer version of pvefleet", hint=hint)
        hook = stored["command"] and Hook(tuple(stored["command"]["argv"]), float(stored["command"]["timeout"]))
        mail = stored.get("mail")
        return AlertSettings(
            _target(stored["heartbeat"]),
            _target(stored["webhook"]),
            hook,
            stored["prometheus_file"],
            mail and Mail(tuple(mail["recipients"]), mail["sender"], float(mail["timeout"])),
            WebhookFormat(stored.get("webhook_format", WebhookFormat.DEFAULT)),
            stored.get("chat_id", ""),
        )
    except FileNotFoundError:
        return None
    except OSError as error:
        raise UsageError(f"cannot read {path}: {error.strerror}", hint=hint) from None
    except (ValueError, KeyError, TypeError):
        raise UsageError(f"cannot read {path}: the file is damaged", hint=hint) from None


def _target(stored: dict[str, Any] | None) -> HttpTarget | None:
    if stored is None:
        return None
    headers = tuple((name, value) for name, value in stored["headers"])
    return HttpTarget(stored["url"], headers, stored["ca_pem"], float(stored["timeout"]))
