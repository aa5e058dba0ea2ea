"""Test the connectivity from this node to every other node. Sent as source text and run on all nodes simultaneously.

The program uses only the standard library. It takes one JSON document as its argument and prints another. It writes no
file, listens on no port and always terminates: every wait has a timeout, and SIGALRM kills it if a timeout fails.
"""

from __future__ import annotations

import json
import os
import re
import select
import signal
import socket
import struct
import subprocess
import sys
from array import array
from threading import BoundedSemaphore, Thread
from time import monotonic

# Avoid importing typing: every import adds startup time on every node.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from typing import Any

MAGIC = b"pvfl"
SEND_INTERVAL = 0.2
"""Seconds between two datagrams to the same destination."""
FINAL_ROUNDS, FAST_INTERVAL = 3, 0.03
"""The number of extra rounds that a node sends after its own results are complete, because its peers may still need
them; and the interval in seconds between those rounds, which is also the delay before new results are sent."""
PINGS = 5
PING_SLOTS = BoundedSemaphore(6)
"""Limits concurrent pings. With more, the latency would reflect the load on this node."""
SO_ATTACH_FILTER = 26


def main(text: str) -> None:
    """Run the test described by the JSON document *text* and write the results to standard output."""
    request = json.loads(text)
    signal.alarm(int(request["seconds"]) + 1)
    began = monotonic()
    end = began + request["seconds"]
    ports = {
        (peer["at"], port): BackgroundCall(accepts_connection, peer["host"], port)
        for peer in request["peers"]
        for port in request["ports"]
    }
    names = {peer["at"]: BackgroundCall(resolve, peer["name"]) for peer in request["peers"]}
    replies: dict[tuple[int, int], BackgroundCall] = {}

    def start_pings() -> None:
        # Ping only after all peers have started, so that their startup does not distort the latency.
        for peer in request["peers"]:
            for link, local_end in request["links"].items():
                if link in peer["links"]:
                    replies[peer["at"], int(link)] = BackgroundCall(
                        ping, local_end["address"], peer["links"][link], local_end["mtu"]
                    )

    heard = exchange_datagrams(request, request["listen"], start_pings)
    listened = monotonic() - began
    if not replies:
        start_pings()
    for call in (*ports.values(), *names.values(), *replies.values()):
        call.join(max(0.0, end - monotonic()))
    answer = {
        "seconds": monotonic() - began,
        "listened": listened,
        "heard": sorted(heard),
        "ports": [[*key, value] for key, value in finished_results(ports)],
        "names": [[key, value] for key, value in finished_results(names)],
        "pings": [[*key, *value] for key, value in finished_results(replies)],
    }
    os.write(1, json.dumps(answer).encode())
    # Exit immediately, even if a thread still hangs.
    os._exit(0)


class BackgroundCall(Thread):
    """A slow call that runs in a daemon thread. ``answers`` holds its return value once it has succeeded."""

    def __init__(self, work: Callable[..., Any], *arguments: Any) -> None:
        super().__init__(daemon=True)
        self.work, self.arguments = work, arguments
        self.answers: list[Any] = []
        self.start()

    def run(self) -> None:
        """Call the function and store its result."""
        self.answers.append(self.work(*self.arguments))


def finished_results(calls: dict[Any, BackgroundCall]) -> list[tuple[Any, Any]]:
    """Return the key and result of each call that has finished successfully."""
    return [(key, call.answers[0]) for key, call in calls.items() if call.answers]


def accepts_connection(host: str, port: int) -> bool:
    """Return whether *host* accepts a TCP connection on *port*."""
    try:
        socket.create_connection((host, port), timeout=3).close()
    except OSError:
        return False
    return True


def resolve(name: str) -> list[str]:
    """Return the addresses to which *name* resolves on this node."""
    try:
        return list(dict.fromkeys(str(info[4][0]) for info in socket.getaddrinfo(name, None)))
    except OSError:
        return []


