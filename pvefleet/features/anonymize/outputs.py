"""How the output of each source is masked. A source that is not listed here is left out of the recording."""

from __future__ import annotations

import hmac
import io
import re
import struct
import tarfile
import zlib
from base64 import b64decode, b64encode
from collections.abc import Callable, Collection, Iterator, Mapping
from datetime import datetime
from zoneinfo import ZoneInfo

from pvefleet.facts.changes import document
from pvefleet.facts.changes.items import Key, Value
from pvefleet.facts.task_logs import without_options
from pvefleet.features.anonymize.pseudonyms import Pseudonyms, rewrite

TEXT_SOURCES = frozenset(
    """
    acme acme-orders active-restore-test agent alert-status authkey authkey-times authority backup-jobs backup-keys
    backup-list backup-tasks backups block-devices boot-dkms boot-files boot-fstab boot-hostname boot-keys boot-nics
    boot-records boot-units ceph-daemons ceph-noout ceph-osds ceph-status ceph-tree certificate-served
    certificate-signed certificates cluster-files cmap conf-cluster conf-local conf-test corosync-errors corosync-log
    corosync-version database database-check database-version disk-ages disk-health dm-status failed-handshake firewall
    free guard guest-ha guest-names guest-processes guest-tasks ha-journal ha-recoveries ha-tasks ha-units ha-watchdog
    held-guests held-run host-key interfaces iscsi-sessions kernel-log key-files key-pairs knet last-seen last-shutdown
    link-neighbours link-pings links load log-disk loop-journals lvs-thin-pools machine machine-states manual-mounts
    mdstat members memory-usage mounts names neighbors network-config next-boot node-folders ntp owed-starts
    pending-imports pmxcfs pmxcfs-error pool-errors pool-faults pool-states pressure pveversion qdevice quorum reach
    recent-boot-tasks recent-errors replication-cfg replication-disks replication-held replication-logs
    replication-running replication-state replication-storages restore-origin restore-points restore-tests room-files
    room-host-paths room-machinery room-mappings room-qemu room-storages root-disk silent-tasks snapshot-sizes
    stopped-daemons storage-version takeovers task-history transfer-networks uid unit-journals unit-states units
    upgrade vmlist volume-names volumes zfs-datasets zfs-snapshots
    """.split()  # noqa: SIM905 - a table
)
"""Before you add a source, check that :data:`_FIELD` matches its free text and its numeric identifiers."""

_OWN_MARKS = r"current|pending|in /\S+|file /\S+ \d+|pvefleet restore test \w+ removes guest \d+ automatically"
"""Comments that pvefleet itself writes and reads."""
_JSON_TEXT = r'(?:[^"\\\n]|\\.)*'
_SERIAL_FIELDS = (
    rf'"(?:serial(?:_number)?|wwn)" ?: ?"({_JSON_TEXT})',
    r"\b(?:serial(?: ?number)?|wwn|S/N)(?:=|: ?)([^,\s\"\\]+)",
)
_FREE_TEXT_FIELDS = (
    rf"(?:^[ \t]*#|[ \t]#(?!\d))(?!(?:{_OWN_MARKS})$)(.*)",
    r"^[ \t]*(?:comment|description|alias):?[ \t]+(?:\[\w+ by pvefleet for [^\s\]]+\] ?)?(.*)",
    rf'"(?:comment|description|notes|ifalias)" ?: ?"({_JSON_TEXT})',
    r"user(?:name)?=([^,\s\"\\]+)",
    r"\b(?:street|postalCode|manufacturer|product|sku|family)=([^,\n\"\\]+)",
)
_SERIAL = re.compile("|".join(_SERIAL_FIELDS), re.IGNORECASE)
_FIELD = re.compile("|".join((*_SERIAL_FIELDS, *_FREE_TEXT_FIELDS)), re.IGNORECASE | re.MULTILINE)
"""Fields in which numbers and known words are private too. Each alternative ends with its only group, the value."""
_COLON_ROW = re.compile(rb"pool(?::[^:]*){4}:|pve[\w.-]+/[^:]+(?::[\w.+-]*)+")
_HASHED_HOST = re.compile(r"\|1\|([A-Za-z0-9+/]{27}=)\|(\S+)")
_KEY_COMMENT = re.compile(r"( AAAA\S+) (?!root@\S+$).*", re.MULTILINE)
_PEM = re.compile(r"(-----BEGIN CERTIFICATE-----)([A-Za-z0-9+/=\s]+)(-----END CERTIFICATE-----)")
_UNREADABLE = (ValueError, EOFError, AssertionError, struct.error, tarfile.TarError, zlib.error)

