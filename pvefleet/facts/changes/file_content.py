"""Turn a configuration file into a value: without comments, without what changes in normal operation, without secrets.

Only the checksum of a file leaves the node, unless every user may read the file, or the web interface may in /etc/pve.
In those files, the value of each setting that may be secret is replaced by its checksum.
"""

from __future__ import annotations

import json
import re
from base64 import b64decode
from collections.abc import Iterator
from contextlib import suppress

from pvefleet.facts.changes.items import ItemKind, Key, Value, checksum_of

MAX_SHOWN_BYTES = 32_000
SECRET = re.compile(r"<secret:[0-9a-f]+>")
"""Stands for a secret in the lines of a value."""

_VOLATILE = re.compile(
    r"/etc/(?:adjtime|issue|mtab|ld\.so\.cache|\.pwd\.lock|\.updated|\.git|\.etckeeper|blkid\.tab|lvm/(?:archive|backup|cache)"
    r"|zfs/(?:zpool\.cache|zfs-list\.cache|exports\.d)|exports\.d/zfs\.exports.*|ssl/certs|rc.\.d|console-setup"
    r"|pve/(?:ha/(?:manager_status|crm_commands)|nodes/[^/]+/lrm_status|authkey\.pub.*|priv/(?:authkey\.key|lock|jobs)"
    r"|pvefleet[^/]*|__version__))(?:/.*)?"
    r"|.*(?:-|~|\.sw[a-p]|\.dpkg-[a-z]+|\.ucf-[a-z]+|\.tmp\.\d+)|.*/pvefleet-[^/]*|/usr/local/sbin/pvefleet.*"
)
_NEVER_SHOWN = re.compile(
    r"/etc/(?:pve/(?:nodes/[^/]+/)?priv/|cron|wireguard/|ppp/|ssl/private/|g?shadow|environment|profile"
    r"|subscription).*"
    r"|.*(?:\.key|/authkey|\.keyring|\.pem|\.crt|\.p12|_passwd|secrets?|credentials?)"
)
_NOT_TEXT = re.compile(r"[\x01-\x08\x0e-\x1a\x1c-\x1f\ufffd]")
_MAX_NOT_TEXT_SHARE = 0.1
"""In a random key, about half of the characters are not text. In a text with a legacy encoding, a few are."""
_GUEST = re.compile(r"/etc/pve/nodes/[^/]+/(?:qemu-server|lxc)/(\d+)\.conf")
_GUEST_STATE = re.compile(r"(?:lock|parent|vmgenid|vmstate|running\w+|digest):")
_LINE_END = re.compile(r"\n|(?<=\r)(?!\n)")
_JOB_STATE = re.compile(r"\s+source ")
_SECRET_SETTING = re.compile(
    r"(?:pass(?:word|wd|phrase)?|(?<![a-z])pwd?|secret|token|keys?|psk|community|credentials?|bearer"
    r"|^\s*(?:args|env|environment|entrypoint|header|body|url|description|comment|lxc\.(?:environment|init\.cmd)))"
    r"(?:[_-]\w+|\d)?[\"']?(?:\s*[:=]\s*|\s+)(?P<value>\S.*)"
    r"|://(?P<login>[^/\s]+)@|user(?:name)?=[^%,\s]*%(?P<cifs>[^,\s]+)",
    re.IGNORECASE,
)
_USER_NOTES = re.compile(r"(user:(?:[^:]*:){6})(.*[^:x].*)")
"""The comment and the second factor of a user in user.cfg."""
_HARMLESS = re.compile(r"(?:yes|no|true|false|[01]|(?:/etc|/usr|/var|/root|\.ssh|~)/\S+);?", re.IGNORECASE)
_RANDOM_TEXT = re.compile(r"(?<![A-Za-z0-9+])(?=[A-Za-z+]*\d)[A-Za-z0-9+]{24,}={0,2}")
_BASE64 = re.compile(r"[A-Za-z0-9+/]{24,}={0,2}")
_WORD = re.compile(r"[A-Z][a-z]{2,}|[a-z]+|[A-Z]+|\d+")
_MAX_RANDOM_WORD_LENGTH = 3.0
"""In random Base64, the mean length of a word is below 2. The words of a path are longer."""


def is_volatile(path: str) -> bool:
    """Check that *path* changes in normal operation, or is the backup copy of another file."""
    return _VOLATILE.fullmatch(path) is not None


