"""Tests for the source that resolves node names, run by a real shell with a fake ``getent``."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.facts.host.health import NAMES
from tests.support.waiting import HANG_TIMEOUT_SECONDS

# Like the real getent, this script prints three lines per address, and the canonical name on the first line.
_GETENT = """\
#!/bin/sh
shift
code=0
for name; do
  case $name in
    pve01) set -- 10.0.0.1 ;;
    pve02) set -- 10.0.0.2 fd00::2 ;;
    *) code=2; continue ;;
  esac
  full=$name.example
  for address; do
    printf '%s\\tSTREAM %s\\n%s\\tDGRAM  \\n%s\\tRAW    \\n' "$address" "$full" "$address" "$address"
    full=
  done
done
exit "$code"
"""


@pytest.mark.parametrize(
    ("listed", "expected"),
    [
        ((), "pve01 10.0.0.1\n"),
        (("pve01", "pve02"), "pve01 10.0.0.1\npve01 10.0.0.1\npve02 10.0.0.2 fd00::2\n"),
        (("pve09", "pve02"), "pve01 10.0.0.1\npve09\npve02 10.0.0.2 fd00::2\n"),
    ],
)
@pytest.mark.parametrize("host_name", ["pve01", "pve01.example.net"])
def test_name_resolution_source_prints_each_node_name_with_its_addresses_if_any(
    tmp_path: Path, listed: tuple[str, ...], expected: str, host_name: str
) -> None:
    getent, conf, hostname = tmp_path / "getent", tmp_path / "corosync.conf", tmp_path / "hostname"
    getent.write_text(_GETENT)
    getent.chmod(0o755)
    conf.write_text("".join(f"  node {{\n    name: {name}\n  }}\n" for name in listed))
    hostname.write_text(f"{host_name}\n")
    shell = NAMES.shell.replace("/etc/corosync/corosync.conf", str(conf))
    shell = shell.replace("/proc/sys/kernel/hostname", str(hostname))

    path = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
    result = subprocess.run(
        ["/bin/sh", "-c", shell], env=path, capture_output=True, text=True, check=True, timeout=HANG_TIMEOUT_SECONDS
    )

    assert result.stdout == expected
