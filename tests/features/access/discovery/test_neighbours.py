"""Tests for the sources that read the host keys of a node's peers and its BMC address, run on temporary files."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.errors import TimedOut
from pvefleet.features.access.discovery.neighbours import SOURCES, parse_neighbours
from tests.support.in_memory.world import World
from tests.support.local_sources import run_sources

pytestmark = pytest.mark.clocked


def run_source(name: str, directory: Path) -> str:
    source = next(source for source in SOURCES if source.name == name)
    shell = source.shell.replace("/etc/", f"{directory}/etc/").replace("ipmitool", f"{directory}/ipmitool")
    return run_sources(replace(source, shell=shell, seconds=20, needs_pmxcfs=False)).by_name[name].stdout.decode()


def test_host_keys_source_prints_the_ssh_host_keys_of_every_node_directory(tmp_path: Path) -> None:
    for name, lines in {
        "pve01": "# ours\npve01 ssh-rsa AAAA1\npve01 ssh-ed25519 AAAA2\n",
        "pve02": "x ssh-rsa AAAA3",
    }.items():
        file = tmp_path / "etc/pve/nodes" / name / "ssh_known_hosts"
        file.parent.mkdir(parents=True)
        file.write_text(lines)
    (tmp_path / "etc/pve/nodes/pve03").mkdir()

    assert run_source("host-keys", tmp_path) == "pve01 ssh-rsa AAAA1\npve01 ssh-ed25519 AAAA2\npve02 ssh-rsa AAAA3\n"


@pytest.mark.parametrize(("installed", "expected"), [(True, "10.0.9.12\n"), (False, "")])
def test_bmc_source_prints_the_bmc_address_only_if_ipmitool_is_installed(
    tmp_path: Path, installed: bool, expected: str
) -> None:
    if installed:
        program = tmp_path / "ipmitool"
        program.write_text(
            "#!/bin/sh\n[ \"$*\" = 'lan print' ] || exit 1\n"
            "echo 'IP Address Source       : Static Address'\necho 'IP Address              : 10.0.9.12'\n"
        )
        program.chmod(0o755)

    assert run_source("bmc", tmp_path) == expected


@pytest.mark.parametrize("sources", [("conf-local", "conf-cluster"), ("machine",)])
def test_a_node_whose_sources_timed_out_is_not_taken_for_a_standalone_node(sources: tuple[str, ...]) -> None:
    world = World(3)
    world["pve01"].overrides = dict.fromkeys(sources, (124, "", ""))
    reading = world.poll().outcomes[0].value
    assert reading is not None

    with pytest.raises(TimedOut, match="pve01 could not be read"):
        parse_neighbours(reading, "pve01")
