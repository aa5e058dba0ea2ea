"""A healthy ``cluster.status`` uses one login and one command on each node, and starts no Perl program."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import sys
from collections.abc import Callable
from functools import partial

import pytest

from pvefleet.features.status.command import cluster_status
from tests.support.fleets import fleet_of
from tests.support.host_storage import mount_share, with_share
from tests.support.in_memory.state.default_usage import GIB, statistics
from tests.support.in_memory.world import World, WorldConnection
from tests.support.real_kernel import default_installation
from tests.support.ssh_server import Session
from tests.support.ssh_site import Site, site
from tests.support.waiting import HANG_TIMEOUT_SECONDS

__all__ = ["site"]

_PERL = r"(?:perl|qm|pct|ha-manager|vzdump|qmrestore|pve(?:am|ceph|cm|node|sh|sm|sr|um|version))"
PERL_CALL = re.compile(
    rf"(?:^|[;&|(){{`]|\b(?:exec|then|do|if|timeout \S+|set -- .*)) *{_PERL}(?=\s|$)(?! *[|)])", re.M
)
FALLBACK = "*) pveversion ;;"
"""Runs only if the version is not in pvecfg.pm. tests/facts/test_builtin_reads.py tests that."""


def with_mounted_share() -> World:
    world = with_share()
    for node in world.nodes.values():
        mount_share(node, result="0 ")
        node.overrides["statistics"] = statistics(node, dict.fromkeys(("local", "local-zfs", "nas"), (100 * GIB, GIB)))
    return world


def with_ha_and_replication() -> World:
    world = with_mounted_share()
    world.job("100-0", "pve02")
    world.add("vm:101", "pve02")
    return world


def answer_from(world: World, node: str, lines: list[str], session: Session) -> None:
    lines.append(session.line)
    script = b"".join(iter(partial(session.channel.recv, 1 << 16), b""))
    result = WorldConnection(world, node).run(tuple(shlex.split(session.line)), timeout=1, stdin=script)
    session.channel.sendall(result.stdout)
    session.channel.send_exit_status(result.exit)
    session.channel.close()


@pytest.mark.slow
def test_the_command_logs_in_once_and_sends_one_command_to_each_node(site: Site) -> None:
    world, hosts = default_installation(), site.directory / "hosts.toml"
    commands: dict[str, list[str]] = {name: [] for name in world.nodes}
    servers = {name: site.server(name, command=partial(answer_from, world, name, commands[name])) for name in commands}
    nodes = (
        f'nodes.{name}.address = "{server.endpoint.host}:{server.endpoint.port}"' for name, server in servers.items()
    )
    hosts.write_text("\n".join(('known_hosts = "known_hosts"', f"[clusters.{world.name}]", 'identity = "id"', *nodes)))
    variables = {"PVEFLEET_HOSTS": str(hosts), "XDG_STATE_HOME": str(site.directory), "SSH_AUTH_SOCK": ""}

    result = subprocess.run(
        [sys.executable, "-m", "pvefleet", "cluster.status", "--json"],
        env=os.environ | variables,
        capture_output=True,
        text=True,
        timeout=HANG_TIMEOUT_SECONDS,
        check=False,
    )

    # The in-memory nodes have a fixed clock.
    assert [finding["subject"] for finding in json.loads(result.stdout)["findings"]] == ["workstation"]
    assert [(servers[name].logins, len(commands[name])) for name in commands] == [(1, 1)] * 3


@pytest.mark.slow
@pytest.mark.parametrize("build", [default_installation, with_mounted_share, with_ha_and_replication])
def test_each_node_gets_one_script_which_calls_no_perl_program(
    build: Callable[[], World], monkeypatch: pytest.MonkeyPatch
) -> None:
    world, run = build(), WorldConnection.run
    scripts: list[tuple[str, str]] = []

    def record(connection: WorldConnection, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> object:
        scripts.append((connection.name, stdin.decode()))
        return run(connection, argv, timeout=timeout, stdin=stdin)

    monkeypatch.setattr(WorldConnection, "run", record)

    assert cluster_status(fleet_of(world)).exit_code == 0
    assert sorted(name for name, _ in scripts) == sorted(world.nodes)
    assert [PERL_CALL.findall(script.replace(FALLBACK, "")) for _, script in scripts] == [[]] * len(scripts)


@pytest.mark.parametrize(
    "line", ["qm list", "x=$(pvesm status)", "[ -d a ] || timeout 4 perl -e 1", "set -- key 25 pvesm status", FALLBACK]
)
def test_the_pattern_finds_a_call_of_a_perl_program(line: str) -> None:
    assert PERL_CALL.search(line)
