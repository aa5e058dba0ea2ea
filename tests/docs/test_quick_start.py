"""Run the quick start of the manual in a directory that has the checkout's hosts.toml, which describes the lab."""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.features.access.discovered_cluster import Cluster
from tests.support.ssh_client import isolated_defaults, path_with_own_ssh
from tests.support.ssh_site import Site, site
from tests.support.waiting import HANG_TIMEOUT_SECONDS

__all__ = ["site"]

pytestmark = pytest.mark.clocked

ROOT = Path(__file__).resolve().parents[2]
EXAMPLE_ADDRESS = "10.0.1.11"


@pytest.mark.parametrize("page", ["README.md", "docs/getting-started.md"])
def test_quick_start_shows_the_discovered_cluster_and_leaves_the_checkout_unchanged(site: Site, page: str) -> None:
    commands = (ROOT / page).read_text().partition("```sh\n")[2].partition("```")[0]
    assert EXAMPLE_ADDRESS in commands
    login = f"{Cluster(site).first.endpoint} --identity {shlex.quote(str(site.identity))} --yes"
    checkout = site.directory / "checkout"
    checkout.mkdir()
    shutil.copy(ROOT / "hosts.toml", checkout)
    ssh_config = site.directory / "config.ssh"
    ssh_config.write_text(isolated_defaults(site.directory))
    script = f"""
        pipx() {{ :; }}
        pvefleet() {{ {shlex.quote(sys.executable)} -m pvefleet "$@"; }}
        {commands.replace(EXAMPLE_ADDRESS, login)}
        pwd -P
    """

    result = subprocess.run(
        ["sh", "-c", script],
        cwd=checkout,
        env={"HOME": str(site.directory), "PATH": path_with_own_ssh(ssh_config), "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        timeout=HANG_TIMEOUT_SECONDS,
        check=False,
    )

    # The discovery ends with a status of its own, so the second status is that of cluster.status.
    assert re.findall(r"(?m)^[A-Z]+  (\w+): ", result.stdout) == ["prod", "prod"], result.stdout + result.stderr
    assert len(re.findall(r"(?m)^Read +3 of 3 nodes", result.stdout)) == 2
    assert result.stdout.splitlines()[-1] == str(checkout.resolve())
    assert (site.directory / ".config/pvefleet/hosts.toml").exists()
    assert {file.name: file.read_bytes() for file in checkout.iterdir()} == {
        "hosts.toml": (ROOT / "hosts.toml").read_bytes()
    }
