"""Turn a file into a value, without its comments and without what changes in normal operation.

The value has the lines that the allow list admits. Of any other file, it has only the checksum and the size.
"""

from __future__ import annotations

import json
import re
from base64 import b64decode
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace

from pvefleet.core.node_runtime.allow_list import host_formats
from pvefleet.core.node_runtime.allow_list.files import GUEST_PATH, line_checker
from pvefleet.core.node_runtime.allow_list.lines import check_line
from pvefleet.facts.changes.items import ItemKind, Key, Value, checksum_of

MAX_SHOWN_BYTES = 32_000
COMMAND_LINE = Key(ItemKind.KERNEL, "command line")

_VOLATILE = re.compile(
    r"/etc/(?:adjtime|issue|mtab|ld\.so\.cache|\.pwd\.lock|\.updated|\.git|\.etckeeper|blkid\.tab|lvm/(?:archive|backup|cache)"
    r"|zfs/(?:zpool\.cache|zfs-list\.cache|exports\.d)|exports\.d/zfs\.exports.*|ssl/certs|rc.\.d|console-setup"
    r"|pve/(?:ha/(?:manager_status|crm_commands)|nodes/[^/]+/lrm_status|authkey\.pub.*|priv/(?:authkey\.key|lock|jobs)"
    r"|pvefleet[^/]*|__version__))(?:/.*)?"
    r"|.*(?:-|~|\.sw[a-p]|\.dpkg-[a-z]+|\.ucf-[a-z]+|\.tmp\.\d+)|.*/pvefleet-[^/]*|/usr/local/sbin/pvefleet.*"
)
_CONTROL_CHARACTER = re.compile(rb"[\x00-\x08\x0e-\x1a\x1c-\x1f]")
_BYTE_ORDER_MARK = "<byte order mark>"
_NOT_A_FILE = re.compile(r"directory|special file|link to .*")
_GUEST_STATE = re.compile(r"(?:lock|parent|vmgenid|vmstate|running[\w-]+|digest):")
_LINE_END = re.compile(r"\n|(?<=\r)(?!\n)")
_JOB_STATE = re.compile(r"\s+source ")


def is_volatile(path: str) -> bool:
    """Check that *path* changes in normal operation, or is the backup copy of another file."""
    return _VOLATILE.fullmatch(path) is not None


def key_of_file(path: str) -> Key:
    """Return the key of the item that is stored in the file *path*."""
    guest = GUEST_PATH.fullmatch(path)
    return Key(ItemKind.GUEST, guest[1]) if guest else Key(ItemKind.FILE, path)


def file_value(path: str, data: bytes, *, access: str = "", changed_at: float = 0.0) -> Value:
    """Return the value of the file *path*, whose content is *data*."""
    if data.startswith(b"#!") or _CONTROL_CHARACTER.search(data):
        # In a script or a binary file, every byte counts.
        return Value(checksum_of(data), None, access, changed_at, len(data))
    lines = tuple(_settings(path, _without_embedded_state(path, data).decode("utf-8", "backslashreplace")))
    content = "\n".join(lines).encode()
    shown = _allowed_lines(path, lines) if len(content) <= MAX_SHOWN_BYTES else None
    return Value(checksum_of(content), shown, access, changed_at, len(data))


def allowed_value(key: Key, value: Value) -> Value:
    """Return *value* with only the lines that the allow list admits for the item *key*."""
    if value.lines is None:
        return value
    if key.kind is ItemKind.MOUNT or key == COMMAND_LINE:
        line_format = host_formats.KERNEL_OPTION if key == COMMAND_LINE else host_formats.MOUNT
        return replace(value, lines=tuple(check_line(line_format, line).marked for line in value.lines))
    if key.kind is ItemKind.GUEST:
        return replace(value, lines=_allowed_lines(f"/etc/pve/nodes/any/lxc/{key.name}.conf", value.lines))
    if key.kind is ItemKind.FILE and not _describes_other_inode(value):
        return replace(value, lines=_allowed_lines(key.name, value.lines))
    return value


def _describes_other_inode(value: Value) -> bool:
    """Check that *value* is that of a directory, a link or a special file. A link has no access."""
    text = "\n".join(value.lines or ())
    return _NOT_A_FILE.fullmatch(text) is not None and not (value.access and text.startswith("link"))


def _allowed_lines(path: str, lines: tuple[str, ...]) -> tuple[str, ...] | None:
    check = line_checker(path)
    if check is None:
        return None
    allowed = []
    for line in lines:
        text = line.removesuffix("\\r")
        allowed.append(line if line == _BYTE_ORDER_MARK else check(text).marked + line[len(text) :])
    return tuple(allowed)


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
    is_guest = GUEST_PATH.fullmatch(path) is not None
    if text.startswith("\ufeff"):
        yield _BYTE_ORDER_MARK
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