def ping(source: str, target: str, mtu: int) -> tuple[float | None, bool, int, int]:
    """Ping *target* from *source*, first with MTU-sized packets and then, if those fail, with small ones.

    Return the median round-trip time in milliseconds (None without a reply), whether MTU-sized packets arrived
    unfragmented, the number of replies, and the number of pings sent.
    """
    full = mtu - (48 if ":" in target else 28)
    for size in (full, 56):
        # Root may use a short interval, so all pings together take about 50 ms.
        argv = f"ping -n -c {PINGS} -i 0.01 -w 1 -M do -s {size} -I {source} {target}".split()
        with PING_SLOTS:
            output = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False).stdout
        replies = re.findall(r"icmp_seq=(\d+) .*time[=<]([\d.]+) ms", output)
        if replies:
            times = sorted(float(time) for _, time in replies)
            # ping keeps sending until it has enough replies. Packets still in flight at that point are not lost.
            summary = re.search(r"(\d+) packets transmitted", output)
            sent = int(summary[1]) if summary and len(replies) < PINGS else int(replies[-1][0])
            return times[len(times) // 2], size == full, len(replies), sent
    return None, False, 0, PINGS


def exchange_datagrams(
    request: dict[str, Any], seconds: float, on_complete: Callable[[], None]
) -> set[tuple[int, int]]:
    """Repeatedly send a datagram to every peer on every link, and return the (peer, link) pairs that were received.

    Each datagram lists what its sender has received, so every node knows when its results are complete, which is
    usually immediately. The node then calls *on_complete* and keeps sending briefly for its peers. If datagrams are
    missing, it stops after *seconds*, or after half of that time without progress.
    """
    me, header = request["me"], MAGIC + bytes.fromhex(request["nonce"])
    links = {
        (peer["at"], int(link)): (open_sender(local_end["address"]), (peer["links"][link], local_end["port"]))
        for peer in request["peers"]
        for link, local_end in request["links"].items()
        if peer["listens"] and link in peer["links"]
    }
    receivers = [open_receiver(family) for family in sorted({sender.family for sender, _ in links.values()})]
    heard: set[tuple[int, int]] = set()
    heard_by: set[tuple[int, int]] = set()
    rounds_left, next_send = FINAL_ROUNDS, monotonic()
    end, last_progress = next_send + seconds, next_send
    while links and rounds_left and monotonic() < min(end, last_progress + seconds / 2):
        if monotonic() >= next_send:
            is_complete = heard >= links.keys() and heard_by >= links.keys()
            if is_complete and rounds_left == FINAL_ROUNDS:
                on_complete()
            next_send += FAST_INTERVAL if is_complete else SEND_INTERVAL
            rounds_left -= is_complete
            received_list = bytes(number for pair in sorted(heard) for number in pair)
            for (_, link), (sender, address) in links.items():
                try:
                    sender.sendto(header + bytes((me, link)) + received_list, address)
                except OSError:
                    # The peer will report this datagram as not received, which is the correct result.
                    continue
        for receiver in select.select(receivers, [], [], max(0.0, next_send - monotonic()))[0]:
            _, found, payload = receiver.recv(65535).partition(header)
            if found and len(payload) >= 2:
                before = len(heard) + len(heard_by)
                heard.add((payload[0], payload[1]))
                heard_by |= {
                    (payload[0], link) for peer, link in zip(payload[2::2], payload[3::2], strict=False) if peer == me
                }
                if len(heard) + len(heard_by) > before:
                    last_progress = monotonic()
                    next_send = min(next_send, last_progress + FAST_INTERVAL)
    return heard & links.keys()


def family_of(address: str) -> int:
    """Return the address family of an IP address."""
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def open_sender(address: str) -> socket.socket:
    """Return a socket that sends from *address*."""
    sender = socket.socket(family_of(address), socket.SOCK_DGRAM)
    sender.bind((address, 0))
    return sender


def open_receiver(family: int) -> socket.socket:
    """Return a raw socket that receives a copy of each test datagram that passes the firewall, on any UDP port.

    This includes datagrams for corosync's port, whether or not corosync has bound it.
    """
    receiver = socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_UDP)
    # A BPF filter drops corosync's own traffic by matching MAGIC after the IP header (present only for IPv4) and the
    # 8-byte UDP header: load the IP header length, load the first payload word, compare, then accept or drop.
    length = (0xB1, 0, 0, 0) if family == socket.AF_INET else (0x01, 0, 0, 0)
    magic_number = int.from_bytes(MAGIC, "big")
    program: Iterable[tuple[int, int, int, int]] = (
        length,
        (0x40, 0, 0, 8),
        (0x15, 0, 1, magic_number),
        (0x06, 0, 0, 0xFFFF),
        (0x06, 0, 0, 0),
    )
    code = array("B", b"".join(struct.pack("HBBI", *instruction) for instruction in program))
    receiver.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 5, code.buffer_info()[0]))
    return receiver


if __name__ == "__main__":
    main(sys.argv[1])
