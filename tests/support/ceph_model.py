"""An in-memory model of Ceph, for the commands that pvefleet runs.

An OSD or monitor is down while its node is, and recovery is immediate. tests/model/ceph/test_ceph_model.py compares the
model with recorded answers of real Ceph.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Any

_EBUSY, _EINVAL, _ENOENT = 16, 22, 2


@dataclass(frozen=True)
class Answer:
    """The exit status and output of a command."""

    code: int = 0
    out: str = ""
    err: str = ""


@dataclass
class Ceph:
    """The state that the Ceph monitors keep.

    Attributes:
        mons: the monitors, each named after its node.
        osds: the node of each OSD, by OSD ID.
        down: the OSDs that are down although their node is up.
        out: the OSDs that are marked out.
        states: the number of placement groups that are forced into each state, regardless of the OSDs.
        keys: the content of the `ceph config-key` store.
    """

    mons: list[str]
    osds: dict[str, str]
    fsid: str = "8ec9b64d-0f7c-4cc6-a5ee-d51d0e9bb4ae"
    epoch: int = 40
    flags: list[str] = field(default_factory=lambda: ["sortbitwise", "recovery_deletes", "purged_snapdirs"])
    down: list[int] = field(default_factory=list)
    out: list[int] = field(default_factory=list)
    states: dict[str, int] = field(default_factory=dict)
    keys: dict[str, str] = field(default_factory=dict)
    pgs: int = 33
    size: int = 3
    min_size: int = 2

    def run(self, argv: list[str], alive: Collection[str]) -> Answer | None:
        """Run a ``ceph`` command while the nodes *alive* are up. Return None if the monitors have no quorum."""
        quorum = [name for name in self.mons if name in alive]
        if 2 * len(quorum) <= len(self.mons):
            return None
        arguments, is_json = _split_format_option(argv)
        match arguments:
            case ["status"] | ["-s"]:
                return _json_answer(self._status(quorum, alive), is_json=is_json)
            case ["osd", "dump"]:
                return _json_answer(self._dump(alive), is_json=is_json)
            case ["osd", "set" | "unset" as verb, flag]:
                return self._flag(flag, is_set=verb == "set")
            case ["osd", "ok-to-stop", *ids] if ids:
                return self._osd_ok_to_stop([int(osd.removeprefix("osd.")) for osd in ids], alive)
            case ["mon", "ok-to-stop", *ids] if ids:
                return self._mon_ok_to_stop(ids, quorum)
            case ["config-key", verb, key, *value]:
                return self._key(verb, key, " ".join(value))
        return Answer(
            _EINVAL, "", f"no valid command found; {' '.join(arguments)} is not emulated\nError EINVAL: invalid command"
        )

    def up(self, alive: Collection[str]) -> set[int]:
        """Return the IDs of the running OSDs."""
        return {int(number) for number, node in self.osds.items() if node in alive and int(number) not in self.down}

    def _osds_by_pg(self) -> list[list[int]]:
        """Return the OSDs of each placement group, with each replica on a different node."""
        nodes = sorted(set(self.osds.values()))
        osds_by_node = {node: sorted(int(osd) for osd, host in self.osds.items() if host == node) for node in nodes}
        # The data of an OSD that is out moves to the other OSDs of its node.
        in_osds = {node: [osd for osd in osds if osd not in self.out] or osds for node, osds in osds_by_node.items()}
        replicas = min(self.size, len(nodes))
        return [
            [
                in_osds[node][pg % len(in_osds[node])]
                for node in (nodes[(pg + replica) % len(nodes)] for replica in range(replicas))
            ]
            for pg in range(self.pgs if nodes else 0)
        ]

    def _states(self, alive: Collection[str]) -> Counter[str]:
        up, states = self.up(alive), Counter(self.states)
        for osds in self._osds_by_pg()[sum(self.states.values()) :]:
            up_count = len(up.intersection(osds))
            is_clean = up_count == len(osds)
            states[
                "active+clean"
                if is_clean
                else "active+undersized+degraded"
                if up_count >= self.min_size
                else "undersized+degraded+peered"
            ] += 1
        return states

    def _checks(self, alive: Collection[str], monitors: int) -> dict[str, dict[str, Any]]:
        up, checks = self.up(alive), {}
        if mons_down := len(self.mons) - monitors:
            checks["MON_DOWN"] = _check(f"{mons_down}/{len(self.mons)} mons down", mons_down)
        states = self._states(alive)
        degraded = sum(number for state, number in states.items() if "degraded" in state)
        if down := set(map(int, self.osds)) - up - set(self.out):
            checks["OSD_DOWN"] = _check(f"{len(down)} osds down", len(down))
        hosts_down = {self.osds[str(number)] for number in down} - {self.osds[str(number)] for number in up}
        if hosts_down:
            checks["OSD_HOST_DOWN"] = _check(f"{len(hosts_down)} host down", len(hosts_down))
        if degraded:
            checks["PG_DEGRADED"] = _check(f"Degraded data redundancy: {degraded} pgs degraded", degraded)
        if "noout" in self.flags:
            checks["OSDMAP_FLAGS"] = _check("noout flag(s) set", 1)
        return checks

    def _status(self, quorum: list[str], alive: Collection[str]) -> dict[str, object]:
        up, states, checks = self.up(alive), self._states(alive), self._checks(alive, len(quorum))
        return {
            "fsid": self.fsid,
            "health": {"status": _health(checks), "checks": checks, "mutes": []},
            "election_epoch": 14,
            "quorum": [self.mons.index(name) for name in quorum],
            "quorum_names": quorum,
            "quorum_age": 3600,
            "monmap": {"epoch": len(self.mons), "min_mon_release_name": "squid", "num_mons": len(self.mons)},
            "osdmap": {
                "epoch": self.epoch,
                "num_osds": len(self.osds),
                "num_up_osds": len(up),
                "osd_up_since": 1795000000,
                "num_in_osds": len(self.osds) - len(self.out),
                "osd_in_since": 1795000000,
                "num_remapped_pgs": 0,
            },
            "pgmap": {
                "pgs_by_state": [{"state_name": state, "count": number} for state, number in states.most_common()],
                "num_pgs": states.total(),
                "num_pools": 2,
                "num_objects": 352,
                "data_bytes": 1372130230,
                "bytes_used": 2836897792,
                "bytes_avail": 40104386560,
                "bytes_total": 42941284352,
            },
            "fsmap": {"epoch": 1, "by_rank": [], "up:standby": 0},
            "mgrmap": {
                "available": True,
                "num_standbys": len(quorum) - 1,
                "modules": ["iostat", "nfs"],
                "services": {},
            },
            "servicemap": {"epoch": 1, "modified": "2026-11-21T03:21:04.000000+0000", "services": {}},
            "progress_events": {},
        }

    def _dump(self, alive: Collection[str]) -> dict[str, object]:
        up = self.up(alive)
        return {
            "epoch": self.epoch,
            "fsid": self.fsid,
            "flags": ",".join(self.flags),
            "flags_set": sorted(self.flags),
            "pools": [],
            "osds": [
                {
                    "osd": number,
                    "up": int(number in up),
                    "in": int(number not in self.out),
                    "weight": float(number not in self.out),
                    "primary_affinity": 1.0,
                    "state": ["exists", "up"] if number in up else ["exists"],
                }
                for number in sorted(map(int, self.osds))
            ],
        }

    def _flag(self, flag: str, *, is_set: bool) -> Answer:
        self.epoch += 1
        self.flags = [other for other in self.flags if other != flag]
        self.flags[:0] = [flag] if is_set else []
        return Answer(err=f"{flag} is {'set' if is_set else 'unset'}\n")

    def _osd_ok_to_stop(self, ids: list[int], alive: Collection[str]) -> Answer:
        """Answer ``osd ok-to-stop``. Only the placement groups on these OSDs count."""
        remaining, placed = self.up(alive) - set(ids), [osds for osds in self._osds_by_pg() if set(ids) & set(osds)]
        bad = sum(len(remaining.intersection(osds)) < min(self.min_size, len(osds)) for osds in placed)
        document = {"ok_to_stop": not bad, "osds": ids, "num_ok_pgs": len(placed) - bad, "num_not_ok_pgs": bad}
        reason = f"unsafe to stop osd(s) at this time ({bad} PGs are or would become offline)"
        return Answer(_EBUSY if bad else 0, f"\n{_json(document)}\n", f"Error EBUSY: {reason}\n" if bad else "")

    def _mon_ok_to_stop(self, ids: list[str], quorum: list[str]) -> Answer:
        remaining = [name for name in quorum if name not in ids]
        if unknown := [name for name in ids if name not in self.mons]:
            return Answer(err=f"invalid mon(s) specified: [{','.join(unknown)}]\n")
        if 2 * len(remaining) <= len(self.mons):
            reason = (
                f"not enough monitors would be available ({','.join(remaining)}) after stopping mons [{','.join(ids)}]"
            )
            return Answer(_EBUSY, "", f"Error EBUSY: {reason}\n")
        return Answer(err=f"quorum should be preserved ({','.join(remaining)}) after stopping [{','.join(ids)}]\n")

    def _key(self, verb: str, key: str, value: str) -> Answer:
        if verb == "set":
            self.keys[key] = value
            return Answer(err=f"set {key}\n")
        if verb == "rm":
            self.keys.pop(key, None)
            return Answer(err="key deleted\n")
        if key not in self.keys:
            return Answer(_ENOENT, "", "Error ENOENT: \n")
        return Answer(out=self.keys[key])


def _split_format_option(argv: list[str]) -> tuple[list[str], bool]:
    """Return the arguments without the format option, and whether JSON output was requested."""
    arguments = [argument for argument in argv if argument not in ("--format", "-f", "--format=json", "json")]
    return arguments, len(arguments) != len(argv)


def _json_answer(document: dict[str, object], *, is_json: bool) -> Answer:
    if not is_json:
        return Answer(_EINVAL, "", "only --format json is emulated\n")
    # Ceph prints a blank line before the JSON document.
    return Answer(out=f"\n{_json(document)}\n")


def _health(checks: dict[str, dict[str, Any]]) -> str:
    return min((check["severity"] for check in checks.values()), default="HEALTH_OK")


def _check(message: str, count: int) -> dict[str, Any]:
    return {"severity": "HEALTH_WARN", "summary": {"message": message, "count": count}, "muted": False}


def _json(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))