_STATUS = r"UPID:\S+ (?:[01] )?[0-9A-F]{8} (.*)"
_MESSAGES = {
    **dict.fromkeys(("task-history", "recent-boot-tasks", "ha-tasks", "acme-orders", "backup-tasks"), _STATUS),
    "machine-states": rf'"status": "({_JSON_TEXT})"|"log": \["({_JSON_TEXT}(?:", "{_JSON_TEXT})*)"\]',
    "silent-tasks": rf'"last": "({_JSON_TEXT})"',
    "replication-logs": r"\t(.*)",
    "ssh-journal": r"(.+)",
    **dict.fromkeys(("unit-journals", "loop-journals", "recent-errors"), r"^[\d.]+ \S+ \S+: (.*)"),
}
"""For each source that quotes a log, a pattern whose last matching group is a message."""
_NUMBER = re.compile(r"UPID:\S+|20\d\d[-_]\d\d[-_]\d\d|__replicate_\S+|(?<![^\W_])(\d{4,})(?![^\W_])")


def serial_numbers(output: bytes) -> Iterator[str]:
    """Yield the values of the fields in *output* that contain a serial number."""
    return (match[match.lastindex or 0] for match in _SERIAL.finditer(output.decode(errors="replace")))


class SourceMasker:
    """Masks the outputs of one recording from the time *taken_at*. *hosts* are the nodes' names and addresses."""

    def __init__(
        self, pseudonyms: Pseudonyms, hosts: Collection[str], taken_at: datetime, vmids: Collection[str] = ()
    ) -> None:
        self._pseudonyms, self._hosts, self._taken_at, self._vmids = pseudonyms, hosts, taken_at, vmids
        self._by_source: Mapping[str, Callable[[bytes], bytes]] = {
            **dict.fromkeys(TEXT_SOURCES, self._text),
            "api-fingerprint": self._certificate,
            "changes": self._changes,
            "guest-action-tasks": self._text,
            "guest-updates": self._text,
            "ssh-journal": self._text,
            "guest-configs": self._guest_configs,
            "guest-pools": self._colon_separated,
            "ha-files": self._ha_files,
            "replication-zone": self._time_zone,
            "ssh-keys": self._ssh_keys,
            "statistics": self._colon_separated,
        }

    def mask(self, source: str, stdout: bytes, stderr: bytes) -> tuple[bytes, bytes] | None:
        """Return the masked output of *source*, or None if the source is not listed or has an unexpected format."""
        if source not in self._by_source:
            return None
        if source in _MESSAGES:
            stdout = self._log(source, stdout.decode(errors="surrogateescape")).encode(errors="surrogateescape")
        try:
            return stdout and self._by_source[source](stdout), self._text(stderr)
        except _UNREADABLE:
            return None

    def _log(self, source: str, text: str) -> str:
        """Return the output of *source* without options, and with other digits for each long number in a message.

        Any program can write to a log, so its numbers are private too. VMIDs, dates, task IDs and the names of
        replication snapshots are kept.
        """

        def number(match: re.Match[str]) -> str:
            return match[0] if match[1] is None or match[1] in self._vmids else self._pseudonyms.mask_hex(match[1])

        def message(match: re.Match[str]) -> str:
            start, end = match.span(match.lastindex or 0)
            found = match.string[start:end]
            lines = found.split('", "') if source == "machine-states" else [found]
            masked = '", "'.join(_NUMBER.sub(number, without_options(line)) for line in lines)
            return match.string[match.start() : start] + masked + match.string[end : match.end()]

        return re.sub(_MESSAGES[source], message, text, flags=re.MULTILINE)

    def _text(self, data: bytes) -> bytes:
        if b"\0" in data:
            raise ValueError("binary data")
        return rewrite(data.decode(errors="surrogateescape"), _FIELD, self._field, self._pseudonyms.mask).encode()

    def _field(self, match: re.Match[str]) -> str:
        group, pseudonyms = match.lastindex or 0, self._pseudonyms
        mask_value = pseudonyms.mask_every_word if group <= len(_SERIAL_FIELDS) else pseudonyms.name_for
        return pseudonyms.mask(match[0].removesuffix(match[group])) + mask_value(match[group])

    def _colon_separated(self, data: bytes) -> bytes:
        """Mask each field by itself, because several fields together can look like an IPv6 or MAC address."""
        rows = (line.split(b":") if _COLON_ROW.fullmatch(line) else [line] for line in data.split(b"\n"))
        return b"\n".join(b":".join(map(self._text, row)) for row in rows)

    def _changes(self, data: bytes) -> bytes:
        def mask(text: str) -> str:
            return self._text(text.encode(errors="backslashreplace")).decode()

        def mask_value(_key: Key, value: Value) -> Value:
            # The checksum is already a serial number.
            lines = None if value.lines is None else tuple(map(mask, value.lines))
            return Value(value.checksum, lines, mask(value.access), value.changed_at, value.size)

        return document.rewrite(data, mask_value, mask)

    def _guest_configs(self, data: bytes) -> bytes:
        head, separator, packed = data.partition(b"\n")
        masked = packed and zlib.compress(self._archive(zlib.decompress(packed, wbits=31)), wbits=31)
        return self._text(head) + separator + masked

    def _ha_files(self, data: bytes) -> bytes:
        head, separator, archive = data.partition(b"\n\n")
        return self._text(head) + separator + (archive and self._archive(archive))

    def _archive(self, data: bytes) -> bytes:
        """Return a new tar archive of the masked files. Of their headers, only the time is copied."""
        out = io.BytesIO()
        with tarfile.open(fileobj=io.BytesIO(data), mode="r:") as original, tarfile.open(fileobj=out, mode="w") as new:
            for member in filter(tarfile.TarInfo.isreg, original):
                content = data[member.offset_data : member.offset_data + member.size]
                # tar pads a file with zeros if it shrank while being read.
                text, padding, _ = content.partition(b"\0")
                masked = self._text(text) + padding
                header = tarfile.TarInfo(self._pseudonyms.mask(member.name))
                header.size, header.mtime = len(masked), member.mtime
                new.addfile(header, io.BytesIO(masked))
        return out.getvalue()

    def _certificate(self, data: bytes) -> bytes:
        """Replace the whole certificate. Reports only compute its fingerprint."""
        match = _PEM.match(data.decode())
        if match is None:
            raise ValueError("no certificate")
        return f"{match[1]}\n{self._pseudonyms.digest(match[2], 64)}\n{match[3]}\n".encode()

    def _ssh_keys(self, data: bytes) -> bytes:
        text = _KEY_COMMENT.sub(r"\1", data.decode(errors="replace"))
        return self._text(_HASHED_HOST.sub(self._unhashed_host, text).encode())

    def _unhashed_host(self, match: re.Match[str]) -> str:
        """Return the node that a hashed entry of known_hosts is for. A hash would reveal the name to a guesser."""
        for name in map(str.lower, self._hosts):
            if b64encode(hmac.digest(b64decode(match[1]), name.encode(), "sha1")).decode() == match[2]:
                return name
        return "unknown"

    def _time_zone(self, data: bytes) -> bytes:
        """Replace the zone, which names a city, with a TZif file that has only its current offset."""
        path, _, encoded = data.partition(b"\n")
        rules = b64decode(encoded.strip(), validate=True)
        # The line break ends a truncated footer, for which zoneinfo would otherwise wait forever.
        offset = self._taken_at.astimezone(ZoneInfo.from_file(io.BytesIO(rules + b"\n"))).utcoffset()
        seconds = int(offset.total_seconds()) if offset else 0
        fixed = struct.pack(">4s16x6llbb4s", b"TZif", 0, 0, 0, 0, 1, 4, seconds, 0, 0, b"LMT" if seconds else b"UTC")
        return self._text(path) + b"\n" + b64encode(fixed)