def key_of_file(path: str) -> Key:
    """Return the key of the item that is stored in the file *path*."""
    guest = _GUEST.fullmatch(path)
    return Key(ItemKind.GUEST, guest[1]) if guest else Key(ItemKind.FILE, path)


def file_value(path: str, data: bytes, *, is_readable: bool, access: str = "", changed_at: float = 0.0) -> Value:
    """Return the value of a file. *is_readable* says whether its permissions allow showing the content."""
    if _is_binary(data) or data.startswith(b"#!"):
        return Value(checksum_of(data), None, access, changed_at)
    lines = list(_settings(path, _without_embedded_state(path, data).decode("utf-8", "backslashreplace")))
    content = "\n".join(lines).encode()
    if not is_readable or len(content) > MAX_SHOWN_BYTES or _NEVER_SHOWN.fullmatch(path) or b"PRIVATE KEY" in data:
        return Value(checksum_of(content), None, access, changed_at)
    # The token of corosync is a timeout, and its key is in another file.
    shown = lines if path.endswith("/corosync.conf") else map(without_secrets, lines)
    return Value(checksum_of(content), tuple(shown), access, changed_at)


def _is_binary(data: bytes) -> bool:
    if b"\0" in data:
        return True
    text = data.decode(errors="replace")
    return len(_NOT_TEXT.findall(text)) > _MAX_NOT_TEXT_SHARE * len(text)


def _without_embedded_state(path: str, data: bytes) -> bytes:
    """Remove the counters and timestamps that Proxmox VE stores beside settings. Leave a damaged file as it is."""
    with suppress(ValueError, RecursionError):
        if path == "/etc/pve/priv/tfa.cfg":
            # The order of the users changes with each write.
            return json.dumps(json.loads(data, object_hook=_without_totp_counter), sort_keys=True).encode()
        if path == "/etc/subscription":
            return _without_check_time(data)
    return data


def _without_totp_counter(entry: dict[str, object]) -> object:
    """Return a TOTP entry as it was before the first login. Each login stores its time step, to prevent a replay."""
    return entry["totp"] if entry.keys() == {"totp", "last-count"} else entry


def _without_check_time(subscription: bytes) -> bytes:
    """Return the key and the details. The second line is a checksum that depends on the time of the last check."""
    key, _checksum, encoded = subscription.split(b"\n", 2)
    details = json.loads(b64decode(encoded))
    if not isinstance(details, dict):
        return subscription
    return key + b"\n" + json.dumps(details | {"checktime": 0}, sort_keys=True).encode()


def _settings(path: str, text: str) -> Iterator[str]:
    is_guest = _GUEST.fullmatch(path) is not None
    if text.startswith("\ufeff"):
        yield "<byte order mark>"
    for line in _LINE_END.split(text.removeprefix("\ufeff")):
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        if is_guest and line.startswith("["):
            return  # Snapshots and pending changes do not affect the guest.
        if is_guest and _GUEST_STATE.match(line):
            continue
        if path == "/etc/pve/replication.cfg" and (_JOB_STATE.match(line) or line.lstrip().startswith("target ")):
            continue  # A migration swaps the source and the target.
        yield line.rstrip(" \t").replace("\r", "\\r")  # Many programs reject Windows line endings.


def without_secrets(line: str) -> str:
    """Return *line* with everything that may be a secret replaced by its checksum."""
    if notes := _USER_NOTES.fullmatch(line):
        return notes[1] + _placeholder(notes[2])
    for match in _SECRET_SETTING.finditer(line):
        if not match["value"]:
            start, end = match.span("login" if match["login"] else "cifs")
            return line[:start] + _placeholder(line[start:end]) + without_secrets(line[end:])
        if not _HARMLESS.fullmatch(match["value"]):
            start = match.start("value")
            return _without_random_text(line[:start]) + _placeholder(match["value"])
    return _without_random_text(line)


def _without_random_text(text: str) -> str:
    text = _BASE64.sub(lambda match: _placeholder(match[0]) if _is_random(match[0]) else match[0], text)
    return _RANDOM_TEXT.sub(lambda match: _placeholder(match[0]), text)


def _is_random(text: str) -> bool:
    """Check that *text*, which may contain slashes, is a key rather than a path."""
    words = _WORD.findall(text)
    return not text.islower() and sum(map(len, words)) < _MAX_RANDOM_WORD_LENGTH * len(words)


def _placeholder(secret: str) -> str:
    return f"<secret:{checksum_of(secret.encode())}>"
