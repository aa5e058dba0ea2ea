"""What a download without secrets lacks. A node imports this module too, so it uses only the standard library."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

_PROSE = ("comment", "description")


@dataclass(frozen=True, slots=True)
class WithheldSetting:
    """A setting whose value is not on the allow list.

    Attributes:
        name: its key, or ``comment``.
        section: the section or the entry that had it, such as ``cifs: nas`` or ``scsi0``; empty at the top level.
    """

    name: str
    section: str = ""


@dataclass(frozen=True, slots=True)
class WithheldFile:
    """A file that the download has only in part, or not at all.

    Attributes:
        path: the path in the backup.
        size: the size of the complete file in bytes.
        owner: ``USER:GROUP``.
        mode: the permissions in octal.
        time: the time of the last change, in UTC.
        settings: the parts that were removed; empty if the whole file was left out.
    """

    path: str
    size: int
    owner: str
    mode: str
    time: str
    settings: tuple[WithheldSetting, ...] = ()

    @property
    def effective_settings(self) -> tuple[WithheldSetting, ...]:
        """The removed settings, without comments and descriptions."""
        return tuple(setting for setting in self.settings if setting.name not in _PROSE)

    @property
    def summary(self) -> str:
        """``PATH: NAME, NAME (SECTION)``, or ``PATH: whole file``."""
        names = (f"{item.name} ({item.section})" if item.section else item.name for item in self.settings)
        return f"{self.path}: {', '.join(dict.fromkeys(names)) or 'whole file'}"


def listing(files: Iterable[WithheldFile]) -> str:
    """Return the text of a file that lists *files* for the operator."""
    lines = (f"{file.mode} {file.owner} {file.size:>8} {file.time} {file.summary}\n" for file in files)
    return "The download without secrets lacks these files and settings. Enter again what you need.\n\n" + "".join(
        lines
    )
