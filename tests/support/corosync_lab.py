"""Inspect and set the corosync configuration of a lab without using pvefleet."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from lab.client import Lab
from parsers import corosync_conf
from parsers.corosync_conf import CorosyncConf
from pvefleet.features.corosync.conf_edit import with_version
from pvefleet.features.corosync.link_edit import link_numbers, without_link
from tests.support.waiting import wait_until

RELOAD_TIMEOUT = 60.0
"""The seconds within which a configuration that a test installs must be running on every node."""
_CONNECTED = re.compile(r":\s*connected$", re.MULTILINE)


def command_output(lab: Lab, node: str, *argv: str) -> str:
    """Return the standard output of a command on a node."""
    return lab.exec(node, list(argv))[1].decode()


def read_cluster_conf(lab: Lab, node: str = "pve01") -> str:
    """Return /etc/pve/corosync.conf as *node* sees it."""
    return command_output(lab, node, "cat", "/etc/pve/corosync.conf")


def config_versions(lab: Lab, names: Iterable[str] = ()) -> list[tuple[int, ...]]:
    """Return the config versions of each node: in /etc/pve, in /etc/corosync, and running. -1 means none."""
    versions_by_node = []
    for node in names or lab.names:
        copies = (read_cluster_conf(lab, node), command_output(lab, node, "cat", "/etc/corosync/corosync.conf"))
        running = (
            command_output(lab, node, "corosync-cmapctl", "-g", "totem.config_version").rpartition("= ")[2].strip()
        )
        versions = [corosync_conf.read(copy).config_version if copy else -1 for copy in copies]
        versions_by_node.append((*versions, int(running) if running.isdecimal() else -1))
    return versions_by_node


def reload_outdated_nodes(lab: Lab, version: int) -> None:
    """Reload corosync on the nodes that do not run *version* yet.

    If an edit removes all links, the first node can reload before the others have received the reload request.
    """
    for node in lab.names:
        running = command_output(lab, node, "corosync-cmapctl", "-g", "totem.config_version").rpartition("= ")[2]
        if int(running) < version:
            lab.exec(node, ["corosync-cfgtool", "-R"])


def leftover_files(lab: Lab, names: Iterable[str] = ()) -> list[str]:
    """Return the files that a fallback, an edit or a lock has left on the nodes *names*, by default on all nodes."""
    script = (
        "ls -d /var/lib/pvefleet/fallback* /etc/systemd/system/pvefleet* /etc/systemd/system/*/pvefleet* "
        "/etc/pve/corosync.conf.* /etc/pve/priv/lock/* /var/lib/pvefleet/lease /var/lib/pvefleet/file-* 2>/dev/null"
    )
    return [
        f"{node}: {line}"
        for node in names or lab.names
        for line in command_output(lab, node, "sh", "-c", script).splitlines()
    ]


def all_nodes_quorate(lab: Lab) -> bool:
    """Check that every node has quorum."""
    return all("Quorate:          Yes" in command_output(lab, node, "corosync-quorumtool", "-s") for node in lab.names)


def sh(lab: Lab, node: str, script: str, *, seconds: float = 60) -> tuple[int, str]:
    """Run a shell script on a node. Return its exit status, and its standard output followed by standard error."""
    code, out, err = lab.exec(node, ["sh", "-c", script], timeout=seconds)
    return code, (out + err).decode()


def make_pve03_stale(lab: Lab) -> None:
    """Stop corosync on pve03, and make its local corosync.conf differ from the cluster's."""
    sh(lab, "pve03", "systemctl stop corosync; sed -i 's/^  token:.*/  token: 1777/' /etc/corosync/corosync.conf")
    others = f"Nodes:            {len(lab.names) - 1}"
    assert wait_until(lambda: others in command_output(lab, "pve01", "corosync-quorumtool", "-s"), 30)


def kill_all_but_pve01(lab: Lab) -> None:
    """Power off pve02 and pve03, and wait until pve01 has lost quorum."""
    for name in ("pve02", "pve03"):
        lab.kill(name)
    assert wait_until(lambda: "Quorate:          No" in command_output(lab, "pve01", "corosync-quorumtool", "-s"), 60)


def install_conf(lab: Lab, content: CorosyncConf) -> None:
    """Install a configuration as Proxmox VE does. Wait until every node runs it and all links are connected."""
    version = max(max(versions) for versions in config_versions(lab)) + 1
    script = "cat >/etc/pve/corosync.conf.new && mv /etc/pve/corosync.conf.new /etc/pve/corosync.conf"
    serialised = corosync_conf.serialise(with_version(content, version))
    assert lab.exec("pve01", ["sh", "-c", script], stdin=serialised.encode())[0] == 0
    assert wait_until(lambda: config_versions(lab) == [(version,) * 3] * len(lab.names), RELOAD_TIMEOUT), (
        config_versions(lab)
    )
    expected = dict.fromkeys(lab.names, len(link_numbers(content)) * (len(lab.names) - 1))
    assert wait_until(lambda: count_connections(lab, lab.names) == expected, RELOAD_TIMEOUT), count_connections(
        lab, lab.names
    )


def count_connections(lab: Lab, names: Iterable[str]) -> dict[str, int]:
    """Return the number of connections that each of these nodes has to other nodes, summed over all links."""
    return {name: len(_CONNECTED.findall(command_output(lab, name, "corosync-cfgtool", "-s"))) for name in names}


_original_confs: dict[Path, CorosyncConf] = {}


def original_conf(lab: Lab) -> CorosyncConf:
    """Return the cluster's original configuration, which is read on the first call for each lab."""
    if lab.hosts_toml not in _original_confs:
        _original_confs[lab.hosts_toml] = corosync_conf.read(read_cluster_conf(lab))
    return _original_confs[lab.hosts_toml]


def restore_original_conf(lab: Lab) -> None:
    """Restore the cluster's original configuration if it has changed."""
    if lines_without_version(read_cluster_conf(lab)) != lines_without_version(
        corosync_conf.serialise(original_conf(lab))
    ):
        # To change the addresses of a link, remove the link and add it again.
        keep_only_first_link(lab)
        install_conf(lab, original_conf(lab))


def keep_only_first_link(lab: Lab) -> None:
    """Install the original configuration without link 1."""
    install_conf(lab, without_link(original_conf(lab), 1))


def lines_without_version(content: str) -> list[str]:
    """Return the stripped lines of a configuration, without blank lines and ``config_version``."""
    return [line.strip() for line in content.splitlines() if line.strip() and "config_version" not in line]


def corosync_snapshot(lab: Lab) -> dict[str, Any]:
    """Return everything that a corosync change may affect, on every running node."""
    running = [node["name"] for node in lab.status()["nodes"] if node["state"] == "running"]
    quorum = {name: command_output(lab, name, "corosync-quorumtool", "-s").splitlines() for name in running}
    return {
        "conf": lines_without_version(command_output(lab, running[0], "cat", "/etc/pve/corosync.conf")),
        "versions": len({versions for versions in config_versions(lab, running) if versions[1] != -1}),
        "quorum": {
            name: [line for line in lines if line.startswith(("Nodes:", "Expected votes:", "Quorate:"))]
            for name, lines in quorum.items()
        },
        "links": count_connections(lab, running),
        "filters": {name: command_output(lab, name, "nft", "list", "tables") for name in running},
        "left behind": leftover_files(lab, running),
    }
