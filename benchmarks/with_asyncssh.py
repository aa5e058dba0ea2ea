"""Run one command on many nodes concurrently with asyncssh, as a minimal single-purpose program would.

with_asyncssh.py NAME=ADDRESS,... KEY KNOWN_HOSTS COMMAND [STDIN_FILE]
"""

import asyncio
import sys
from pathlib import Path

import asyncssh

hosts = dict(pair.split("=") for pair in sys.argv[1].split(","))
identity, known_hosts, command = sys.argv[2:5]
data = Path(sys.argv[5]).read_bytes() if len(sys.argv) > 5 else b""


async def run_on_node(name: str, address: str) -> bytes:
    """Run the command on one node and return its output."""
    async with asyncssh.connect(
        address,
        2222,
        username="root",
        client_keys=[identity],
        known_hosts=known_hosts,
        host_key_alias=name,
        config=None,
        agent_path=None,
    ) as connection:
        result = await connection.run(command, input=data, encoding=None, check=True)
        return bytes(result.stdout or b"")


async def main() -> None:
    """Run the command on all nodes concurrently, and print their output in order."""
    for output in await asyncio.gather(*(run_on_node(name, address) for name, address in hosts.items())):
        sys.stdout.buffer.write(output)


asyncio.run(main())
