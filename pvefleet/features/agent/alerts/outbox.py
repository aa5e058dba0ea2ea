"""The agent's outbox on a node: queue alerts on disk, deliver them in order, and retry with backoff.

Each channel has a directory with one file per message, a ``.status`` file, and a ``.retry`` file with the time of the
next attempt. Delivery is at least once. No method raises for a failed delivery or an unwritable disk. It returns a
*problem* instead: one line without secrets, which is empty on success.
"""

from __future__ import annotations

import fcntl
import json
import os
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from parsers.errors import ParseError
from pvefleet.core.node_runtime.durable_files import replace_file
from pvefleet.facts.agent.alerts import ALERTS_DIRECTORY, Channel
from pvefleet.features.agent.alerts.event import AlertEvent, event_document
from pvefleet.features.agent.alerts.formats import webhook_body
from pvefleet.features.agent.alerts.mail import send_mail
from pvefleet.features.agent.alerts.senders import Attempt, run_hook, send_http
from pvefleet.features.agent.alerts.settings import AlertSettings, WebhookFormat
from pvefleet.features.status.sources.alert_status import ChannelStatus, parse_channel_status

MAX_MESSAGES = 200
"""Per channel. Beyond this number, the oldest messages are dropped."""
_MAX_REJECTIONS = 3
"""A message that the receiver rejects as invalid this often is dropped, so that it does not block later ones."""
_FIRST_RETRY, _LAST_RETRY = 15, 300
_FLUSH_SECONDS = 15.0
"""A flush starts no further attempt after this time."""
_QUEUED = (Channel.WEBHOOK, Channel.COMMAND, Channel.MAIL)

RETRY_IS_DUE = f"""\
retry_is_due() {{
  for queue in {" ".join(f"{ALERTS_DIRECTORY}/{channel}" for channel in _QUEUED)}; do
    set -- "$queue"/*.json
    [ -e "$1" ] || continue
    retry=0
    [ ! -s "$queue.retry" ] || read -r retry <"$queue.retry"
    [ "$now" -lt "$retry" ] && [ "$retry" -le $((now + {_LAST_RETRY})) ] || return 0
  done
  return 1
}}
"""
"""A shell function that succeeds if :meth:`Outbox.flush` has work. It needs ``$now``, and starts no process."""


