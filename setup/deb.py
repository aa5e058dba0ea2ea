"""Build dist/pvefleet_VERSION_all.deb. The same commit and requirements.lock produce the same bytes.

The package has files only in /usr/bin and /usr/share, where ``node.install`` never writes. It has no units and no
removal script, so it and the agent can be installed and removed in any order.
"""

import gzip
import hashlib
import io
import os
import re
import sys
import tarfile
import textwrap
from collections.abc import Mapping
from datetime import UTC, datetime
from email.utils import format_datetime
from importlib.metadata import version as library_version
from pathlib import Path, PurePosixPath

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT))

import bundle  # noqa: E402
from man_page import man_page  # noqa: E402

from pvefleet.cli.completion_scripts import packaged_script  # noqa: E402
from pvefleet.core.release import VERSION  # noqa: E402
from pvefleet.features.agent import installation, single_file  # noqa: E402

PROGRAM = "usr/bin/pvefleet"
MAINTAINER = "pvefleet maintainers <maintainers@pvefleet.invalid>"
"""Debian requires a mail address. The project has none, so this one is in a reserved domain."""

_CONTROL = """\
Package: pvefleet
Version: {version}
Architecture: all
Maintainer: {maintainer}
Installed-Size: {kibibytes}
Depends: python3 (>= 3.11), openssh-client
Suggests: bash-completion, ipmitool
Section: admin
Priority: optional
Description: operate Proxmox VE clusters over SSH
 pvefleet runs the native commands on every node of a cluster, compares the
 nodes' views, and reports what is wrong and what to run next. It works without
 the web interface, the API or quorum, and also handles failover, rolling
 updates, cluster membership, HA, replication and snapshots.
 .
 This package is for Proxmox VE nodes. It starts no service.
"""

_POSTINST = f"""\
#!/bin/sh
set -e
agent="$DPKG_ROOT{installation.PROGRAM}"
if [ "$1" = configure ] && [ -e "$agent" ] && ! cmp -s "$agent" "$DPKG_ROOT/{PROGRAM}"; then
  echo "note: the agent's copy, {installation.PROGRAM}, is another build and comes first in PATH."
  echo "To replace it with this build on all nodes, run: /{PROGRAM} node.install"
fi
"""

_CHANGELOG = """\
pvefleet ({version}) unstable; urgency=medium

  * Build of pvefleet {release}. CHANGELOG.md.gz lists the changes.

 -- {maintainer}  {date}
"""

_COPYRIGHT = """\
pvefleet

Copyright {year} The pvefleet authors

Licensed under the Apache License, Version 2.0. On Debian systems, its full
text is in /usr/share/common-licenses/Apache-2.0.

/usr/bin/pvefleet is a ZIP archive that also contains the source code of the
libraries below. Some of their modules have further authors, whose copyright and
license notices are kept in those modules. Invoke includes PyYAML and Fluidity
(MIT license) and Lexicon (BSD 2-clause license). To unpack the archive, run:

  python3 -m zipfile -e /usr/bin/pvefleet DIRECTORY
"""


def main(directory: Path) -> None:
    """Write the package to *directory* atomically, and print its path."""
    timestamp = bundle.commit_time()
    version = debian_version(VERSION, timestamp)
    directory.mkdir(exist_ok=True)
    target = directory / f"pvefleet_{version}_all.deb"
    temporary = target.with_name(f".{target.name}.{os.getpid()}")
    temporary.write_bytes(build(version, timestamp))
    temporary.replace(target)
    sys.stdout.write(f"{target}\n")


def debian_version(release: str, timestamp: int) -> str:
    """Return the package version. A pre-release sorts before its release, and development builds sort by commit."""
    version = re.sub(r"\.?(a|b|rc)(?=\d)", r"~\1", release).replace(".dev", "~~dev")
    return f"{version}+{datetime.fromtimestamp(timestamp, UTC):%Y%m%d%H%M%S}" if ".dev" in release else version


