"""Convert the outputs in the recordings of earlier releases to what the same sources print today."""

from __future__ import annotations

import json
import re
from collections.abc import Collection
from contextlib import suppress
from datetime import datetime
from typing import Any

from pvefleet.facts.guests.pending_imports import IMPORT_COMMANDS
from pvefleet.facts.host.services import BOOT_SECONDS, HA_DAEMONS, SCHEDULER, STATES_SOURCE, WEB_DAEMONS
from pvefleet.facts.pve.ssh_journal import REASON
from pvefleet.facts.sources import Answer

POOLS_OF_PAUSED_VMS, UPGRADED_SERVICES = "pools-of-paused-vms", "upgraded-services"
_PVESM_ROW = re.compile(r"(?m)^((\S+?):\S+) +(\S+) +backup +(?:~?(\d+)|-) +(\d+) *$")
_TIME_IN_VOLID = re.compile(r"(?:/vzdump-|:backup/)(qemu|lxc|vm|ct)[-/]\d+[-/]([-\d_T:]{19})(Z$|\.)")
_END_OF_SCRIPT = "\n@probe 0 script\n"
_IS_ACTIVE_UNITS = {
    "units": ("corosync", "pve-cluster", "pve-ha-crm", "pve-ha-lrm", "pvescheduler", "pvestatd", "watchdog-mux"),
    "ha-units": HA_DAEMONS,
}


def current_sections(names: Collection[str], sources: Collection[str]) -> set[str]:
    """Return today's names of the sections *names*, of a recording that has answers for the *sources*.

    Earlier releases read the device mapper in a section of its own, and only if an I/O error had paused a VM.
    """
    current = set(names) - {POOLS_OF_PAUSED_VMS, UPGRADED_SERVICES}
    if POOLS_OF_PAUSED_VMS in names and "dm-status" in sources:
        current.add("device-mapper")
    return current


def current_form(source: str, output: bytes) -> bytes:
    """Return the recorded *output* of *source* in today's form. An output in that form is returned unchanged."""
    if source not in _CONVERTERS:
        return output
    return _CONVERTERS[source](output.decode(errors="surrogateescape")).encode(errors="surrogateescape")


def with_unit_states(answers: dict[str, Answer]) -> dict[str, Answer]:
    """Return one node's *answers* with the states of its units, which up to 0.6.0 were spread over several sources."""
    if STATES_SOURCE.name in answers:
        return answers
    shown = _states_without_systemctl(answers)
    for source, units in _IS_ACTIVE_UNITS.items():
        if answer := answers.get(source):
            states = answer.stdout.decode(errors="replace").split()
            if answer.timed_out or len(states) != len(units):
                return answers | {STATES_SOURCE.name: answer}
            for unit, state in zip(units, states, strict=True):
                shown.setdefault(unit, {})["ActiveState"] = state
    blocks = (
        f"Id={unit}.service\n" + "".join(f"{key}={value}\n" for key, value in properties.items())
        for unit, properties in shown.items()
    )
    return answers | {STATES_SOURCE.name: Answer(0, "\n".join(blocks).encode(), b"")} if shown else answers


def _states_without_systemctl(answers: dict[str, Answer]) -> dict[str, dict[str, str]]:
    """Return the properties that follow from the list of stopped daemons and from the journals of stopped units."""
    texts = {
        source: answer.stdout.decode(errors="replace")
        for source in ("stopped-daemons", "unit-journals", "machine")
        if (answer := answers.get(source)) and answer.exit == 0
    }
    stopped = texts.get("stopped-daemons", "").split()
    journals = dict(part.partition("\n")[::2] for part in f"\n{texts.get('unit-journals', '')}".split("\nunit ")[1:])
    uptime = re.search(r"(?m)^(\d+)\.\d+ ", texts.get("machine", ""))
    is_booting = uptime is not None and int(uptime[1]) < BOOT_SECONDS
    shown = {unit: {"ActiveState": "active"} for unit in WEB_DAEMONS if "stopped-daemons" in texts}
    for unit in (*stopped, *journals):
        journal = journals.get(unit, "").strip()
        shown[unit] = {
            "ActiveState": "failed" if "Failed with result" in journal.rpartition(": Started ")[2] else "inactive",
            "Job": "1" if is_booting and not journal and unit in WEB_DAEMONS else "",
            "UnitFileState": "disabled" if unit == SCHEDULER and unit in stopped else "",
        }
    return shown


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


def _datasets(text: str) -> str:
    """The first releases did not list the encryption, the key status and the reservation."""
    rows = (line.split("\t") for line in text.splitlines())
    return "".join("\t".join([*row, *["-"] * (10 - len(row))] if len(row) >= 7 else row) + "\n" for row in rows)


def _pending_imports(text: str) -> str:
    """Up to 0.6.0, the output had every process of pvesm and zfs. Their arguments can contain a password."""
    return re.sub(rf"(?m)^(?!.*(?:{'|'.join(IMPORT_COMMANDS)}) ).+\n?", "", text)


def _ssh_journal(text: str) -> str:
    """Up to 0.6.0, the output had every message of sshd."""
    return re.sub(rf"(?m)^(?!{REASON}).+\n?", "", text)


def _unit_journals(text: str) -> str:
    """Up to 0.6.0, the output had the indented further lines of a message."""
    return re.sub(r"(?m)^[ \t].*\n?", "", text)


_CONVERTERS = {
    "backups": _backups,
    "backup-list": _backups,
    "local-volumes": _local_volumes,
    "pending-imports": _pending_imports,
    "room-machinery": _bridges,
    "ssh-journal": _ssh_journal,
    "transfer-networks": _addresses,
    "unit-journals": _unit_journals,
    "volume-names": _volumes,
    "volumes": _volumes,
    "zfs-datasets": _datasets,
}
