"""Read the subset of systemd's unit file format that the lab needs: files, drop-ins, enablement links, time spans."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

UNIT_DIRS = (Path("/etc/systemd/system"), Path("/run/systemd/system"), Path("/usr/lib/systemd/system"))
ENABLE_DIR = UNIT_DIRS[0]
BOOT_TARGETS = ("multi-user.target", "timers.target")

_SPAN_UNITS = {
    "us": 1e-6, "usec": 1e-6, "ms": 1e-3, "msec": 1e-3,
    "": 1.0, "s": 1.0, "sec": 1.0, "second": 1.0, "seconds": 1.0,
    "m": 60.0, "min": 60.0, "minute": 60.0, "minutes": 60.0,
    "h": 3600.0, "hr": 3600.0, "hour": 3600.0, "hours": 3600.0,
    "d": 86400.0, "day": 86400.0, "days": 86400.0,
    "w": 604800.0, "week": 604800.0, "weeks": 604800.0,
}  # fmt: skip


def timespan(text: str) -> float:
    """Convert a systemd time span such as `40`, `1min 30s` or `500ms` to seconds.

    Raises:
        ValueError: the text is not a time span.
    """
    text = text.strip()
    if text == "infinity":
        return float("inf")
    parts = re.findall(r"(\d+(?:\.\d+)?)\s*([a-zA-Z]*)", text)
    if not parts or re.sub(r"(\d+(?:\.\d+)?)\s*([a-zA-Z]*)", "", text).strip():
        raise ValueError(f"Failed to parse time span: {text}")
    try:
        return sum(float(number) * _SPAN_UNITS[unit] for number, unit in parts)
    except KeyError as error:
        raise ValueError(f"Failed to parse time span: {text}") from error


@dataclass(slots=True)
class UnitFile:
    """The merged files of a unit. `settings` maps each (section, key) to all of its values, in order."""

    name: str
    path: Path | None = None
    settings: dict[tuple[str, str], list[str]] = field(default_factory=dict)

    def all(self, section: str, key: str) -> list[str]:
        """Return all values of a key that may be repeated."""
        return self.settings.get((section, key), [])

    def get(self, section: str, key: str, default: str = "") -> str:
        """Return the last value of a key."""
        values = self.all(section, key)
        return values[-1] if values else default

    def words(self, section: str, key: str) -> list[str]:
        """Return all values of a key, split at whitespace."""
        return [word for value in self.all(section, key) for word in value.split()]

    def flag(self, section: str, key: str, default: bool = False) -> bool:
        """Return the value of a boolean key."""
        value = self.get(section, key)
        return value.lower() in ("yes", "true", "on", "1") if value else default

    def span(self, key: str, default: float) -> float:
        """Return a time span from the [Service] section in seconds."""
        value = self.get("Service", key)
        return timespan(value) if value else default

    def merge(self, text: str) -> None:
        """Add the settings of one file. As in systemd, an empty value clears the key's earlier values."""
        section = ""
        for line in text.replace("\\\n", " ").splitlines():
            line = line.strip()
            if not line or line[0] in "#;":
                continue
            if line[0] == "[" and line[-1] == "]":
                section = line[1:-1]
                continue
            key, separator, value = line.partition("=")
            if not separator:
                continue
            slot = (section, key.strip())
            if value.strip():
                self.settings.setdefault(slot, []).append(value.strip())
            else:
                self.settings[slot] = []


def canonical(name: str) -> str:
    """Append `.service` to a name that has no unit suffix."""
    return (
        name
        if name.rpartition(".")[2] in ("service", "timer", "target", "socket", "scope", "mount")
        else f"{name}.service"
    )


def find(name: str, dirs: tuple[Path, ...] = UNIT_DIRS) -> Path | None:
    """Return the file that defines a unit, or None. A dangling link or a link to /dev/null (masked) counts as found."""
    for candidate in _with_template(name):
        for directory in dirs:
            path = directory / candidate
            if path.is_symlink() or path.is_file():
                return path
    return None


def _instance(name: str) -> str:
    """Return the instance name, such as `3` for `ceph-osd@3.service`, or an empty string if the unit has none."""
    return name.partition("@")[2].rpartition(".")[0]


def _with_template(name: str) -> tuple[str, ...]:
    """Return a unit's name, followed by the name of its template if it has one."""
    return (name, name.replace(f"@{instance}.", "@.")) if (instance := _instance(name)) else (name,)


def read(name: str, dirs: tuple[Path, ...] = UNIT_DIRS) -> UnitFile | None:
    """Parse a unit and its drop-ins. Return None if the unit does not exist. An alias is read under its real name."""
    path = find(name, dirs)
    if path is None:
        return None
    real = path.resolve()
    instance = _instance(name)
    unit = UnitFile(name=real.name if real.suffix == Path(name).suffix and not instance else name, path=real)
    for file in (*([real] if real.is_file() else []), *_drop_ins(unit.name, dirs)):
        text = file.read_text()
        unit.merge(text.replace("%i", instance) if instance else text)
    return unit


def in_order(names: list[str], dirs: tuple[Path, ...] = UNIT_DIRS) -> list[str]:
    """Sort units that are started together, so that each precedes the units in its Before=."""
    placed: list[str] = []
    for name in names:
        file = read(name, dirs)
        before = file.words("Unit", "Before") if file else []
        position = next((index for index, other in enumerate(placed) if other in before), len(placed))
        placed.insert(position, name)
    return placed


def _drop_ins(name: str, dirs: tuple[Path, ...]) -> Iterator[Path]:
    for directory in reversed(dirs):
        for candidate in reversed(_with_template(name)):
            yield from sorted((directory / f"{candidate}.d").glob("*.conf"))


def enabled_at_boot(root: Path = ENABLE_DIR) -> list[str]:
    """Return the names of the units that are linked in the wants directories of the boot targets."""
    return list(dict.fromkeys(name for target in BOOT_TARGETS for name in wanted_by(target, root)))


def wanted_by(target: str, root: Path = ENABLE_DIR) -> list[str]:
    """Return the services and timers that are enabled for a target, directly or through other targets."""
    names = []
    for link in sorted((root / f"{target}.wants").glob("*")):
        if link.suffix == ".target":
            names += wanted_by(link.name, root)
        elif link.suffix in (".service", ".timer"):
            names.append(link.name)
    return names


def enablement(name: str, dirs: tuple[Path, ...] = UNIT_DIRS) -> str:
    """Return the state that `systemctl is-enabled` prints, or an empty string if the unit does not exist."""
    path = find(name, dirs)
    if path is None:
        return ""
    if path.is_symlink():
        if str(path.readlink()) == "/dev/null":
            return "masked"
        if path.resolve().name not in _with_template(name):
            return "alias"
    unit = read(name, dirs)
    if unit is None or not (
        unit.words("Install", "WantedBy") or unit.words("Install", "RequiredBy") or unit.words("Install", "Alias")
    ):
        return "static"
    return "enabled" if any(link.is_symlink() for link in links(unit, dirs[0])) else "disabled"


def links(unit: UnitFile, root: Path = ENABLE_DIR) -> list[Path]:
    """Return the symlinks that `systemctl enable` creates for a unit."""
    wants = [root / f"{target}.wants" / unit.name for target in unit.words("Install", "WantedBy")]
    requires = [root / f"{target}.requires" / unit.name for target in unit.words("Install", "RequiredBy")]
    return wants + requires + [root / alias for alias in unit.words("Install", "Alias")]
