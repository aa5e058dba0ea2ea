"""A cluster model whose nodes answer through in-process SSH servers, for the tests of ``cluster.discover``."""

from __future__ import annotations

import shlex
from contextlib import suppress

from pvefleet.core.node import CommandResult
from tests.support.in_memory.node import WorldNode
from tests.support.in_memory.world import World, WorldConnection
from tests.support.ssh_server import Command, Session, SshServer
from tests.support.ssh_site import HOST_KEYS, Site

_WRAPPER_ARGUMENTS = 7
"""The number of arguments that the SSH transport puts before the actual command."""
_OPENSSH_ARGUMENTS = 5
"""The OpenSSH transport adds another wrapper, which prints its last argument and the exit status."""


class Cluster(World):
    """The cluster ``prod``, with node addresses from 127.0.0.11 upwards.

    Nothing listens at these addresses, so the other nodes can only be reached through the first one.

    Attributes:
        servers: the SSH server of each node, by node name.
        vouched: wrong host keys. Maps (node, peer) to the name of the key that the node has stored for the peer.
    """

    def __init__(self, site: Site, count: int = 3) -> None:
        super().__init__(count, links=1, name="prod")
        self.vouched: dict[tuple[str, str], str] = {}
        for node in self.nodes.values():
            node.outputs["bmc"] = (0, "\n", "")
            node.outputs["ssh-connection"] = (0, "\n", "")
        self.servers = {name: site.server(name, command=self._command_handler(name)) for name in self.nodes}
        forwards = {(self.address(name), 22): self.servers[name].endpoint for name in self.nodes}
        for server in self.servers.values():
            server.behaviour.forwards = forwards

    @property
    def first(self) -> SshServer:
        """The SSH server of pve01."""
        return self.servers["pve01"]

    def leaves(self, name: str) -> None:
        """Make the node a standalone node."""
        self.standalone_nodes.add(name)
        self[name].corosync = "absent"

    def joins(self, name: str) -> None:
        """Make the node a cluster member again."""
        self.standalone_nodes.remove(name)
        self[name].corosync = "running"

    def address(self, name: str) -> str:
        """Return the node's corosync link address."""
        return f"127.0.0.1{self[name].nodeid}"

    def _host_keys(self, node: WorldNode) -> tuple[int, str, str]:
        if node.pmxcfs != "running":
            return 1, "", "no such directory"
        keys = {
            member.name: HOST_KEYS[self.vouched.get((node.name, member.name), member.name)] for member in self.nodelist
        }
        return 0, "".join(f"{name} {key.get_name()} {key.get_base64()}\n" for name, key in keys.items()), ""

    def _command_handler(self, name: str) -> Command:
        def run(session: Session) -> None:
            channel = session.channel
            with suppress(OSError, EOFError):
                script = b"".join(iter(lambda: channel.recv(1 << 20), b""))
                arguments, end_mark = shlex.split(session.line), ""
                if arguments[_OPENSSH_ARGUMENTS] == "/bin/sh":
                    end_mark, arguments = arguments[_OPENSSH_ARGUMENTS - 1], arguments[_OPENSSH_ARGUMENTS:]
                argv = tuple(arguments[_WRAPPER_ARGUMENTS:])
                result: CommandResult = WorldConnection(self, name).run(argv, timeout=1.0, stdin=script)
                channel.sendall(result.stdout.replace(b"10.77.0.", b"127.0.0.1"))
                if end_mark:
                    channel.sendall(f"{end_mark}{result.exit}.".encode())
                channel.sendall_stderr(result.stderr)
                channel.send_exit_status(result.exit)
                channel.shutdown_write()
                channel.close()

        return run
