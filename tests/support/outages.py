"""A cluster model with the journals, pstore and BMC logs that ``node.why`` reads.

Times are in seconds after :data:`END`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory

from pvefleet.cli.on_node import replay_fleet
from pvefleet.core.inventory import BmcEntry
from pvefleet.features.diagnosis.reboot_cause import sources
from pvefleet.features.diagnosis.reboot_cause.command import node_why
from pvefleet.features.diagnosis.reboot_cause.report import RebootCauseReport, Verdict
from pvefleet.features.diagnosis.sources.kernel_messages import KEYWORDS
from pvefleet.transport.environment import Environment
from tests.support.fleets import fleet_of
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World

END = NOW - 3600
"""The time at which the previous boot of pve02 ends."""
OLD_BOOT, BOOT = "a" * 32, "11111111222233334444555555555555"
Line = tuple[float, str, str]
"""A journal line: the time, the program and the message."""

IDLE: Line = (0, "pmxcfs", "[dcdb] notice: data verification successful")
LEFT_WITHOUT_NOTICE: Sequence[Line] = (
    (6, "corosync", "  [TOTEM ] A new membership (1.40) was formed. Members left: 2"),
    (6, "corosync", "  [TOTEM ] Failed to receive the leave message. failed: 2"),
)
_LOGS = (
    *("membership-log", "operations-log", "api-requests", "pstore"),
    *(f"{log}-{boot}" for log in ("boot-end", "reset-reason", "peer-log", "logins") for boot in range(1, 21)),
)


class _FixedClock(Environment):
    def clock(self) -> float:
        return NOW


def journal(lines: Sequence[Line], shift: float = 0.0) -> str:
    """Return the output of ``journalctl -o json -r``. A program is ``NAME``, ``NAME[PID]`` or ``NAME in UNIT``."""
    rows = []
    for when, program, message in reversed(lines):
        program, _, unit = program.partition(" in ")
        name, _, pid = program.removesuffix("]").partition("[")
        time = str(round((END + when + shift) * 1e6))
        rows.append({"__REALTIME_TIMESTAMP": time, "SYSLOG_IDENTIFIER": name, "_PID": pid or "1", "MESSAGE": message})
        rows[-1] |= {"_SYSTEMD_UNIT": unit} if unit else {}
    return "".join(f"{json.dumps(row)}\n" for row in rows)


class OutageWorld(World):
    """Three nodes that have been up for a month."""

    def __init__(self) -> None:
        super().__init__()
        for node in self.nodes.values():
            node.uptime = 30 * 86400
            node.outputs = dict.fromkeys(_LOGS, (0, "", "")) | {
                "boots": (0, self._list([(BOOT, -29 * 86400, 3600)]), ""),
                "local-bmc": (127, "", ""),
                "cluster-log": (0, '{"data": []}', ""),
            }

    def set_output(self, node: str, source: str, text: str) -> None:
        self[node].overrides[source] = (0, text, "")

    def reboot(self, lines: Sequence[Line] = (IDLE,), *, node: str = "pve02", back: float = 180) -> OutageWorld:
        """End a boot with *lines*. Of all but the last two, the node returns only those that its queries select."""
        shift = self[node].clock
        boots = [(OLD_BOOT, -86400 + shift, lines[-1][0] + shift), (BOOT, back + shift, 3600 + shift)]
        self.set_output(node, "boots", self._list(boots))
        selected = [
            (when, program, message)
            for when, program, message in lines[:-2]
            if re.search(sources.SIGNIFICANT, message)
            or f"-t {program} " in sources.boot_end_source(1, OLD_BOOT, 0).shell.replace("-t kernel", "")
            or (program == "kernel" and re.search(KEYWORDS, message))
        ]
        self.set_output(node, "boot-end-1", journal([*selected, *lines[-2:]], shift))
        self[node].uptime = 3600 - back
        return self

    def with_peer_log(self, lines: Sequence[Line] = LEFT_WITHOUT_NOTICE) -> OutageWorld:
        for peer in ("pve01", "pve03"):
            for source in ("membership-log", "peer-log-1", "operations-log"):
                source_lines = [line for line in lines if (line[1] == "pvefleet") == (source == "operations-log")]
                self.set_output(peer, source, journal(source_lines, self[peer].clock))
        return self

    def with_bmc_events(self, *events: tuple[float, str], ahead: float = 0.0, read: float = 0.0) -> OutageWorld:
        """Make ipmitool on pve02 list *events*.

        The BMC's clock is *ahead* seconds fast, and ipmitool ends *read* seconds before the poll.
        """

        def time(seconds: float, separator: str) -> str:
            return f"{datetime.fromtimestamp(seconds + ahead, UTC):%m/%d/%y{separator}%H:%M:%S} UTC"

        rows = [f"{number:4x} | {time(END + when, ' | ')} | {text}\n" for number, (when, text) in enumerate(events, 1)]
        self.set_output(
            "pve02",
            "local-bmc",
            "".join(rows) + time(NOW - read, " ") + f"\nnode clock {NOW - read + self['pve02'].clock:.0f}\n",
        )
        return self

    def with_pstore_record(self, when: float, *lines: str) -> OutageWorld:
        record = "".join(f"line {line}\n" for line in lines)
        self.set_output("pve02", "pstore", f"backend efi_pstore\nrecord {END + when:.10f}\n{record}")
        return self

    def why(
        self,
        node: str = "pve02",
        *,
        last: str = "5",
        boot: str = "1",
        record: Path | None = None,
        bmc: BmcEntry | None = None,
    ) -> RebootCauseReport:
        fleet = replace(fleet_of(self, node), environment=_FixedClock({}, False), record=record)
        fleet = replace(fleet, targets=(replace(fleet.targets[0], bmc=bmc),))
        return node_why(fleet, last=last, boot=boot)

    def verdict(self) -> Verdict:
        """Return the verdict for the last boot. Check that a recording has all that this verdict depends on."""
        with TemporaryDirectory() as directory:
            live = self.why(record=Path(directory)).boots[0].verdict
            replayed = node_why(replay_fleet(Environment({}, False), Path(directory)), last="5", boot="1")
        recorded = replayed.boots[0].verdict
        assert replace(recorded, evidence=live.evidence) == live
        assert [event.when for event in recorded.evidence] == [event.when for event in live.evidence]
        return live

    @staticmethod
    def _list(boots: Sequence[tuple[str, float, float]]) -> str:
        rows = [
            {"boot_id": boot, "first_entry": round((END + first) * 1e6), "last_entry": round((END + last) * 1e6)}
            for boot, first, last in boots
        ]
        return json.dumps(rows)