class Outbox:
    """The queues and delivery status of the local node. *clock* returns seconds since the epoch."""

    def __init__(
        self, settings: AlertSettings, clock: Callable[[], float], directory: Path = Path(ALERTS_DIRECTORY)
    ) -> None:
        self._settings, self._clock, self._directory = settings, clock, directory
        self._channels = [channel for channel in settings.channels if channel in _QUEUED]
        self._unstored: dict[Channel, list[dict[str, Any]]] = {channel: [] for channel in self._channels}
        self._disk_errors: dict[Channel, str] = {}

    def enqueue(self, events: Sequence[AlertEvent]) -> None:
        """Store *events* for each channel with a queue. If the disk fails, this object's :meth:`flush` sends them."""
        for channel in self._channels:
            for document in map(event_document, events):
                if self._unstored[channel] or not self._store(channel, document):
                    self._unstored[channel].append(document)

    def has_pending(self) -> bool:
        """Check whether any message is waiting for delivery."""
        return any(self._queue(channel) or self._unstored[channel] for channel in self._channels)

    def flush(self) -> tuple[str, ...]:
        """Deliver the queues in parallel, each until its first failure. Takes at most 15 s plus one attempt."""
        with ThreadPoolExecutor(len(_QUEUED)) as pool:
            return tuple(pool.map(self._flush, self._channels))

    def heartbeat(self) -> str:
        """Request the heartbeat URL, if there is one. It is never queued: a late heartbeat would hide an outage."""
        if (target := self._settings.heartbeat) is None:
            return ""
        attempt = send_http(target, None)
        if attempt.error:
            attempt = send_http(target, None)
        return self.record(Channel.HEARTBEAT, attempt.error)

    def record(self, channel: Channel, error: str = "") -> str:
        """Record the result of an attempt, such as writing the Prometheus file, for ``cluster.check``."""
        now, status = int(self._clock()), self.status(channel)
        if error:
            self._save(channel, replace(status, failed_at=now, failures=status.failures + 1, error=error))
        else:
            self._save(channel, replace(status, delivered_at=now, failures=0, error="", rejections=0))
        return self._problem(channel, error)

    def record_test(self, channel: Channel, error: str) -> str:
        """Record the result of a test; a success resets the count of dropped alerts. Return any disk error."""
        self.record(channel, error)
        if not error and (status := self.status(channel)).dropped:
            self._save(channel, replace(status, dropped=0, dropped_at=0))
        return self._disk_errors.get(channel, "")

    def status(self, channel: Channel) -> ChannelStatus:
        """Return the delivery history of *channel*."""
        try:
            return parse_channel_status((self._directory / f"{channel}.status").read_text(errors="replace"))
        except (OSError, ParseError):
            return ChannelStatus()

    def send(self, channel: Channel, document: dict[str, Any]) -> Attempt:
        """Make one attempt to send *document* on *channel*, bypassing its queue."""
        settings = self._settings
        if channel is Channel.WEBHOOK and settings.webhook:
            attempt = send_http(settings.webhook, webhook_body(document, settings.webhook_format, settings.chat_id))
            if attempt.rejected and settings.webhook_format is WebhookFormat.TELEGRAM:
                return replace(attempt, error=f"{attempt.error}: check chat_id, and that the bot is in that chat")
            if attempt.caveat and settings.webhook_format is WebhookFormat.DEFAULT:
                return replace(attempt, caveat=f'{attempt.caveat}. Teams needs format = "teams"')
            return attempt
        if channel is Channel.MAIL and settings.mail:
            return send_mail(settings.mail, document)
        assert settings.command is not None
        return run_hook(settings.command, document)

    def _flush(self, channel: Channel) -> str:
        unstored, error = self._unstored[channel], ""
        deadline = time.monotonic() + _FLUSH_SECONDS
        with self._exclusive(channel) as acquired:
            due = acquired and (bool(unstored) or self._is_due(channel))
            while due and time.monotonic() < deadline and ((queue := self._queue(channel)) or unstored):
                document = _read_message(queue[0]) if queue else unstored[0]
                if document is None:
                    self._count_dropped(channel, 1)
                elif (attempt := self.send(channel, document)).error:
                    error = attempt.error
                    if not self._record_failure(channel, attempt):
                        break
                else:
                    self.record(channel)
                if not queue:
                    del unstored[0]
                elif not self._remove(channel, queue[0]):
                    break
        return self._problem(channel, error)

    def _record_failure(self, channel: Channel, attempt: Attempt) -> bool:
        """Record a failed attempt and schedule the next one. Return whether the message is dropped."""
        self.record(channel, attempt.error)
        status = self.status(channel)
        delay = min(_LAST_RETRY, _FIRST_RETRY << min(max(status.failures - 1, 0), 8))
        self._write(channel, self._directory / f"{channel}.retry", f"{int(self._clock()) + delay}\n")
        rejections = status.rejections + attempt.rejected
        self._save(channel, replace(status, rejections=rejections % _MAX_REJECTIONS))
        if rejections >= _MAX_REJECTIONS:
            self._count_dropped(channel, 1)
        return rejections >= _MAX_REJECTIONS

    def _is_due(self, channel: Channel) -> bool:
        try:
            retry = int((self._directory / f"{channel}.retry").read_text())
        except (OSError, ValueError):
            return True
        # A time beyond the longest delay means that the clock was set back.
        return not 0 < retry - self._clock() <= _LAST_RETRY

    def _queue(self, channel: Channel) -> list[Path]:
        return sorted((self._directory / channel).glob(f"{'[0-9]' * 12}.json"))

    def _store(self, channel: Channel, document: dict[str, Any]) -> bool:
        queue = self._queue(channel)
        number = int(queue[-1].stem) + 1 if queue else 1
        if not self._write(channel, self._directory / channel / f"{number:012}.json", json.dumps(document)):
            return False
        if dropped := sum(self._remove(channel, file) for file in queue[: max(0, len(queue) + 1 - MAX_MESSAGES)]):
            self._count_dropped(channel, dropped)
        return True

    def _count_dropped(self, channel: Channel, count: int) -> None:
        status = self.status(channel)
        self._save(channel, replace(status, dropped=status.dropped + count, dropped_at=int(self._clock())))

    def _save(self, channel: Channel, status: ChannelStatus) -> None:
        self._write(channel, self._directory / f"{channel}.status", json.dumps(asdict(status)) + "\n")
        if not status.failures:
            self._remove(channel, self._directory / f"{channel}.retry")

    def _write(self, channel: Channel, file: Path, text: str) -> bool:
        """Replace *file* atomically and durably. Return False if that fails."""
        try:
            file.parent.mkdir(mode=0o700, exist_ok=True)
            replace_file(file, text.encode())
        except OSError as error:
            self._disk_errors[channel] = f"cannot write to {file.parent}: {error.strerror}"
            return False
        return True

    def _remove(self, channel: Channel, file: Path) -> bool:
        try:
            file.unlink(missing_ok=True)
        except OSError as error:
            self._disk_errors[channel] = f"cannot write to {file.parent}: {error.strerror}"
            return False
        return True

    def _problem(self, channel: Channel, error: str) -> str:
        reasons = "; ".join(filter(None, (error, self._disk_errors.get(channel))))
        return f"alert channel {channel}: {reasons}" if reasons else ""

    @contextmanager
    def _exclusive(self, channel: Channel) -> Iterator[bool]:
        """Yield False if another process is delivering this queue."""
        acquired = True
        with ExitStack() as stack:
            try:
                descriptor = os.open(self._directory / channel, os.O_RDONLY)
                stack.callback(os.close, descriptor)
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except OSError as error:
                acquired = not isinstance(error, BlockingIOError)
            yield acquired


def _read_message(file: Path) -> dict[str, Any] | None:
    """Return a queued message, or None if its file is damaged."""
    try:
        document = json.loads(file.read_bytes())
    except (OSError, ValueError):
        return None
    return document if isinstance(document, dict) and "finding" in document else None
