"""Convert the outputs in the recordings of earlier releases to what the same sources print today."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from datetime import datetime
from typing import Any

_PVESM_ROW = re.compile(r"(?m)^((\S+?):\S+) +(\S+) +backup +(?:~?(\d+)|-) +(\d+) *$")
_TIME_IN_VOLID = re.compile(r"(?:/vzdump-|:backup/)(qemu|lxc|vm|ct)[-/]\d+[-/]([-\d_T:]{19})(Z$|\.)")
_END_OF_SCRIPT = "\n@probe 0 script\n"


def current_form(source: str, output: bytes) -> bytes:
    """Return the recorded *output* of *source* in today's form. An output in that form is returned unchanged."""
    if source not in _CONVERTERS:
        return output
    return _CONVERTERS[source](output.decode(errors="surrogateescape")).encode(errors="surrogateescape")


def _backups(text: str) -> str:
    """Up to 0.4.0, the output had the node's UTC offset and the rows of ``pvesm list``, but no storage types."""
    if not text.startswith("zone "):
        return text
    offset = text.partition("\n")[0].removeprefix("zone ")
    times = dict(re.findall(r"(?m)^listed (\S+) (\d+)$", text))
    errors = dict(re.findall(r"(?m)^(?:unread|error) (\S+) ?(.*)", text))
    items: dict[str, list[dict[str, Any]]] = {storage: [] for storage in (*times, *errors)}
    for volid, storage, archive_format, size, vmid in _PVESM_ROW.findall(text):
        item = {"volid": volid, "format": archive_format, "size": int(size or 0), "vmid": vmid}
        if named := _TIME_IN_VOLID.search(volid):
            item["subtype"] = "lxc" if named[1] in ("lxc", "ct") else "qemu"
            time = re.sub(r"\D", "", named[2]) + ("Z" if named[3] == "Z" else offset)
            with suppress(ValueError):
                item["ctime"] = datetime.strptime(time, "%Y%m%d%H%M%S%z").timestamp()
        items.setdefault(storage, []).append(item)
    lines = re.findall(r"(?m)^(?:disabled|delegated) \S+", text)
    for storage, content in items.items():
        lines += (f"storage {storage} unknown 0", f"time {times.get(storage, '')}")
        lines.append(f"error {errors[storage]}" if storage in errors else f"content {json.dumps(content)}")
    return "\n".join(lines)


def _volumes(text: str) -> str:
    """Up to 0.5.0, one script printed all rows, with the padding of lvs and a row for each qcow2 snapshot."""
    if not text or "\n@probe " in text:
        return text
    lines = []
    for line in text.splitlines():
        match line.split("\t"):
            case ["name", name]:
                lines.append(f"name\t{name.rstrip(' ')}")
            case ["inside", file, snapshot]:
                lines.append(f"qemu-img\t{file}\t{json.dumps({'snapshots': [{'name': snapshot}]})}")
            case _:
                lines.append(line)
    return "\n".join(lines) + _END_OF_SCRIPT


def _local_volumes(text: str) -> str:
    """Up to 0.5.0, lvs printed a padded table."""
    return re.sub(r"(?m)^ +([\w.+-]+) *$", r"\1", text)


def _bridges(text: str) -> str:
    """Up to 0.5.0, each bridge had a line of its own."""
    return re.sub(r"(?m)^bridge (.+)", lambda line: f"links {json.dumps([{'ifname': line[1]}])}", text)


def _addresses(text: str) -> str:
    """Up to 0.5.0, ``ip address`` printed text."""
    row = re.compile(r"(?m)^[0-9]+: \S+ +(inet6?) ([^/ ]+).*\n?")
    addresses = [{"family": family, "local": address} for family, address in row.findall(text)]
    if not addresses:
        return text
    return f"{row.sub('', text)}{json.dumps([{'addr_info': addresses}])}\n"


_CONVERTERS = {
    "backups": _backups,
    "backup-list": _backups,
    "local-volumes": _local_volumes,
    "room-machinery": _bridges,
    "transfer-networks": _addresses,
    "volume-names": _volumes,
    "volumes": _volumes,
}
