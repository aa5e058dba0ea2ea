"""Clusters whose corosync.conf changes: what they have and run, and how they come to have it without this toolkit."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from lab.client import Lab
from parsers import corosync_conf
from parsers.corosync_conf import CorosyncConf
from pvefleet.corosync.conf_edit import with_version
from pvefleet.corosync.link_edit import link_numbers, without_link
from tests.support.waiting import wait_until

SETTLES = 60.0
"""Seconds in which a configuration that a test puts in place has to run everywhere."""
_CONNECTED = re.compile(r":\s*connected$", re.MULTILINE)


def text(lab: Lab, node: str, *argv: str) -> str:
    """Return what a command prints on a node."""
    return lab.exec(node, list(argv))[1].decode()


def conf(lab: Lab, node: str = "pve01") -> str:
    """Return the cluster's corosync.conf by a node."""
    return text(lab, node, "cat", "/etc/pve/corosync.conf")


def state(lab: Lab, names: Iterable[str] = ()) -> list[tuple[int, ...]]:
    """Return the versions of these nodes, or of all: in /etc/pve, in /etc/corosync, running; -1 where there is none."""
    found = []
    for node in names or lab.names:
        copies = (conf(lab, node), text(lab, node, "cat", "/etc/corosync/corosync.conf"))
        running = text(lab, node, "corosync-cmapctl", "-g", "totem.config_version").rpartition("= ")[2].strip()
        versions = [corosync_conf.read(copy).config_version if copy else -1 for copy in copies]
        found.append((*versions, int(running) if running.isdecimal() else -1))
    return found


def reload_the_rest(lab: Lab, version: int) -> None:
    """Have every node run an edit that takes all links away: who reloads first may do so before all have the order."""
    for node in lab.names:
        running = text(lab, node, "corosync-cmapctl", "-g", "totem.config_version").rpartition("= ")[2]
        if int(running) < version:
            lab.exec(node, ["corosync-cfgtool", "-R"])


def left_behind(lab: Lab, names: Iterable[str] = ()) -> list[str]:
    """Return what is still there of a fallback, an edit or a lock, on any of these nodes, or of all."""
    look = (
        "ls -d /var/lib/pvefleet/fallback* /etc/systemd/system/pvefleet* /etc/systemd/system/*/pvefleet* "
        "/etc/pve/corosync.conf.* /etc/pve/priv/lock/* /var/lib/pvefleet/lease /var/lib/pvefleet/file-* 2>/dev/null"
    )
    return [f"{node}: {line}" for node in names or lab.names for line in text(lab, node, "sh", "-c", look).splitlines()]


def quorate(lab: Lab) -> bool:
    """Has every node quorum?"""
    return all("Quorate:          Yes" in text(lab, node, "corosync-quorumtool", "-s") for node in lab.names)


def sh(lab: Lab, node: str, script: str, *, seconds: float = 60) -> tuple[int, str]:
    """Run shell text on a node; exit status and what it said."""
    code, out, err = lab.exec(node, ["sh", "-c", script], timeout=seconds)
    return code, (out + err).decode()


def fall_asleep(lab: Lab) -> None:
    """Let pve03 have another configuration than the cluster, and no corosync."""
    sh(lab, "pve03", "systemctl stop corosync; sed -i 's/^  token:.*/  token: 1777/' /etc/corosync/corosync.conf")
    others = f"Nodes:            {len(lab.names) - 1}"
    assert wait_until(lambda: others in text(lab, "pve01", "corosync-quorumtool", "-s"), 30)


def be_left_alone(lab: Lab) -> None:
    """Let pve01 be the only one that runs."""
    for name in ("pve02", "pve03"):
        lab.kill(name)
    assert wait_until(lambda: "Quorate:          No" in text(lab, "pve01", "corosync-quorumtool", "-s"), 60)


def lay(lab: Lab, content: CorosyncConf) -> None:
    """Put a configuration in place as Proxmox VE does, and wait until every node runs it and all links are there."""
    version = max(max(versions) for versions in state(lab)) + 1
    put = "cat >/etc/pve/corosync.conf.new && mv /etc/pve/corosync.conf.new /etc/pve/corosync.conf"
    text_ = corosync_conf.serialise(with_version(content, version))
    assert lab.exec("pve01", ["sh", "-c", put], stdin=text_.encode())[0] == 0
    assert wait_until(lambda: state(lab) == [(version,) * 3] * len(lab.names), SETTLES), state(lab)
    wanted = dict.fromkeys(lab.names, len(link_numbers(content)) * (len(lab.names) - 1))
    assert wait_until(lambda: connected(lab, lab.names) == wanted, SETTLES), connected(lab, lab.names)


def connected(lab: Lab, names: Iterable[str]) -> dict[str, int]:
    """Return how many connections each of these nodes has to others, over all links."""
    return {name: len(_CONNECTED.findall(text(lab, name, "corosync-cfgtool", "-s"))) for name in names}


_made: dict[Path, CorosyncConf] = {}


def made_with(lab: Lab) -> CorosyncConf:
    """Return the configuration that the cluster was made with: as it was when this was asked for the first time."""
    if lab.hosts_toml not in _made:
        _made[lab.hosts_toml] = corosync_conf.read(conf(lab))
    return _made[lab.hosts_toml]


def as_made(lab: Lab) -> None:
    """Let the cluster have the configuration that it was made with."""
    if unversioned(conf(lab)) != unversioned(corosync_conf.serialise(made_with(lab))):
        # An address changes by going away and coming back.
        with_one_link(lab)
        lay(lab, made_with(lab))


def with_one_link(lab: Lab) -> None:
    """Let the cluster have its first link alone."""
    lay(lab, without_link(made_with(lab), 1))


def unversioned(content: str) -> list[str]:
    """Return what a configuration says, whichever version it is."""
    return [line.strip() for line in content.splitlines() if line.strip() and "config_version" not in line]


def world(lab: Lab) -> dict[str, Any]:
    """Return what a change may have changed, on every node that runs."""
    running = [node["name"] for node in lab.status()["nodes"] if node["state"] == "running"]
    quorum = {name: text(lab, name, "corosync-quorumtool", "-s").splitlines() for name in running}
    return {
        "conf": unversioned(text(lab, running[0], "cat", "/etc/pve/corosync.conf")),
        "versions": len({versions for versions in state(lab, running) if versions[1] != -1}),
        "quorum": {
            name: [line for line in lines if line.startswith(("Nodes:", "Expected votes:", "Quorate:"))]
            for name, lines in quorum.items()
        },
        "links": connected(lab, running),
        "filters": {name: text(lab, name, "nft", "list", "tables") for name in running},
        "left behind": left_behind(lab, running),
    }
