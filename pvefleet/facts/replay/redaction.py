"""Apply the allow list to the answers that a recording or the black box keeps.

Most sources have passed the list on their node. The others are files that a procedure must preserve as they are, items
that the operator has asked to see, and the answers in older recordings and in copies of /etc/pve.
"""

from __future__ import annotations

import re
import tarfile
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from functools import partial

from pvefleet.core.node_runtime.allow_list import cluster_formats, host_formats
from pvefleet.core.node_runtime.allow_list.guest_program import (
    allowed_backup_configs,
    allowed_config,
    rewritten_archive,
)
from pvefleet.core.node_runtime.allow_list.lines import WITHHELD, Format, allowed_text, placeholder
from pvefleet.facts.changes import document
from pvefleet.facts.changes.file_content import allowed_value
from pvefleet.facts.changes.items import Key, Value
from pvefleet.facts.guests import configs as guest_configs

_PLACEHOLDER = re.compile(WITHHELD.pattern.encode())


def _with_marks(file_format: Format, marks: str) -> Callable[[bytes], bytes]:
    """Return the filter for a source that prints files of one format between lines of its own, the *marks*."""
    own_line = re.compile(f"(?m)^({marks})$".encode())

    def allowed(data: bytes) -> bytes:
        parts = own_line.split(data)
        parts[::2] = (allowed_text(file_format, part) for part in parts[::2])
        return b"".join(parts)

    return allowed


def _without(pattern: bytes) -> Callable[[bytes], bytes]:
    """Return the filter for a native output whose only free text is the second group of *pattern*."""
    return partial(re.compile(pattern).sub, lambda match: match[1] + placeholder(match[2].hex()).encode())


def _mappings(data: bytes) -> bytes:
    lines = (line.partition(b" ") for line in data.split(b"\n"))
    return b"\n".join(kind + space + allowed_text(cluster_formats.MAPPING, line) for kind, space, line in lines)


_JSON_TEXT = _without(rb'("(?:notes|comment|ifalias)" ?: ?")((?:[^"\\\n]|\\.)+)')
_FILTERS: Mapping[str, Callable[[bytes], bytes]] = {
    "archive-configs": allowed_backup_configs,
    "replication-storages": partial(allowed_text, cluster_formats.STORAGE),
    "replication-cfg": _with_marks(cluster_formats.REPLICATION, r"\d{10}"),
    "guest-ha": partial(allowed_text, cluster_formats.HA),
    "guest-pools": partial(allowed_text, cluster_formats.USERS),
    "room-mappings": _mappings,
    "conf-cluster": partial(allowed_text, cluster_formats.COROSYNC),
    "conf-local": partial(allowed_text, cluster_formats.COROSYNC),
    "firewall": _with_marks(cluster_formats.FIREWALL, r"(?:services|session|ports|routes)\b.*|#file /etc/pve/\S+ \d+"),
    "network-config": _with_marks(host_formats.INTERFACES, r"#(?:current|pending|in \S+)"),
    "cmap": _without(rb"(?m)^(quorum\.device\.heuristics\.exec_\S* \(str\) = )(.+)"),
    "ssh-keys": _without(rb"(?m)^(accepts )(.+?)(?= (?:ssh|ecdsa|sk)-\S+ AAAA)"),
    **dict.fromkeys(("restore-points", "backups", "backup-list", "held-guests"), _JSON_TEXT),
    **dict.fromkeys(("interfaces", "transfer-networks", "room-machinery"), _JSON_TEXT),
}


class Redactor:
    """Redacts the answers of one recording.

    Checksums become serial numbers, because a short password could be guessed from its checksum. Equal values get equal
    numbers, so that a report that compares configurations finds the same differences. *common_files* are the same on
    all nodes. No report shows their lines, so those are left out.
    """

    def __init__(self, common_files: Collection[Key] = ()) -> None:
        self._common_files = common_files
        self._numbers: dict[bytes, int] = {}
        self._done: dict[tuple[str, bytes], bytes] = {}

    def output(self, source: str, data: bytes) -> bytes:
        """Return the standard output of *source* as it may be stored. Nodes often give the same output."""
        if (source, data) not in self._done:
            self._done[source, data] = self._output(source, data)
        return self._done[source, data]

    def _output(self, source: str, data: bytes) -> bytes:
        if source == guest_configs.SOURCES[0].name:
            return guest_configs.rewrite_archive(data, lambda config: self._numbered(allowed_config(config)))
        if source == "ha-files":
            return self._ha_files(data)
        if source == "changes":
            return self._changes(data)
        return self._numbered(_FILTERS[source](data)) if source in _FILTERS else data

    def _number(self, checksum: bytes) -> int:
        return self._numbers.setdefault(checksum, len(self._numbers) + 1)

    def _numbered(self, data: bytes) -> bytes:
        return _PLACEHOLDER.sub(lambda match: b"<redacted-%d>" % self._number(match[0]), data)

    def _ha_files(self, data: bytes) -> bytes:
        def allowed(name: str, content: bytes) -> bytes:
            return self._numbered(allowed_text(cluster_formats.HA, content)) if name.endswith(".cfg") else content

        head, separator, archive = data.partition(b"\n\n")
        try:
            return head + separator + (archive and rewritten_archive(archive, allowed))
        except tarfile.TarError:
            return head + separator + b"<redacted>"

    def _changes(self, data: bytes) -> bytes:
        try:
            return self._numbered(document.rewrite(data, self._item_value, without_lines=self._common_files))
        except ValueError:
            return data and b"<redacted>"  # Even a truncated document has checksums.

    def _item_value(self, key: Key, value: Value) -> Value:
        return replace(allowed_value(key, value), checksum=str(self._number(value.checksum.encode())))
