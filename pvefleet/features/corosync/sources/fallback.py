"""The files and timers on a node that restore an old corosync.conf automatically."""

from __future__ import annotations

from dataclasses import dataclass

from parsers.errors import ParseError
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source

FOLDER = "/var/lib/pvefleet/fallback"
"""Holds the new and the old configuration, the plan, the script and, once the revert is armed, the deadline."""
UNIT = "pvefleet-fallback"
"""Name of the timer, and of the service that it starts; both survive a reboot."""
DROP_TABLE = "pvefleet_test_link"
"""The nftables table with which ``cluster.test-link`` temporarily drops a link's packets."""
UNITS = "/etc/systemd/system"


@dataclass(frozen=True, slots=True)
class FallbackFacts:
    """The state of the automatic revert on one node.

    Attributes:
        version: the config_version of the guarded change; None if nothing is staged.
        new, revert: SHA-256 of the staged files, in hex; empty for a missing file.
        test: the result of ``corosync -t`` for the new file on this node: ``ok`` or the error; empty if not tested.
        seconds_left: seconds until the revert starts; None if it is not armed.
        timer, service: the units' states according to ``systemctl is-active``.
        drops_packets: whether ``cluster.test-link`` is dropping a link's packets.
    """

    version: int | None
    new: str
    revert: str
    test: str
    seconds_left: float | None
    timer: str
    service: str
    files: tuple[str, ...]
    drops_packets: bool = False

    @property
    def armed(self) -> bool:
        """Whether the revert will start at its deadline."""
        return self.seconds_left is not None and self.timer == "active"

    @property
    def is_running(self) -> bool:
        """Whether the revert is running now."""
        return self.service in ("active", "activating")

    @property
    def is_removed(self) -> bool:
        """Whether all files of the revert are removed and neither unit is active."""
        return not self.files and self.timer != "active" and not self.is_running


_NAME = "fallback"

_READ = f"""\
set -- $(systemctl is-active {UNIT}.timer {UNIT}.service)
printf "timer %s\\nservice %s\\n" "${{1:-unknown}}" "${{2:-unknown}}"
if nft list table inet {DROP_TABLE} >/dev/null 2>&1; then echo drops yes; fi
for f in {UNITS}/{UNIT}.timer {UNITS}/{UNIT}.service {FOLDER}; do
  [ ! -e "$f" ] || printf "file %s\\n" "$f"
done
cd {FOLDER} 2>/dev/null || exit 0
[ ! -r plan ] || grep '^version ' plan
[ ! -r deadline ] || printf 'left %s\\n' $(($(cat deadline) - $(date +%s)))
for f in new revert; do
  [ ! -r $f ] || printf "%s %s\\n" $f "$(sha256sum <$f | cut -d " " -f 1)"
done
[ ! -r test ] || printf 'test %s\\n' "$(head -c 300 test | tr '\\n' ' ')"
"""

SOURCES = (Source(_NAME, _READ, 4),)


def _parse(text: str) -> FallbackFacts:
    files: list[str] = []
    found: dict[str, str] = {}
    for line in text.splitlines():
        key, _, value = line.partition(" ")
        if key == "file":
            files.append(value)
        else:
            found[key] = value.strip()
    if "timer" not in found or "service" not in found:
        raise ParseError(_NAME, "the state of the revert timer or service is missing", excerpt=text[:80])
    return FallbackFacts(
        version=_integer(found.get("version")),
        new=found.get("new", ""),
        revert=found.get("revert", ""),
        test=found.get("test", ""),
        seconds_left=_integer(found.get("left")),
        timer=found["timer"],
        service=found["service"],
        files=tuple(files),
        drops_packets="drops" in found,
    )


def _integer(text: str | None) -> int | None:
    if text is None:
        return None
    try:
        return int(text)
    except ValueError as error:
        raise ParseError(_NAME, "expected an integer", excerpt=text[:80]) from error


FALLBACK = section_of(SOURCES[0], FOLDER, _parse, name="fallback")
"""The files and timers that are staged or armed to restore an old corosync.conf automatically."""
