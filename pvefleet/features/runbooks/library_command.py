"""Find the shipped runbooks, and the operator's runbooks in the directory runbooks/ next to hosts.toml."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from difflib import get_close_matches
from importlib.resources import files
from importlib.resources.abc import Traversable
from pathlib import Path

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import UsageError
from pvefleet.core.task_call import TaskCall
from pvefleet.features.runbooks import grammar
from pvefleet.features.runbooks.runbook import Runbook, RunbookError
from pvefleet.features.runbooks.translation import apply_translation
from pvefleet.transport.environment import Environment, expand_path
from pvefleet.transport.paths import hosts_toml_in_use, project_root
from pvefleet.transport.toml_file import toml_text

ENGLISH = "en"
_TRANSLATED = {".fr.md": "fr"}
MAX_BYTES = 100_000
SHIPPED = frozenset(
    (
        *("ceph-dead-disk", "ceph-dead-host", "ceph-full", "certificates", "cluster-lost"),
        *("ceph-inactive-pgs", "ceph-inconsistent-pgs", "ceph-no-quorum"),
        *("change-corosync-addresses", "corosync-will-not-start", "disk-full", "encrypted-datasets"),
        *("guest-from-backup", "guest-locked", "ha-failover-test", "join-failed"),
        *("lost-node", "lost-quorum", "lost-quorum-qdevice", "lost-quorum-two-nodes"),
        *("nodes-rebooted", "pmxcfs-hangs", "power-loss", "replace-node", "replication-broken"),
        *("restore-node", "rolling-reboot", "site-lost", "site-power", "site-return", "split-brain"),
        *("storage-hangs", "upgrade-8-to-9", "web-interface-down", "pmxcfs-will-not-start"),
        *("firewall-lockout", "no-network", "node-does-not-boot", "pool-degraded", "thin-pool-full"),
    )
)
"""In a checkout, a user's runbooks may be in the same directory as these."""


@dataclass(frozen=True, slots=True)
class RunbookFile:
    """``NAME.md``, or ``NAME.fr.md``."""

    name: str
    language: str
    place: Traversable
    own: bool
    typed: bool = False
    """True if the operator named this path on the command line."""

    def read(self) -> Runbook:
        """Parse the file, and its original if it has only prose. Raise UsageError if one is unreadable or invalid."""
        runbook = self._parse()
        return apply_translation(self._original(runbook).read(), runbook) if runbook.translates else runbook

    def _original(self, translation: Runbook) -> RunbookFile:
        """Return the English file next to this one, or else the shipped runbook that *translation* names."""
        wanted = translation.translates
        if self.language == ENGLISH:
            raise RunbookError(translation.file, wanted.line, f"a translation must be named {self.name}.fr.md")
        neighbors = _files(self.place.parent, own=True) if self.own and isinstance(self.place, Path) else ()
        for name, candidates in ((self.name, neighbors), (wanted.text, _files(_shipped_directory(), own=False))):
            for file in candidates:
                if (file.name, file.language) == (name, ENGLISH):
                    return file
        message = f"translates: there is no {self.name}.md next to this file, and no included runbook {wanted.text}"
        raise RunbookError(translation.file, wanted.line, message)

    def _parse(self) -> Runbook:
        place = self.place
        if isinstance(place, Path):
            if self.own and not self.typed:
                _refuse_planted(place)
            _refuse_oversized(place)
        text = toml_text(place) if isinstance(place, Path) else place.read_text(encoding="utf-8")
        return replace(
            grammar.parse_runbook(text, name=self.name, language=self.language, file=str(place)), own=self.own
        )


def _refuse_planted(file: Path) -> None:
    """Apply the ownership rule of hosts.toml to a runbook and to its directory."""
    for path in (file, file.parent):
        with suppress(OSError):  # Reading the file reports the error.
            if path.parent.stat().st_mode & stat.S_IWOTH and path.lstat().st_uid not in (0, os.geteuid()):
                raise UsageError(
                    f"{file} is not trusted: {path} belongs to another user and is in a world-writable directory",
                    hint=pvefleet_step(
                        "remove the file, or review it and specify its path", TaskCall("runbook.show", file)
                    ),
                )


def _refuse_oversized(file: Path) -> None:
    with suppress(OSError):  # Reading the file reports the error.
        status = file.stat()
        if not stat.S_ISREG(status.st_mode):
            raise UsageError(f"{file}: not a regular file")
        if status.st_size > MAX_BYTES:
            raise UsageError(f"{file}: exceeds the limit of {MAX_BYTES // 1000} kB for a runbook")


def library(environment: Environment) -> dict[str, dict[str, RunbookFile]]:
    """Return all runbook files by name and language. A custom runbook replaces a shipped one in all languages."""
    shipped = _shipped_directory()
    hosts = hosts_toml_in_use(environment)
    found = _by_name(_files(shipped, own=False))
    if hosts is not None and str((hosts.parent / "runbooks").resolve()) != str(Path(str(shipped)).resolve()):
        found |= _by_name(_files(hosts.parent / "runbooks", own=True))
    return dict(sorted(found.items()))


def named(environment: Environment, name: str) -> dict[str, RunbookFile]:
    """Return the files of one runbook by language. *name* is the runbook's name, or the path of one of its files."""
    if name.lower().endswith(".md"):
        path = expand_path(name).absolute()
        named_file = replace(_file(path, own=True), typed=True)
        return _by_name(_files(path.parent, own=True)).get(named_file.name, {}) | {named_file.language: named_file}
    runbooks = library(environment)
    if name not in runbooks:
        near = [candidate for candidate in runbooks if name in candidate][:1] or get_close_matches(name, runbooks, 1)
        hint = f"did you mean {near[0]}?" if near else pvefleet_step("list the runbooks", TaskCall("runbook.list"))
        raise UsageError(f"unknown runbook {name}", hint=hint)
    return runbooks[name]


def in_language(versions: dict[str, RunbookFile], language: str) -> RunbookFile:
    """Return the file in *language*, or the file in another language if there is no translation."""
    return versions.get(language) or next(iter(versions.values()))


def _shipped_directory() -> Traversable:
    packed = files("pvefleet") / "_bundled" / "runbooks"
    return packed if packed.is_dir() else project_root() / "runbooks"


def _file(place: Traversable, *, own: bool) -> RunbookFile:
    language_suffix = next((suffix for suffix in _TRANSLATED if place.name.lower().endswith(suffix)), ".md")
    name = place.name[: -len(language_suffix)]
    return RunbookFile(name, _TRANSLATED.get(language_suffix, ENGLISH), place, own or name not in SHIPPED)


def _files(folder: Traversable, *, own: bool) -> Iterator[RunbookFile]:
    try:
        entries = sorted(folder.iterdir(), key=lambda entry: entry.name) if folder.is_dir() else []
    except OSError as error:
        raise UsageError(f"cannot read directory {folder}: {error.strerror}") from error
    for place in entries:
        if place.name.lower().endswith(".md") and not place.name.upper().startswith((".", "README")):
            yield _file(place, own=own)


def _by_name(runbook_files: Iterator[RunbookFile]) -> dict[str, dict[str, RunbookFile]]:
    found: dict[str, dict[str, RunbookFile]] = {}
    for file in runbook_files:
        found.setdefault(file.name, {})[file.language] = file
    return found
