"""A separate host for the QNetd server, which runs Debian, sshd and corosync-qnetd, but not Proxmox VE."""

from __future__ import annotations

import socket
import time

from lab import formation
from lab.errors import LabError
from lab.machine import Machine
from lab.site import Site
from lab.spec import SSH_PORT
from lab.state import StateDir

PORT = 5403
_TIMEOUT = 30.0
_POLL_SECONDS = 0.1


def ensure(site: Site, state_dir: StateDir) -> str:
    """Start the QNetd host unless the lab has one, and return its address on link 0, which every node can reach.

    Args:
        site: the lab.
        state_dir: provides the root password and the SSH key. The host key is added to its known_hosts.

    Raises:
        LabError: the host failed to start.
    """
    with site.changing:
        if site.qnetd is None:
            machine = site.add_qnetd()
            _install(site, machine, state_dir)
            machine.start()
            _wait(machine)
    return site.spec.qnetd.address(0)


def _install(site: Site, machine: Machine, state_dir: StateDir) -> None:
    from lab.pve.install import install_qnetd

    key = state_dir.identity.with_suffix(".pub").read_text()
    node = formation.node_record(site.spec, machine, key)
    install_qnetd(machine.root, node=node, root_password=state_dir.root_password.read_text().strip())
    with state_dir.known_hosts.open("a") as file:
        file.write(formation.known_host(machine))


def _wait(machine: Machine) -> None:
    """Wait until sshd and corosync-qnetd are listening."""
    deadline = time.monotonic() + _TIMEOUT
    for port in (SSH_PORT, PORT):
        while not _listens(machine.spec.address(0), port):
            if time.monotonic() > deadline:
                raise LabError(f"nothing listens on port {port} of {machine.spec.name}")
            time.sleep(_POLL_SECONDS)


def _listens(address: str, port: int) -> bool:
    try:
        socket.create_connection((address, port), timeout=5).close()
    except OSError:
        return False
    return True