def build(version: str, timestamp: int) -> bytes:
    """Return the package, in the format of deb(5)."""
    files = _installed_files(version, timestamp)
    kibibytes = sum(-(-len(data) // 1024) for data in files.values()) + len(_directories(files))
    checksums = (f"{hashlib.md5(files[name], usedforsecurity=False).hexdigest()}  {name}\n" for name in sorted(files))
    control = {
        "control": _CONTROL.format(version=version, maintainer=MAINTAINER, kibibytes=kibibytes).encode(),
        "md5sums": "".join(checksums).encode(),
        "postinst": _POSTINST.encode(),
    }
    members = {
        "debian-binary": b"2.0\n",
        "control.tar.xz": _tar(control, timestamp),
        "data.tar.xz": _tar(files, timestamp),
    }
    return b"!<arch>\n" + b"".join(
        f"{name:<16}{timestamp:<12}{0:<6}{0:<6}{100644:<8}{len(data):<10}`\n".encode() + data + b"\n" * (len(data) % 2)
        for name, data in members.items()
    )


def _installed_files(version: str, timestamp: int) -> dict[str, bytes]:
    date = datetime.fromtimestamp(timestamp, UTC)
    changelog = _CHANGELOG.format(version=version, release=VERSION, maintainer=MAINTAINER, date=format_datetime(date))
    return {
        PROGRAM: single_file.build(bundle.wheel(), timestamp),
        "usr/share/bash-completion/completions/pvefleet": packaged_script("bash").encode(),
        "usr/share/fish/vendor_completions.d/pvefleet.fish": packaged_script("fish").encode(),
        "usr/share/zsh/vendor-completions/_pvefleet": packaged_script("zsh").encode(),
        "usr/share/man/man1/pvefleet.1.gz": _gzip(man_page(f"{date:%Y-%m-%d}").encode()),
        "usr/share/doc/pvefleet/changelog.gz": _gzip(changelog.encode()),
        "usr/share/doc/pvefleet/CHANGELOG.md.gz": _gzip((ROOT / "CHANGELOG.md").read_bytes()),
        "usr/share/doc/pvefleet/copyright": _copyright(date.year).encode(),
        "usr/share/pvefleet/prometheus-alerts.yml": (
            ROOT / "pvefleet/features/status/prometheus-alerts.yml"
        ).read_bytes(),
    }


def _copyright(year: int) -> str:
    licenses = (
        f"\n\n{library} {library_version(library)}\n\n"
        + textwrap.indent(single_file.license_text(library).decode().replace("\r\n", "\n").strip(), "  ")
        + "\n"
        for library in single_file.LIBRARIES
    )
    return _COPYRIGHT.format(year=year) + "".join(licenses)


def _gzip(data: bytes) -> bytes:
    """Compress *data* without a timestamp. Unlike gzip.compress, GzipFile writes the same header on every system."""
    out = io.BytesIO()
    with gzip.GzipFile(fileobj=out, mode="wb", compresslevel=9, mtime=0) as file:
        file.write(data)
    return out.getvalue()


def _directories(files: Mapping[str, bytes]) -> set[str]:
    return {str(parent) for name in files for parent in PurePosixPath(name).parents}


def _tar(files: Mapping[str, bytes], timestamp: int) -> bytes:
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w:xz", format=tarfile.GNU_FORMAT) as archive:
        for name in sorted({*files, *_directories(files)}):
            data = files.get(name, b"")
            entry = tarfile.TarInfo("." if name == "." else f"./{name}")
            entry.type = tarfile.REGTYPE if name in files else tarfile.DIRTYPE
            entry.mode = 0o755 if entry.isdir() or data.startswith(b"#!") else 0o644
            entry.size, entry.mtime, entry.uname, entry.gname = len(data), timestamp, "root", "root"
            archive.addfile(entry, io.BytesIO(data))
    return out.getvalue()


if __name__ == "__main__":
    main(Path(sys.argv[1]) if len(sys.argv) > 1 else ROOT / "dist")
