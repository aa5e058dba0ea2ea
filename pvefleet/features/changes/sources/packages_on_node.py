"""Read dpkg's database and log: the installed versions, the former versions, and the programs that were changed."""

from __future__ import annotations

import gzip
import hashlib
import re
import stat
import zlib
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from pathlib import Path

from pvefleet.facts.changes.items import ItemKind, Key, Observation, Value, plain_value

_VERIFIED = re.compile(r".*(?:pve|proxmox|corosync|qemu|lxc|openssh|zfs|lvm2|ifupdown|libknet).*")
"""The packages whose programs are compared with their checksums."""
_PROGRAM = re.compile(r"(?:usr/)?(?:s?bin|lib|libexec|share/(?:perl5|lxc))/(?!modules/|firmware/).*")
_MAX_VERIFIED_BYTES = 200_000_000
_UNPACK_SECONDS = 2.0
_MAX_LOG_BYTES, _MAX_LOGGED_ACTIONS = 5_000_000, 10_000
_LOG_LINE = re.compile(r"^([\d-]{10} [\d:]{8}) (install|upgrade|remove) ([^\s:]+)(?::\S+)? (\S+) (\S+)$", re.MULTILINE)


def installed_packages(root: Path) -> Iterator[tuple[Key, Value]]:
    """Yield the version of each installed package, with its state if it is not completely installed."""
    for paragraph in (root / "var/lib/dpkg/status").read_text(errors="replace").split("\n\n"):
        fields = dict(re.findall(r"^(Package|Status|Version): (.*)", paragraph, re.MULTILINE))
        state = fields.get("Status", "").rpartition(" ")[2]
        if state not in ("", "not-installed", "config-files"):
            lines = [fields.get("Version", "")] + ([] if state == "installed" else [state])
            yield Key(ItemKind.PACKAGE, fields["Package"]), plain_value(lines)


def changed_package_files(root: Path) -> Iterator[tuple[Key, Value]]:
    """Yield the programs that are missing, modified or not executable. Only files newer than their package are read."""
    budget = _MAX_VERIFIED_BYTES
    for sums in sorted((root / "var/lib/dpkg/info").glob("*.md5sums")):
        if not _VERIFIED.fullmatch(sums.stem):
            continue
        package, unpacked_at = sums.stem.partition(":")[0], sums.stat().st_ctime + _UNPACK_SECONDS
        for line in sums.read_text(errors="replace").splitlines():
            expected, _, path = line.partition("  ")
            if not _PROGRAM.fullmatch(path):
                continue
            key = Key(ItemKind.PACKAGE_FILE, f"/{path}")
            try:
                status = (root / path).lstat()
            except OSError:
                yield key, plain_value([f"missing from {package}"])
                continue
            if status.st_ctime <= unpacked_at or not stat.S_ISREG(status.st_mode):
                continue
            if "bin/" in path and not status.st_mode & stat.S_IXUSR:
                yield key, plain_value([f"not executable, from {package}"], status.st_ctime)
            elif (budget := budget - status.st_size) > 0:
                found = hashlib.md5((root / path).read_bytes(), usedforsecurity=False).hexdigest()
                if found != expected:
                    yield key, Value(found[:12], (f"differs from {package}",), changed_at=status.st_ctime)


def logged_versions(root: Path, since: float, now: float) -> tuple[list[Observation], float]:
    """Return the versions before and after each action in dpkg's logs, and the time from which they are complete.

    The logs are rotated every month. Of a huge log, only the end is read.
    """
    actions, is_complete = list[tuple[str, ...]](), True
    for name in ("dpkg.log.2.gz", "dpkg.log.1", "dpkg.log"):
        with suppress(OSError, EOFError, zlib.error):
            data, is_whole = _end_of_log(root / "var/log" / name)
            if not is_whole:
                actions, is_complete = [], False
            actions += _LOG_LINE.findall(data.decode(errors="replace"))
    is_complete &= len(actions) <= _MAX_LOGGED_ACTIONS
    observations = [seen for action in actions[-_MAX_LOGGED_ACTIONS:] for seen in _versions(*action)]
    complete_since = 0.0 if is_complete else min((seen.at for seen in observations), default=now)
    return [seen for seen in observations if seen.at >= since], complete_since


def _end_of_log(log: Path) -> tuple[bytes, bool]:
    """Return the end of *log*, and whether that is all of it. The end of a huge compressed log is out of reach."""
    if log.suffix == ".gz":
        with gzip.open(log) as packed:
            data = packed.read(_MAX_LOG_BYTES)
        return (data, True) if len(data) < _MAX_LOG_BYTES else (b"", False)
    with log.open("rb") as file:
        start = file.seek(max(0, log.stat().st_size - _MAX_LOG_BYTES))
        return file.read(_MAX_LOG_BYTES), start == 0


def _versions(logged: str, action: str, package: str, old: str, new: str) -> Iterator[Observation]:
    with suppress(ValueError):
        at, key = datetime.fromisoformat(logged).timestamp(), Key(ItemKind.PACKAGE, package)
        # After a removal, the log of an installation has the version of the remaining configuration files.
        yield Observation(key, at, None if action == "install" else plain_value([old]), "dpkg")
        yield Observation(key, at, None if action == "remove" else plain_value([new], at), "dpkg")
